//! Stripe's events, webhook endpoints, event destinations and connected accounts, as the reference and the types of the
//! npm package `stripe` describe them: <https://docs.stripe.com/api>, <https://docs.stripe.com/api-v2-overview>.
//!
//! An event is thin if its type begins with `v1.` or `v2.`. One of a connected account has `{"account": ID}` as its
//! `extra`.

mod objects;

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use hookgate_providers::Headers;
use serde_json::{Value, json};

use super::{Asked, Event, Fake, Hook, Reply, World};

/// The account's default API version, in which events are listed.
pub const VERSION: &str = "2025-03-31.basil";
/// Types of previews and of old versions, which this account can't subscribe to.
const UNOFFERED: [&str; 2] = [
    "invoice.payment.overpaid",
    "customer.subscription.custom_event",
];

#[derive(Debug, Default)]
pub struct Stripe {
    /// What else there is to know of [`World::hook`], which is the endpoint that was created last.
    pub shape: Shape,
    /// The account's other endpoints. They are sent nothing.
    pub others: Vec<(Shape, Hook)>,
    /// The connected accounts, with the times at which they were connected.
    pub accounts: BTreeMap<String, DateTime<Utc>>,
    /// The paths for which a restricted key has no permission, by their beginnings.
    pub forbidden: Vec<&'static str>,
    /// Whether the next write takes effect, but is answered by a failing proxy.
    pub loses_answer: bool,
    pub created: usize,
    /// The answers to writes, by their idempotency keys.
    pub answered: BTreeMap<String, Reply>,
    /// Customers, invoices and other objects, oldest first.
    pub objects: Vec<Value>,
}

#[derive(Debug, Clone, Default)]
pub struct Shape {
    pub number: usize,
    pub is_thin: bool,
    pub is_connect: bool,
    pub pinned: Option<String>,
}

impl Shape {
    pub fn id(&self) -> String {
        format!("we_1Fake{}", self.number)
    }
}

type Answer = Result<Value, Reply>;

impl Fake for Stripe {
    const PROVIDER: &'static str = "stripe";
    const SECRET: &'static str = "whsec_of_the_fake_stripe_endpoint";
    const TOKEN: &'static str = "rk_test_of_the_fake_stripe_account";
    const TYPES: [&'static str; 2] = ["invoice.paid", "charge.refunded"];
    const RESENDS: bool = false;
    const FETCHES: bool = true;

    /// Ids do not sort by time.
    fn id(&self, number: usize) -> String {
        format!("evt_{:02}Fake{number}", number * 37 % 100)
    }

    fn webhook(&self, _: &World, event: &Event) -> (Headers, Vec<u8>) {
        let mut body = rendered(event, self.shape.pinned.as_deref().unwrap_or(VERSION));
        if let Some(account) = account(event) {
            body[if is_thin(event) { "context" } else { "account" }] = account.into();
        }
        let mut headers = Headers::new();
        headers.push("content-type", "application/json; charset=utf-8");
        headers.push(
            "user-agent",
            "Stripe/1.0 (+https://stripe.com/docs/webhooks)",
        );
        (headers, serde_json::to_vec_pretty(&body).expect("JSON"))
    }

    fn answer(&mut self, world: &mut World, asked: &Asked) -> Reply {
        if let Err(refusal) = self.admit(world, asked) {
            return refusal;
        }
        let key = asked
            .header("idempotency-key")
            .filter(|_| asked.method == "POST");
        if let Some(earlier) = key.and_then(|key| self.answered.get(key)) {
            return earlier.clone().header("idempotent-replayed", "true");
        }
        let reply = self
            .route(world, asked)
            .map_or_else(|refusal| refusal, |body| Reply::ok(&body))
            .header(
                "stripe-version",
                asked.header("stripe-version").unwrap_or(VERSION),
            );
        self.answered
            .extend(key.map(|key| (key.to_owned(), reply.clone())));
        if asked.method == "POST" && std::mem::take(&mut self.loses_answer) {
            self.error(502)
        } else {
            reply
        }
    }

    fn error(&self, status: u16) -> Reply {
        match status {
            401 => refusal(status, "api_key_expired", "Expired API Key provided."),
            403 => refusal(
                status,
                "more_permissions_required",
                "The provided key lacks the required permissions.",
            ),
            429 => refusal(
                status,
                "rate_limit",
                "Too many requests hit the API too quickly.",
            ),
            _ => Reply::json(
                status,
                &json!({ "error": { "type": "api_error", "message": "Something went wrong." } }),
            ),
        }
    }
}

/// <https://docs.stripe.com/api/errors>
fn refusal(status: u16, code: &str, message: &str) -> Reply {
    Reply::json(
        status,
        &json!({ "error": { "type": "invalid_request_error", "code": code, "message": message } }),
    )
}

fn invalid(name: &str) -> Reply {
    refusal(
        400,
        "parameter_invalid",
        &format!("Invalid or unknown parameter: {name}"),
    )
}

fn missing(id: &str) -> Reply {
    refusal(404, "resource_missing", &format!("No such object: '{id}'"))
}

fn is_thin(event: &Event) -> bool {
    event.event_type.starts_with("v1.") || event.event_type.starts_with("v2.")
}

fn account(event: &Event) -> Option<&str> {
    event.extra["account"].as_str()
}

fn acting_as(asked: &Asked) -> Option<&str> {
    asked
        .header("stripe-account")
        .or(asked.header("stripe-context"))
}

fn is_v2(asked: &Asked) -> bool {
    asked.path.starts_with("/v2/")
}

fn rfc3339(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// What the webhook and the API's form of an event have in common.
fn rendered(event: &Event, version: &str) -> Value {
    let mut body = invoice_event(event, version);
    for (name, value) in event.extra["fields"].as_object().into_iter().flatten() {
        body[name] = value.clone();
    }
    body
}

fn invoice_event(event: &Event, version: &str) -> Value {
    let object = format!("in_{}", event.object);
    if is_thin(event) {
        return json!({
            "id": event.id, "object": "v2.core.event", "type": event.event_type, "created": rfc3339(event.at),
            "livemode": false, "context": null, "reason": null,
            "related_object": { "id": object, "type": "invoice", "url": format!("/v1/invoices/{object}") },
        });
    }
    json!({
        "id": event.id, "object": "event", "type": event.event_type, "created": event.at.timestamp(),
        "api_version": version, "livemode": false, "pending_webhooks": 1,
        "request": { "id": null, "idempotency_key": null },
        "data": { "object": { "id": object, "object": "invoice", "amount_paid": 9_007_199_254_740_993_u64 } },
    })
}

fn listed(event: &Event) -> Value {
    let mut body = rendered(event, VERSION);
    if is_thin(event) {
        body["changes"] = json!({ "before": { "status": "open" }, "after": { "status": "paid" } });
        body["data"] = json!({});
    } else {
        body["pending_webhooks"] = u8::from(!event.is_delivered()).into();
    }
    body
}

/// The values of a list in a query or form, whichever way it is written.
fn values<'a>(pairs: &'a [(String, String)], name: &str) -> Vec<&'a str> {
    let own = pairs
        .iter()
        .filter(|(key, _)| key.split('[').next() == Some(name));
    own.map(|(_, value)| value.as_str()).collect()
}

fn only<'a>(mut names: impl Iterator<Item = &'a String>, known: &[&str]) -> Result<(), Reply> {
    let unknown = names.find(|name| !known.contains(&name.split('[').next().unwrap_or_default()));
    unknown.map_or(Ok(()), |name| Err(invalid(name)))
}

/// One page of `all`. <https://docs.stripe.com/api/pagination>
fn page<T>(
    world: &World,
    asked: &Asked,
    filters: &[&str],
    all: &[T],
    id: impl Fn(&T) -> String,
    shown: impl Fn(&T) -> Value,
) -> Answer {
    let (cursor, usual) = if is_v2(asked) {
        ("page", "20")
    } else {
        ("starting_after", "10")
    };
    only(
        asked.query.iter().map(|(name, _)| name),
        &[filters, &["limit", cursor]].concat(),
    )?;
    let limit = asked
        .param("limit")
        .unwrap_or(usual)
        .parse::<usize>()
        .ok()
        .filter(|limit| (1..=100).contains(limit));
    let limit = limit
        .ok_or_else(|| invalid("limit"))?
        .min(world.longest_page);
    let start = match asked.param(cursor) {
        Some(after) => {
            1 + all
                .iter()
                .position(|it| id(it) == after)
                .ok_or_else(|| invalid(cursor))?
        }
        None => 0,
    };
    let end = all.len().min(start + limit);
    let data: Vec<Value> = all[start..end].iter().map(shown).collect();
    Ok(if is_v2(asked) {
        let kept = asked.query.iter().filter(|(name, _)| name != cursor);
        let kept: String = kept
            .flat_map(|(name, value)| ["&", name, "=", value])
            .collect();
        let next =
            (end < all.len()).then(|| format!("{}?page={}{kept}", asked.path, id(&all[end - 1])));
        json!({ "data": data, "next_page_url": next, "previous_page_url": null })
    } else {
        json!({ "object": "list", "url": asked.path, "has_more": end < all.len(), "data": data })
    })
}

/// The events that this request can see, newest first.
fn visible<'a>(world: &'a World, asked: &Asked) -> Vec<&'a Event> {
    let (oldest, owner, wants_thin) = (
        Utc::now() - TimeDelta::days(30),
        acting_as(asked),
        is_v2(asked),
    );
    let mut events = world.listed();
    events.retain(|event| {
        event.at > oldest && account(event) == owner && is_thin(event) == wants_thin
    });
    events
}

fn events(world: &World, asked: &Asked) -> Answer {
    let mut events = visible(world, asked);
    let time = |at: DateTime<Utc>| {
        if is_v2(asked) {
            at.timestamp_millis()
        } else {
            at.timestamp()
        }
    };
    for (name, value) in asked
        .query
        .iter()
        .filter(|(name, _)| name.starts_with("created"))
    {
        let bound = if is_v2(asked) {
            value.parse().ok().map(time)
        } else {
            value.parse().ok()
        };
        let bound: i64 = bound.ok_or_else(|| invalid(name))?;
        let range = match name.as_str() {
            "created[gte]" => bound..=i64::MAX,
            "created[gt]" => bound + 1..=i64::MAX,
            "created[lte]" => 0..=bound,
            "created[lt]" => 0..=bound - 1,
            _ => return Err(invalid(name)),
        };
        events.retain(|event| range.contains(&time(event.at)));
    }
    let types = values(&asked.query, "types");
    if types.len() > 20 {
        return Err(invalid("types"));
    }
    events.retain(|event| types.is_empty() || types.contains(&event.event_type.as_str()));
    if let Some(wanted) = asked.param("delivery_success") {
        events.retain(|event| (wanted == "true") == (!event.for_hook || event.is_delivered()));
    }
    page(
        world,
        asked,
        &["created", "types", "delivery_success"],
        &events,
        |event| event.id.clone(),
        |event| listed(event),
    )
}

/// An endpoint in the form of the API that was asked. `/v2` shows only what is `included`.
fn shown(shape: &Shape, hook: &Hook, asked: &Asked, included: &[&str]) -> Value {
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
struct Written {
    url: Option<String>,
    events: Vec<String>,
    disabled: Option<bool>,
    shape: Shape,
    included: Vec<String>,
}

impl Written {
    fn of(asked: &Asked, is_new: bool) -> Result<Self, Reply> {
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
    fn apply(&self, shape: &Shape, hook: &mut Hook, asked: &Asked) -> Answer {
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
    /// Every endpoint, newest first.
    pub fn endpoints<'a>(&'a self, world: &'a World) -> Vec<(&'a Shape, &'a Hook)> {
        let others = self.others.iter().rev().map(|(shape, hook)| (shape, hook));
        [(&self.shape, &world.hook)]
            .into_iter()
            .chain(others)
            .filter(|(_, hook)| hook.exists)
            .collect()
    }

    fn admit(&self, world: &World, asked: &Asked) -> Result<(), Reply> {
        let key = asked
            .bearer()
            .map(str::to_owned)
            .or(asked.basic().map(|(user, _)| user))
            .unwrap_or_default();
        if key != world.token {
            // Stripe masks most of it. Hookgate must not rely on that.
            return Err(refusal(
                401,
                "api_key_expired",
                &format!("Expired API Key provided: {key}"),
            ));
        }
        if is_v2(asked) && asked.header("stripe-version").is_none() {
            return Err(refusal(
                400,
                "invalid_api_version",
                "You did not provide an API version.",
            ));
        }
        if let Some(account) =
            acting_as(asked).filter(|account| !self.accounts.contains_key(*account))
        {
            return Err(refusal(
                403,
                "account_invalid",
                &format!("The key has no access to account '{account}'."),
            ));
        }
        if self
            .forbidden
            .iter()
            .any(|path| asked.path.starts_with(path))
        {
            Err(self.error(403))
        } else {
            Ok(())
        }
    }

    fn route(&mut self, world: &mut World, asked: &Asked) -> Answer {
        if let Some(kind) = objects::requested_type(asked) {
            return objects::respond(self, world, asked, kind);
        }
        let segments = asked.segments();
        let (resource, rest) = match segments.as_slice() {
            ["v1", "webhook_endpoints", rest @ ..]
            | ["v2", "core", "event_destinations", rest @ ..] => ("hooks", rest),
            ["v1", "events", rest @ ..] | ["v2", "core", "events", rest @ ..] => ("events", rest),
            ["v1", "accounts", rest @ ..] => ("accounts", rest),
            rest => ("", rest),
        };
        match (asked.method.as_str(), resource, rest) {
            ("GET", "events", []) => events(world, asked),
            ("GET", "events", [id]) => visible(world, asked)
                .into_iter()
                .find(|event| event.id == *id)
                .map(listed)
                .ok_or_else(|| missing(id)),
            // As Stripe's CLI asks: <https://docs.stripe.com/cli/events/resend>.
            ("POST", "events", [id, "retry"]) if !is_v2(asked) => {
                let form = asked.form();
                let is_it = |event: &&Event| {
                    event.id == *id && account(event) == values(&form, "account").pop()
                };
                let event = world.events.iter().find(is_it).ok_or_else(|| missing(id))?;
                if values(&form, "webhook_endpoint") != [self.shape.id()] {
                    return Err(invalid("webhook_endpoint"));
                }
                world.resends.push(event.number);
                Ok(listed(event))
            }
            ("GET", "accounts", []) => {
                let all: Vec<_> = self
                    .accounts
                    .iter()
                    .map(|(id, at)| (id.clone(), at.timestamp()))
                    .collect();
                let shown = |(id, at): &(String, i64)| json!({ "id": id, "object": "account", "created": at });
                page(world, asked, &[], &all, |it| it.0.clone(), shown)
            }
            ("GET", "hooks", []) => {
                let (mut all, included) = (self.endpoints(world), values(&asked.query, "include"));
                all.retain(|(shape, _)| is_v2(asked) || !shape.is_thin);
                let filters: &[&str] = if is_v2(asked) { &["include"] } else { &[] };
                page(
                    world,
                    asked,
                    filters,
                    &all,
                    |it| it.0.id(),
                    |it| shown(it.0, it.1, asked, &included),
                )
            }
            ("POST", "hooks", []) => self.create(world, asked),
            (method, "hooks", [id, action @ ..]) => {
                let others = self.others.iter_mut().map(|(shape, hook)| (&*shape, hook));
                let mut all = [(&self.shape, &mut world.hook)].into_iter().chain(others);
                let found = all.find(|(shape, hook)| {
                    hook.exists && shape.id() == *id && (is_v2(asked) || !shape.is_thin)
                });
                let (shape, hook) = found.ok_or_else(|| missing(id))?;
                match (method, action) {
                    ("GET", []) => {}
                    ("POST", []) => return Written::of(asked, false)?.apply(shape, hook, asked),
                    ("POST", [action @ ("enable" | "disable")]) if is_v2(asked) => {
                        hook.enabled = *action == "enable"
                    }
                    ("DELETE", []) => {
                        hook.exists = false;
                        return Ok(json!({ "id": id, "deleted": true }));
                    }
                    _ => return Err(missing(&asked.path)),
                }
                Ok(shown(shape, hook, asked, &values(&asked.query, "include")))
            }
            _ => Err(missing(&asked.path)),
        }
    }

    fn create(&mut self, world: &mut World, asked: &Asked) -> Answer {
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
