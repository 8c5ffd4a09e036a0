//! Puts the messages of many events into one request. This module does no I/O.
//!
//! Each event's message is made as ever, but without the forward's headers and signature: the request has those.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::Utc;
use hookgate_base::hops;
use hookgate_config::{BatchFormat, BatchSettings, ForwardSettings};
use hookgate_deliver::handler::Delivery;
use hookgate_deliver::internal::*;
use hookgate_deliver::remote;
use hookgate_net::BoxError;
use hookgate_net::http::caller::USER_AGENT;
use hookgate_providers::{Headers, Request, decoded};
use hookgate_store::envelope::ORDERING_HEADERS;
use hookgate_store::sql::effects::derived_keys::derived;
use hookgate_telemetry::traces::TRACEPARENT;
use http::{HeaderMap, HeaderValue, header};
use serde_json::value::RawValue;

use super::compose::Outgoing;
use super::sign::Signer;
use super::{Route, headers};

/// The headers of a message that say nothing about an event in a batch.
const REQUEST_HEADERS: [&str; 6] = [
    "content-length",
    "idempotency-key",
    "webhook-id",
    "webhook-timestamp",
    "user-agent",
    "content-encoding",
];

/// The headers that differ between attempts. In an item they would change the body under one key, which a destination
/// may refuse: <https://datatracker.ietf.org/doc/draft-ietf-httpapi-idempotency-key-header/>.
const ATTEMPT_HEADERS: [&str; 4] = [
    "hookgate-attempt",
    "hookgate-replay",
    "hookgate-run",
    TRACEPARENT,
];

/// The most bytes of `hookgate-runs`. That is enough for 200 events of different forced replays.
const MAX_RUNS_HEADER_BYTES: usize = 4096;

/// An event as it stands in a request.
pub(super) struct Item {
    key: String,
    hops: u32,
    /// Its `hookgate-run`, if it is a forced replay.
    run: Option<String>,
    /// Jobs from before a `tenant_from` may differ in it.
    tenant: Option<String>,
    /// Which of [`ORDERING_HEADERS`] it has. The request has those of all items, which may lack an envelope.
    marks: [bool; 2],
    pub(super) json: String,
}

/// Makes the requests of a forward with `batch`.
pub(super) struct Packer {
    settings: BatchSettings,
    signer: Signer,
    headers: HeaderMap,
    /// A script decides what leaves the gateway.
    has_script: bool,
}

impl Packer {
    pub(super) fn new(forward: &Arc<ForwardSettings>) -> Result<Option<Self>, BoxError> {
        let Some(settings) = forward.batch.clone() else {
            return Ok(None);
        };
        Ok(Some(Self {
            settings,
            signer: Signer::new(forward)?,
            headers: headers::configured(forward, true),
            has_script: forward.transform.is_some(),
        }))
    }

    /// Turns the message of the event with the downstream key `key` into an item. The error says why it can't be one.
    pub(super) fn item(
        &self,
        delivery: &Delivery,
        key: &str,
        message: &Outgoing,
    ) -> Result<Item, String> {
        if let Some(field) = message.route.chosen().next() {
            return Err(format!(
                "the script returned `{field}`, but the events of a `batch` share one request: leave it out"
            ));
        }
        let lines = || {
            message
                .headers
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_bytes()))
        };
        let codings: Headers = lines()
            .filter(|(name, _)| *name == "content-encoding")
            .collect();
        let body = decoded(&Request {
            method: "POST",
            url: "",
            headers: &codings,
            body: &message.body,
        });

        let json = match (one_line(&body), self.settings.envelope) {
            (Some(body), false) => body,
            (None, false) => {
                return Err(
                    "not sent: the body is not JSON: set `batch.envelope`, or make JSON with `transform`".into()
                );
            }
            (json, true) => {
                let mut headers = BTreeMap::<&str, String>::new();
                for (name, value) in lines().filter(|(name, _)| {
                    !REQUEST_HEADERS.contains(name) && !ATTEMPT_HEADERS.contains(name)
                }) {
                    let value = String::from_utf8_lossy(value);
                    headers
                        .entry(name)
                        .and_modify(|all| all.extend([", ", &*value]))
                        .or_insert_with(|| value.to_string());
                }
                if !self.has_script {
                    headers.extend(remote::around_header(delivery));
                }
                let facts = serde_json::json!({
                    "key": key, "source": delivery.facts().source, "type": delivery.facts().event_type, "headers": headers,
                });
                let facts = facts.to_string();
                let facts = facts.strip_suffix('}').unwrap_or(&facts);
                match json {
                    Some(json) => format!("{facts},\"body\":{json}}}"),
                    None => format!("{facts},\"body_base64\":\"{}\"}}", STANDARD.encode(&body)),
                }
            }
        };
        Ok(Item {
            key: key.to_owned(),
            tenant: delivery.tenant().map(str::to_owned),
            hops: hops::hop_count(lines()),
            run: message
                .headers
                .get("hookgate-run")
                .and_then(|run| run.to_str().ok())
                .map(str::to_owned),
            marks: [delivery.is_ambiguous(), delivery.is_out_of_order()],
            json,
        })
    }

    /// Makes and signs the request for these items. `first` is the event of the first.
    pub(super) fn request(
        &self,
        items: &[Arc<Item>],
        first: &Delivery,
        trace: Option<String>,
    ) -> Result<Outgoing, String> {
        let texts: Vec<&str> = items.iter().map(|item| item.json.as_str()).collect();
        let (content_type, body) = match self.settings.format {
            BatchFormat::Json => ("application/json", format!("[{}]", texts.join(","))),
            // <https://github.com/ndjson/ndjson-spec>
            BatchFormat::Ndjson => ("application/x-ndjson", texts.join("\n") + "\n"),
        };

        // A destination that drops requests by their key must never take other events for a repeat.
        let key = match items {
            [only] => only.key.clone(),
            all => derived(
                "hookgate batch key 1",
                &all.iter()
                    .map(|item| item.key.as_bytes())
                    .collect::<Vec<_>>(),
            )
            .to_string(),
        };
        let (route, now) = (Route::default(), Utc::now().timestamp());
        let signed = self
            .signer
            .sign(self.headers.clone(), &key, now, body.as_bytes(), &route);
        let mut headers = signed.map_err(|error| format!("it cannot be signed: {error}"))?;
        let mark = |n: usize| {
            (
                ORDERING_HEADERS[n],
                items
                    .iter()
                    .any(|item| item.marks[n])
                    .then(|| "true".to_owned()),
            )
        };

        let own = [
            mark(0),
            mark(1),
            (
                "hookgate-test",
                first.facts().envelope.test.then(|| "true".to_owned()),
            ),
            ("idempotency-key", Some(key)),
            ("hookgate-batch", Some(items.len().to_string())),
            (
                "hookgate-envelope",
                self.settings.envelope.then(|| "true".to_owned()),
            ),
            ("hookgate-source", Some(first.facts().source.clone())),
            (
                "hookgate-tenant",
                first.facts().envelope.tenant.clone().filter(|_| {
                    items
                        .iter()
                        .all(|item| item.tenant.as_deref() == first.tenant())
                }),
            ),
            (
                hops::HEADER,
                items
                    .iter()
                    .map(|item| item.hops)
                    .max()
                    .map(|hops| hops.to_string()),
            ),
            (TRACEPARENT, trace),
        ];
        for (name, text) in own {
            if let Some(value) = text.as_deref().and_then(headers::header_value) {
                headers.insert(name, value);
            }
        }

        if self.settings.envelope && items.iter().any(|item| item.run.is_some()) {
            headers.insert(
                "hookgate-runs",
                runs(items).ok_or("it has too many forced replays for one request")?,
            );
        }
        headers
            .entry(header::CONTENT_TYPE)
            .or_insert(HeaderValue::from_static(content_type));
        headers.entry(header::USER_AGENT).or_insert(USER_AGENT);
        self.signer.sign_headers(&mut headers, now);
        Ok(Outgoing {
            headers,
            body: body.into(),
            route,
        })
    }
}

/// The items' runs in their order, as `COUNT*RUN` for each lane batch of equal ones. Those of a bulk replay are mostly equal.
fn runs(items: &[Arc<Item>]) -> Option<HeaderValue> {
    let stretch =
        |same: &[Arc<Item>]| format!("{}*{}", same.len(), same[0].run.as_deref().unwrap_or("0"));
    let text = items
        .chunk_by(|a, b| a.run == b.run)
        .map(stretch)
        .collect::<Vec<_>>()
        .join(",");
    HeaderValue::try_from(text)
        .ok()
        .filter(|value| value.len() <= MAX_RUNS_HEADER_BYTES)
}

/// The body as JSON on one line, if it is JSON. Numbers and strings keep their bytes, because a line break can only be
/// white space: <https://www.rfc-editor.org/rfc/rfc8259#section-7>.
fn one_line(body: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(body).ok()?;
    let json: &RawValue =
        serde_json::from_str(text.strip_prefix('\u{feff}').unwrap_or(text)).ok()?;
    Some(json.get().replace(['\n', '\r'], " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_body_is_joined_into_one_line_and_other_bodies_are_rejected() {
        let pretty = b"{\r\n\"a\": \"x\\ny\",\n\"n\": 12345678901234567890123\n}\n";
        assert_eq!(
            one_line(pretty).as_deref(),
            Some("{  \"a\": \"x\\ny\", \"n\": 12345678901234567890123 }")
        );
        for body in [
            &b""[..],
            b"a=1",
            b"{}\n{}",
            b"1},{\"key\":2",
            b"\"a\nb\"",
            b"\"\xff\"",
        ] {
            assert_eq!(one_line(body), None);
        }
    }
}
