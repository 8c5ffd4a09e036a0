//! Logs in to a broker, agrees on the connection's limits, and opens a virtual host.

use bytes::BytesMut;
use hookgate_config::Login;
use hookgate_net::{BoxError, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::wire::{self, Incoming, NotAmqp, Outgoing, Reason, Short, Tuning};

/// The smallest `frame_max` that AMQP allows.
const MIN_FRAME_BYTES: usize = 4096;

/// What a client asks of the broker.
pub(super) struct ConnectOptions<'a> {
    /// The connection's name in the broker's lists.
    pub(super) name: String,
    pub(super) login: Option<Login>,
    pub(super) has_certificate: bool,
    pub(super) vhost: &'a str,
    /// In seconds. With 0, the broker decides.
    pub(super) heartbeat: u16,
}

/// A connection with the bytes that it has received and not yet sent.
pub(super) struct Socket {
    pub(super) stream: Box<dyn Stream>,
    pub(super) input: BytesMut,
    pub(super) output: Outgoing,
}

impl Socket {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            output: Outgoing(wire::GREETING.into()),
        }
    }

    pub(super) async fn shake_hands(
        &mut self,
        options: &ConnectOptions<'_>,
    ) -> Result<Tuning, BoxError> {
        let Incoming::Start(offered) = self.answer().await? else {
            return Err(NotAmqp.into());
        };
        let (mechanism, response) = credentials(options, &offered)?;
        self.output.method(
            0,
            &wire::start_ok(
                &options.name,
                Short::new(mechanism).unwrap_or_default(),
                &response,
            ),
        );

        let tuning = match self.answer().await? {
            Incoming::Tune(proposed) => agreed(proposed, options.heartbeat),
            // The broker's text is left out, because it may quote a token.
            Incoming::Close(_) => return Err(refused_login(options, mechanism).into()),
            _ => return Err(NotAmqp.into()),
        };
        self.output.method(0, &wire::tune_ok(tuning));
        self.output.method(
            0,
            &wire::open(Short::new(options.vhost).ok_or("the virtual host's name is too long")?),
        );
        match self.answer().await? {
            Incoming::Opened => Ok(tuning),
            Incoming::Close(reason) => Err(refused_vhost(options.vhost, &reason).into()),
            _ => Err(NotAmqp.into()),
        }
    }

    /// Sends what waits, and returns the broker's next method.
    async fn answer(&mut self) -> Result<Incoming, BoxError> {
        self.stream.write_all_buf(&mut self.output.0).await?;
        self.stream.flush().await?;
        loop {
            match wire::take(&mut self.input)? {
                Some((_, Incoming::Other)) => {}
                Some((_, Incoming::Close(reason))) => {
                    self.output.method(0, &wire::close_ok());
                    // The reason matters more than whether the broker hears this.
                    let _ = self.stream.write_all_buf(&mut self.output.0).await;
                    return Ok(Incoming::Close(reason));
                }
                Some((_, method)) => return Ok(method),
                None => {
                    if self.stream.read_buf(&mut self.input).await? == 0 {
                        return Err(
                            "the broker closed the connection: its log says why; a port with TLS needs amqps://".into(),
                        );
                    }
                }
            }
        }
    }
}

/// The SASL mechanism and its response: <https://www.rabbitmq.com/docs/access-control#mechanisms>.
fn credentials(
    options: &ConnectOptions<'_>,
    offered: &str,
) -> Result<(&'static str, String), String> {
    let is_offered = |mechanism| offered.split(' ').any(|offered| offered == mechanism);
    let response = match &options.login {
        None if options.has_certificate && is_offered("EXTERNAL") => {
            return Ok(("EXTERNAL", String::new()));
        }
        None => "\0guest\0guest".to_owned(),
        Some(Login::Password { user, password }) => format!("\0{user}\0{password}"),
        // With OAuth 2, the token is the password, and the user's name is ignored.
        Some(Login::Token(token)) => format!("\0\0{token}"),
    };
    if !is_offered("PLAIN") {
        return Err(
            "the broker takes no passwords: add PLAIN to its `auth_mechanisms`, or log in with \
                    `tls.client_cert` and without `auth`"
                .to_owned(),
        );
    }
    Ok(("PLAIN", response))
}

fn refused_login(options: &ConnectOptions<'_>, mechanism: &str) -> &'static str {
    match options.login {
        Some(_) => {
            "the broker refused the login: correct the user and password in `auth` or `to`, or create the user with \
             `rabbitmqctl add_user`"
        }
        None if mechanism == "EXTERNAL" => {
            "the broker refused the login with `tls.client_cert`: create a user with the certificate's name"
        }
        None => {
            "the broker refused the login as `guest`, which works only on its own machine: set `auth`"
        }
    }
}

fn refused_vhost(vhost: &str, Reason { text, .. }: &Reason) -> String {
    let remedy = if text.ends_with("not found") {
        ": create it with `rabbitmqctl add_vhost`, or correct the path of `to`"
    } else if text.contains("refused for user") {
        ": let the user in with `rabbitmqctl set_permissions`"
    } else {
        ""
    };
    format!(
        "the broker does not open the virtual host `{}` ({text}){remedy}",
        vhost.escape_debug()
    )
}

/// Takes the lower of each two limits.
fn agreed(proposed: Tuning, heartbeat: u16) -> Tuning {
    let lower = |one: u16, other: u16| {
        if one == 0 || other == 0 {
            one.max(other)
        } else {
            one.min(other)
        }
    };
    let frame = if proposed.frame == 0 {
        wire::MAX_FRAME_BYTES
    } else {
        proposed.frame
    };
    Tuning {
        channels: lower(proposed.channels, u16::MAX),
        frame: frame.clamp(MIN_FRAME_BYTES, wire::MAX_FRAME_BYTES),
        heartbeat: lower(proposed.heartbeat, heartbeat),
    }
}
