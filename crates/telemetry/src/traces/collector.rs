//! Makes one request to a collector: <https://opentelemetry.io/docs/specs/otlp/#otlphttp>.

use std::error::Error;
use std::io::{self, Write as _};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, StatusCode, header};
use reqwest::{Client, Response, Url, redirect, retry};
use rustls::ClientConfig;

use super::trouble::Trouble;
use super::{Attribute, Ended, attribute, json, number, protobuf};
use hookgate_base::outbound::{FollowingClient, Resolver};
use hookgate_base::retry_after::retry_after;
use hookgate_config::Traces;
use hookgate_config::internal::*;

/// The most bytes that are read of a response.
const LONGEST_BODY: usize = 64 * 1024;
/// The most characters that are logged of a collector's message.
const LONGEST_MESSAGE: usize = 300;
/// A shorter part of a header's value would often match unrelated text.
const SHORTEST_SECRET: usize = 4;

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

pub(super) struct Collector {
    client: FollowingClient,
    url: Url,
    headers: HeaderMap,
    /// `None` means JSON, until the collector asks for something else.
    protobuf: Option<bool>,
    gzip: bool,
    resource: Vec<Attribute>,
}

impl Collector {
    pub(super) fn new(
        url: Url,
        traces: &Traces,
        resolver: Resolver,
        tls: impl FnOnce() -> Result<ClientConfig, BoxError>,
    ) -> Result<Self, BoxError> {
        // Ignore the error. It only means that the program has already installed a crypto provider, which rustls then
        // uses.
        let _ = rustls::crypto::ring::default_provider().install_default();
        // Plain HTTP must work on a machine without CA certificates, so don't load them.
        let tls = (url.scheme() == "https").then(tls).transpose()?;
        let client = FollowingClient::new(resolver.clone(), move || {
            let client = Client::builder()
                .redirect(redirect::Policy::none())
                .no_proxy()
                .retry(retry::never())
                .user_agent(concat!("hookgate/", env!("CARGO_PKG_VERSION")))
                .dns_resolver(resolver.clone());
            match tls.clone() {
                Some(tls) => client.tls_backend_preconfigured(tls).build(),
                None => client.tls_certs_only([]).build(),
            }
        })?;
        let standard = traces.standard();
        let mut headers = standard.headers.clone();
        if let Some(auth) = &traces.auth {
            headers.insert(&auth.name, auth.value.clone());
        }
        let (protobuf, gzip) = (standard.protobuf, standard.gzip);
        Ok(Self { client, url, headers, protobuf, gzip, resource: resource(traces) })
    }

    pub(super) async fn send(&mut self, spans: &[Ended], timeout: Duration) -> Result<(), Trouble> {
        let sent = self.post(spans, timeout).await;
        let wants_other = matches!(sent, Err(Trouble::Refused { status: StatusCode::UNSUPPORTED_MEDIA_TYPE, .. }));
        if !wants_other || self.protobuf.is_some() {
            return sent;
        }
        self.protobuf = Some(true);
        self.post(spans, timeout).await
    }

    async fn post(&self, spans: &[Ended], timeout: Duration) -> Result<(), Trouble> {
        let (content_type, mut body) = match self.protobuf {
            Some(true) => (protobuf::CONTENT_TYPE, protobuf::request(&self.resource, spans)),
            Some(false) | None => (json::CONTENT_TYPE, json::request(&self.resource, spans)),
        };
        let mut request = self.client.current().post(self.url.clone()).timeout(timeout).headers(self.headers.clone());
        if self.gzip
            && let Ok(compressed) = gzip(&body)
        {
            (body, request) = (compressed, request.header(header::CONTENT_ENCODING, "gzip"));
        }
        let sent = request.header(header::CONTENT_TYPE, content_type).body(body).send().await;
        let response = sent.map_err(|error| Trouble::Unreachable(error.without_url()))?;
        self.client.answered(&response);
        let status = response.status();
        let wait = retry_after(response.headers(), chrono::Utc::now());
        let is_protobuf = match response.headers().get(header::CONTENT_TYPE) {
            Some(named) => named.as_bytes().starts_with(protobuf::CONTENT_TYPE.as_bytes()),
            None => content_type == protobuf::CONTENT_TYPE,
        };
        let read = if is_protobuf { protobuf::answer } else { json::answer };
        let answer = read(&beginning(response).await, status.is_success()).unwrap_or_default();
        let message = self.printable(answer.message);
        match answer.rejected {
            _ if !status.is_success() => Err(Trouble::Refused { status, wait, message }),
            0 if message.is_empty() => Ok(()),
            0 => Err(Trouble::Remark(message)),
            spans => Err(Trouble::Rejected { spans, message }),
        }
    }

    /// Shortens a collector's message, and masks the credentials that it may quote.
    fn printable(&self, message: String) -> String {
        let values = self.headers.values().filter_map(|value| std::str::from_utf8(value.as_bytes()).ok());
        let secrets = values.flat_map(str::split_whitespace).filter(|word| word.len() >= SHORTEST_SECRET);
        let masked = secrets.fold(message, |message, secret| message.replace(secret, "***"));
        masked.chars().take(LONGEST_MESSAGE).collect()
    }
}

/// The body, as far as it arrives and is of use.
async fn beginning(mut response: Response) -> Vec<u8> {
    let mut body = Vec::new();
    while body.len() < LONGEST_BODY
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend_from_slice(&chunk);
    }
    body
}

fn gzip(body: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body)?;
    encoder.finish()
}

/// The attributes that all spans of this process share. A configured one replaces hookgate's own.
fn resource(traces: &Traces) -> Vec<Attribute> {
    let configured = &traces.standard().resource;
    let mut resource = vec![
        attribute("service.name", "hookgate"),
        attribute("service.version", env!("CARGO_PKG_VERSION")),
        attribute("host.name", rustix::system::uname().nodename().to_string_lossy()),
        number("process.pid", std::process::id()),
    ];
    resource.retain(|own| !configured.contains_key(&*own.key));
    resource.extend(configured.iter().map(|(key, value)| attribute(key.clone(), value)));
    resource
}
