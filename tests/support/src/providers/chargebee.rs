//! Chargebee's lists of events and webhook endpoints: <https://github.com/chargebee/openapi>,
//! <https://apidocs.chargebee.com/docs/api/webhook_endpoints>.
//!
//! An event's `extra` may have a `webhook_status` that replaces the result of its calls.

use hookgate_providers::Headers;
use serde_json::{Value, json};

use super::{Allowance, ApiRequest, Event, Fake, Reply, World};

pub const ENDPOINT: &str = "whv2_198PKVUX26UX9IvR";

pub struct Chargebee {
    /// The endpoint's `api_version`.
    pub version: &'static str,
    pub sends_cards: bool,
    allowance: Allowance,
}

impl Default for Chargebee {
    fn default() -> Self {
        Self {
            version: "v2",
            sends_cards: true,
            allowance: Allowance::default(),
        }
    }
}

fn error(status: u16, code: &str) -> Reply {
    let message = code.replace('_', " ");
    Reply::json(
        status,
        &json!({ "message": message, "api_error_code": code, "http_status_code": status }),
    )
}

fn invalid() -> Reply {
    error(400, "param_wrong_value")
}

/// The event without the results of its calls.
fn body(event: &Event, version: &str, with_card: bool) -> Value {
    let mut content = json!({ "customer": { "id": event.object, "object": "customer" } });
    content["customer"]["meta_data"] = json!({ "ref": 4_611_686_018_427_387_001_u64 });
    if version == "v2" {
        content["customer"]["resource_version"] = event.at.timestamp_millis().into();
    }
    if with_card {
        content["card"] = json!({ "object": "card", "last4": "1111", "customer_id": event.object });
    }
    json!({
        "id": event.id, "object": "event", "event_type": event.event_type, "occurred_at": event.at.timestamp(),
        "source": "api", "api_version": version, "content": content,
    })
}

fn entry(event: &Event, version: &str) -> Value {
    let result = if event.is_delivered() {
        "succeeded"
    } else {
        "failed"
    };
    let status = event.extra["webhook_status"].as_str().unwrap_or(result);
    let mut listed = body(event, version, true);
    listed["webhook_status"] = status.into();
    if event.for_hook {
        listed["webhooks"] = json!([
            { "id": "whv2_other", "object": "webhook", "webhook_status": "not_applicable" },
            { "id": ENDPOINT, "object": "webhook", "webhook_status": status },
        ]);
    }
    json!({ "event": listed })
}

/// An offset is the JSON array of the sort keys of the last entry before it.
fn list<T>(
    world: &World,
    asked: &ApiRequest,
    all: Vec<([i64; 2], T)>,
    ascends: bool,
    show: impl Fn(&T) -> Value,
) -> Result<Value, Reply> {
    let limit = asked
        .param("limit")
        .map_or(Some(10), |limit| limit.parse::<usize>().ok());
    let limit = limit
        .filter(|limit| (1..=100).contains(limit))
        .ok_or_else(invalid)?;
    let last = asked
        .param("offset")
        .map(serde_json::from_str::<[i64; 2]>)
        .transpose()
        .map_err(|_| invalid())?;
    let is_next = |key: &[i64; 2]| last.is_none_or(|last| *key != last && (*key > last) == ascends);
    let mut rest: Vec<_> = all.into_iter().filter(|(key, _)| is_next(key)).collect();
    rest.sort_by_key(|(key, _)| if ascends { *key } else { key.map(|part| -part) });
    let page = &rest[..rest.len().min(world.longest_page).min(limit)];
    let mut answer =
        json!({ "list": page.iter().map(|(_, entry)| show(entry)).collect::<Vec<_>>() });
    if let Some((key, _)) = page.last().filter(|_| page.len() < rest.len()) {
        answer["next_offset"] = json!(key).to_string().into();
    }
    Ok(answer)
}

fn events(world: &World, asked: &ApiRequest, version: &str) -> Result<Value, Reply> {
    let known: &[&str] = match version {
        "v1" => &["limit", "offset", "start_time", "end_time"],
        _ => &[
            "limit",
            "offset",
            "occurred_at[between]",
            "sort_by[asc]",
            "sort_by[desc]",
        ],
    };
    if asked
        .query
        .iter()
        .any(|(name, _)| !known.contains(&name.as_str()))
    {
        return Err(invalid());
    }
    let time = |name, default| {
        asked.param(name).map_or(Ok(default), |text| {
            text.parse::<i64>().map_err(|_| invalid())
        })
    };
    let [start, end] = match asked.param("occurred_at[between]") {
        Some(range) => serde_json::from_str::<[i64; 2]>(range).map_err(|_| invalid())?,
        None => [time("start_time", 0)?, time("end_time", i64::MAX)?],
    };
    let events = world
        .listed()
        .into_iter()
        .map(|event| ([event.at.timestamp(), event.number as i64], event));
    let events = events
        .filter(|([at, _], _)| (start..=end).contains(at))
        .collect();
    list(
        world,
        asked,
        events,
        asked.param("sort_by[asc]") == Some("occurred_at"),
        |event| entry(event, version),
    )
}

impl Chargebee {
    /// Another application's endpoint comes first.
    fn endpoints(&self, world: &World, asked: &ApiRequest) -> Result<Value, Reply> {
        let hook = &world.hook;
        let other = json!({
            "id": "whv2_other", "name": "Books", "url": "https://books.example.test/chargebee", "api_version": "v2",
            "disabled": false, "primary_url": true, "enabled_events": ["invoice_generated"],
        });
        let mut own = json!({
            "id": ENDPOINT, "name": "hookgate", "url": hook.url, "api_version": self.version,
            "disabled": !hook.enabled, "primary_url": false, "send_card_resource": self.sends_cards,
        });
        if hook.events != ["*"] {
            own["enabled_events"] = json!(hook.events);
        }
        let all = [([0, 0], other)]
            .into_iter()
            .chain(hook.exists.then_some(([0, 1], own)))
            .collect();
        list(
            world,
            asked,
            all,
            true,
            |endpoint| json!({ "webhook_endpoint": endpoint }),
        )
    }
}

impl Fake for Chargebee {
    const PROVIDER: &'static str = "chargebee";
    const SECRET: &'static str = "chargebee:password-of-the-endpoint";
    const TOKEN: &'static str = "test_key_of_the_chargebee_fake";
    const TYPES: [&'static str; 2] = ["customer_changed", "customer_created"];
    const RESENDS: bool = false;
    const FETCHES: bool = true;

    fn id(&self, number: usize) -> String {
        format!("ev_16BR{number:012}")
    }

    fn webhook(&self, _: &World, event: &Event) -> (Headers, Vec<u8>) {
        let mut headers = Headers::new();
        headers.push("content-type", "application/json");
        let mut body = body(event, self.version, self.sends_cards);
        body["webhook_status"] = "scheduled".into();
        (headers, format!("{body:#}").into())
    }

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        if asked.basic() != Some((world.token.clone(), String::new())) {
            return self.error(401);
        }
        if !self.allowance.admits(150) {
            return self.error(429).header("retry-after", "60");
        }
        let answer = match (asked.method.as_str(), asked.segments().as_slice()) {
            ("GET", ["api", version @ ("v1" | "v2"), "events"]) => events(world, asked, version),
            ("GET", ["api", "v2", "webhook_endpoints"]) => self.endpoints(world, asked),
            _ => Err(self.error(404)),
        };
        answer.map_or_else(|refusal| refusal, |list| Reply::ok(&list))
    }

    fn error(&self, status: u16) -> Reply {
        let code = match status {
            401 => "api_authentication_failed",
            403 => "api_authorization_failed",
            404 => "resource_not_found",
            429 => "api_request_limit_exceeded",
            503 => "internal_temporary_error",
            500.. => "internal_error",
            _ => "invalid_request",
        };
        error(status, code)
    }
}
