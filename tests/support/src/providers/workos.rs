//! WorkOS's lists of events and webhook endpoints: <https://github.com/workos/openapi-spec>,
//! <https://workos.com/docs/reference/events>.

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use hookgate_providers::Headers;
use serde_json::{Value, json};

use super::{Allowance, ApiRequest, Event, Fake, Reply, World};

const KEEPS: TimeDelta = TimeDelta::days(30);

#[derive(Default)]
pub struct Workos {
    allowance: Allowance,
}

fn time(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Millis, true)
}

fn invalid(code: &str, field: &str) -> Reply {
    Reply::json(
        422,
        &json!({ "message": "Validation failed.", "errors": [{ "code": code, "field": field }] }),
    )
}

fn body(event: &Event) -> Value {
    json!({
        "object": "event",
        "id": event.id,
        "event": event.event_type,
        "data": { "object": "user", "id": event.object, "email": "user@example.com", "updated_at": time(event.at) },
        "created_at": time(event.at),
        "context": { "client_id": "client_01K7", "ref": 4_611_686_018_427_387_001_u64 },
    })
}

/// One page of `all`, which is oldest first, and of which the request asks for those that are `wanted`.
fn list(
    world: &World,
    asked: &ApiRequest,
    mut all: Vec<(Value, bool)>,
    polls: bool,
) -> Result<Value, Reply> {
    let limit = asked
        .param("limit")
        .map_or(Some(10), |limit| limit.parse::<usize>().ok());
    let limit = limit
        .filter(|limit| (1..=100).contains(limit))
        .ok_or_else(|| invalid("invalid", "limit"))?;
    if asked.param("order") != Some("asc") {
        all.reverse();
    }
    if let Some(after) = asked.param("after") {
        let place = all.iter().position(|(entry, _)| entry["id"] == after);
        all.drain(..=place.ok_or_else(|| invalid("invalid", "after"))?);
    }
    let rest: Vec<Value> = all
        .into_iter()
        .filter_map(|(entry, wanted)| wanted.then_some(entry))
        .collect();
    let page = &rest[..rest.len().min(world.longest_page).min(limit)];
    let after = page
        .last()
        .filter(|_| polls || page.len() < rest.len())
        .map(|last| &last["id"]);
    Ok(json!({ "object": "list", "data": page, "list_metadata": { "after": after } }))
}

fn events(world: &World, asked: &ApiRequest) -> Result<Value, Reply> {
    let types = asked
        .query
        .iter()
        .filter(|(name, _)| name == "events")
        .flat_map(|(_, value)| value.split(','));
    let types: Vec<&str> = types.collect();
    if types.is_empty() {
        return Err(invalid("required", "events"));
    }
    if !types.iter().all(|name| Workos::TYPES.contains(name)) {
        return Err(invalid("invalid", "events"));
    }
    let end = |name: &str| {
        let read = |text: &str| {
            text.parse::<DateTime<Utc>>()
                .ok()
                .filter(|_| text.ends_with('Z'))
        };
        asked
            .param(name)
            .map(|text| read(text).ok_or_else(|| invalid("invalid", name)))
            .transpose()
    };
    let (start, end, now) = (end("range_start")?, end("range_end")?, Utc::now());
    if start
        .is_some_and(|start| asked.param("after").is_some() || end.unwrap_or(now) - start > KEEPS)
    {
        return Err(invalid("invalid", "range_start"));
    }
    let is_wanted = |event: &Event| {
        types.contains(&event.event_type.as_str())
            && event.at > start.unwrap_or(now - KEEPS).max(now - KEEPS)
            && end.is_none_or(|end| event.at < end)
    };
    list(
        world,
        asked,
        world
            .listed()
            .into_iter()
            .rev()
            .map(|event| (body(event), is_wanted(event)))
            .collect(),
        true,
    )
}

/// Another application's endpoint comes first.
fn endpoints(world: &World, asked: &ApiRequest) -> Result<Value, Reply> {
    let hook = &world.hook;
    let own = json!({
        "object": "webhook_endpoint", "id": "we_01K7OWN", "endpoint_url": hook.url, "secret": hook.secret,
        "status": if hook.enabled { "enabled" } else { "disabled" },
        "events": Workos::TYPES.into_iter().filter(|name| hook.takes(name)).collect::<Vec<_>>(),
        "created_at": time(hook.created_at), "updated_at": time(hook.changed_at()),
    });
    let mut other = own.clone();
    other["id"] = "we_01K7OTHER".into();
    other["endpoint_url"] = "https://crm.example.test/workos".into();
    other["events"] = json!(Workos::TYPES);
    list(world, asked, vec![(other, true), (own, hook.exists)], false)
}

impl Fake for Workos {
    const PROVIDER: &'static str = "workos";
    const SECRET: &'static str = "0FWAiVGkEfGBqqsJH4aNAGBJ4";
    const TOKEN: &'static str = "sk_example_key_of_the_workos_fake";
    const TYPES: [&'static str; 2] = ["user.updated", "user.created"];
    const RESENDS: bool = false;
    const FETCHES: bool = true;

    fn id(&self, number: usize) -> String {
        format!("event_01K7{number:022}")
    }

    fn webhook(&self, _: &World, event: &Event) -> (Headers, Vec<u8>) {
        let mut headers = Headers::new();
        headers.push("content-type", "application/json");
        (headers, format!("{:#}", body(event)).into())
    }

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        if asked.bearer() != Some(&world.token) {
            return self.error(401);
        }
        if !self.allowance.admits(6_000) {
            return self.error(429).header("retry-after", "60");
        }
        let answer = match (asked.method.as_str(), asked.path.as_str()) {
            ("GET", "/events") => events(world, asked),
            ("GET", "/webhook_endpoints") => endpoints(world, asked),
            _ => Err(self.error(404)),
        };
        answer.map_or_else(|refusal| refusal, |list| Reply::ok(&list))
    }

    fn error(&self, status: u16) -> Reply {
        let message = http::StatusCode::from_u16(status)
            .ok()
            .and_then(|status| status.canonical_reason());
        Reply::json(status, &json!({ "message": message }))
    }
}
