//! Describes keys that have to be fetched to verify a request. This crate only names them; its caller fetches them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use zeroize::Zeroizing;

/// An HTTP request that fetches the key for verifying a webhook. It is created only after the webhook has passed every
/// check that needs no key.
///
/// The URL uses `https` and a host that the provider's definition allows. It has no credentials, port or fragment. The
/// caller must follow no redirects, connect only to public addresses, and limit time and size. Requests with the same
/// [`KeyRequest::id`] share one fetch.
///
/// Anybody can send webhooks that each name a new key id, and each new id triggers a fetch. The caller must therefore
/// limit each source's failed fetches per minute.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyRequest {
    pub(crate) method: &'static str,
    pub(crate) url: String,
    pub(crate) headers: Vec<(&'static str, Zeroizing<String>)>,
    pub(crate) body: Zeroizing<Vec<u8>>,
    pub(crate) keep: Duration,
}

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

/// The fetched keys. Maps each [`KeyRequest::id`] to the body of its response, which must have had status 200.
#[derive(Clone, Default)]
pub struct Keys(BTreeMap<String, Arc<[u8]>>);

impl KeyRequest {
    /// Creates a GET request for a key. The key is cached for only 24 hours, because the provider may rotate it.
    pub(crate) fn get(url: impl Into<String>) -> Self {
        Self {
            method: "GET",
            url: url.into(),
            headers: Vec::new(),
            body: Zeroizing::default(),
            keep: HOUR * 24,
        }
    }

    /// Creates a POST request for a key, with the given body.
    pub(crate) fn post(url: impl Into<String>, content_type: &str, body: String) -> Self {
        let headers = vec![("content-type", Zeroizing::new(content_type.to_owned()))];
        Self {
            method: "POST",
            headers,
            body: Zeroizing::new(body.into_bytes()),
            ..Self::get(url)
        }
    }

    pub(crate) fn with(mut self, header: &'static str, value: Zeroizing<String>) -> Self {
        self.headers.push((header, value));
        self
    }

    pub(crate) fn keep(self, keep: Duration) -> Self {
        Self { keep, ..self }
    }

    /// `GET` or `POST`.
    pub fn method(&self) -> &'static str {
        self.method
    }

    /// The URL to fetch.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The headers to send, with lower-case names. Their values may contain credentials.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.headers
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
    }

    /// The body to send; may hold credentials.
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// How long the fetched key may be cached. It may have to be discarded earlier: see [`crate::Reject::KeyUnknown`].
    pub fn keep_for(&self) -> Duration {
        self.keep
    }

    /// The id under which to cache the response. It includes a hash of the credentials, so requests with different
    /// credentials have different ids.
    pub fn id(&self) -> String {
        use sha2::{Digest, Sha256};
        let mut hash = Sha256::new();
        for part in self
            .headers
            .iter()
            .flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()])
            .chain([&self.body[..]])
        {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        format!(
            "{} {} {}",
            self.method,
            self.url,
            hex::encode(hash.finalize())
        )
    }
}

impl Keys {
    /// Creates an empty set of keys.
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Stores the response body that was fetched for `request`.
    pub fn insert(&mut self, request: &KeyRequest, answer: impl Into<Arc<[u8]>>) {
        self.0.insert(request.id(), answer.into());
    }

    pub(crate) fn get(&self, request: &KeyRequest) -> Option<&[u8]> {
        self.0.get(&request.id()).map(AsRef::as_ref)
    }
}

/// Leaves out headers and body, which may hold credentials.
impl std::fmt::Debug for KeyRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyRequest")
            .field("method", &self.method)
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// Shows only the number of keys.
impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Keys({})", self.0.len())
    }
}
