//! Compares the headers whose meaning the proxy does not know. Any of them may choose a shop. This module does no I/O.

use hookgate_config::{ApiProxySettings, is_account_header};
use hookgate_idempotency::contract::key_id;
use http::HeaderMap;

/// The beginnings of the names of well-known headers that describe one try, its way or its client.
#[rustfmt::skip]
const PER_ATTEMPT_PREFIXES: &[&str] = &[
    "accept", "amz-sdk-", "b3", "baggage", "cache-control", "cdn-loop", "cf-ray", "connection", "content-encoding",
    "content-length", "content-type", "date", "expect", "forwarded", "hookgate-", "host", "mcp-", "newrelic", "pragma",
    "prefer", "priority", "sec-", "transfer-encoding", "user-agent", "via", "x-b3-", "x-datadog-", "x-envoy-",
    "x-forwarded-", "x-real-ip", "x-request-start", "x-stainless-", "x-varnish",
];
/// Parts of names that say the same.
const PER_ATTEMPT_WORDS: &[&str] = &[
    "attempt",
    "correlation",
    "idempoten",
    "nonce",
    "request-id",
    "retrie",
    "retry",
    "telemetry",
    "timeout",
    "timestamp",
    "trace",
];

struct Header {
    name: String,
    /// The name, a space, and a hash of the values.
    stored: String,
}

pub(crate) struct UnknownHeaders(Vec<Header>);

/// How a request differs from the first under its key.
pub(crate) struct Difference {
    pub(crate) names: Vec<String>,
    /// They come from two sites. Any other header may describe a try, whose caller must still get its response.
    pub(crate) is_other_caller: bool,
}

impl UnknownHeaders {
    pub(crate) fn new(proxy: &ApiProxySettings, headers: &HeaderMap, key: &str) -> Self {
        let is_known = |name: &str| {
            proxy.credentials().has_header(name)
                || is_account_header(name)
                || proxy.key_header.0 == name
                || proxy
                    .pass_key
                    .as_ref()
                    .is_some_and(|header| header.0 == name)
                || PER_ATTEMPT_PREFIXES
                    .iter()
                    .any(|start| name.starts_with(start))
                || PER_ATTEMPT_WORDS.iter().any(|part| name.contains(part))
        };
        let header = |name: &str| {
            let values = headers
                .get_all(name)
                .iter()
                .map(|value| value.as_bytes().escape_ascii().to_string());
            let value = values.collect::<Vec<_>>().join(", ");
            let hash = hex::encode(&key_id(key, name, &value).as_bytes()[..6]);
            Header {
                name: name.to_owned(),
                stored: format!("{name} {hash}"),
            }
        };
        Self(
            headers
                .keys()
                .map(http::HeaderName::as_str)
                .filter(|name| !is_known(name))
                .map(header)
                .collect(),
        )
    }

    /// One line for each.
    pub(crate) fn stored(&self) -> String {
        self.0
            .iter()
            .map(|header| header.stored.as_str())
            .collect::<Vec<_>>()
            .join("\n")
    }

    pub(crate) fn difference(&self, first: &[String]) -> Option<Difference> {
        let former = first
            .iter()
            .filter(|stored| self.0.iter().all(|header| header.stored != **stored));
        let mut names: Vec<String> = former
            .filter_map(|stored| Some(stored.split_once(' ')?.0.to_owned()))
            .collect();
        let new = || {
            self.0
                .iter()
                .filter(|header| !first.contains(&header.stored))
        };
        let is_other_caller =
            new().any(|header| header.name == "origin" && names.contains(&header.name));
        names.extend(new().map(|header| header.name.clone()));
        names.sort();
        names.dedup();
        (!names.is_empty()).then_some(Difference {
            names,
            is_other_caller,
        })
    }
}
