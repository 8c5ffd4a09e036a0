//! Connects to one of a forward's NATS servers, and logs in.

use std::net::SocketAddr;
use std::sync::Arc;

use async_nats::connection::State;
use async_nats::{Client, ConnectOptions, Event, ServerError};
use hookgate_config::kinds::nats as settings;
use hookgate_config::{ForwardSettings, Login};
use hookgate_net::{BoxError, Dialed, Dialer, Reset, certificate};
use reqwest::Url;
use rustls::ClientConfig;
use tokio::sync::broadcast;

use super::relay;
use crate::failover::Failover;
use crate::shared_connection::Shared;

/// The size of the client's read buffer. Acknowledgements are short, and with small reads the client soon yields to
/// other tasks if a server sends without end.
const READ_BUFFER_BYTES: u16 = 4096;

pub(super) struct Connection {
    pub(super) client: Client,
    /// What the server has not permitted, in its words. It sends these instead of a reply, and names no request.
    pub(super) violations: broadcast::Sender<String>,
    reset: Reset,
}

impl Shared for Connection {
    fn is_open(&self) -> bool {
        self.client.connection_state() == State::Connected
    }

    fn reset(&self) -> &Reset {
        &self.reset
    }
}

pub(super) struct Servers {
    forward: Arc<ForwardSettings>,
    dialer: Arc<Dialer>,
    tls: Option<ClientConfig>,
    failover: Failover,
}

impl Servers {
    pub(super) fn new(
        forward: &Arc<ForwardSettings>,
        dialer: &Arc<Dialer>,
    ) -> Result<Self, BoxError> {
        let tls = (forward.to.scheme() == "tls")
            .then(|| dialer.tls(forward.connection.tls.as_ref()))
            .transpose()?;
        Ok(Self {
            forward: Arc::clone(forward),
            dialer: Arc::clone(dialer),
            tls,
            failover: Failover::default(),
        })
    }

    pub(super) async fn connect(&self) -> Result<Connection, BoxError> {
        let connection = self
            .failover
            .connect(&self.forward, |server| self.connect_to(server))
            .await?;

        // If this connection fails, its server may still accept clients although it has lost its cluster.
        self.failover.move_on();
        Ok(connection)
    }

    /// Each address gets its share of the time, because a frozen server still accepts connections.
    async fn connect_to(&self, server: &Url) -> Result<Connection, BoxError> {
        let addresses = self
            .dialer
            .addresses(
                server.host_str().unwrap_or_default(),
                server.port().unwrap_or(settings::PORT),
            )
            .await?;
        let share = self.forward.connection.connect_timeout / addresses.len().max(1) as u32;
        let mut why = BoxError::from("it did not answer within `connect_timeout`");
        for peer in addresses {
            match tokio::time::timeout(share, self.connect_at(server, peer)).await {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => why = error,
                Err(_) => {}
            }
        }
        Err(why)
    }

    async fn connect_at(&self, server: &Url, peer: SocketAddr) -> Result<Connection, BoxError> {
        let host = server.host_str().unwrap_or_default();
        let Dialed { stream, reset } = self
            .dialer
            .connect(
                &peer.ip().to_string(),
                peer.port(),
                false,
                &self.forward.connection,
            )
            .await?;
        let relay = relay::start(stream).await?;
        let options = self
            .logged_in()?
            .name("hookgate")
            .connection_timeout(self.forward.connection.connect_timeout)
            .read_buffer_capacity(READ_BUFFER_BYTES)
            // The relay refuses the client's own reconnects. Zero would mean no limit.
            .max_reconnects(1)
            .ignore_discovered_servers();
        let name = self
            .dialer
            .server_name
            .as_deref()
            .unwrap_or(host)
            .trim_matches(['[', ']']);
        let options = match &self.tls {
            Some(tls) => options
                .require_tls(true)
                .tls_client_config(tls.clone())
                .tls_server_name(name),
            None => options.tls_optional().tls_server_name(peer.ip()),
        };

        let violations = broadcast::Sender::new(64);
        let told = violations.clone();
        let options = options.event_callback(move |event| {
            if let Event::ServerError(ServerError::Other(error)) = event
                && error.starts_with("Permissions Violation")
            {
                // Fails only if no message waits.
                let _ = told.send(error);
            }
            std::future::ready(())
        });
        let failed =
            |error| certificate::explained(&error).replace(&relay.to_string(), server.authority());
        Ok(Connection {
            client: options
                .connect(format!("nats://{relay}"))
                .await
                .map_err(failed)?,
            violations,
            reset,
        })
    }

    fn logged_in(&self) -> Result<ConnectOptions, BoxError> {
        if let Some(credentials) = &self.forward.nats_credentials {
            // The client needs the last line break, which a secret has lost.
            return Ok(ConnectOptions::with_credentials(&format!(
                "{}\n",
                credentials.expose()
            ))?);
        }
        if let Some(seed) = self
            .forward
            .nkey
            .as_ref()
            .and_then(|nkey| settings::seed(nkey.expose()))
        {
            return Ok(ConnectOptions::with_nkey(seed.to_owned()));
        }
        Ok(match self.forward.login() {
            Some(Login::Password { user, password }) => {
                ConnectOptions::with_user_and_password(user, password)
            }
            Some(Login::Token(token)) => ConnectOptions::with_token(token),
            None => ConnectOptions::new(),
        })
    }
}
