//! Creates, updates and renders the fake Stripe's webhook endpoints and event destinations.

use chrono::Utc;
use serde_json::{Value, json};

use super::{Answer, Shape, Stripe, invalid, is_v2, only, refusal, rfc3339, values};
use crate::providers::{ApiRequest, Hook, Reply, World};

/// Types of previews and of old versions, which this account can't subscribe to.
const UNOFFERED: [&str; 2] = [
    "invoice.payment.overpaid",
    "customer.subscription.custom_event",
];

/// An endpoint in the form of the API that was asked. `/v2` shows only what is `included`.
pub(super) fn shown(shape: &Shape, hook: &Hook, asked: &ApiRequest, included: &[&str]) -> Value {
    let status = if hook.enabled { "enabled" } else { "disabled" };
    let has = |field: &str| included.contains(&field);
    if is_v2(asked) {
        return json!({
            "id": shape.id(), "object": "v2.core.event_destination", "name": "", "description": "", "livemode": false,
            "type": "webhook_endpoint", "event_payload": if shape.is_thin { "thin" } else { "snapshot" },
            "created": rfc3339(hook.created_at), "updated": rfc3339(hook.changed_at()), "enabled_events": hook.events,
            "events_from": [if shape.is_connect { "@accounts" } else { "@self" }], "snapshot_api_version": shape.pinned,
            "status": status, "status_details": (!hook.enabled).then(|| json!({ "disabled": { "reason": "user" } })),
            "webhook_endpoint": {
                "url": has("webhook_endpoint.url").then_some(&hook.url),
                "signing_secret": has("webhook_endpoint.signing_secret").then_some(&hook.secret),
            },
        });
    }
    json!({
        "id": shape.id(), "object": "webhook_endpoint", "description": null, "livemode": false, "metadata": {},
        "url": hook.url, "status": status, "created": hook.created_at.timestamp(), "enabled_events": hook.events,
        "api_version": shape.pinned, "application": shape.is_connect.then_some("ca_Fake"),
    })
}

/// The parameters of a write, under the names of `/v1`.
pub(super) struct Written {
    url: Option<String>,
    events: Vec<String>,
    disabled: Option<bool>,
    shape: Shape,
    included: Vec<String>,
}

impl Written {
    pub(super) fn of(asked: &ApiRequest, is_new: bool) -> Result<Self, Reply> {
        if !is_v2(asked) {
            let form = asked.form();
            let own: &[&str] = if is_new {
                &["api_version", "connect"]
            } else {
                &["disabled"]
            };
            only(
                form.iter().map(|(name, _)| name),
                &[own, &["url", "enabled_events", "description"]].concat(),
            )?;
            let one = |name: &str| values(&form, name).first().map(|&value| value.to_owned());
            let is_true = |name: &str| one(name).map(|value| value == "true");
            return Ok(Self {
                url: one("url"),
                events: values(&form, "enabled_events")
                    .into_iter()
                    .map(str::to_owned)
                    .collect(),
                disabled: is_true("disabled"),
                shape: Shape {
                    is_connect: is_true("connect") == Some(true),
                    pinned: one("api_version"),
                    ..Shape::default()
                },
                included: Vec::new(),
            });
        }
        let body = asked.json();
        let own: &[&str] = if is_new {
            &[
                "type",
                "event_payload",
                "events_from",
                "snapshot_api_version",
            ]
        } else {
            &[]
        };
        let names = body.as_object().ok_or_else(|| invalid("body"))?.keys();
        only(
            names,
            &[
                own,
                &[
                    "name",
                    "description",
                    "enabled_events",
                    "webhook_endpoint",
                    "include",
                ],
            ]
            .concat(),
        )?;
        if let Some(lacking) = ["name", "type", "event_payload"]
            .iter()
            .find(|name| is_new && body[**name].is_null())
        {
            return Err(invalid(lacking));
        }
        let texts = |name: &str| {
            serde_json::from_value::<Vec<String>>(body[name].clone()).unwrap_or_default()
        };
        Ok(Self {
            url: body["webhook_endpoint"]["url"].as_str().map(str::to_owned),
            events: texts("enabled_events"),
            disabled: None,
            shape: Shape {
                number: 0,
                is_thin: body["event_payload"] == "thin",
                is_connect: texts("events_from")
                    .iter()
                    .any(|scope| scope == "@accounts"),
                pinned: body["snapshot_api_version"].as_str().map(str::to_owned),
            },
            included: texts("include"),
        })
    }

    /// Changes the endpoint, and returns it as the answer shows it.
    pub(super) fn apply(&self, shape: &Shape, hook: &mut Hook, asked: &ApiRequest) -> Answer {
        let is_offered = |name: &String| {
            let is_thin = name.starts_with("v1.") || name.starts_with("v2.");
            is_thin == shape.is_thin
                && (name == "*" || !name.contains('*'))
                && !UNOFFERED.contains(&name.as_str())
        };
        if let Some(at) = self.events.iter().position(|name| !is_offered(name)) {
            return Err(invalid(&format!("enabled_events[{at}]")));
        }
        if !self.events.is_empty() {
            hook.events.clone_from(&self.events);
        }
        hook.url = self.url.clone().unwrap_or_else(|| hook.url.clone());
        hook.enabled = self.disabled.map_or(hook.enabled, |disabled| !disabled);
        Ok(shown(
            shape,
            hook,
            asked,
            &self.included.iter().map(String::as_str).collect::<Vec<_>>(),
        ))
    }
}

impl Stripe {
    pub(super) fn create(&mut self, world: &mut World, asked: &ApiRequest) -> Answer {
        let written = Written::of(asked, true)?;
        if written.url.is_none() || written.events.is_empty() {
            return Err(refusal(
                400,
                "parameter_missing",
                "The URL and `enabled_events` are required.",
            ));
        }
        self.created += 1;
        let shape = Shape {
            number: 1_000 + self.created,
            ..written.shape.clone()
        };
        let mut hook = Hook {
            created_at: Utc::now(),
            ..Hook::new(&format!("whsec_made_by_the_fake_{}", shape.number))
        };
        let mut answer = written.apply(&shape, &mut hook, asked)?;
        if !is_v2(asked) {
            answer["secret"] = hook.secret.clone().into();
        }
        self.others.push((
            std::mem::replace(&mut self.shape, shape),
            std::mem::replace(&mut world.hook, hook),
        ));
        Ok(answer)
    }
}
