//! Square's Events and Webhook Subscriptions APIs: <https://developer.squareup.com/docs/events-api/overview>, and the
//! types of the npm package `square`.

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use hookgate_providers::Headers;
use serde_json::{Value, json};

use super::{ApiRequest, Event, Fake, Reply, World};

pub const SUBSCRIPTION: &str = "wbhk_b35f6b3145074cf9ad513610786c19d5";
pub const API_VERSION: &str = "2026-01-22";
const KEEPS: TimeDelta = TimeDelta::days(28);

pub struct Square {
    /// Since when events are searchable.
    pub enabled: Option<DateTime<Utc>>,
    /// Square does not document whether a search is refused while events are disabled, or finds nothing.
    pub refuses_while_disabled: bool,
    /// How many of the next cursors have expired by the time they are used.
    pub stale_cursors: usize,
    /// How many of the next searches get errors with the status 200.
    pub errors_as_success: usize,
    /// For each cursor, its query and the time and number of the last event before it.
    cursors: Vec<(Value, (DateTime<Utc>, usize))>,
}

impl Default for Square {
    fn default() -> Self {
        Self {
            enabled: Some(DateTime::UNIX_EPOCH),
            refuses_while_disabled: false,
            stale_cursors: 0,
            errors_as_success: 0,
            cursors: Vec::new(),
        }
    }
}

fn time(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Millis, true)
}

fn error(status: u16, category: &str, code: &str) -> Reply {
    let detail = code.to_lowercase().replace('_', " ");
    Reply::json(
        status,
        &json!({ "errors": [{ "category": category, "code": code, "detail": detail }] }),
    )
}

fn invalid(code: &str) -> Reply {
    error(400, "INVALID_REQUEST_ERROR", code)
}

fn body(event: &Event) -> Value {
    let payment = json!({ "id": event.object, "amount_money": { "amount": 4_611_686_018_427_387_001_u64, "currency": "EUR" } });
    json!({
        "merchant_id": "6SSW7HV8K2ST5",
        "type": event.event_type,
        "event_id": event.id,
        "created_at": time(event.at),
        "data": { "type": "payment", "id": event.object, "object": { "payment": payment } },
    })
}

impl Square {
    fn search(&mut self, world: &World, request: &Value) -> Result<Value, Reply> {
        if self.enabled.is_none() && self.refuses_while_disabled {
            return Err(invalid("BAD_REQUEST"));
        }
        if self.errors_as_success > 0 {
            self.errors_as_success -= 1;
            return Err(error(200, "API_ERROR", "INTERNAL_SERVER_ERROR"));
        }
        let (query, limit) = (&request["query"], request["limit"].as_u64().unwrap_or(100));
        if !(1..=100).contains(&limit) {
            return Err(invalid("VALUE_TOO_HIGH"));
        }
        let end = |name: &str| {
            query["filter"]["created_at"][name]
                .as_str()
                .map(str::parse::<DateTime<Utc>>)
        };
        let (Ok(start), Ok(end)) = (end("start_at").transpose(), end("end_at").transpose()) else {
            return Err(invalid("INVALID_TIME"));
        };
        let oldest = Utc::now() - KEEPS;
        let (start, end) = (start.unwrap_or(oldest), end.unwrap_or_else(Utc::now));
        if start < oldest || end < start {
            return Err(invalid("INVALID_TIME_RANGE"));
        }
        let types = query["filter"]["event_types"].as_array();
        let mut events = world.listed();
        events.retain(|event| {
            (start..end).contains(&event.at)
                && self.enabled.is_some_and(|since| since <= event.at)
                && types.is_none_or(|types| types.contains(&json!(event.event_type)))
        });
        let ascends = query["sort"]["order"] == "ASC";
        if ascends {
            events.reverse();
        }
        if let Some(cursor) = request["cursor"].as_str() {
            let known = cursor
                .parse()
                .ok()
                .and_then(|index: usize| self.cursors.get(index));
            let Some((_, last)) =
                known.filter(|(first, _)| first == query && self.stale_cursors == 0)
            else {
                self.stale_cursors = self.stale_cursors.saturating_sub(1);
                return Err(invalid("INVALID_CURSOR"));
            };
            events.retain(|event| {
                (event.at, event.number) != *last && ((event.at, event.number) > *last) == ascends
            });
        }
        let page = &events[..events.len().min(world.longest_page).min(limit as usize)];
        let Some(last) = page.last() else {
            return Ok(json!({}));
        };
        let about = |event: &&Event| json!({ "event_id": event.id, "api_version": API_VERSION });
        let mut found = json!({
            "events": page.iter().map(|event| body(event)).collect::<Vec<_>>(),
            "metadata": page.iter().map(about).collect::<Vec<_>>(),
        });
        if page.len() < events.len() {
            found["cursor"] = self.cursors.len().to_string().into();
            self.cursors.push((query.clone(), (last.at, last.number)));
        }
        Ok(found)
    }
}

/// Another application's subscription comes first.
fn subscriptions(world: &World, asked: &ApiRequest) -> Value {
    let hook = &world.hook;
    let mut all = vec![json!({
        "id": "wbhk_0", "enabled": true, "event_types": Square::TYPES, "api_version": API_VERSION,
        "notification_url": "https://books.example.test/square", "created_at": time(hook.created_at),
    })];
    if hook.exists && (hook.enabled || asked.param("include_disabled") == Some("true")) {
        all.push(json!({
            "id": SUBSCRIPTION, "name": "hookgate", "enabled": hook.enabled, "api_version": API_VERSION,
            "event_types": Square::TYPES.into_iter().filter(|name| hook.takes(name)).collect::<Vec<_>>(),
            "notification_url": hook.url, "created_at": time(hook.created_at), "updated_at": time(hook.changed_at()),
        }));
    }
    let first = asked
        .param("cursor")
        .and_then(|cursor| cursor.parse().ok())
        .unwrap_or(0_usize);
    let end = all.len().min(first.saturating_add(world.longest_page));
    let mut page = json!({ "subscriptions": all[first..end] });
    if end < all.len() {
        page["cursor"] = end.to_string().into();
    }
    page
}

impl Fake for Square {
    const PROVIDER: &'static str = "square";
    const SECRET: &'static str = "1k9bIJKCeTmSQwyagtNRLg";
    const TOKEN: &'static str = "EAAAl-personal-access-token-of-the-fake";
    const TYPES: [&'static str; 2] = ["payment.updated", "payment.created"];
    const RESENDS: bool = false;
    const FETCHES: bool = true;

    fn id(&self, number: usize) -> String {
        format!("6a8f5f28-54a1-4eb0-a98a-{number:012x}")
    }

    fn webhook(&self, _: &World, event: &Event) -> (Headers, Vec<u8>) {
        let mut headers = Headers::new();
        headers.push("content-type", "application/json");
        headers.push("square-environment", "Production");
        headers.push("square-subscription-id", SUBSCRIPTION);
        headers.push("square-version", API_VERSION);
        (headers, format!("{:#}", body(event)).into())
    }

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        if asked.bearer() != Some(&world.token) {
            return self.error(401);
        }
        match (asked.method.as_str(), asked.path.as_str()) {
            ("GET", "/v2/webhooks/subscriptions") => Reply::ok(&subscriptions(world, asked)),
            ("POST", "/v2/events") => self
                .search(world, &asked.json())
                .map_or_else(|no| no, |it| Reply::ok(&it)),
            ("PUT", "/v2/events/enable") => {
                self.enabled.get_or_insert_with(Utc::now);
                Reply::ok(&json!({}))
            }
            _ => self.error(404),
        }
    }

    fn error(&self, status: u16) -> Reply {
        match status {
            401 => error(status, "AUTHENTICATION_ERROR", "UNAUTHORIZED"),
            403 => error(status, "AUTHENTICATION_ERROR", "FORBIDDEN"),
            404 => error(status, "INVALID_REQUEST_ERROR", "NOT_FOUND"),
            429 => error(status, "RATE_LIMIT_ERROR", "RATE_LIMITED"),
            500.. => error(status, "API_ERROR", "INTERNAL_SERVER_ERROR"),
            _ => error(status, "INVALID_REQUEST_ERROR", "BAD_REQUEST"),
        }
    }
}
