//! GitHub's API for the hooks of repositories, organizations and Apps, from its description in the npm package
//! `@octokit/openapi`, and from <https://docs.github.com/rest/using-the-rest-api/rate-limits-for-the-rest-api>.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use hookgate_providers::Headers;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::{Value, json};

use super::{ApiRequest, Event, Fake, Reply, World};

pub const HOOK_ID: u64 = 512_345_678;
pub const APP_ID: u64 = 123_456;
/// The App's key, as PKCS#8.
pub const APP_KEY: &str = include_str!("../../../../providers/tests/keys/rsa_1.pem");
/// Ids have 19 digits, and a double would round this one.
const FIRST_ATTEMPT: u64 = 3_851_234_567_890_000_001;
const ATTEMPTS_PER_EVENT: u64 = 10_000;
const INSTALLATION: &str = "7701";

/// What the hook belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Owner {
    #[default]
    Repository,
    Organization,
    App,
}

#[derive(Default)]
pub struct GitHub {
    pub owner: Owner,
    /// Whether an installed App reads a repository's or an organization's hook.
    pub is_installed: bool,
    /// The text of the App's key that the source gets, if it is not [`APP_KEY`].
    pub key: Option<String>,
    /// An Enterprise Server has its API below `/api/v3`, and keeps deliveries for longer.
    pub is_server: bool,
    pub sends_forms: bool,
    /// Whether the credentials lack the permission to write.
    pub is_read_only: bool,
    /// Whether the repository has a new name, so that requests are redirected.
    pub is_renamed: bool,
    /// Whether a change of the hook without its secret removes the secret, as the description warns.
    pub forgets_secret: bool,
    /// How many hooks of other programs are listed first.
    pub other_hooks: u64,
    pub has_relative_links: bool,
    pub clock_ahead: TimeDelta,
    /// What is left of the primary limit, which lasts an hour, and of the secondary one. `None` is no limit.
    pub requests_left: Option<u32>,
    pub points_left: Option<u32>,
    /// How many installation tokens were made. Only the latest is accepted.
    pub tokens: u32,
    /// The time and id of each attempt, newest first, as of the last first page. Sorting them for each page would take
    /// too long.
    pub sorted: Vec<(i64, u64)>,
}

impl Fake for GitHub {
    const PROVIDER: &'static str = "github";
    const SECRET: &'static str = "It's a Secret to Everybody";
    const TOKEN: &'static str = "github_pat_0fTheFakeApi";
    const TYPES: [&'static str; 2] = ["issues.opened", "release.published"];
    const RESENDS: bool = true;
    const FETCHES: bool = true;

    fn options(&self) -> String {
        let owner = match self.owner {
            Owner::Repository => "repository = \"acme/shop\"",
            Owner::Organization => "organization = \"acme\"",
            Owner::App => "",
        };
        if self.is_installed || self.owner == Owner::App {
            format!("{owner}\napp_id = {APP_ID}\nprivate_key = {{ env = \"APP_KEY\" }}")
        } else {
            format!("{owner}\ntoken = {{ env = \"API_TOKEN\" }}")
        }
    }

    fn variables(&self) -> BTreeMap<String, String> {
        BTreeMap::from([(
            "APP_KEY".to_owned(),
            self.key.clone().unwrap_or_else(|| APP_KEY.to_owned()),
        )])
    }

    fn id(&self, number: usize) -> String {
        format!("{number:08x}-b361-11f0-836d-0e4f3503ccbe")
    }

    fn webhook(&self, _: &World, event: &Event) -> (Headers, Vec<u8>) {
        // The API gives other bytes for the same JSON.
        let json = format!("{:#}", payload(event));
        let body = if self.sends_forms {
            format!("payload={}", utf8_percent_encode(&json, NON_ALPHANUMERIC))
        } else {
            json
        };
        let headers = self.headers(event);
        (
            headers
                .iter()
                .map(|(name, value)| (*name, value.as_str()))
                .collect(),
            body.into_bytes(),
        )
    }

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        let now = Utc::now() + self.clock_ahead;
        let mut reply = self
            .limit(asked)
            .unwrap_or_else(|| self.route(world, asked));
        if let Some(left) = self.requests_left {
            reply = (reply
                .header("x-ratelimit-limit", "5000")
                .header("x-ratelimit-remaining", &left.to_string()))
            .header("x-ratelimit-reset", &(now.timestamp() + 3600).to_string());
        }
        reply.header("date", &httpdate::fmt_http_date(now.into()))
    }

    fn error(&self, status: u16) -> Reply {
        match status {
            401 => refusal(401, "Bad credentials"),
            403 => refusal(403, "Resource not accessible by personal access token"),
            404 => refusal(404, "Not Found"),
            429 => refusal(429, "You have exceeded a secondary rate limit."),
            400 | 422 => refusal(status, "Validation Failed"),
            _ => refusal(status, "Server Error"),
        }
    }
}

impl GitHub {
    fn limit(&mut self, asked: &ApiRequest) -> Option<Reply> {
        let points = if asked.method == "GET" { 1 } else { 5 };
        if self.requests_left == Some(0) {
            return Some(refusal(403, "API rate limit exceeded for user ID 1."));
        }
        if self.points_left.is_some_and(|left| left < points) {
            return Some(refusal(403, "You have exceeded a secondary rate limit."));
        }
        self.requests_left = self.requests_left.map(|left| left - 1);
        self.points_left = self.points_left.map(|left| left - points);
        None
    }

    fn route(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        if asked.header("user-agent").is_none() {
            return refusal(
                403,
                "Request forbidden by administrative rules. Please make sure your request has a User-Agent",
            );
        }
        let segments = asked.segments();
        let Some(path) = segments.strip_prefix(if self.is_server {
            &["api", "v3"][..]
        } else {
            &[][..]
        }) else {
            return self.error(404);
        };
        let credential = asked
            .header("authorization")
            .and_then(|it| it.split_once(' '))
            .unwrap_or_default()
            .1;
        let is_allowed = match path {
            ["app", ..] | [.., "installation"] => {
                self.is_jwt(credential) && world.token == Self::TOKEN
            }
            _ if self.is_installed => credential == format!("ghs_installation{}", self.tokens),
            _ => credential == world.token,
        };
        if !is_allowed {
            return self.error(401);
        }
        let method = asked.method.as_str();
        let below = match (self.owner, method, path) {
            (_, "POST", ["app", "installations", INSTALLATION, "access_tokens"])
                if self.is_installed =>
            {
                self.tokens += 1;
                let (token, expiry) = (
                    format!("ghs_installation{}", self.tokens),
                    Utc::now() + TimeDelta::hours(1),
                );
                return Reply::json(
                    201,
                    &json!({ "token": token, "expires_at": time(expiry), "permissions": {} }),
                );
            }
            (_, "GET", ["app"]) => {
                let (events, created_at) = (subscribed(world), time(world.hook.created_at));
                return Reply::ok(
                    &json!({ "id": APP_ID, "slug": "shop", "events": events, "created_at": created_at }),
                );
            }
            _ if self.is_read_only && method != "GET" => return self.error(403),
            (Owner::App, _, ["app", "hook", rest @ ..]) if !rest.is_empty() => {
                return self.of_hook(world, asked, rest);
            }
            (Owner::Repository, _, ["repos", "acme", "shop", ..]) if self.is_renamed => {
                let moved = asked.path.replace("/repos/acme/shop", "/repositories/4242");
                let query: Vec<String> = asked
                    .query
                    .iter()
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect();
                let location = format!("{}{moved}?{}", self.origin(world), query.join("&"));
                return refusal(if method == "GET" { 301 } else { 307 }, "Moved")
                    .header("location", &location);
            }
            (
                Owner::Repository,
                _,
                ["repos", "acme", "shop", rest @ ..] | ["repositories", "4242", rest @ ..],
            )
            | (Owner::Organization, _, ["orgs", "acme", rest @ ..]) => rest,
            _ => return self.error(404),
        };
        match (method, below) {
            ("GET", ["installation"]) if self.is_installed => {
                Reply::ok(&json!({ "id": 7701, "app_id": APP_ID }))
            }
            ("GET", ["hooks"]) => self.hooks(world, asked),
            ("POST", ["hooks"]) => self.create(world, &asked.json()),
            (_, ["hooks", id, rest @ ..]) if *id == HOOK_ID.to_string() => {
                self.of_hook(world, asked, rest)
            }
            _ => self.error(404),
        }
    }

    fn is_jwt(&self, token: &str) -> bool {
        let decoded = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part).unwrap_or_default();
        let json = |part: &str| serde_json::from_slice::<Value>(&decoded(part)).unwrap_or_default();
        let [head, claims, signature] = token.split('.').collect::<Vec<_>>()[..] else {
            return false;
        };
        let pair = RsaKeyPair::from_pkcs8(&pkcs8()).expect("a key");
        let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, pair.public().as_ref());
        let (now, said) = ((Utc::now() + self.clock_ahead).timestamp(), json(claims));
        public
            .verify(format!("{head}.{claims}").as_bytes(), &decoded(signature))
            .is_ok()
            && json(head)["alg"] == "RS256"
            && said["iss"] == APP_ID
            && said["iat"].as_i64().is_some_and(|issued| issued <= now)
            && said["exp"]
                .as_i64()
                .is_some_and(|expiry| now < expiry && expiry <= now + 600)
    }

    fn of_hook(&mut self, world: &mut World, asked: &ApiRequest, path: &[&str]) -> Reply {
        if !world.hook.exists {
            return self.error(404);
        }
        let attempt = |id: &str| {
            id.parse()
                .ok()
                .and_then(|id| attempt(world, id))
                .map(|(event, n)| (event.clone(), n))
        };
        match (asked.method.as_str(), path) {
            ("GET", []) => Reply::ok(&self.hook(world)),
            ("GET", ["config"]) => Reply::ok(&self.hook(world)["config"]),
            ("GET", ["deliveries"]) => self.deliveries(world, asked),
            ("GET", ["deliveries", id]) => attempt(id).map_or_else(
                || self.error(404),
                |(event, n)| Reply::ok(&self.delivery(world, &event, n)),
            ),
            ("POST", ["deliveries", id, "attempts"]) => {
                let Some((event, _)) = attempt(id) else {
                    return self.error(404);
                };
                world.resends.push(event.number);
                Reply::json(202, &json!({}))
            }
            ("PATCH", []) => {
                let body = asked.json();
                if self.forgets_secret || body["config"].is_object() {
                    world.hook.secret.clear();
                }
                self.change(world, &body);
                Reply::ok(&self.hook(world))
            }
            ("PATCH", ["config"]) => {
                self.change(world, &json!({ "config": asked.json() }));
                Reply::ok(&self.hook(world)["config"])
            }
            _ => self.error(404),
        }
    }

    fn origin<'a>(&self, world: &'a World) -> &'a str {
        if self.has_relative_links {
            ""
        } else {
            &world.origin
        }
    }

    /// `next` is the parameter that names the next page.
    fn page(
        &self,
        world: &World,
        asked: &ApiRequest,
        items: Vec<Value>,
        next: Option<String>,
    ) -> Reply {
        let link = |more: &str| {
            format!(
                "<{}{}?per_page={}{more}>",
                self.origin(world),
                asked.path,
                size(world, asked)
            )
        };
        let reply = Reply::ok(&items.into());
        match next {
            Some(next) => reply.header(
                "link",
                &format!(
                    "{}; rel=\"first\", {}; rel=\"next\"",
                    link(""),
                    link(&format!("&{next}"))
                ),
            ),
            None => reply,
        }
    }

    fn hooks(&self, world: &World, asked: &ApiRequest) -> Reply {
        let other = |id: u64| {
            let mut hook = self.hook(world);
            (hook["id"], hook["config"]["url"]) =
                (id.into(), format!("https://ci.example.test/{id}").into());
            hook
        };
        let all: Vec<Value> = (1..=self.other_hooks)
            .map(other)
            .chain(world.hook.exists.then(|| self.hook(world)))
            .collect();
        let (size, page) = (
            size(world, asked),
            asked
                .param("page")
                .and_then(|it| it.parse().ok())
                .unwrap_or(1usize),
        );
        let next = (page * size < all.len()).then(|| format!("page={}", page + 1));
        self.page(
            world,
            asked,
            all.into_iter().skip((page - 1) * size).take(size).collect(),
            next,
        )
    }

    fn hook(&self, world: &World) -> Value {
        let content_type = if self.sends_forms { "form" } else { "json" };
        let mut config =
            json!({ "url": world.hook.url, "content_type": content_type, "insecure_ssl": "0" });
        if !world.hook.secret.is_empty() {
            config["secret"] = "********".into();
        }
        let (url, created_at) = (
            format!("{}/repos/acme/shop/hooks/{HOOK_ID}", world.origin),
            time(world.hook.created_at),
        );
        json!({
            "type": format!("{:?}", self.owner), "id": HOOK_ID, "name": "web", "active": world.hook.enabled,
            "events": subscribed(world), "config": config, "created_at": created_at, "updated_at": time(world.hook.changed_at()),
            "url": url, "ping_url": format!("{url}/pings"), "test_url": format!("{url}/test"),
            "last_response": { "code": null, "status": "unused", "message": null },
        })
    }

    fn create(&mut self, world: &mut World, body: &Value) -> Reply {
        let invalid = |message: &str| {
            let errors = json!([{ "resource": "Hook", "code": "custom", "message": message }]);
            Reply::json(
                422,
                &json!({ "message": "Validation Failed", "errors": errors }),
            )
        };
        let is_foreign = |name: &Value| {
            name == "installation" || name.as_str().is_none_or(|name| name.contains('.'))
        };
        if world.hook.exists && body["config"]["url"] == world.hook.url {
            return invalid("Hook already exists on this repository");
        }
        if body["events"]
            .as_array()
            .is_some_and(|events| events.iter().any(is_foreign))
        {
            return invalid("These events are not allowed for this hook");
        }
        if !body["config"]["url"].is_string()
            || self.owner == Owner::Organization && body["name"] != "web"
        {
            return invalid("Config must contain URL, and name must be web");
        }
        let hook = &mut world.hook;
        (hook.exists, hook.enabled, hook.created_at, self.sends_forms) =
            (true, true, Utc::now(), true);
        (hook.events, hook.secret) = (vec!["push".to_owned()], String::new());
        self.change(world, body);
        Reply::json(201, &self.hook(world))
    }

    fn change(&mut self, World { hook, .. }: &mut World, body: &Value) {
        let text = |name: &str| body["config"][name].as_str();
        hook.url = text("url").unwrap_or(&hook.url).to_owned();
        hook.secret = text("secret").unwrap_or(&hook.secret).to_owned();
        self.sends_forms = text("content_type").map_or(self.sends_forms, |it| it != "json");
        hook.enabled = body["active"].as_bool().unwrap_or(hook.enabled);
        if let Ok(events) = serde_json::from_value(body["events"].clone()) {
            hook.events = events;
        }
    }

    fn deliveries(&mut self, world: &World, asked: &ApiRequest) -> Reply {
        let start = match asked.param("cursor") {
            None => {
                let oldest = Utc::now() - TimeDelta::days(if self.is_server { 7 } else { 3 });
                let listed = world
                    .events
                    .iter()
                    .filter(|event| event.listed && event.for_hook);
                let attempts =
                    listed.flat_map(|event| (0..event.attempts.len()).map(move |n| (event, n)));
                let kept = attempts.filter(|(event, n)| sent_at(event, *n) >= oldest);
                self.sorted = kept
                    .map(|(event, n)| (sent_at(event, n).timestamp_micros(), id(event, n)))
                    .collect();
                self.sorted.sort_by_key(|row| Reverse(*row));
                0
            }
            Some(cursor) => {
                let parts = cursor
                    .strip_prefix("v1_")
                    .and_then(|rest| rest.split_once('_'));
                let Some(from) =
                    parts.and_then(|(at, id)| at.parse::<i64>().ok().zip(id.parse::<u64>().ok()))
                else {
                    return refusal(400, "Invalid cursor");
                };
                self.sorted.partition_point(|row| *row > from)
            }
        };
        let (rest, size) = (&self.sorted[start..], size(world, asked));
        let items = rest
            .iter()
            .take(size)
            .filter_map(|(_, id)| attempt(world, *id))
            .map(|(event, n)| item(event, n));
        self.page(
            world,
            asked,
            items.collect(),
            rest.get(size)
                .map(|(at, id)| format!("cursor=v1_{at}_{id}")),
        )
    }

    /// An event with `"payload": false` in its `extra` has lost its headers and payload.
    fn delivery(&self, world: &World, event: &Event, n: usize) -> Value {
        let mut headers: BTreeMap<_, _> = self.headers(event).into_iter().collect();
        headers.insert("X-Hub-Signature-256", format!("sha256={}", "0".repeat(64)));
        let mut delivery = item(event, n);
        delivery["url"] = world.hook.url.as_str().into();
        delivery["request"] = if event.extra["payload"] == false {
            json!({ "headers": null, "payload": null })
        } else {
            json!({ "headers": headers, "payload": payload(event) })
        };
        delivery["response"] = json!({ "headers": null, "payload": null });
        delivery
    }

    fn headers(&self, event: &Event) -> [(&'static str, String); 5] {
        let content_type = if self.sends_forms {
            "application/x-www-form-urlencoded"
        } else {
            "application/json"
        };
        [
            ("Content-Type", content_type.to_owned()),
            ("User-Agent", "GitHub-Hookshot/b8c71d8".to_owned()),
            ("X-GitHub-Delivery", event.id.clone()),
            ("X-GitHub-Event", parts(&event.event_type).0.to_owned()),
            ("X-GitHub-Hook-ID", HOOK_ID.to_string()),
        ]
    }
}

/// The App's key as DER.
pub fn pkcs8() -> Vec<u8> {
    BASE64_STANDARD
        .decode(
            APP_KEY
                .lines()
                .filter(|line| !line.starts_with('-'))
                .collect::<String>(),
        )
        .expect("base64")
}

/// The sender's id is different for each event, and too long for a double.
pub fn payload(event: &Event) -> Value {
    let (name, action) = parts(&event.event_type);
    let object = event
        .object
        .parse::<u64>()
        .map_or_else(|_| json!(event.object), |number| json!(number));
    let mut payload = json!({ "repository": { "id": 4242, "full_name": "acme/shop" }, "sender": { "id": id(event, 0) } });
    payload[if name == "issues" { "issue" } else { name }] =
        json!({ "id": object, "title": "Größe: 50% + 1 & more" });
    if let Some(action) = action {
        payload["action"] = action.into();
    }
    payload
}

fn parts(event_type: &str) -> (&str, Option<&str>) {
    event_type
        .split_once('.')
        .map_or((event_type, None), |(name, action)| (name, Some(action)))
}

fn subscribed(world: &World) -> BTreeSet<&str> {
    world
        .hook
        .events
        .iter()
        .map(|event_type| parts(event_type).0)
        .collect()
}

fn id(event: &Event, attempt: usize) -> u64 {
    FIRST_ATTEMPT + event.number as u64 * ATTEMPTS_PER_EVENT + attempt as u64
}

fn attempt(world: &World, id: u64) -> Option<(&Event, usize)> {
    let offset = id.checked_sub(FIRST_ATTEMPT)?;
    let (event, n) = (
        world.events.get((offset / ATTEMPTS_PER_EVENT) as usize)?,
        (offset % ATTEMPTS_PER_EVENT) as usize,
    );
    (n < event.attempts.len()).then_some((event, n))
}

fn sent_at(event: &Event, attempt: usize) -> DateTime<Utc> {
    if attempt == 0 {
        event.at
    } else {
        event.attempts[attempt].0
    }
}

fn item(event: &Event, n: usize) -> Value {
    let ((name, action), code) = (parts(&event.event_type), event.attempts[n].1);
    let status = match code {
        None => "failed to connect to host".to_owned(),
        Some(..300) => "OK".to_owned(),
        Some(code) => format!("Invalid HTTP Response: {code}"),
    };
    json!({
        "id": id(event, n), "guid": event.id, "delivered_at": time(sent_at(event, n)), "redelivery": n > 0,
        "duration": 0.03, "status": status, "status_code": code.unwrap_or(502), "event": name, "action": action,
        "installation_id": null, "repository_id": 4242, "throttled_at": null,
    })
}

fn size(world: &World, asked: &ApiRequest) -> usize {
    asked
        .param("per_page")
        .and_then(|size| size.parse().ok())
        .unwrap_or(30usize)
        .clamp(1, 100)
        .min(world.longest_page)
}

fn time(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn refusal(status: u16, message: &str) -> Reply {
    let documentation = "https://docs.github.com/rest";
    Reply::json(
        status,
        &json!({ "message": message, "documentation_url": documentation, "status": status.to_string() }),
    )
}
