//! An HTTP client with time and size limits, for callers that write their own error messages: the command line, key
//! fetches and AWS. Its errors keep their causes, and never quote a URL or a response.

use std::io;
use std::time::Duration;

use axum::body::Body;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hookgate_config::{Connection, ForwardTls, Http2, has_credentials};
use http::header::{ACCEPT, AUTHORIZATION};
use http::request::Builder;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::client::legacy;
use percent_encoding::percent_decode_str;
use reqwest::Url;

use super::client::{Client, IDLE_TIMEOUT};
use super::diagnosis::through;
use crate::{BoxError, Dialer, cause};

pub const USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("hookgate/", env!("CARGO_PKG_VERSION")));

/// What one call may take.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub connecting: Duration,
    /// From the lookup of the name to the answer's last byte.
    pub time: Duration,
    /// The length of the answer's body.
    pub bytes: usize,
}

impl Limits {
    /// Limits only the time of the whole call.
    pub const fn within(time: Duration) -> Self {
        Self {
            connecting: time,
            time,
            bytes: usize::MAX,
        }
    }
}

/// Why a call has no answer. `through` names the proxy, if there is one.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("the HTTP client can't be created; are CA certificates installed?")]
    Setup(#[source] BoxError),
    #[error("the request is not valid")]
    Request(#[from] http::Error),
    #[error("error sending request{through}")]
    Sending {
        through: String,
        source: legacy::Error,
    },
    #[error("no answer in time{through}")]
    TimedOut { through: String },
    #[error("the answer broke off")]
    BrokenOff(#[source] BoxError),
    #[error("the answer is too large")]
    TooLarge,
}

impl CallError {
    /// Whether connecting failed before the time was up.
    pub fn is_connect(&self) -> bool {
        matches!(self, Self::Sending { source, .. } if source.is_connect())
    }
}

/// Calls one server.
pub struct Caller {
    client: Client,
    limits: Limits,
}

impl Caller {
    /// Opens no connection yet.
    pub fn new(
        server: &Url,
        tls: Option<&ForwardTls>,
        limits: Limits,
        dialer: &Dialer,
    ) -> Result<Self, CallError> {
        let server = server
            .origin()
            .ascii_serialization()
            .parse()
            .map_err(http::Error::from)?;
        let connection = Connection {
            connect_timeout: limits.connecting,
            http2: Http2::Never,
            tls: tls.cloned(),
            proxy: None,
            proxy_auth: None,
        };
        Ok(Self {
            client: Client::new(&server, &connection, IDLE_TIMEOUT, dialer)
                .map_err(CallError::Setup)?,
            limits,
        })
    }

    /// Sends a request to this server, and reads the whole answer.
    pub async fn call(
        &self,
        request: Request<impl Into<Body>>,
    ) -> Result<Response<Bytes>, CallError> {
        self.with_timeout(async {
            let (head, body) = self.send(request.map(Into::into)).await?.into_parts();
            match Limited::new(body, self.limits.bytes).collect().await {
                Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
                Err(error) if error.is::<LengthLimitError>() => Err(CallError::TooLarge),
                Err(error) => Err(CallError::BrokenOff(error)),
            }
        })
        .await
    }

    /// Like [`Self::call`], but does not wait for the answer's body.
    pub async fn status(&self, request: Request<impl Into<Body>>) -> Result<StatusCode, CallError> {
        Ok(self
            .with_timeout(self.send(request.map(Into::into)))
            .await?
            .status())
    }

    async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, CallError> {
        request
            .headers_mut()
            .entry(ACCEPT)
            .or_insert(HeaderValue::from_static("*/*"));
        self.client.pass(request).await.map_err(|source| {
            match cause::<io::Error>(&source).map(io::Error::kind) {
                Some(io::ErrorKind::TimedOut) => CallError::TimedOut {
                    through: self.through(),
                },
                _ => CallError::Sending {
                    through: self.through(),
                    source,
                },
            }
        })
    }

    async fn with_timeout<T>(
        &self,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let late = |_| {
            Err(CallError::TimedOut {
                through: self.through(),
            })
        };
        tokio::time::timeout(self.limits.time, call)
            .await
            .unwrap_or_else(late)
    }

    fn through(&self) -> String {
        through(self.client.proxy.as_ref())
    }
}

/// Begins a request. A user and a password in `url` become Basic authentication.
pub fn request(method: Method, url: &Url) -> Builder {
    let mut bare = url.clone();
    // These fail only for a URL without a host, which has neither.
    let _ = bare.set_username("").and(bare.set_password(None));
    let request = Request::builder().method(method).uri(bare.as_str());
    if !has_credentials(url) {
        return request;
    }
    let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    let login: Vec<u8> = percent_decode_str(&login).collect();
    request.header(
        AUTHORIZATION,
        format!("Basic {}", BASE64_STANDARD.encode(login)),
    )
}
