//! GitLab's API for the hooks of a project or group: <https://docs.gitlab.com/api/project_webhooks/>. What that page
//! leaves open follows GitLab's source: `lib/api/hooks/`, `WebHookLog` and `WebHooks::Events::ResendService`.
//!
//! An event whose `extra` has `"oversize": true` is logged without its payload. One with `"url"` was sent there.

use std::time::{Duration, Instant};

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use hookgate_providers::{Headers, Secret, Unsigned, find, sign};
use serde_json::{Value, json};

use super::{ApiRequest, Event, Fake, Reply, World};

/// Row ids have 19 digits, which a double would round.
const FIRST_ROW: u64 = 4_611_686_018_427_387_001;
const ROWS_PER_EVENT: u64 = 1_000;
const HOOK: &str = "31";

#[derive(Debug, Default)]
pub struct Gitlab {
    /// The hook belongs to the group `acme/platform`, and not to the project `acme/shop`.
    pub of_group: bool,
    /// How many hooks for other servers are listed before the source's.
    pub other_hooks: usize,
    /// The hook has a secret token and no signing token, as before version 19.0.
    pub unsigned: bool,
    /// Requests have no `Idempotency-Key`, as before version 17.4.
    pub keyless: bool,
    /// The log is as in the documentation's example: oldest first, and without `created_at`.
    pub as_documented: bool,
    /// The feature flag that allows five resends a minute is on.
    pub limits_resends: bool,
    /// A resend gets no connection.
    pub unreachable: bool,
    /// Until when the hook was last disabled, if no request has succeeded since.
    pub disabled_until: Option<DateTime<Utc>>,
    /// A webhook has the original payload although the event was resent, as if the first request were still on its way.
    pub sends_originals: bool,
    /// When each resend was accepted.
    pub resent_at: Vec<Instant>,
}

impl Fake for Gitlab {
    const PROVIDER: &'static str = "gitlab";
    const SECRET: &'static str = "whsec_Z2l0bGFiLXNpZ25pbmctdG9rZW4tb2YtYS1mYWtlISE=";
    const TOKEN: &'static str = "glpat-fake-access-token";
    const TYPES: [&'static str; 2] = ["issue.open", "merge_request.open"];
    const RESENDS: bool = true;
    const FETCHES: bool = false;
    const API_PATH: &'static str = "/api/v4";

    fn options(&self) -> String {
        let owner = if self.of_group {
            "group = \"acme/platform\""
        } else {
            "project = \"acme/shop\""
        };
        format!("token = {{ env = \"API_TOKEN\" }}\n{owner}")
    }

    fn id(&self, number: usize) -> String {
        format!("3a427872-00df-429c-9bc9-{number:012x}")
    }

    fn webhook(&self, world: &World, event: &Event) -> (Headers, Vec<u8>) {
        let is_resend = world.resends.contains(&event.number) && !self.sends_originals;
        let body = if is_resend {
            logged_payload(event)
        } else {
            payload(event, "dev@example.com")
        };
        (
            self.headers(event).into_iter().collect(),
            body.to_string().into(),
        )
    }

    fn sign(&self, webhook: &Unsigned<'_>, secret: &str) -> Headers {
        if self.unsigned {
            return [("x-gitlab-token", secret)].into_iter().collect();
        }
        sign(
            find("gitlab").expect("GitLab"),
            webhook,
            &Secret::new(secret).expect("a secret"),
        )
        .expect("sign")
    }

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        let segments = asked.segments();
        let ["api", "v4", owners, owner, "hooks", rest @ ..] = segments.as_slice() else {
            return Reply::json(404, &json!({ "error": "404 Not Found" }));
        };
        if asked.header("private-token").or(asked.bearer()) != Some(world.token.as_str()) {
            return self.error(401);
        }
        match (*owners, *owner, self.of_group) {
            ("projects", "acme%2Fshop" | "15", false)
            | ("groups", "acme%2Fplatform" | "9", true) => {}
            ("groups", ..) => return refusal(404, "404 Group Not Found"),
            _ => return refusal(404, "404 Project Not Found"),
        }
        match (asked.method.as_str(), rest) {
            ("GET", []) => paged(world, asked, 100, self.hooks(world), Value::clone),
            ("GET", [HOOK, "events"]) if world.hook.exists => self.log(world, asked),
            ("POST", [HOOK, "events", row, "resend"]) if world.hook.exists => {
                self.resend(world, row)
            }
            _ => self.error(404),
        }
    }

    fn error(&self, status: u16) -> Reply {
        let reason = http::StatusCode::from_u16(status)
            .ok()
            .and_then(|status| status.canonical_reason());
        refusal(status, &format!("{status} {}", reason.unwrap_or_default()))
    }
}

impl Gitlab {
    fn headers(&self, event: &Event) -> Vec<(&'static str, String)> {
        let name = if event.event_type.starts_with("issue") {
            "Issue Hook"
        } else {
            "Merge Request Hook"
        };
        let mut headers = vec![
            ("Content-Type", "application/json".to_owned()),
            ("X-Gitlab-Event", name.to_owned()),
            // Events share it if one webhook causes another.
            (
                "X-Gitlab-Event-UUID",
                "9cebe914-4827-408f-b014-cfa23a47a35f".to_owned(),
            ),
        ];
        headers.extend((!self.keyless).then(|| ("Idempotency-Key", event.id.clone())));
        headers.extend((!self.keyless && !self.unsigned).then(|| ("webhook-id", event.id.clone())));
        headers
    }

    fn hooks(&self, world: &World) -> Vec<Value> {
        let hook = &world.hook;
        let takes = |kind: &str| {
            hook.events
                .iter()
                .any(|taken| taken == "*" || taken.split('.').next() == Some(kind))
        };
        let status = match self.disabled_until {
            _ if !hook.enabled => "disabled",
            Some(until) if until > Utc::now() => "temporarily_disabled",
            _ => "executable",
        };
        let shown = |id: Value, url: &str| {
            json!({
                "id": id, "url": url, "name": null, "created_at": time(hook.created_at),
                "push_events": takes("push"), "tag_push_events": takes("tag_push"), "issues_events": takes("issue"),
                "confidential_issues_events": false, "merge_requests_events": takes("merge_request"),
                "note_events": takes("note"), "confidential_note_events": null, "job_events": takes("build"),
                "pipeline_events": takes("pipeline"), "push_events_branch_filter": "", "enable_ssl_verification": true,
                "alert_status": status, "disabled_until": self.disabled_until.map(time), "url_variables": [],
                "custom_webhook_template": null, "custom_headers": [],
            })
        };
        let others = (0..self.other_hooks)
            .map(|n| shown(json!(100 + n), &format!("https://ci.example.test/{n}")));
        others
            .chain(
                hook.exists
                    .then(|| shown(HOOK.parse().expect("a number"), &hook.url)),
            )
            .collect()
    }

    fn log(&self, world: &World, asked: &ApiRequest) -> Reply {
        if asked.param("per_page").is_some_and(|size| {
            !size
                .parse()
                .is_ok_and(|size: usize| (1..=20).contains(&size))
        }) {
            return Reply::json(
                400,
                &json!({ "error": "per_page does not have a valid value" }),
            );
        }
        let mut rows = rows(world);
        if !self.as_documented {
            rows.reverse();
        }
        paged(world, asked, 20, rows, |&(at, id, event, status)| {
            let mut headers: Value = self.headers(event).into_iter().collect();
            if self.unsigned {
                headers["X-Gitlab-Token"] = json!("[REDACTED]");
            }
            let mut row = json!({
                "id": id,
                "url": event.extra["url"].as_str().unwrap_or(&world.hook.url),
                "trigger": if event.event_type.starts_with("issue") { "issue_hooks" } else { "merge_request_hooks" },
                "request_headers": headers,
                "request_data": logged_payload(event),
                "response_headers": status.map_or(json!({}), |_| json!({ "Date": httpdate::fmt_http_date(at.into()) })),
                "response_body": "",
                "execution_duration": 0.01,
                "response_status": status.map_or("internal error".to_owned(), |status| status.to_string()),
            });
            if !self.as_documented {
                row["created_at"] = json!(time(at));
            }
            row
        })
    }

    fn resend(&mut self, world: &mut World, row: &str) -> Reply {
        self.resent_at
            .retain(|at| at.elapsed() < Duration::from_secs(60));
        if self.limits_resends && self.resent_at.len() >= 5 {
            let message = json!({ "error": "This endpoint has been requested too many times. Try again later." });
            return Reply::json(429, &json!({ "message": message }));
        }
        self.resent_at.push(Instant::now());
        let found = rows(world)
            .into_iter()
            .find(|(_, id, ..)| id.to_string() == row);
        let Some(number) = found.map(|(_, _, event, _)| event.number) else {
            return self.error(404);
        };
        if world.events[number].extra["url"]
            .as_str()
            .is_some_and(|url| url != world.hook.url)
        {
            return refusal(
                422,
                "The hook URL has changed, and this log entry cannot be retried",
            );
        }
        if !world.hook.enabled || self.disabled_until.is_some_and(|until| until > Utc::now()) {
            return refusal(422, "Hook disabled");
        }
        if self.unreachable {
            world.events[number].attempts.push((Utc::now(), None));
            return refusal(
                422,
                "Failed to open TCP connection to hooks.example.test:443 (Connection refused)",
            );
        }
        world.resends.push(number);
        Reply::json(201, &json!({ "response_status": 200 }))
    }
}

/// The time, id, event and status of each request of the last seven days, oldest first.
fn rows(world: &World) -> Vec<(DateTime<Utc>, u64, &Event, Option<u16>)> {
    let mut rows = Vec::new();
    for event in world
        .events
        .iter()
        .filter(|event| event.listed && event.for_hook)
    {
        for (attempt, &(at, status)) in event.attempts.iter().enumerate() {
            let id = FIRST_ROW + event.number as u64 * ROWS_PER_EVENT + attempt as u64;
            rows.push((if attempt == 0 { event.at } else { at }, id, event, status));
        }
    }
    rows.retain(|(at, ..)| *at > Utc::now() - TimeDelta::days(7));
    rows.sort_by_key(|&(at, id, ..)| (at, id));
    rows
}

/// <https://docs.gitlab.com/api/rest/#offset-based-pagination>
fn paged<T>(
    world: &World,
    asked: &ApiRequest,
    most: usize,
    all: Vec<T>,
    show: impl Fn(&T) -> Value,
) -> Reply {
    let number = |name, default: usize| {
        asked
            .param(name)
            .and_then(|text| text.parse().ok())
            .unwrap_or(default)
            .max(1)
    };
    let (page, size) = (
        number("page", 1),
        number("per_page", 20).min(most).min(world.longest_page),
    );
    let items: Value = all
        .iter()
        .skip((page - 1) * size)
        .take(size)
        .map(show)
        .collect();
    let reply = Reply::ok(&items)
        .header("x-page", &page.to_string())
        .header("x-per-page", &size.to_string());
    if page * size >= all.len() {
        return reply.header("x-next-page", "");
    }
    let link = format!(
        "<{}{}?page={}&per_page={size}>; rel=\"next\"",
        world.origin,
        asked.path,
        page + 1
    );
    reply
        .header("x-next-page", &(page + 1).to_string())
        .header("link", &link)
}

fn payload(event: &Event, email: &str) -> Value {
    let (kind, action) = event
        .event_type
        .split_once('.')
        .map_or((&*event.event_type, None), |(k, a)| (k, Some(a)));
    json!({
        "object_kind": kind,
        "user": { "id": FIRST_ROW, "username": "dev", "email": email },
        "project": { "id": 15, "path_with_namespace": "acme/shop" },
        "object_attributes": { "id": event.object, "action": action, "updated_at": time(event.at) },
    })
}

fn logged_payload(event: &Event) -> Value {
    if event.extra["oversize"] == true {
        json!({ "oversize": true })
    } else {
        payload(event, "[REDACTED]")
    }
}

fn time(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Millis, true)
}

fn refusal(status: u16, message: &str) -> Reply {
    Reply::json(status, &json!({ "message": message }))
}
