//! Paddle Billing's API for notifications and their destinations: <https://github.com/PaddleHQ/paddle-openapi>, and
//! <https://developer.paddle.com/errors/overview> for the errors.
//!
//! Paddle has given up on a missed event, unless its `extra` has `"pending": true`.

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use hookgate_providers::Headers;
use serde_json::{Value, json};

use super::{ApiRequest, Event, Fake, Reply, World};

pub const DESTINATION: &str = "ntfset_01hv6scjn6ex5bej5bdy4w9ax3";
/// It gets every event, by e-mail.
const MAILBOX: &str = "ntfset_01hv6scjn6ex5bej5bdy4w9000";

#[derive(Debug, Default)]
pub struct Paddle {
    /// The key lacks `notification.write`.
    pub read_only: bool,
    /// The destination's `traffic_source` is `simulation`.
    pub simulates: bool,
}

#[derive(Clone, Copy)]
struct Notification<'a> {
    event: &'a Event,
    destination: &'static str,
    /// Its index in [`World::resends`], if it is a replay.
    replay: Option<usize>,
}

impl Fake for Paddle {
    const PROVIDER: &'static str = "paddle";
    const SECRET: &'static str = "pdl_ntfset_fake_secret_key";
    const TOKEN: &'static str = "pdl_sdbx_apikey_fake_key";
    const TYPES: [&'static str; 2] = ["transaction.completed", "subscription.updated"];
    const RESENDS: bool = true;
    const FETCHES: bool = true;

    fn id(&self, number: usize) -> String {
        format!("evt_01k7{number:022}")
    }

    fn webhook(&self, world: &World, event: &Event) -> (Headers, Vec<u8>) {
        let replay = world
            .resends
            .iter()
            .rposition(|number| *number == event.number);
        let payload = Notification {
            event,
            destination: DESTINATION,
            replay,
        }
        .payload();
        // The API's copy has other bytes.
        (
            [("content-type", "application/json")].into_iter().collect(),
            format!("{payload:#}").into(),
        )
    }

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        match asked.bearer() {
            None => {
                return refusal(
                    403,
                    "authentication_missing",
                    "Authentication header missing.",
                );
            }
            Some(key) if key != world.token => {
                return refusal(403, "invalid_token", "Invalid or revoked API key.");
            }
            Some(_) => {}
        }
        let find = |id: &str| {
            notifications(world)
                .into_iter()
                .find(|notification| notification.id() == id)
        };
        match (asked.method.as_str(), asked.segments().as_slice()) {
            ("GET", ["notification-settings"]) => {
                let all = self
                    .destinations(world)
                    .into_iter()
                    .map(|it| (it["id"].as_str().expect("id").to_owned(), it));
                paged(world, asked, all.collect(), Value::clone)
            }
            ("GET", ["notifications"]) => self.list(world, asked),
            ("GET", ["notifications", id]) => {
                find(id).map_or(self.error(404), |found| data(200, &found.shown()))
            }
            ("POST", ["notifications", _, "replay"]) if self.read_only => self.error(403),
            ("POST", ["notifications", id, "replay"]) => match find(id) {
                None => self.error(404),
                Some(Notification {
                    replay: Some(_), ..
                }) => refusal(
                    400,
                    "notification_replay_invalid_origin_type",
                    "Only the origin `event` can be replayed.",
                ),
                Some(found) if found.status() == "needs_retry" => refusal(
                    400,
                    "notification_cannot_replay",
                    "It is not `delivered` or `failed`.",
                ),
                Some(found) => {
                    let id = Notification {
                        replay: Some(world.resends.len()),
                        ..found
                    }
                    .id();
                    let number = (found.destination == DESTINATION).then_some(found.event.number);
                    world.resends.extend(number);
                    data(202, &json!({ "notification_id": id }))
                }
            },
            _ => refusal(404, "invalid_url", "URL called is invalid."),
        }
    }

    fn error(&self, status: u16) -> Reply {
        match status {
            401 => refusal(
                status,
                "invalid_access_token",
                "Access token is expired or invalid.",
            ),
            403 => refusal(
                status,
                "forbidden",
                "You aren't permitted to perform this request.",
            ),
            404 => refusal(status, "not_found", "Entity not found."),
            429 => refusal(
                status,
                "too_many_requests",
                "IP address exceeded the allowed rate limit.",
            ),
            _ => refusal(status, "internal_error", "An internal error has occurred."),
        }
    }
}

impl Paddle {
    fn destinations(&self, world: &World) -> Vec<Value> {
        let hook = &world.hook;
        // Paddle has no wildcard.
        let names = hook.events.iter().flat_map(|name| {
            if name == "*" {
                Self::TYPES.to_vec()
            } else {
                vec![&**name]
            }
        });
        let events: Value = names
            .map(|name| json!({ "name": name, "available_versions": [1] }))
            .collect();
        let shown = |id: &str, kind: &str, destination: &str| {
            json!({
                "id": id, "description": "", "type": kind, "destination": destination, "active": hook.enabled,
                "api_version": 1, "include_sensitive_fields": false, "subscribed_events": events,
                "endpoint_secret_key": hook.secret,
                "traffic_source": if self.simulates { "simulation" } else { "platform" },
            })
        };
        let own = hook.exists.then(|| shown(DESTINATION, "url", &hook.url));
        [shown(MAILBOX, "email", "billing@example.com")]
            .into_iter()
            .chain(own)
            .collect()
    }

    fn list(&self, world: &World, asked: &ApiRequest) -> Reply {
        let time = |name| {
            asked
                .param(name)
                .map(DateTime::parse_from_rfc3339)
                .transpose()
        };
        let (Ok(from), Ok(to)) = (time("from"), time("to")) else {
            return refusal(400, "bad_request", "Invalid request.");
        };
        let wanted = |it: &Notification<'_>| {
            asked
                .param("notification_setting_id")
                .is_none_or(|ids| ids.split(',').any(|id| id == it.destination))
                && from.is_none_or(|from| it.event.at > from)
                && to.is_none_or(|to| it.event.at < to)
        };
        let all = notifications(world)
            .into_iter()
            .filter(wanted)
            .map(|it| (it.id(), it));
        paged(world, asked, all.collect(), Notification::shown)
    }
}

impl Notification<'_> {
    fn id(&self) -> String {
        let (series, number) = self
            .replay
            .map_or((0, self.event.number), |replay| (1, replay));
        format!(
            "ntf_{series}{number:024}{}",
            u8::from(self.destination == MAILBOX)
        )
    }

    fn status(&self) -> &'static str {
        if self.destination == MAILBOX || self.event.is_delivered() {
            "delivered"
        } else if self.event.extra["pending"] == true {
            "needs_retry"
        } else {
            "failed"
        }
    }

    fn payload(&self) -> Value {
        let event = self.event;
        json!({
            "event_id": event.id,
            "event_type": event.event_type,
            "occurred_at": event.at.to_rfc3339_opts(SecondsFormat::Micros, true),
            "notification_id": self.id(),
            "data": { "id": event.object, "custom_data": { "order": 4_611_686_018_427_387_001_u64 } },
        })
    }

    fn shown(&self) -> Value {
        let payload = self.payload();
        json!({
            "id": self.id(), "type": self.event.event_type, "status": self.status(),
            "occurred_at": payload["occurred_at"], "payload": payload,
            "origin": if self.replay.is_some() { "replay" } else { "event" },
            "delivered_at": null, "replayed_at": null, "last_attempt_at": null, "retry_at": null,
            "times_attempted": self.event.attempts.len(), "notification_setting_id": self.destination,
        })
    }
}

fn notifications(world: &World) -> Vec<Notification<'_>> {
    let of = |event, destination, replay| Notification {
        event,
        destination,
        replay,
    };
    let mailed = world.events.iter().map(|event| of(event, MAILBOX, None));
    let sent = world
        .events
        .iter()
        .filter(|event| event.for_hook)
        .map(|event| of(event, DESTINATION, None));
    let replayed = world
        .resends
        .iter()
        .enumerate()
        .map(|(at, &n)| of(&world.events[n], DESTINATION, Some(at)));
    let oldest = Utc::now() - TimeDelta::days(90);
    mailed
        .chain(sent)
        .chain(replayed)
        .filter(|it| it.event.listed && it.event.at > oldest)
        .collect()
}

/// <https://developer.paddle.com/api-reference/about/pagination>
fn paged<T>(
    world: &World,
    asked: &ApiRequest,
    mut all: Vec<(String, T)>,
    show: impl Fn(&T) -> Value,
) -> Reply {
    let ascends = asked.param("order_by") == Some("id[ASC]");
    all.sort_by(|(one, _), (other, _)| {
        if ascends {
            one.cmp(other)
        } else {
            other.cmp(one)
        }
    });
    let total = all.len();
    if let Some(after) = asked.param("after") {
        all.retain(|(id, _)| {
            if ascends {
                id.as_str() > after
            } else {
                id.as_str() < after
            }
        });
    }
    let size: usize = asked
        .param("per_page")
        .and_then(|size| size.parse().ok())
        .unwrap_or(50);
    let size = size.min(200).min(world.longest_page);
    let has_more = all.len() > size;
    all.truncate(size);
    // The link is there on the last page too.
    let next = format!(
        "{}{}?after={}",
        world.origin,
        asked.path,
        all.last().map_or("", |(id, _)| id)
    );
    let pagination =
        json!({ "per_page": size, "next": next, "has_more": has_more, "estimated_total": total });
    let items: Value = all.iter().map(|(_, item)| show(item)).collect();
    Reply::ok(
        &json!({ "data": items, "meta": { "request_id": "326bebec", "pagination": pagination } }),
    )
}

fn data(status: u16, data: &Value) -> Reply {
    Reply::json(
        status,
        &json!({ "data": data, "meta": { "request_id": "326bebec" } }),
    )
}

fn refusal(status: u16, code: &str, detail: &str) -> Reply {
    let kind = if status < 429 {
        "request_error"
    } else {
        "api_error"
    };
    let error = json!({ "type": kind, "code": code, "detail": detail });
    Reply::json(
        status,
        &json!({ "error": error, "meta": { "request_id": "326bebec" } }),
    )
}
