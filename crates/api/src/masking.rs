//! Masks the credentials and signatures of a request. Names stay visible, so that people see which values were sent.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hookgate_base::headers::{is_credential, is_proxy_header, is_sensitive};
use hookgate_config::{is_hop_by_hop, is_reserved_header};
use hookgate_providers::{Headers, Provider};
use http::header::{CONTENT_ENCODING, HeaderMap};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const MASK: &str = "***";

/// A header line as it is shown. A value that is not UTF-8 is shown as base64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeaderLine {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// Whether the header was added by a proxy in front of the gateway. Forwards drop such headers by default.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_proxy: bool,
}

/// The header lines in their order, with sensitive values masked.
pub fn headers(received: &Headers, provider: Option<&Provider>) -> Vec<HeaderLine> {
    let line = |(name, value)| HeaderLine {
        of_proxy: is_proxy_header(
            name,
            provider.unwrap_or(&Provider::DEFAULT),
            received.iter(),
        ),
        ..header(name, value, provider)
    };
    received.iter().map(line).collect()
}

/// The sender's headers that an external worker gets. Masked headers are left out, and so are hop-by-hop headers and
/// hookgate's own. `Content-Encoding` does not apply, because a worker gets the decoded body.
pub fn for_workers(received: &HeaderMap, provider: Option<&Provider>) -> BTreeMap<String, String> {
    let mut given = BTreeMap::<String, String>::new();
    for (name, value) in received {
        let is_dropped = *name == CONTENT_ENCODING
            || is_hop_by_hop(name.as_str())
            || is_reserved_header(name.as_str());
        let line = header(name.as_str(), value.as_bytes(), provider);
        if let Some(value) = line.value.filter(|value| !is_dropped && value != MASK) {
            given
                .entry(line.name)
                .and_modify(|known| *known = format!("{known}, {value}"))
                .or_insert(value);
        }
    }
    given
}

fn header(name: &str, value: &[u8], provider: Option<&Provider>) -> HeaderLine {
    let value = if is_credential(name, provider) {
        MASK.as_bytes()
    } else {
        value
    };
    let text = std::str::from_utf8(value).ok().map(str::to_owned);
    let value_base64 = text.is_none().then(|| STANDARD.encode(value));
    HeaderLine {
        name: name.to_owned(),
        value: text,
        value_base64,
        of_proxy: false,
    }
}

/// Returns the path and query, with the values of sensitive parameters masked. Some providers send their secret token
/// as a query parameter.
pub fn target(target: &str, provider: Option<&Provider>) -> String {
    let vouches = |name: &str| provider.is_some_and(|provider| provider.vouches_in_query(name));
    let Some((path, query)) = target.split_once('?') else {
        return target.to_owned();
    };
    let shown: Vec<String> = query
        .split('&')
        .map(|pair| match pair.split_once('=') {
            // Also mask parameters with a percent-encoded name, because the encoding could disguise a sensitive name.
            Some((name, _)) if is_sensitive(name) || name.contains('%') || vouches(name) => {
                format!("{name}={MASK}")
            }
            _ => pair.to_owned(),
        })
        .collect();
    format!("{path}?{}", shown.join("&"))
}

#[cfg(test)]
mod tests {
    use hookgate_providers::{ALL, Locate, Scheme, find};

    use super::*;

    #[test]
    fn credentials_are_masked_and_their_names_kept() {
        for name in [
            "Authorization",
            "Proxy-Authorization",
            "Cookie",
            "Stripe-Signature",
            "X-Hub-Signature-256",
            "X-Shopify-Hmac-SHA256",
            "X-Gitlab-Token",
            "X-Api-Key",
            "webhook-signature",
            "X-Vendor-Secret",
        ] {
            let line = header(name, b"s3cr3t", None);
            assert_eq!(
                (line.name.as_str(), line.value.as_deref()),
                (name, Some("***"))
            );
        }
        let line = header("X-GitHub-Event", b"push", find("github"));
        assert_eq!(line.value.as_deref(), Some("push"));
        assert_eq!(
            header("x", b"\xff", None).value_base64.as_deref(),
            Some("/w==")
        );
    }

    #[test]
    fn a_token_in_the_query_is_masked() {
        assert_eq!(target("/in/a?x=1&token=abc", None), "/in/a?x=1&token=***");
        assert_eq!(target("/in/a?t%6fken=abc", None), "/in/a?t%6fken=***");
        assert_eq!(target("/in/a", None), "/in/a");
    }

    #[test]
    fn every_providers_token_header_or_query_parameter_is_masked() {
        for provider in ALL {
            let Scheme::Token(token) = provider.scheme else {
                continue;
            };
            let shown = match token.at {
                Locate::Header(name) => header(name, b"s3cr3t", Some(provider)).value,
                Locate::Query(name) => {
                    Some(target(&format!("/in/a?{name}=s3cr3t"), Some(provider)))
                }
                // Skip providers that send their token in the body, because bodies are not masked.
                _ => continue,
            };
            assert!(
                shown.is_some_and(|shown| !shown.contains("s3cr3t")),
                "{}",
                provider.name
            );
        }
    }
}
