//! One connection to a server, on which the commands of many attempts are pipelined.

use std::sync::atomic::{AtomicBool, Ordering};

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, RedisConnectionInfo, RedisError, Value, cmd};
use reqwest::Url;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;

use super::settings;
use crate::config::{ForwardSettings, Login};
use crate::destination::dialer::Stream;
use crate::destination::{BoxError, Dialer};

/// The server's answer that a command failed.
pub(super) struct Complaint {
    /// The first word, such as `WRONGTYPE`.
    pub(super) code: String,
    /// All of it.
    pub(super) text: String,
}

/// The connection closes when this is dropped.
pub(super) struct Link {
    pub(super) server: Url,
    /// Whether the server has taken an entry but not the script that discards repeats.
    pub(super) lacks_script: AtomicBool,
    is_left: AtomicBool,
    commands: MultiplexedConnection,
    driver: AbortOnDropHandle<()>,
}

impl Link {
    pub(super) async fn to(server: &Url, forward: &ForwardSettings, dialer: &Dialer) -> Result<Self, BoxError> {
        Self::over(dial(server, forward, dialer).await?, async {}, server, forward).await
    }

    /// Opens a link for a command that may be too large. The server answers such a command early and hangs up, and the
    /// client would report only that it can't write the rest. So a relay in between reads on when writing fails.
    pub(super) async fn for_large(server: &Url, forward: &ForwardSettings, dialer: &Dialer) -> Result<Self, BoxError> {
        let (mut from_server, mut to_server) = tokio::io::split(dial(server, forward, dialer).await?);
        let (near, far) = tokio::io::duplex(64 * 1024);
        let (mut from_client, mut to_client) = tokio::io::split(far);
        let relay = async move {
            let up = async {
                let _ = tokio::io::copy(&mut from_client, &mut to_server).await;
                std::future::pending().await
            };
            tokio::select! {
                () = up => {}
                _ = tokio::io::copy(&mut from_server, &mut to_client) => {}
            }
        };
        Self::over(near, relay, server, forward).await
    }

    async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        relay: impl Future<Output = ()> + Send + 'static,
        server: &Url,
        forward: &ForwardSettings,
    ) -> Result<Self, BoxError> {
        // The client sends nothing by itself with these, and leaves the time limits to the attempt.
        let info = RedisConnectionInfo::default().set_skip_set_lib_name();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (commands, driver) = MultiplexedConnection::new_with_config(&info, stream, config).await?;
        let driver = AbortOnDropHandle::new(tokio::spawn(async move {
            tokio::join!(driver, relay);
        }));
        let link = Self { server: server.clone(), lacks_script: false.into(), is_left: false.into(), commands, driver };
        link.log_in(forward.login()).await?;
        if let Some(number) = forward.servers().iter().find_map(settings::database).filter(|number| *number != 0) {
            link.ask(cmd("SELECT").arg(number)).await?.map_err(|Complaint { text, .. }| {
                format!("the server does not select database {number} ({text}): correct the path of `to`")
            })?;
        }
        Ok(link)
    }

    async fn log_in(&self, login: Option<Login>) -> Result<(), BoxError> {
        let mut command = cmd(if login.is_some() { "AUTH" } else { "PING" });
        match &login {
            Some(Login::Password { user, password }) if !["", "default"].contains(&user.as_str()) => {
                command.arg(user).arg(password);
            }
            Some(Login::Password { password, .. } | Login::Token(password)) => {
                command.arg(password);
            }
            None => {}
        }
        let answer = self.ask(&command).await.map_err(|error| {
            // What another kind of server answers may quote the password.
            let what = if error.is_io_error() { error.to_string() } else { "it is not Redis' protocol".to_owned() };
            format!("no usable answer ({what}): check the port, and whether it needs redis:// or rediss://")
        })?;
        let Err(Complaint { code, text }) = answer else { return Ok(()) };
        Err(match code.as_str() {
            // A user needs no right to `PING`.
            "NOPERM" if login.is_none() => return Ok(()),
            "NOAUTH" => "the server wants a login (NOAUTH): set `auth`".into(),
            "WRONGPASS" => {
                "the server refused the login (WRONGPASS): correct the user and password in `auth` or `to`".into()
            }
            _ if text.contains("without any password") => {
                "the server has no password: remove the one in `auth` or `to`".into()
            }
            _ => format!("the server does not serve this connection ({text})").into(),
        })
    }

    /// The outer error says that no answer came.
    pub(super) async fn ask(&self, command: &Cmd) -> Result<Result<Value, Complaint>, RedisError> {
        let error = match self.commands.clone().send_packed_command(command).await? {
            Value::ServerError(error) => error,
            value => return Ok(Ok(value)),
        };
        // Of an unknown command, the server quotes the arguments, which may be a password or a payload.
        let details = error.details().unwrap_or_default().split(", with args").next().unwrap_or_default();
        let text = format!("{} {details}", error.code()).chars().filter(|c| !c.is_control()).take(300).collect();
        Ok(Err(Complaint { code: error.code().to_owned(), text }))
    }

    /// A number from the server's configuration. `None` if it is withheld, as hosted servers do.
    pub(super) async fn limit(&self, name: &str) -> Option<usize> {
        let answer = self.ask(cmd("CONFIG").arg("GET").arg(name)).await.ok()?.ok()?;
        redis::from_redis_value::<(String, usize)>(answer).ok().map(|(_, limit)| limit)
    }

    pub(super) fn is_open(&self) -> bool {
        !self.driver.is_finished() && !self.is_left.load(Ordering::Relaxed)
    }

    /// Keeps further attempts from using this link. Returns whether this is the first call.
    pub(super) fn leave(&self) -> bool {
        !self.is_left.swap(true, Ordering::Relaxed)
    }
}

async fn dial(server: &Url, forward: &ForwardSettings, dialer: &Dialer) -> Result<Box<dyn Stream>, BoxError> {
    let (host, port) = (server.host_str().unwrap_or_default(), server.port().unwrap_or_default());
    dialer.connect(host, port, server.scheme() == "rediss", &forward.connection).await
}
