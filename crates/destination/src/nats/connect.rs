//! Connects to one of a forward's NATS servers, and logs in.

use std::sync::Arc;

use async_nats::{Client, ConnectOptions, Event, ServerAddr, ServerError};
use hookgate_config::kinds::nats as settings;
use hookgate_config::{ForwardSettings, Login};
use hookgate_net::{BoxError, Dialer};
use reqwest::Url;
use rustls::ClientConfig;
use tokio::sync::broadcast;

use crate::rotation::Rotation;

/// The size of the client's read buffer. Acknowledgements are short, and with small reads the client soon yields to
/// other tasks if a server sends without end.
const READ: u16 = 4096;

pub(super) struct Connection {
    pub(super) client: Client,
    /// What the server has not permitted, in its words. It sends these instead of a reply, and names no request.
    pub(super) violations: broadcast::Sender<String>,
}

pub(super) struct Servers {
    forward: Arc<ForwardSettings>,
    dialer: Arc<Dialer>,
    tls: Option<ClientConfig>,
    rotation: Rotation,
}

impl Servers {
    pub(super) fn new(forward: &Arc<ForwardSettings>, dialer: &Arc<Dialer>) -> Result<Self, BoxError> {
        let tls = (forward.to.scheme() == "tls").then(|| dialer.tls(forward.connection.tls.as_ref())).transpose()?;
        Ok(Self { forward: Arc::clone(forward), dialer: Arc::clone(dialer), tls, rotation: Rotation::default() })
    }

    pub(super) async fn connect(&self) -> Result<Connection, BoxError> {
        let connection = self.rotation.connect(&self.forward, |server| self.connect_to(server)).await?;
        // If this connection fails, its server may still accept clients although it has lost its cluster.
        self.rotation.move_on();
        Ok(connection)
    }

    async fn connect_to(&self, server: &Url) -> Result<Connection, BoxError> {
        let host = server.host_str().unwrap_or_default();
        let addresses = self.dialer.addresses(host, server.port().unwrap_or(settings::PORT)).await?;
        let addresses = addresses.iter().map(|address| format!("nats://{address}").parse());
        let addresses: Vec<ServerAddr> = addresses.collect::<Result<_, _>>()?;
        let mut options = self
            .logged_in()?
            .name("hookgate")
            .connection_timeout(self.forward.connection.connect_timeout / addresses.len().max(1) as u32)
            .read_buffer_capacity(READ)
            // The client's own reconnects reuse these addresses, which may be outdated by then. Once it gives up,
            // hookgate opens a new connection and resolves the name again.
            .max_reconnects(1)
            .ignore_discovered_servers();
        if let Some(tls) = &self.tls {
            let name = host.trim_matches(['[', ']']);
            options = options.require_tls(true).tls_client_config(tls.clone()).tls_server_name(name);
        }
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
        Ok(Connection { client: options.connect(addresses).await?, violations })
    }

    fn logged_in(&self) -> Result<ConnectOptions, BoxError> {
        if let Some(credentials) = &self.forward.nats_credentials {
            // The client needs the last line break, which a secret has lost.
            return Ok(ConnectOptions::with_credentials(&format!("{}\n", credentials.expose()))?);
        }
        if let Some(seed) = self.forward.nkey.as_ref().and_then(|nkey| settings::seed(nkey.expose())) {
            return Ok(ConnectOptions::with_nkey(seed.to_owned()));
        }
        Ok(match self.forward.login() {
            Some(Login::Password { user, password }) => ConnectOptions::with_user_and_password(user, password),
            Some(Login::Token(token)) => ConnectOptions::with_token(token),
            None => ConnectOptions::new(),
        })
    }
}
