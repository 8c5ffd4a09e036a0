//! Settings that keep a forward's retry from repeating an effect at the destination.

use std::time::Duration;

use reqwest::Url;
use serde::{Deserialize, Serialize, Serializer};

use super::{duration, http_url};

/// Settings that prevent a retried request from taking effect twice at the destination.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Repeats {
    /// The HTTP method of forwarded requests.
    pub method: Method,
    /// The URL that hookgate queries before a retry, with `{key}` replaced by the idempotency key. A 2xx response means
    /// that the destination already did the work, and 404 means that it did not.
    #[serde(serialize_with = "as_written", skip_serializing_if = "Option::is_none")]
    pub lookup: Option<Url>,
    /// How long the destination may still be processing an attempt whose outcome is unknown. During this time, a 404
    /// from `lookup` is not trusted.
    #[serde(with = "duration::optional", skip_serializing_if = "Option::is_none")]
    pub lookup_wait: Option<Duration>,
    /// Whether a person must approve each event before it is sent. Events from a source with `provider = "api"` are
    /// sent without approval. They need approval only for a retry, if the earlier attempt may have taken effect.
    pub hold: bool,
    /// How long a held job waits for approval before it is rejected. If `None`, there is no limit.
    #[serde(with = "duration::optional", skip_serializing_if = "Option::is_none")]
    pub hold_for: Option<Duration>,
    /// Whether the destination honours `Idempotency-Key`.
    pub idempotent: bool,
    /// How long a destination that is `idempotent` remembers a key. After this time, a call that may have taken effect
    /// is looked up or held for a person. If `None`, the time is 24 hours, or two minutes for a NATS server.
    #[serde(with = "duration::optional", skip_serializing_if = "Option::is_none")]
    pub key_ttl: Option<Duration>,
}

impl Repeats {
    /// How long the destination deduplicates requests by their key. `None` if it does not.
    pub(crate) fn remembers(&self, by_default: Duration) -> Option<Duration> {
        self.idempotent.then(|| self.key_ttl.unwrap_or(by_default))
    }
}

/// The method with which a forward sends events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[non_exhaustive]
pub enum Method {
    /// HTTP POST. Repeating a request may create a duplicate at the destination.
    #[default]
    Post,
    /// HTTP PUT. Repeating a request replaces the resource at the same URL instead of creating another.
    Put,
}

impl Method {
    pub(crate) fn http(self) -> http::Method {
        match self {
            Self::Post => http::Method::POST,
            Self::Put => http::Method::PUT,
        }
    }
}

impl Repeats {
    /// The default of `lookup_wait`, and of a step's `verify_wait`.
    pub(crate) const LOOKUP_WAIT: Duration = Duration::from_secs(60);
}

/// `{key}`, percent-encoded as in a URL's path.
const ESCAPED: &str = "%7Bkey%7D";
const KEY: &str = "{key}";

/// The URL with the idempotency key in place of `{key}`.
pub(crate) fn with_key(url: &Url, key: &str) -> String {
    url.as_str().replace(ESCAPED, key).replace(KEY, key)
}

pub(super) fn as_written<S: Serializer>(url: &Option<Url>, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&url.as_ref().map(|url| with_key(url, KEY)).unwrap_or_default())
}

/// The forward's retry safety settings, before validation.
pub(super) struct Wanted<'a> {
    pub(super) prefix: &'a str,
    pub(super) method: Method,
    pub(super) lookup: Option<&'a str>,
    pub(super) lookup_wait: Option<Duration>,
    pub(super) hold: bool,
    pub(super) hold_for: Option<Duration>,
    pub(super) idempotent: bool,
    pub(super) key_ttl: Option<Duration>,
}

impl Wanted<'_> {
    pub(super) fn resolve(self) -> Result<Repeats, String> {
        let Self { prefix, method, lookup, lookup_wait, hold, hold_for, idempotent, key_ttl } = self;
        if key_ttl.is_some() && !idempotent {
            return Err(format!(
                "`{prefix}.key_ttl` is for a destination that honours Idempotency-Key: add `idempotent = true`, or remove it"
            ));
        }
        if lookup_wait.is_some() && lookup.is_none() {
            return Err(format!("`{prefix}.lookup_wait` is set without `{prefix}.lookup`: add that, or remove it"));
        }
        let lookup_wait = lookup.map(|_| lookup_wait.unwrap_or(Repeats::LOOKUP_WAIT));
        match hold_for {
            Some(_) if !hold => {
                return Err(format!("`{prefix}.hold_for` is set and nothing is held: add `hold = true`, or remove it"));
            }
            Some(limit) if limit.is_zero() => {
                return Err(format!(
                    "`{prefix}.hold_for` is 0, so every job would be rejected at once: write a time such as \"7d\""
                ));
            }
            _ => {}
        }
        let lookup = lookup.map(|text| http_url(prefix, "lookup", text)).transpose()?;
        Ok(Repeats { method, lookup, lookup_wait, hold, hold_for, idempotent, key_ttl })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_goes_where_it_is_written() {
        let url = |text: &str| with_key(&Url::parse(text).unwrap(), "k-1");
        assert_eq!(url("https://a.example/charges/{key}"), "https://a.example/charges/k-1");
        assert_eq!(url("https://a.example/charges?ref={key}&x=1"), "https://a.example/charges?ref=k-1&x=1");
    }
}
