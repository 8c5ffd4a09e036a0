//! Estimates who sent a rejected request, so that browsers and scanners don't raise alerts.
//!
//! The estimate only decides whether `status` counts the request. It never affects the response, the quarantine or the
//! metrics, because a sender can claim to be anyone.

use hookgate_providers::{Coding, Headers, Locate, Marks, Provider, Reject, Request};

/// Larger bodies are not parsed, and are assumed to contain an event.
const MAX_PARSED_BODY: usize = 16 << 10;

/// Parts of header names that webhooks of many providers have. They reveal a source with the wrong `provider`.
const WEBHOOK_HEADER_PARTS: [&str; 4] = ["signature", "hmac", "webhook", "-event"];

/// The likely sender of a rejected request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    /// The request has a signature, credentials or a provider's headers.
    Provider,
    /// The body looks like an event, but nothing else does. This is a manual test, or a proxy has removed the headers.
    Unknown,
    /// The request does not resemble a webhook.
    Visitor,
}

impl Sender {
    /// `body` is `None` if the request was rejected before it was read, or is a handshake.
    pub(crate) fn classify(
        provider: &Provider,
        method: &str,
        headers: &Headers,
        body: Option<&[u8]>,
        reason: &str,
    ) -> Self {
        let signature_headers = Marks::of(provider);
        let signs_in_headers = !signature_headers.may_fit(|_| false);
        let is_signed =
            signs_in_headers && signature_headers.may_fit(|name| has_header(headers, name));
        if is_signed || has_webhook_headers(provider, headers) || had_credentials(reason) {
            return Self::Provider;
        }

        if !provider.sends_events_by(method) {
            return Self::Visitor;
        }

        match body {
            Some(body) if matches!(body.trim_ascii(), b"" | b"{}" | b"[]") => Self::Visitor,
            // If the whole body is a signed token, as at Wix, any other body is rejected for this reason.
            Some(_) if reason == "signature_malformed" && !signs_in_headers => Self::Unknown,
            _ if reason == "signature_malformed" => Self::Provider,
            Some(body)
                if contains_event(
                    provider,
                    &Request {
                        method,
                        url: "",
                        headers,
                        body,
                    },
                ) =>
            {
                Self::Unknown
            }
            // The signature may be in the body or the URL.
            None if !signs_in_headers && reason != Reject::SignatureMissing.as_str() => {
                Self::Provider
            }
            _ => Self::Visitor,
        }
    }

    /// The value of the column `refusals.sender`.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Provider => "provider",
            Self::Unknown => "unknown",
            Self::Visitor => "visitor",
        }
    }
}

/// Whether only a request with a signature or a token, right or wrong, is rejected for this reason.
fn had_credentials(reason: &str) -> bool {
    let is_about_key = reason.starts_with("key_") || reason.starts_with("pairing_");

    is_about_key
        || matches!(
            reason,
            "signature_mismatch"
                | "timestamp_too_old"
                | "timestamp_in_future"
                | "claim_mismatch"
                | "not_for_this_source"
                | "too_many_events"
                | "handshake_refused"
                | "rate"
                | "circle"
        )
}

fn has_header(headers: &Headers, name: &str) -> bool {
    !matches!(headers.single(name), Ok(None))
}

/// A provider sends these even if nobody has configured a secret there.
fn has_webhook_headers(provider: &Provider, headers: &Headers) -> bool {
    let mut event_fields = provider.delivery_id.iter().chain(provider.event_type);
    // Load balancers add `x-request-id` to every request.
    let has_event_header = event_fields
        .any(|field| matches!(field, Locate::Header(name) if *name != "x-request-id" && has_header(headers, name)));

    has_event_header
        || headers
            .iter()
            .any(|(name, _)| WEBHOOK_HEADER_PARTS.iter().any(|part| name.contains(part)))
}

fn contains_event(provider: &Provider, request: &Request<'_>) -> bool {
    let has_known_fields = !provider.delivery_id.is_empty() || !provider.event_type.is_empty();
    let is_cheap_to_parse = request.body.len() <= MAX_PARSED_BODY
        && Coding::of(request.headers) == Some(Coding::Identity);
    if !has_known_fields || !is_cheap_to_parse {
        return true;
    }

    provider
        .claimed_events(request)
        .iter()
        .any(|event| event.delivery_id.is_some() || event.event_type.is_some())
}

#[cfg(test)]
mod tests {
    use hookgate_providers::{ALL, Secret, find, verify};

    use super::*;

    fn sender(
        provider: &str,
        method: &str,
        header: &str,
        body: Option<&str>,
        reason: &str,
    ) -> Sender {
        let headers: Headers = [(header, "value")].into_iter().collect();
        Sender::classify(
            find(provider).unwrap(),
            method,
            &headers,
            body.map(str::as_bytes),
            reason,
        )
    }

    #[test]
    fn empty_request_is_classified_as_a_visitor_for_every_provider() {
        let headers: Headers = [("user-agent", "curl/8.5.0"), ("x-request-id", "1")]
            .into_iter()
            .collect();
        let secrets = [Secret::new("00112233445566778899aabbccddeeff").unwrap()];
        let mut mistaken = Vec::new();

        for provider in ALL {
            for (method, body) in [("GET", ""), ("POST", ""), ("POST", "{}")] {
                let request = Request {
                    method,
                    url: "https://example.com/in/a",
                    headers: &headers,
                    body: body.as_bytes(),
                };
                let Err(reason) = verify(provider, &request, &secrets, 0) else {
                    continue;
                };
                if Sender::classify(
                    provider,
                    method,
                    &headers,
                    Some(request.body),
                    reason.as_str(),
                ) != Sender::Visitor
                {
                    mistaken.push(format!(
                        "{} {method} {body}: {}",
                        provider.name,
                        reason.as_str()
                    ));
                }
            }
        }
        assert_eq!(mistaken, [""; 0]);
    }

    #[test]
    fn browsers_and_scanners_are_visitors() {
        assert_eq!(
            sender("stripe", "GET", "accept", None, "method_not_allowed"),
            Sender::Visitor
        );
        assert_eq!(
            sender("stripe", "POST", "accept", None, "wrong_url_key"),
            Sender::Visitor
        );
        assert_eq!(
            sender(
                "stripe",
                "POST",
                "accept",
                Some("user=admin"),
                "signature_missing"
            ),
            Sender::Visitor
        );
    }

    #[test]
    fn misconfigured_webhooks_are_attributed_to_the_provider() {
        let cases = [
            (
                "a wrong secret",
                "stripe",
                "POST",
                "stripe-signature",
                "signature_mismatch",
            ),
            (
                "no secret at the provider",
                "github",
                "POST",
                "x-github-delivery",
                "signature_missing",
            ),
            (
                "a wrong provider",
                "stripe",
                "POST",
                "x-hub-signature-256",
                "signature_missing",
            ),
            (
                "a redirect that changed the method",
                "stripe",
                "GET",
                "stripe-signature",
                "method_not_allowed",
            ),
            (
                "a wrong secret in the body",
                "mailgun",
                "POST",
                "accept",
                "signature_mismatch",
            ),
        ];
        for (case, provider, method, header, reason) in cases {
            assert_eq!(
                sender(provider, method, header, Some("{}"), reason),
                Sender::Provider,
                "{case}"
            );
        }
        assert_eq!(
            sender("mailgun", "POST", "accept", None, "too_large"),
            Sender::Provider
        );
    }

    #[test]
    fn an_event_without_headers_has_an_unknown_sender() {
        let event = r#"{"id": "evt_1", "type": "invoice.paid"}"#;
        assert_eq!(
            sender("stripe", "POST", "accept", Some(event), "signature_missing"),
            Sender::Unknown
        );
        assert_eq!(
            sender(
                "dialpad",
                "POST",
                "accept",
                Some(event),
                "signature_malformed"
            ),
            Sender::Unknown
        );
    }
}
