//! Lets other parts of hookgate call an HTTP API as forwards do: with `outbound`'s rules, a proxy, TLS, and errors that
//! say what to check.

use bytes::Bytes;
use hookgate_config::Connection;
use http::{HeaderMap, Method, Response};
use reqwest::Url;

use super::echoed_secrets::{MaskedSecrets, in_header};
use super::endpoint::{Endpoint, Wording, quoted};
use super::read_limit::ReadLimit;
use crate::{BoxError, Dialer, Failure};

/// One server. Redirects are not followed, and the caller sets the time limit.
pub struct Service(Endpoint);

/// Why a request has no answer that can be read.
pub struct NoAnswer {
    pub why: String,
    /// Whether the server may have handled the request.
    pub was_sent: bool,
}

/// The secrets of a request, which its answer may repeat.
#[derive(Clone, Default)]
pub struct Echoes(Vec<Vec<u8>>);

impl Echoes {
    pub fn add(&mut self, secret: &str) {
        self.0.push(secret.as_bytes().to_vec());
    }

    pub fn add_sensitive(&mut self, headers: &HeaderMap) {
        self.0.extend(
            headers
                .values()
                .filter(|value| value.is_sensitive())
                .flat_map(in_header),
        );
    }

    /// What a server said, as one short line without the secrets.
    pub fn quote(&self, said: &[u8]) -> String {
        quoted(said, &self.masked())
    }

    fn masked(&self) -> MaskedSecrets {
        MaskedSecrets::with_escaped_forms(self.0.clone())
    }
}

impl Service {
    /// Opens no connection yet.
    pub fn new(
        url: Url,
        connection: Connection,
        wording: &'static Wording,
        dialer: &Dialer,
    ) -> Result<Self, BoxError> {
        Endpoint::new(url, connection, wording, dialer).map(Self)
    }

    /// See [`Endpoint::without_quotes`].
    pub fn without_quotes(self) -> Self {
        Self(self.0.without_quotes())
    }

    /// Sends one request to `url`, which is on this server, and reads the response within `limit`.
    pub async fn exchange(
        &self,
        (method, url): (Method, &Url),
        headers: HeaderMap,
        body: Bytes,
        echoes: &Echoes,
        limit: &ReadLimit,
    ) -> Result<Response<Bytes>, NoAnswer> {
        let sent = self
            .0
            .request(method, url.as_str(), headers, body, || echoes.masked())
            .await;
        let response = sent.map_err(|failure| match failure {
            Failure::Unreachable(why) => NoAnswer {
                why,
                was_sent: false,
            },
            Failure::Unanswered(why) => NoAnswer {
                why,
                was_sent: true,
            },
            _ => NoAnswer {
                why: "the request's URL is too long or not valid".to_owned(),
                was_sent: false,
            },
        })?;
        let (head, body) = response.into_parts();
        match limit.read(body).await {
            Ok(body) => Ok(Response::from_parts(head, body)),
            Err(why) => Err(NoAnswer {
                why,
                was_sent: true,
            }),
        }
    }
}
