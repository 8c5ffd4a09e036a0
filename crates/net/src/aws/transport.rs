//! Sends the requests that `object_store` and `reqsign` build. The former's own client would follow `HTTP_PROXY` and
//! redirects, and its errors hide the service's error code.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hookgate_config::ForwardTls;
use http::{Response, StatusCode, header};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::Url;

use crate::http::caller::{CallError, Caller, Limits, USER_AGENT};
use crate::{Dialer, cause};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A request that fails within this time is sent once more. That covers a stale connection and a stray 500.
const RETRY_WITHIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// The most characters of a service's message that are shown.
const MAX_MESSAGE_CHARS: usize = 400;

/// Why a request failed.
#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// No whole answer arrived.
    Unreachable(String),
    /// TLS failed in a way that waiting does not mend.
    Tls(String),
    /// <https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html>. `code` is empty if the body has none.
    Refused {
        status: StatusCode,
        code: String,
        message: String,
        region: Option<String>,
    },
}

impl Failure {
    /// Whether the same request may succeed later.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable(_) => true,
            Self::Tls(_) => false,
            Self::Refused { status, code, .. } => {
                status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED
                    || matches!(status.as_u16(), 408 | 409 | 429)
                    || matches!(
                        code.as_str(),
                        "RequestTimeout"
                            | "IncompleteBody"
                            | "Throttling"
                            | "IDPCommunicationError"
                    )
            }
        }
    }

    fn from_connection_error(error: &CallError) -> Self {
        let root = std::iter::successors(Some(error as &dyn std::error::Error), |&error| {
            error.source()
        })
        .last();
        let root = root.map(ToString::to_string).unwrap_or_default();
        match (cause::<rustls::Error>(error), error) {
            (Some(tls), _) => Self::Tls(tls.to_string()),
            (None, CallError::Sending { through, .. }) => Self::Unreachable(root + through),
            (None, _) => Self::Unreachable(root),
        }
    }

    /// Takes only these elements of the body, because others repeat the request with its session token.
    fn from_response(response: &Response<Bytes>) -> Self {
        let body = String::from_utf8_lossy(response.body());
        let region = response
            .headers()
            .get("x-amz-bucket-region")
            .and_then(|region| region.to_str().ok());
        Self::Refused {
            status: response.status(),
            code: element(&body, "Code").map(printable).unwrap_or_default(),
            message: element(&body, "Message").map(printable).unwrap_or_default(),
            region: region
                .or_else(|| element(&body, "Region"))
                .filter(|region| !region.is_empty())
                .map(printable),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(why) | Self::Tls(why) => f.write_str(why),
            Self::Refused { status, code, .. } if code.is_empty() => write!(f, "{status}"),
            Self::Refused {
                status,
                code,
                message,
                ..
            } if message.is_empty() => {
                write!(f, "{} {code}", status.as_u16())
            }
            Self::Refused {
                status,
                code,
                message,
                ..
            } => write!(f, "{} {code}: {message}", status.as_u16()),
        }
    }
}

impl std::error::Error for Failure {}

/// The beginning of another program's message, as one line.
pub(super) fn printable(text: &str) -> String {
    text.chars()
        .filter(|c| !c.is_control())
        .take(MAX_MESSAGE_CHARS)
        .collect()
}

/// The text of the first XML element with this name, still escaped.
pub fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

/// Changes the body of a successful answer, or says why it can't be used.
type Amend = fn(&HttpRequest, Bytes) -> Result<Bytes, Failure>;

/// Connections to one service. Every request must be idempotent.
#[derive(Clone)]
pub(crate) struct Transport {
    caller: Arc<Caller>,
    amend: Amend,
}

impl Transport {
    /// `timeout` limits each request with its answer.
    pub(crate) fn new(
        url: &Url,
        tls: Option<&ForwardTls>,
        timeout: Duration,
        dialer: &Dialer,
    ) -> Result<Self, CallError> {
        let limits = Limits {
            connecting: CONNECT_TIMEOUT,
            ..Limits::within(timeout)
        };
        Ok(Self {
            caller: Arc::new(Caller::new(url, tls, limits, dialer)?),
            amend: |_, body| Ok(body),
        })
    }

    pub(crate) fn amending(self, amend: Amend) -> Self {
        Self { amend, ..self }
    }

    /// Returns a successful answer with its whole body.
    pub(crate) async fn send(&self, request: &HttpRequest) -> Result<Response<Bytes>, Failure> {
        let began = Instant::now();
        match self.send_once(request).await {
            Err(failure) if failure.is_retriable() && began.elapsed() < RETRY_WITHIN => {
                tokio::time::sleep(RETRY_PAUSE).await;
                self.send_once(request).await
            }
            result => result,
        }
    }

    async fn send_once(&self, request: &HttpRequest) -> Result<Response<Bytes>, Failure> {
        let mut copy = request.clone().map(Body::new);
        copy.headers_mut().insert(header::USER_AGENT, USER_AGENT);
        let (head, body) = self
            .caller
            .call(copy)
            .await
            .map_err(|error| Failure::from_connection_error(&error))?
            .into_parts();
        if !head.status.is_success() {
            return Err(Failure::from_response(&Response::from_parts(head, body)));
        }
        Ok(Response::from_parts(head, (self.amend)(request, body)?))
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

impl HttpService for Transport {
    fn call<'own, 'call>(
        &'own self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'own: 'call,
    {
        Box::pin(async move {
            let response = self
                .send(&request)
                .await
                .map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure));
            Ok(response?.map(Into::into))
        })
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
