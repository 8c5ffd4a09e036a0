//! Sets up RabbitMQ with a durable classic queue for the `destinations` benchmark. As a baseline for hookgate's
//! forward, it also sends the same messages directly with the crate `amqprs`, using persistent messages and confirms.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::{
    BasicPublishArguments, Channel, ConfirmSelectArguments, QueueDeclareArguments,
    QueueDeleteArguments,
};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::error::Error;
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, FieldTable, Nack, Return};
use tokio::sync::Notify;

use super::daemon::{Daemon, folder, installed, ports};
use super::headers::HEADERS;
use super::{Load, Server};
use crate::BoxError;
use crate::compare::testbed::Testbed;

const NODE: &str = include_str!("../../../../tests/support/src/rabbitmq.sh");

pub(super) struct RabbitMq {
    port: u16,
    channel: Channel,
    connection: Connection,
    _daemon: Daemon,
}

pub(super) async fn start(testbed: &Testbed<'_>) -> Result<RabbitMq, BoxError> {
    // What Debian puts into `PATH` runs only as root, and with the system's data.
    let program = installed("rabbitmq-server", "/usr/lib/rabbitmq/bin")?;
    let [port, epmd_port, node_port] = ports()?;
    let config = format!(r#"[{{rabbit, [{{tcp_listeners, [{{"127.0.0.1", {port}}}]}}]}}]."#);
    let folder = folder(
        testbed,
        &[("rabbitmq.config", config.as_str()), ("rabbitmq.sh", NODE)],
    )?;
    let mut command = Command::new("sh");
    command
        .arg("rabbitmq.sh")
        .arg(program)
        .args([epmd_port.to_string(), node_port.to_string()]);
    let (_daemon, _) = Daemon::start(&mut command, &folder, "Server startup complete").await?;
    let connection = Connection::open(&OpenConnectionArguments::new(
        "127.0.0.1",
        port,
        "guest",
        "guest",
    ))
    .await?;
    Ok(RabbitMq {
        port,
        channel: connection.open_channel(None).await?,
        connection,
        _daemon,
    })
}

impl Server for RabbitMq {
    async fn create(&self, queue: &str) -> Result<String, BoxError> {
        self.channel
            .queue_declare(QueueDeclareArguments::durable_client_named(queue))
            .await?;
        Ok(format!(
            "to = \"amqp://127.0.0.1:{}\"\nrouting_key = {queue:?}",
            self.port
        ))
    }

    async fn send(&self, queue: &str, load: &Load) -> Result<Duration, BoxError> {
        let mut places = Vec::new();
        for _ in 0..load.places {
            let (channel, answered) = (
                self.connection.open_channel(None).await?,
                Arc::new(Notify::new()),
            );
            channel
                .register_callback(ConfirmListener(Arc::clone(&answered)))
                .await?;
            channel
                .confirm_select(ConfirmSelectArguments::default())
                .await?;
            places.push((channel, answered));
        }
        let mut headers = FieldTable::new();
        for (name, value) in HEADERS {
            headers.insert(name.try_into()?, value.into());
        }
        let properties = BasicProperties::default()
            .with_persistence(true)
            .with_headers(headers)
            .finish();
        let arguments = BasicPublishArguments::new("", queue)
            .mandatory(true)
            .finish();
        load.timed(async |place, body| {
            let (channel, answered) = &places[place];
            channel
                .basic_publish(properties.clone(), body.to_vec(), arguments.clone())
                .await?;
            Ok(tokio::time::timeout(Duration::from_secs(20), answered.notified()).await?)
        })
        .await
    }

    async fn remove(&self, queue: &str) -> Result<usize, BoxError> {
        Ok(self
            .channel
            .queue_delete(QueueDeleteArguments::new(queue))
            .await?
            .unwrap_or_default() as usize)
    }
}

/// Tells a channel's sender that its one message is answered. A refusal shows in the queue's count.
struct ConfirmListener(Arc<Notify>);

#[async_trait::async_trait]
impl ChannelCallback for ConfirmListener {
    async fn publish_ack(&mut self, _: &Channel, _: Ack) {
        self.0.notify_one();
    }

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {
        self.0.notify_one();
    }

    async fn publish_return(&mut self, _: &Channel, _: Return, _: BasicProperties, _: Vec<u8>) {}

    async fn close(&mut self, _: &Channel, _: CloseChannel) -> Result<(), Error> {
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, is_active: bool) -> Result<bool, Error> {
        Ok(is_active)
    }
}
