//! One connection to one broker. It carries one request at a time, as a broker handles them anyway.

use std::io;
use std::time::Duration;

use futures_util::FutureExt as _;
use hookgate_base::with_causes;
use hookgate_net::{Dialed, Reset, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::protocol::{self, ApiVersions, Request, Versions};

/// A response is about one topic, or a few batches. The first bytes of other protocols read as greater lengths.
const MAX_RESPONSE_BYTES: u32 = 32 << 20;

/// Load balancers forget an idle connection without telling, some after four minutes.
const MAX_IDLE_TIME: Duration = Duration::from_secs(180);

/// Why a request has no response.
#[derive(Debug, Clone)]
pub(super) enum RequestError {
    Unsent(String),
    Unanswered(String),
}

impl RequestError {
    pub(super) fn why(self) -> String {
        let (Self::Unsent(why) | Self::Unanswered(why)) = self;
        why
    }
}

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    reset: Reset,
    awaits_answer: bool,
    versions: Versions,
    /// The number of the last request.
    number: i32,
    last_used: Instant,
    /// When the login is about to expire.
    pub(super) expires: Option<Instant>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        if self.awaits_answer {
            self.reset.now();
        }
    }
}

impl Connection {
    /// Learns which requests the broker at the other end takes.
    pub(super) async fn over(Dialed { stream, reset, .. }: Dialed) -> Result<Self, RequestError> {
        let versions = Versions::default();
        let mut connection = Self {
            stream,
            reset,
            awaits_answer: false,
            versions,
            number: 0,
            last_used: Instant::now(),
            expires: None,
        };
        connection.versions = connection.exchange(&ApiVersions, 0).await?;
        Ok(connection)
    }

    pub(super) fn takes<R: Request>(&self) -> bool {
        self.versions.negotiate::<R>().is_some()
    }

    /// Whether a request may still be sent. A broker says nothing unasked, so anything to read means the end.
    pub(super) fn is_usable(&mut self) -> bool {
        self.last_used.elapsed() < MAX_IDLE_TIME
            && self.expires.is_none_or(|expires| Instant::now() < expires)
            && self.stream.read_u8().now_or_never().is_none()
    }

    /// Sends a request once. If this fails or is cancelled, the connection must be dropped.
    pub(super) async fn call<R: Request>(
        &mut self,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        let version = self.versions.negotiate::<R>().ok_or_else(|| {
            let (oldest, newest) = R::VERSIONS.into_inner();
            RequestError::Unsent(format!(
                "it takes no {:?} request of the versions {oldest} to {newest}: use a broker of Kafka 1.1 or later, and \
                 not a controller's port",
                R::KEY
            ))
        })?;
        self.exchange(request, version).await
    }

    async fn exchange<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, RequestError> {
        self.number = self.number.wrapping_add(1);
        let frame = protocol::frame(request, version, self.number)
            .ok_or_else(|| RequestError::Unsent("the request is too long".to_owned()))?;
        self.awaits_answer = true;
        let response = self.transfer(&frame).await.map_err(|error| {
            RequestError::Unanswered(match error.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                    "it closed the connection".to_owned()
                }
                _ => with_causes(&error),
            })
        })?;
        self.awaits_answer = false;
        self.last_used = Instant::now();
        protocol::response::<R>(response.into(), version, self.number).ok_or_else(|| {
            RequestError::Unanswered(format!(
                "its answer to the request {:?} is malformed",
                R::KEY
            ))
        })
    }

    async fn transfer(&mut self, frame: &[u8]) -> io::Result<Vec<u8>> {
        self.stream.write_all(frame).await?;
        self.stream.flush().await?;
        let length = self.stream.read_u32().await?;
        if length > MAX_RESPONSE_BYTES {
            return Err(io::Error::other("it does not answer in Kafka's protocol"));
        }

        let mut response = vec![0; length as usize];
        self.stream.read_exact(&mut response).await?;
        Ok(response)
    }
}
