//! Sets up Redis with an in-memory stream for the `destinations` benchmark. As a baseline for hookgate's forward, it
//! also sends the same messages directly with the crate `redis`.

use std::process::Command;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, cmd};

use super::daemon::{Daemon, folder, installed, ports};
use super::{Load, Server};
use crate::BoxError;
use crate::compare::testbed::Testbed;

pub(super) struct Redis {
    url: String,
    connection: MultiplexedConnection,
    _daemon: Daemon,
}

pub(super) async fn start(testbed: &Testbed<'_>) -> Result<Redis, BoxError> {
    let [port] = ports()?;
    let mut command = Command::new(installed("redis-server", "/usr/bin")?);
    command.args([
        "--bind",
        "127.0.0.1",
        "--port",
        &port.to_string(),
        "--save",
        "",
    ]);
    let (_daemon, _) = Daemon::start(
        &mut command,
        &folder(testbed, &[])?,
        "Ready to accept connections",
    )
    .await?;
    let url = format!("redis://127.0.0.1:{port}");
    let patient = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let connection = Client::open(url.as_str())?
        .get_multiplexed_async_connection_with_config(&patient)
        .await?;
    Ok(Redis {
        url,
        connection,
        _daemon,
    })
}

impl Server for Redis {
    async fn create(&self, queue: &str) -> Result<String, BoxError> {
        Ok(format!("to = {:?}\nstream = {queue:?}", self.url))
    }

    async fn send(&self, queue: &str, load: &Load) -> Result<Duration, BoxError> {
        load.timed(async |_, body| {
            let mut connection = self.connection.clone();
            Ok(cmd("XADD")
                .arg(queue)
                .arg("*")
                .arg("body")
                .arg(&body[..])
                .exec_async(&mut connection)
                .await?)
        })
        .await
    }

    async fn remove(&self, queue: &str) -> Result<usize, BoxError> {
        let mut connection = self.connection.clone();
        let count = cmd("XLEN").arg(queue).query_async(&mut connection).await?;
        cmd("FLUSHALL").exec_async(&mut connection).await?;
        Ok(count)
    }
}
