//! Builds and signs the test webhooks that the probe sends to a handler. They imitate either hookgate's forward or the
//! provider itself.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use hookgate_base::handler_protocol::sign_headers;
use hookgate_base::percent::{IN_HEADER, percent_encoded};
use hookgate_providers::scheme::SharedKey;
use hookgate_providers::{Provider, Secret, Unsigned, find, sign};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use http_body_util::Full;
use serde::Deserialize;
use uuid::Uuid;

use super::Handler;
use crate::Trouble;
use crate::exchange::Outgoing;
use crate::placeholders::{Placeholders, is_placeholder};
use crate::secrets::Secrets;
use crate::template::Template;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventSettings {
    r#type: String,
    body: String,
}

pub(super) enum Signer {
    Forward(SharedKey),
    Provider(&'static Provider, Secret),
}

impl Signer {
    pub(super) fn new(
        written: &str,
        provider: Option<&str>,
        env: &BTreeMap<String, String>,
        secrets: &mut Secrets,
    ) -> Result<Self, String> {
        let name = written
            .strip_prefix("${")
            .and_then(|rest| rest.strip_suffix('}'));
        let name = name
            .ok_or("`handler.secret` must name an environment variable, as in \"${APP_SECRET}\"")?;
        let secret = env
            .get(name)
            .map(|it| it.trim())
            .filter(|it| !it.is_empty());
        let secret =
            secret.ok_or_else(|| format!("`handler.secret` refers to {name}, which is not set"))?;
        secrets.add(name, secret);
        match provider.map(find) {
            Some(Some(provider)) => Secret::new(secret)
                .map(|it| Self::Provider(provider, it))
                .map_err(|why| format!("{name}: {why}")),
            Some(None) => Err(
                "`handler.provider` is unknown: `hookgate providers` lists the names".to_owned(),
            ),
            None => SharedKey::parse(secret.as_bytes())
                .map(Self::Forward)
                .map_err(|why| format!("{name}: {why}")),
        }
    }
}

/// One event about an object.
#[derive(Clone)]
pub(super) struct Webhook {
    /// `{key}` is the event's id, and `{random}` that of its object.
    pub(super) intent: Placeholders,
    key: Uuid,
    lane: Uuid,
    is_newer: bool,
    is_replay: bool,
    is_overtaken: bool,
    /// Which transaction of the attempt a handler package should roll back, from 1.
    rolls_back: Option<usize>,
}

impl Webhook {
    pub(super) fn new() -> Self {
        let (key, lane) = (Uuid::new_v4(), Uuid::new_v4());
        Self {
            intent: Placeholders::new(),
            key,
            lane,
            is_newer: false,
            is_replay: false,
            is_overtaken: false,
            rolls_back: None,
        }
    }

    pub(super) fn newer(&self) -> Self {
        Self {
            intent: self.intent.with_new_key(),
            key: Uuid::new_v4(),
            is_newer: true,
            ..self.clone()
        }
    }

    pub(super) fn replayed(&self) -> Self {
        Self {
            is_replay: true,
            ..self.clone()
        }
    }

    pub(super) fn rolling_back(&self, transaction: usize) -> Self {
        Self {
            rolls_back: Some(transaction),
            ..self.clone()
        }
    }

    pub(super) fn overtaken(&self) -> Self {
        Self {
            is_overtaken: true,
            ..self.clone()
        }
    }
}

impl Handler {
    pub(super) fn request(&self, webhook: &Webhook) -> Result<Outgoing, Trouble> {
        let event = self
            .newer
            .as_ref()
            .filter(|_| webhook.is_newer)
            .unwrap_or(&self.event);
        let body = webhook
            .intent
            .fill(&Template::new(&event.body, is_placeholder));
        let (mut parts, _) = self.sender.request(&webhook.intent, false)?.into_parts();
        let headers = &mut parts.headers;
        headers
            .entry(header::CONTENT_TYPE)
            .or_insert(HeaderValue::from_static("application/json"));
        let (id, now) = (
            webhook.key.to_string(),
            UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_secs()
                .cast_signed(),
        );
        match &self.signer {
            Signer::Provider(provider, secret) => {
                let url = format!(
                    "{}{}",
                    self.sender.target.url(),
                    webhook.intent.fill(&self.sender.path)
                );
                let lines = headers
                    .iter()
                    .map(|(name, value)| (name.as_str(), value.as_bytes()))
                    .collect();
                let unsigned = Unsigned {
                    method: "POST",
                    url: &url,
                    headers: &lines,
                    body: body.as_bytes(),
                    id: &id,
                    now,
                };
                let added = sign(provider, &unsigned, secret);
                add(
                    headers,
                    added
                        .map_err(|why| Trouble::new(format!("the event can't be signed: {why}")))?
                        .iter(),
                );
            }
            Signer::Forward(key) => {
                add(
                    headers,
                    ["webhook-id", "idempotency-key", "hookgate-delivery-id"]
                        .map(|name| (name, &id)),
                );
                add(
                    headers,
                    ["webhook-timestamp", "hookgate-received-at"]
                        .map(|name| (name, now.to_string())),
                );
                add(
                    headers,
                    [("webhook-signature", key.sign(&id, now, body.as_bytes()))],
                );
                add(
                    headers,
                    [
                        ("hookgate-source", "probe"),
                        ("hookgate-event", &percent_encoded(&event.r#type, IN_HEADER)),
                    ],
                );
                add(
                    headers,
                    [("hookgate-replay", webhook.is_replay.to_string())],
                );
                add(headers, webhook.is_replay.then_some(("hookgate-run", "1")));
                add(
                    headers,
                    webhook
                        .is_overtaken
                        .then_some(("hookgate-out-of-order", "true")),
                );
                add(
                    headers,
                    webhook
                        .rolls_back
                        .map(|number| ("hookgate-probe-rollback", number.to_string())),
                );
                if self.newer.is_some() {
                    let place = if webhook.is_newer { "2" } else { "1" };
                    add(
                        headers,
                        [
                            ("hookgate-order", "latest"),
                            ("hookgate-sequence", place),
                            ("hookgate-version", place),
                        ],
                    );
                    add(
                        headers,
                        [
                            ("hookgate-lane", webhook.intent.random()),
                            ("hookgate-lane-id", &webhook.lane.to_string()),
                        ],
                    );
                }
                sign_headers(key, headers, now);
            }
        }
        Ok(Outgoing::from_parts(parts, Full::from(body)))
    }
}

fn add<'a>(headers: &mut HeaderMap, lines: impl IntoIterator<Item = (&'a str, impl AsRef<[u8]>)>) {
    for (name, value) in lines {
        headers.extend(
            name.parse::<HeaderName>()
                .ok()
                .zip(HeaderValue::from_bytes(value.as_ref()).ok()),
        );
    }
}
