//! PayPal's API for an app's webhooks and events:
//! <https://github.com/paypal/paypal-rest-api-specifications/blob/main/openapi/notifications_webhooks_v1.json>. The
//! links between pages follow the example in <https://developer.paypal.com/docs/api/webhooks/v1/>.
//!
//! PayPal has given up on a missed event, unless its `extra` has `"pending": true`. A webhook can't be disabled.

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use hookgate_providers::{Headers, Secret, Unsigned, find, sign};
use serde_json::{Value, json};

use super::{ApiRequest, Event, Fake, Reply, World};

const CLIENT_ID: &str = "AeA1QIZXiflr1_fake_client";
const WEBHOOK: &str = "5AC65160LJ3247703";
/// The app's other webhook, which takes every event.
const OTHER_WEBHOOK: &str = "85A82960B7352732F";
pub const OTHER_URL: &str = "https://ledger.example.test/paypal?key=the-ledgers-secret";
const PRIVATE_KEY: &str = include_str!("../../../../providers/tests/keys/rsa_1.pem");

#[derive(Debug, Default)]
pub struct Paypal {
    /// The access tokens that are valid, each with the secret for which it was granted.
    pub granted: Vec<(String, String)>,
    pub grants: usize,
    /// The ampersands of links are escaped, as in PayPal's example.
    pub escapes_links: bool,
    /// The page that begins at this index is empty once, and links to itself with another query.
    pub empty_at: Option<usize>,
    /// How many events the other webhook got again.
    pub resent_elsewhere: usize,
}

impl Fake for Paypal {
    const PROVIDER: &'static str = "paypal";
    /// The webhook's id with the public key, so that the gateway fetches no certificate and can't sign.
    const SECRET: &'static str = "5AC65160LJ3247703
-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEA1xNVWbwmOLDfdyoudT7+
qvNTrFStBxOIxerRUWnh6hn/UBtIooVhnPMUzQhH0E1trc4/NDnER07U+E6bfo7U
FZFckNzd9unqmgY1OsG3hUVeLiDun8yHaflG3qPkzm0TFUESA0K0OhrnX5nnoSxC
l10e7ZO6/IjzpxLmTNX+P8U5cLUaAGVNiQHTtc2QbQfhIa93LBwGK0Q+Qg/d+dda
ieYilroNdsJiEq5Z921dhEG+u+MTcCUZab+e6eCmDG6JMhBIwvKmB6POMgf8SHOr
smOAA+7vMy0zmUJSl7VZkq5aL35ttMdu/wMRRJ0MoJfU396E/z23j/nPNaWvvN3E
yQIDAQAB
-----END PUBLIC KEY-----";
    const TOKEN: &'static str = "EGnHDxD_fake_client_secret";
    const TYPES: [&'static str; 2] = ["PAYMENT.CAPTURE.COMPLETED", "PAYMENT.CAPTURE.REFUNDED"];
    const RESENDS: bool = true;
    const FETCHES: bool = true;

    fn options(&self) -> String {
        format!("client_id = \"{CLIENT_ID}\"\nclient_secret = {{ env = \"API_TOKEN\" }}")
    }

    fn id(&self, number: usize) -> String {
        format!("WH-6MU909868L179220L-{number:017}")
    }

    fn webhook(&self, _: &World, event: &Event) -> (Headers, Vec<u8>) {
        // The API's copy has other bytes.
        (
            [("content-type", "application/json")].into_iter().collect(),
            format!("{:#}", payload(event)).into(),
        )
    }

    fn sign(&self, webhook: &Unsigned<'_>, _: &str) -> Headers {
        let key = Secret::new(format!("{WEBHOOK}\n{PRIVATE_KEY}")).expect("a secret");
        sign(find("paypal").expect("PayPal"), webhook, &key).expect("sign")
    }

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        if (asked.method.as_str(), asked.path.as_str()) == ("POST", "/v1/oauth2/token") {
            return self.grant(world, asked);
        }
        if !self
            .granted
            .iter()
            .any(|(token, secret)| asked.bearer() == Some(token.as_str()) && *secret == world.token)
        {
            return self.error(401);
        }
        let find = |id: &str| {
            world
                .events
                .iter()
                .find(|event| event.listed && event.id == id)
                .cloned()
        };
        match (asked.method.as_str(), asked.segments().as_slice()) {
            ("GET", ["v1", "notifications", "webhooks"]) => {
                let hook = &world.hook;
                let types: Value = hook
                    .events
                    .iter()
                    .map(|name| json!({ "name": name, "status": "ENABLED" }))
                    .collect();
                let other = json!({ "id": OTHER_WEBHOOK, "url": OTHER_URL, "event_types": [{ "name": "*" }] });
                let own = hook
                    .exists
                    .then(|| json!({ "id": WEBHOOK, "url": hook.url, "event_types": types }));
                let webhooks: Value = [other].into_iter().chain(own).collect();
                Reply::ok(&json!({ "webhooks": webhooks }))
            }
            ("GET", ["v1", "notifications", "webhooks-events"]) => self.list(world, asked),
            ("GET", ["v1", "notifications", "webhooks-events", id]) => {
                find(id).map_or(self.error(404), |event| Reply::ok(&reported(&event)))
            }
            ("POST", ["v1", "notifications", "webhooks-events", id, "resend"]) => {
                let Some(event) = find(id) else {
                    return self.error(404);
                };
                let ids = asked.json()["webhook_ids"]
                    .as_array()
                    .cloned()
                    .unwrap_or_default();
                let is_for = |webhook: &str| ids.is_empty() || ids.contains(&json!(webhook));
                self.resent_elsewhere += usize::from(is_for(OTHER_WEBHOOK));
                if is_for(WEBHOOK) && event.extra["pending"] != true {
                    world.resends.push(event.number);
                }
                Reply::json(202, &reported(&event))
            }
            _ => self.error(404),
        }
    }

    fn error(&self, status: u16) -> Reply {
        let (name, message) = match status {
            400 => ("VALIDATION_ERROR", "Invalid data provided"),
            401 => {
                let error = json!({ "error": "invalid_token", "error_description": "Access Token not found in cache" });
                return Reply::json(status, &error);
            }
            403 => (
                "NOT_AUTHORIZED",
                "Authorization failed due to insufficient permissions.",
            ),
            404 => (
                "INVALID_RESOURCE_ID",
                "The requested resource ID was not found",
            ),
            429 => (
                "RATE_LIMIT_REACHED",
                "Too many requests. Blocked due to rate limiting.",
            ),
            _ => (
                "INTERNAL_SERVER_ERROR",
                "An internal server error occurred.",
            ),
        };
        Reply::json(
            status,
            &json!({ "name": name, "message": message, "debug_id": "0c444abc1d12d" }),
        )
    }
}

impl Paypal {
    /// <https://developer.paypal.com/api/rest/authentication/>
    fn grant(&mut self, world: &World, asked: &ApiRequest) -> Reply {
        if asked.basic() != Some((CLIENT_ID.to_owned(), world.token.clone())) {
            let error = json!({ "error": "invalid_client", "error_description": "Client Authentication failed" });
            return Reply::json(401, &error);
        }
        if asked.form() != [("grant_type".to_owned(), "client_credentials".to_owned())] {
            return Reply::json(400, &json!({ "error": "unsupported_grant_type" }));
        }
        self.grants += 1;
        let token = format!("A21AAFEpH4PsADK7qSS7pSRsgz{}", self.grants);
        self.granted.push((token.clone(), world.token.clone()));
        Reply::ok(&json!({ "access_token": token, "token_type": "Bearer", "expires_in": 32_400 }))
    }

    fn list(&mut self, world: &World, asked: &ApiRequest) -> Reply {
        let time = |name, default| {
            asked
                .param(name)
                .map_or(Ok(default), str::parse::<DateTime<Utc>>)
        };
        let (Ok(start), Ok(end)) = (
            time("start_time", Utc::now() - TimeDelta::days(45)),
            time("end_time", Utc::now()),
        ) else {
            return self.error(400);
        };
        let number = |name, default: usize| {
            asked
                .param(name)
                .and_then(|text| text.parse().ok())
                .unwrap_or(default)
        };
        let (index, size) = (
            number("index_id", 0),
            number("page_size", 10).min(world.longest_page),
        );
        let mut all = world.listed();
        all.retain(|event| (start..=end).contains(&event.at));
        let is_empty = self.empty_at.take_if(|at| *at == index).is_some();
        let events: Vec<_> = all
            .iter()
            .skip(index)
            .take(if is_empty { 0 } else { size })
            .map(|it| reported(it))
            .collect();
        let link = |rel: &str, index: usize| {
            let (start, end) = (start.format("%FT%TZ"), end.format("%FT%TZ"));
            let query = format!(
                "start_time={start}&end_time={end}&page_size={size}&move_to={rel}&index_id={index}"
            );
            let query = if is_empty {
                format!("{query}&offset=1")
            } else {
                query
            };
            let query = if self.escapes_links {
                query.replace('&', "&amp;")
            } else {
                query
            };
            let href = format!("{}/v1/notifications/webhooks-events/?{query}", world.origin);
            json!({ "href": href, "rel": rel, "method": "GET" })
        };
        let previous = (index > 0).then(|| link("previous", index.saturating_sub(size)));
        let next = (index + events.len() < all.len()).then(|| link("next", index + events.len()));
        let links: Value = previous.into_iter().chain(next).collect();
        Reply::ok(&json!({ "events": events, "count": events.len(), "links": links }))
    }
}

fn payload(event: &Event) -> Value {
    let at = event.at.to_rfc3339_opts(SecondsFormat::Millis, true);
    let reference = 4_611_686_018_427_387_001_u64;
    json!({
        "id": event.id,
        "event_version": "1.0",
        "create_time": at,
        "resource_type": "capture",
        "event_type": event.event_type,
        "resource": { "id": event.object, "status": "COMPLETED", "update_time": at, "ref": reference },
    })
}

/// An event with the report of its deliveries, which PayPal has been seen to add but does not document.
fn reported(event: &Event) -> Value {
    let mut shown = payload(event);
    shown["status"] = json!(if event.is_delivered() {
        "SUCCESS"
    } else {
        "PENDING"
    });
    shown["transmissions"] = json!([{ "webhook_url": OTHER_URL, "http_status": 200 }]);
    shown
}
