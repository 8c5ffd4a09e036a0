//! Sends the requests that `object_store` builds. Its own client would follow `HTTP_PROXY` and redirects, and its errors
//! hide the service's error code.

use std::fmt;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Response, StatusCode};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use reqwest::{Certificate, Client, redirect};
use rustls::pki_types::CertificateDer;

use super::cause;
use hookgate_base::error::with_causes;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Shorter than the time for which servers keep an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);
/// A request that fails within this time is sent once more. That covers a stale connection and a stray 500.
const RETRY_WITHIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// The most characters of a service's message that are shown.
const LONGEST_MESSAGE: usize = 400;

/// Why a request failed.
#[derive(Debug, Clone)]
pub(crate) enum Failure {
    /// No whole answer arrived.
    Unreachable(String),
    /// TLS failed in a way that waiting does not mend.
    Tls(String),
    /// <https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html>. `code` is empty if the body has none.
    Refused { status: StatusCode, code: String, message: String, region: Option<String> },
}

impl Failure {
    /// Whether the same request may succeed later.
    pub(crate) fn is_passing(&self) -> bool {
        match self {
            Self::Unreachable(_) => true,
            Self::Tls(_) => false,
            Self::Refused { status, code, .. } => {
                status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED
                    || matches!(status.as_u16(), 408 | 409 | 429)
                    || matches!(
                        code.as_str(),
                        "RequestTimeout" | "IncompleteBody" | "Throttling" | "IDPCommunicationError"
                    )
            }
        }
    }

    fn of_connection(error: &HttpError) -> Self {
        let root = std::iter::successors(Some(error as &dyn std::error::Error), |&error| error.source()).last();
        match cause::<rustls::Error>(error) {
            Some(tls) => Self::Tls(tls.to_string()),
            None if error.kind() == HttpErrorKind::Timeout => Self::Unreachable("no answer in time".to_owned()),
            None => Self::Unreachable(root.map(ToString::to_string).unwrap_or_default()),
        }
    }

    /// Takes only these elements of the body, because others repeat the request with its session token.
    fn of_response(response: &Response<Bytes>) -> Self {
        let body = String::from_utf8_lossy(response.body());
        let printable = |text: &str| text.chars().filter(|c| !c.is_control()).take(LONGEST_MESSAGE).collect::<String>();
        let region = response.headers().get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
        Self::Refused {
            status: response.status(),
            code: element(&body, "Code").map(printable).unwrap_or_default(),
            message: element(&body, "Message").map(printable).unwrap_or_default(),
            region: region.or_else(|| element(&body, "Region")).filter(|region| !region.is_empty()).map(printable),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(why) | Self::Tls(why) => f.write_str(why),
            Self::Refused { status, code, .. } if code.is_empty() => write!(f, "{status}"),
            Self::Refused { status, code, message, .. } if message.is_empty() => {
                write!(f, "{} {code}", status.as_u16())
            }
            Self::Refused { status, code, message, .. } => write!(f, "{} {code}: {message}", status.as_u16()),
        }
    }
}

impl std::error::Error for Failure {}

/// The text of the first XML element with this name, still escaped.
pub fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

/// Changes the body of a successful answer, or says why it can't be used.
type Amend = fn(&HttpRequest, Bytes) -> Result<Bytes, Failure>;

/// Connections to one service. Every request must be idempotent.
#[derive(Debug, Clone)]
pub(crate) struct Transport {
    client: HttpClient,
    amend: Amend,
}

impl Transport {
    /// `timeout` limits each request with its answer.
    pub(crate) fn new(
        url: &str,
        authorities: Option<&[CertificateDer<'static>]>,
        timeout: Duration,
    ) -> Result<Self, String> {
        // An error means that the program has already installed a crypto provider, which is then used.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let builder = Client::builder()
            .user_agent(concat!("hookgate/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect::Policy::none())
            .no_proxy()
            .http1_only()
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(timeout)
            .pool_idle_timeout(IDLE_TIMEOUT)
            // Another crate of the user's program may have turned these on.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate();
        let client = match authorities {
            // Plain HTTP must work on a machine without CA certificates, so don't load them.
            _ if url.starts_with("http:") => builder.tls_certs_only([]).build(),
            Some(all) => (all.iter().map(|der| Certificate::from_der(der)).collect::<Result<Vec<_>, _>>())
                .and_then(|all| builder.tls_certs_only(all).build()),
            None => builder.build(),
        };
        let client = client.map_err(|error| format!("the certificates can't be loaded: {}", with_causes(&error)))?;
        Ok(Self { client: HttpClient::new(client), amend: |_, body| Ok(body) })
    }

    pub(crate) fn amending(self, amend: Amend) -> Self {
        Self { amend, ..self }
    }

    /// For a client of `object_store` on this transport, which does the retrying.
    pub(crate) fn no_retries() -> RetryConfig {
        RetryConfig { max_retries: 0, ..RetryConfig::default() }
    }

    /// Returns a successful answer with its whole body.
    pub(crate) async fn send(&self, request: &HttpRequest) -> Result<Response<Bytes>, Failure> {
        let began = Instant::now();
        match self.send_once(request).await {
            Err(failure) if failure.is_passing() && began.elapsed() < RETRY_WITHIN => {
                tokio::time::sleep(RETRY_PAUSE).await;
                self.send_once(request).await
            }
            result => result,
        }
    }

    async fn send_once(&self, request: &HttpRequest) -> Result<Response<Bytes>, Failure> {
        let response = self.client.execute(request.clone()).await.map_err(|error| Failure::of_connection(&error))?;
        let (head, body) = response.into_parts();
        let body = body.bytes().await.map_err(|error| Failure::of_connection(&error))?;
        if !head.status.is_success() {
            return Err(Failure::of_response(&Response::from_parts(head, body)));
        }
        Ok(Response::from_parts(head, (self.amend)(request, body)?))
    }
}

impl HttpService for Transport {
    fn call<'own, 'call>(&'own self, request: HttpRequest) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'own: 'call,
    {
        Box::pin(async move {
            let response = self.send(&request).await.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure));
            Ok(response?.map(Into::into))
        })
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
