//! Stripe's events, webhook endpoints, event destinations and connected accounts, as the reference and the types of the
//! npm package `stripe` describe them: <https://docs.stripe.com/api>, <https://docs.stripe.com/api-v2-overview>.
//!
//! An event is thin if its type begins with `v1.` or `v2.`. One of a connected account has `{"account": ID}` as its
//! `extra`.

mod endpoints;
mod events;
mod objects;

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat, Utc};
use hookgate_providers::Headers;
use serde_json::{Value, json};

use self::endpoints::{Written, shown};
use self::events::{account, events, is_thin, listed, rendered, visible};
use super::{ApiRequest, Event, Fake, Hook, Reply, World};

/// The account's default API version, in which events are listed.
pub const VERSION: &str = "2025-03-31.basil";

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

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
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

fn acting_as(asked: &ApiRequest) -> Option<&str> {
    asked
        .header("stripe-account")
        .or(asked.header("stripe-context"))
}

fn is_v2(asked: &ApiRequest) -> bool {
    asked.path.starts_with("/v2/")
}

fn rfc3339(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Millis, true)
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
    asked: &ApiRequest,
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
        &[filters, &["limit", "expand", cursor]].concat(),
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

    fn admit(&self, world: &World, asked: &ApiRequest) -> Result<(), Reply> {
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

    fn route(&mut self, world: &mut World, asked: &ApiRequest) -> Answer {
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
}
