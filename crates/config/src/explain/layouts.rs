//! Guesses how a sender signs its requests. If a request fails verification with the source's `[source.NAME.hmac]`
//! settings, this module tries other common HMAC formats on it.

use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use hookgate_providers::{CustomHmac, Reject, custom, verify};
use toml::{Table, Value};

use super::CapturedRequest;

/// The time limit for the search, so that a request with many headers does not keep the user waiting.
const TIME_LIMIT_MS: u128 = 3_000;
/// The maximum length of a signature's prefix, such as `sha256=`.
const MAX_PREFIX_LEN: usize = 16;
/// The separators to try between the parts of the signed text, such as the timestamp and the body.
const SEPARATORS: [&str; 3] = [".", ":", ""];

/// Returns settings for `[source.NAME.hmac]` under which the signature verifies, if any are found.
pub(crate) fn find_matching(captured: &CapturedRequest<'_>) -> Option<String> {
    let begun = Instant::now();
    let headers: Vec<(&str, &str)> = (captured.request.headers.iter())
        .filter_map(|(name, value)| Some((name, std::str::from_utf8(value).ok()?.trim())))
        .collect();
    let times: Vec<(&str, &str)> = headers
        .iter()
        .filter_map(|(name, value)| Some((*name, unit_of(value)?)))
        .collect();
    for signature in headers
        .iter()
        .flat_map(|(name, value)| signatures(name, value))
    {
        for signed in layouts(&signature, &times, &headers) {
            if begun.elapsed().as_millis() > TIME_LIMIT_MS {
                return None;
            }
            let mut description = signature.written.clone();
            description.extend(signed);
            if fits(captured, &description) {
                return Some(
                    description
                        .iter()
                        .map(|(key, value)| format!("{key} = {value}"))
                        .collect::<Vec<_>>()
                        .join(", "),
                );
            }
        }
    }
    None
}

fn fits(captured: &CapturedRequest<'_>, description: &Table) -> bool {
    let provider = description
        .clone()
        .try_into::<CustomHmac>()
        .ok()
        .and_then(|description| custom(&description).ok());
    let Some(provider) = provider else {
        return false;
    };
    match verify(&provider, &captured.request, captured.secrets, captured.now) {
        Ok(_) => true,
        // `verify` checks the timestamp only after the signature has matched. So the settings fit even if the timestamp
        // is refused.
        Err(reject) => matches!(reject, Reject::TimestampTooOld | Reject::TimestampInFuture),
    }
}

/// A part of a header that may be a signature.
struct Signature {
    written: Table,
    /// The other fields in the signature's header that may contain a timestamp.
    times: Vec<(String, &'static str)>,
}

fn signatures(name: &str, value: &str) -> Vec<Signature> {
    let pairs: Vec<(&str, &str)> = value
        .split(',')
        .filter_map(|pair| pair.trim().split_once('='))
        .collect();
    let of = |text: &str, more: &[(&str, &str)], times| {
        let (algorithm, encoding) = form(text)?;
        let settings = [
            ("header", name),
            ("algorithm", algorithm),
            ("encoding", encoding),
        ];
        let written = settings
            .iter()
            .chain(more)
            .map(|&(key, value)| (key.to_owned(), Value::from(value)))
            .collect();
        Some(Signature { written, times })
    };
    let mut found = Vec::new();
    if value.contains(',') {
        for (key, text) in &pairs {
            let times = pairs
                .iter()
                .filter_map(|(key, value)| Some(((*key).to_owned(), unit_of(value)?)))
                .collect();
            found.extend(of(text, &[("pair", key)], times));
        }
    }
    found.extend(of(value, &[], Vec::new()));
    // The signature may have a prefix, as in `sha256=…`, `v0=…` or `HMAC-SHA256 …`.
    if let Some(at) = value
        .find(['=', ' ', ':'])
        .filter(|at| *at < MAX_PREFIX_LEN)
    {
        found.extend(of(
            &value[at + 1..],
            &[("prefix", &value[..=at])],
            Vec::new(),
        ));
    }
    found
}

/// Guesses the algorithm and the encoding from the text's length and characters.
fn form(text: &str) -> Option<(&'static str, &'static str)> {
    let algorithm = |bytes: usize| match bytes {
        20 => Some("sha1"),
        32 => Some("sha256"),
        48 => Some("sha384"),
        64 => Some("sha512"),
        _ => None,
    };
    let standard = STANDARD
        .decode(text)
        .or_else(|_| STANDARD_NO_PAD.decode(text));
    let url_safe = URL_SAFE
        .decode(text)
        .or_else(|_| URL_SAFE_NO_PAD.decode(text));
    let decoded = [
        (hex::decode(text).ok(), "hex"),
        (standard.ok(), "base64"),
        (url_safe.ok(), "base64url"),
    ];
    decoded
        .into_iter()
        .find_map(|(bytes, encoding)| Some((algorithm(bytes?.len())?, encoding)))
}

fn unit_of(value: &str) -> Option<&'static str> {
    match (value.len(), value.parse::<u64>()) {
        (9..=10, Ok(_)) => Some("seconds"),
        (13, Ok(_)) => Some("milliseconds"),
        _ => chrono::DateTime::parse_from_rfc3339(value)
            .ok()
            .map(|_| "rfc3339"),
    }
}

/// Lists candidate settings for the signed text. Senders commonly sign the body alone, or the body together with one of
/// these: a timestamp, an id and a timestamp, or the URL.
fn layouts(signature: &Signature, times: &[(&str, &str)], headers: &[(&str, &str)]) -> Vec<Table> {
    let signs = |parts: &[&str]| {
        let parts = parts
            .iter()
            .filter(|part| !part.is_empty())
            .map(|part| Value::from(*part))
            .collect();
        Table::from_iter([("signs".to_owned(), Value::Array(parts))])
    };
    let mut all = vec![signs(&["body"])];
    let own = signature
        .times
        .iter()
        .map(|(key, unit)| (format!("pair:{key}"), *unit));
    let places: Vec<(String, &str)> = own
        .chain(
            times
                .iter()
                .map(|(name, unit)| (format!("header:{name}"), *unit)),
        )
        .collect();
    let ids: Vec<String> = headers
        .iter()
        .filter(|(name, _)| name.ends_with("id"))
        .map(|(name, _)| format!("header:{name}"))
        .collect();
    for (place, unit) in &places {
        for between in SEPARATORS {
            let with_id = ids
                .iter()
                .map(|id| signs(&[id, between, "timestamp", between, "body"]));
            let plain = [
                signs(&["timestamp", between, "body"]),
                signs(&["body", between, "timestamp"]),
            ];
            for mut layout in plain.into_iter().chain(with_id) {
                layout.insert("timestamp".to_owned(), Value::from(place.as_str()));
                layout.insert("timestamp_unit".to_owned(), Value::from(*unit));
                all.push(layout);
            }
        }
    }
    all.extend([signs(&["url", "body"]), signs(&["method", "url", "body"])]);
    all
}

#[cfg(test)]
mod tests {
    use hookgate_providers::{Headers, Request, Secret, Unsigned, sign};

    use super::*;

    /// Signs a request with the HMAC settings in `description`, and passes it to a source that has other settings.
    /// Returns the settings that `fitting` then suggests.
    fn found(description: &str, headers: &[(&str, &str)]) -> Option<String> {
        let truth =
            custom(&toml::from_str(description).expect("a description")).expect("a provider");
        let believed = custom(&toml::from_str("header = 'x-signature'").expect("a description"))
            .expect("a provider");
        let secret = Secret::new("s3cret").expect("a secret");
        let url = "http://127.0.0.1/in/x";
        let mut headers: Headers = headers.iter().copied().collect();
        let unsigned = Unsigned {
            method: "POST",
            url,
            headers: &headers,
            body: b"{}",
            id: "e1",
            now: 1_764_540_800,
        };
        let added = sign(&truth, &unsigned, &secret).expect("signed");
        headers.extend(added.iter());
        let request = Request {
            method: "POST",
            url,
            headers: &headers,
            body: b"{}",
        };
        let secrets = [secret];
        let captured = CapturedRequest {
            provider: &believed,
            request,
            secrets: &secrets,
            retired: &[],
            max_body: 1000,
            now: 1_764_540_900,
        };
        find_matching(&captured)
    }

    #[test]
    fn common_hmac_signature_layouts_are_detected() {
        for (description, said) in [
            (
                "header = 'x-hub'\nprefix = 'sha256='",
                "prefix = \"sha256=\"",
            ),
            (
                "header = 'x-mac'\nencoding = 'base64'",
                "encoding = \"base64\"",
            ),
            (
                "header = 'x-mac'\nalgorithm = 'sha512'",
                "algorithm = \"sha512\"",
            ),
            (
                "header = 'x-mac'\nsigns = ['timestamp', '.', 'body']\ntimestamp = 'header:x-time'",
                "signs = [\"timestamp\", \".\", \"body\"]",
            ),
            (
                "header = 'x-mac'\npair = 'v1'\nsigns = ['timestamp', ':', 'body']\ntimestamp = 'pair:t'",
                "timestamp = \"pair:t\"",
            ),
        ] {
            let found = found(description, &[]).unwrap_or_default();
            assert!(
                found.contains(said) && found.contains("header = \"x-"),
                "{description}: {found}"
            );
        }
        assert_eq!(
            found("header = 'x-mac'\nsigns = ['literal:salt', 'body']", &[]),
            None
        );
    }
}
