//! Fetches keys and confirms subscriptions over HTTP. Receiving webhooks involves no other outgoing HTTP requests.
//! Connects only to hosts that `hookgate-providers` allows.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::BytesMut;
use hookgate_providers::KeyRequest;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, Client, Url, redirect, retry};

use hookgate_base::outbound::Resolver;

/// The timeout for a whole fetch, from the DNS lookup to the last byte. It is short, because the webhook's sender waits
/// during the fetch.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time for which a stale key is still used while the key server is failing.
const STALE: Duration = Duration::from_secs(24 * 3600);
/// The maximum size of a response, in bytes. Published keys and certificates are a few kB.
const LARGEST: usize = 256 * 1024;
/// The bounds on how long a fetched key stays fresh. Within them, the host's `Cache-Control` header decides.
const SHORTEST: Duration = Duration::from_secs(5 * 60);
const LONGEST: Duration = Duration::from_secs(24 * 3600);
const DEFAULT_LIFETIME: Duration = Duration::from_secs(3600);

/// An HTTP request to a provider's key server.
pub(super) struct KeyServerRequest {
    /// The id under which the response is cached.
    pub(super) id: String,
    method: Method,
    url: String,
    headers: HeaderMap,
    body: Vec<u8>,
    /// The longest time that the response may be cached. Some responses expire, such as an access token for a key
    /// server.
    keep_for: Duration,
}

/// A key server's response, with its cache lifetimes.
pub(super) struct Fetched {
    pub(super) bytes: Vec<u8>,
    pub(super) fresh_for: Duration,
    /// How long the response may be used. This exceeds `fresh_for`, so that a stale response can be served while it is
    /// being refreshed.
    pub(super) usable_for: Duration,
}

/// Why a fetch failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    /// The URL is invalid or not allowed.
    #[error("not an https URL of a named host, without port, credentials and fragment")]
    Url,
    /// The client could not be created.
    #[error("the HTTPS client could not be created; are CA certificates installed?")]
    Client(#[source] reqwest::Error),
    /// The connection failed or the request timed out.
    #[error("the host can't be reached")]
    Unreachable(#[source] reqwest::Error),
    /// The status was not 200.
    #[error("the host answered {0}")]
    Status(StatusCode),
    /// The response exceeds the size limit for keys.
    #[error("the answer is too large")]
    TooLarge,
    /// The limit of simultaneous fetches is reached.
    #[error("too many fetches at once")]
    Busy,
}

/// Lets tests replace the internet with a local server.
#[derive(Debug, Clone)]
pub struct TestServer {
    /// The test server's address, to which every host name resolves.
    pub at: SocketAddr,
    /// The test server's root certificate, in PEM format.
    pub root: Vec<u8>,
}

/// The HTTP client, created on first use. Most gateways never fetch a key, and the client can't be created on a machine
/// without CA certificates.
#[derive(Debug)]
pub struct Outbound {
    test_server: Option<TestServer>,
    client: OnceLock<Client>,
}

impl Outbound {
    pub fn new(test_server: Option<TestServer>) -> Self {
        Self { test_server, client: OnceLock::new() }
    }

    fn client(&self) -> Result<&Client, FetchError> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = self.build().map_err(FetchError::Client)?;
        Ok(self.client.get_or_init(|| client))
    }

    fn build(&self) -> reqwest::Result<Client> {
        // An error means that the program has already installed a crypto provider, which is then used.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = Client::builder()
            .https_only(true)
            .timeout(TIMEOUT)
            .redirect(redirect::Policy::none())
            .no_proxy()
            .retry(retry::never())
            .referer(false)
            .user_agent(concat!("hookgate/", env!("CARGO_PKG_VERSION")))
            // Keys are cached, so fetches are rare. With a connection for each, they follow a name that has moved.
            .pool_max_idle_per_host(0)
            // Disable automatic decompression, which would bypass the response size limit. reqwest decompresses by
            // default if any crate in the user's program enables its compression features.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate();
        let client = match &self.test_server {
            None => client.dns_resolver(Resolver::of_strangers()),
            Some(test_server) => {
                client.dns_resolver(Always(test_server.at)).tls_certs_only([Certificate::from_pem(&test_server.root)?])
            }
        };
        client.build()
    }

    pub(super) async fn fetch(&self, wanted: &KeyServerRequest) -> Result<Fetched, FetchError> {
        let url = callable(&wanted.url)?;
        let unreachable = |error: reqwest::Error| FetchError::Unreachable(error.without_url());
        let request = self.client()?.request(wanted.method.clone(), url).headers(wanted.headers.clone());
        let request = if wanted.body.is_empty() { request } else { request.body(wanted.body.clone()) };
        let mut answer = request.send().await.map_err(unreachable)?;
        if answer.status() != StatusCode::OK {
            return Err(FetchError::Status(answer.status()));
        }
        let cache_control = answer.headers().get(header::CACHE_CONTROL).and_then(|value| value.to_str().ok());
        let fresh_for = fresh_for(cache_control).min(wanted.keep_for / 2);
        let mut bytes = BytesMut::new();
        while let Some(chunk) = answer.chunk().await.map_err(unreachable)? {
            if bytes.len() + chunk.len() > LARGEST {
                return Err(FetchError::TooLarge);
            }
            bytes.extend_from_slice(&chunk);
        }
        Ok(Fetched { bytes: bytes.to_vec(), fresh_for, usable_for: (fresh_for + STALE).min(wanted.keep_for) })
    }
}

impl KeyServerRequest {
    pub(super) fn of(request: &KeyRequest) -> Self {
        let headers = request.headers().filter_map(|(name, value)| {
            let mut value = HeaderValue::from_str(value).ok()?;
            value.set_sensitive(true);
            Some((http::HeaderName::from_static(name), value))
        });
        Self {
            id: request.id(),
            method: if request.method() == "POST" { Method::POST } else { Method::GET },
            url: request.url().to_owned(),
            headers: headers.collect(),
            body: request.body().to_vec(),
            keep_for: request.keep_for(),
        }
    }

    pub(super) fn get(id: String, url: String) -> Self {
        Self { id, method: Method::GET, url, headers: HeaderMap::new(), body: Vec::new(), keep_for: Duration::MAX }
    }

    /// Returns the URL's host for log lines. The rest of the URL must not be logged, because it may contain a token.
    pub(super) fn host(&self) -> String {
        Url::parse(&self.url).ok().and_then(|url| url.host_str().map(str::to_owned)).unwrap_or_default()
    }
}

/// Validates a URL before hookgate fetches it on behalf of an incoming request. `hookgate-providers` has already
/// checked the URL, so this is a second line of defence. The host must be a name: an IP address would bypass hookgate's
/// DNS resolver, which blocks private networks.
fn callable(text: &str) -> Result<Url, FetchError> {
    let url = Url::parse(text).map_err(|_| FetchError::Url)?;
    let named = url.domain().is_some_and(|name| name.contains('.') && !name.ends_with('.'));
    let bare =
        url.port().is_none() && url.username().is_empty() && url.password().is_none() && url.fragment().is_none();
    if url.scheme() == "https" && named && bare { Ok(url) } else { Err(FetchError::Url) }
}

/// Derives the cache lifetime from `Cache-Control`. The lifetime is at least `SHORTEST`. Otherwise a host that forbids
/// caching would cause one fetch per webhook.
pub(super) fn fresh_for(cache_control: Option<&str>) -> Duration {
    let Some(header) = cache_control else { return DEFAULT_LIFETIME };
    let mut age = None;
    for directive in header.split(',').map(|directive| directive.trim().to_ascii_lowercase()) {
        match directive.split_once('=') {
            Some(("max-age", seconds)) => age = seconds.trim_matches('"').parse().ok().or(age),
            None if matches!(&*directive, "no-store" | "no-cache") => return SHORTEST,
            _ => {}
        }
    }
    age.map_or(DEFAULT_LIFETIME, Duration::from_secs).clamp(SHORTEST, LONGEST)
}

/// Resolves every name to one address.
struct Always(SocketAddr);

impl Resolve for Always {
    fn resolve(&self, _: Name) -> Resolving {
        let at = self.0;
        Box::pin(async move { Ok(Box::new(std::iter::once(at)) as Addrs) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_https_urls_of_named_hosts_are_called() {
        assert!(callable("https://sns.eu-west-1.amazonaws.com/key.pem?a=b").is_ok());
        let refused = [
            "http://sns.eu-west-1.amazonaws.com/",
            "https://sns.eu-west-1.amazonaws.com:8443/",
            "https://user@sns.eu-west-1.amazonaws.com/",
            "https://sns.eu-west-1.amazonaws.com/#x",
            "https://127.0.0.1/",
            "https://2130706433/",
            "https://0x7f.1/",
            "https://[::1]/",
            "https://localhost/",
            "https://example.com./",
            "ftp://example.com/",
            "/key.pem",
        ];
        for url in refused {
            assert!(matches!(callable(url), Err(FetchError::Url)), "{url}");
        }
    }

    #[tokio::test]
    async fn a_name_of_this_machine_is_not_reached() {
        let outbound = Outbound::new(None);
        // RFC 6761: names below localhost resolve to loopback, or not at all.
        let wanted = KeyServerRequest::get("k".into(), "https://keys.localhost/".into());
        assert!(matches!(outbound.fetch(&wanted).await, Err(FetchError::Unreachable(_))));
    }

    #[test]
    fn what_the_host_says_counts_within_bounds() {
        let table = [
            (None, 3600),
            (Some("public"), 3600),
            (Some("public, max-age=7200, must-revalidate"), 7200),
            (Some("Max-Age=\"600\""), 600),
            (Some("max-age=0"), 300),
            (Some("no-store, max-age=7200"), 300),
            (Some("max-age=31536000"), 86_400),
            (Some("max-age=99999999999999999999999"), 3600),
            (Some("s-maxage=600"), 3600),
        ];
        for (header, seconds) in table {
            assert_eq!(fresh_for(header).as_secs(), seconds, "{header:?}");
        }
    }
}
