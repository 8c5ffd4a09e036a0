//! Signs forwarded requests: with Standard Webhooks, or as the provider would sign them for this destination.

use hookgate_providers::scheme::SharedKey;
use hookgate_providers::{Headers, Provider, Secret, SignError, Unsigned, resign};
use http::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::Url;

use crate::config::{self, Forward, Signing};

/// The kind of signature that the destination gets.
pub(super) enum Sign {
    /// Standard Webhooks, with this key.
    StandardWebhooks(SharedKey),
    /// A new signature in the provider's own scheme, so that the destination can keep its existing verification code.
    AsProvider(Box<AsProvider>),
    /// No signature.
    Not,
}

/// Settings for signing forwarded requests in a provider's format, using the destination's secret.
pub(super) struct AsProvider {
    provider: Provider,
    secret: Secret,
    /// The forward's method and URL, which some providers' signatures cover.
    method: http::Method,
    to: Url,
}

impl Sign {
    pub(super) fn of(forward: &Forward) -> Result<Self, &'static str> {
        match &forward.signing {
            Signing::StandardWebhooks { secret } => match SharedKey::parse(secret.expose().trim().as_bytes()) {
                Ok(key) if !key.is_short() => Ok(Self::StandardWebhooks(key)),
                _ => Err("the forward's secret is not `whsec_` and the base64 of at least 24 random bytes"),
            },
            Signing::Provider { provider, key, .. } => Ok(Self::AsProvider(Box::new(AsProvider {
                provider: **provider,
                secret: key.clone(),
                method: forward.repeats.method.http(),
                to: forward.to.clone(),
            }))),
            Signing::None => Ok(Self::Not),
        }
    }

    /// Whether a received `webhook-*` header must be kept because the provider's signature scheme uses it. That prefix
    /// is normally reserved for hookgate.
    pub(super) fn is_of_provider(&self, name: &HeaderName) -> bool {
        const RESERVED: &str = "webhook-";
        match self {
            Self::AsProvider(signer) => {
                name.as_str().starts_with(RESERVED) && signer.provider.families.contains(&RESERVED)
            }
            Self::StandardWebhooks(_) | Self::Not => false,
        }
    }
}

impl AsProvider {
    /// Returns `headers` with a new signature in the provider's format, for the downstream key `key` and the time `now`
    /// (Unix seconds).
    pub(super) fn resign(&self, headers: &HeaderMap, key: &str, body: &[u8], now: i64) -> Result<HeaderMap, SignError> {
        let headers: Headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        let url = &config::with_key(&self.to, key);
        let unsigned = Unsigned { method: self.method.as_str(), url, headers: &headers, body, id: "", now };
        let mut signed = HeaderMap::new();
        for (name, value) in resign(&self.provider, &unsigned, &self.secret)?.iter() {
            // This can't fail: names and values were either received as headers, or are tokens made by signing.
            if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_bytes(value)) {
                signed.append(name, value);
            }
        }
        Ok(signed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_that_covers_the_method_differs_for_put() {
        let signed = |method| {
            let provider = *hookgate_providers::find("hubspot").unwrap();
            let to = "https://example.com/".parse().unwrap();
            let signer = AsProvider { provider, secret: Secret::new("a-client-secret").unwrap(), method, to };
            signer.resign(&HeaderMap::new(), "key-1", b"[]", 1_700_000_000).unwrap()
        };
        assert_eq!(signed(http::Method::POST), signed(http::Method::POST));
        assert_ne!(signed(http::Method::POST), signed(http::Method::PUT));
    }
}
