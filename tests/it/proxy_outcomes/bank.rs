//! A mock API without idempotency keys. It serves several shops from behind a router, a login page and a queue. Its
//! ledger records which requests really took effect.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt as _;
use http::{Method, StatusCode};
use serde_json::{Value, json};

/// Longer than the proxy's `timeout` and `lookup_wait` together.
const QUEUED: Duration = Duration::from_millis(3500);

/// A shop and the number of one of its orders. Both shops use the same numbers.
pub(super) type Order = (String, String);

#[derive(Default, Clone, Debug)]
pub(super) struct Entry {
    pub(super) effects: u32,
    pub(super) is_queued: bool,
    /// What each request met, to explain a failure.
    pub(super) history: Vec<&'static str>,
}

pub(super) struct Bank {
    seed: u64,
    ledger: Mutex<HashMap<Order, Entry>>,
}

/// Picks a number less than `below` by hashing `what`, so that the same seed gives the same choices.
pub(super) fn draw(what: impl Hash, below: usize) -> usize {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    (hasher.finish() % below as u64) as usize
}

/// The possible outcomes of a charge request. A failure that ends in "before" happens before the charge is made, and one
/// that ends in "after" happens after it. Repeating an entry makes it more likely.
#[rustfmt::skip]
const CALLS: [&str; 20] = [
    "ok", "ok", "ok", "ok", "moved", "lost after", "lost before", "502 after", "502 before", "queued", "error in 200",
    "web page", "login", "router 404", "router 503", "locked", "expired", "stream", "stream cut after", "stream cut before",
];
/// The possible outcomes of a lookup. "true" responds with what the ledger contains.
const LOOKUPS: [&str; 8] = [
    "true",
    "true",
    "true",
    "true",
    "router 404",
    "router 503",
    "web page",
    "login",
];

impl Bank {
    pub(super) async fn start(seed: u64) -> (Arc<Self>, SocketAddr) {
        let bank = Arc::new(Self {
            seed,
            ledger: Mutex::default(),
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // A request goes on when its connection is closed.
        let serve = async |State(bank): State<Arc<Self>>, request| {
            tokio::spawn(bank.answer(request)).await.unwrap()
        };
        tokio::spawn(
            axum::serve(
                listener,
                axum::Router::new().fallback(serve).with_state(bank.clone()),
            )
            .into_future(),
        );
        (bank, address)
    }

    pub(super) fn entry(&self, order: &Order) -> Entry {
        self.with(order, |entry| entry.clone())
    }

    pub(super) fn declines(&self, order: &Order) -> bool {
        draw((self.seed, order, "card"), 8) == 0
    }

    fn with<T>(&self, order: &Order, change: impl FnOnce(&mut Entry) -> T) -> T {
        change(
            self.ledger
                .lock()
                .unwrap()
                .entry(order.clone())
                .or_default(),
        )
    }

    async fn answer(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let Ok(body) = to_bytes(body, usize::MAX).await else {
            return StatusCode::BAD_REQUEST.into_response();
        };
        let path = head.uri.path();
        let is_lookup = head.method == Method::GET;
        let number = match serde_json::from_slice::<Value>(&body) {
            Ok(json) => json["order"].as_str().unwrap().to_owned(),
            Err(_) => path.rsplit('/').next().unwrap().to_owned(),
        };
        let order = (
            head.headers["x-forwarded-host"]
                .to_str()
                .unwrap()
                .to_owned(),
            number,
        );
        let ways: &[&str] = if is_lookup { &LOOKUPS } else { &CALLS };
        let way = self.with(&order, |entry| {
            let way = ways[draw((self.seed, &order, entry.history.len()), ways.len())];
            entry.history.push(way);
            way
        });
        let made = json!({"id": order.1, "shop": order.0});

        match way {
            "true" if self.entry(&order).effects > 0 => return Json(made).into_response(),
            "true" => {
                return (
                    StatusCode::NOT_FOUND,
                    Json(json!({"error": "no such charge"})),
                )
                    .into_response();
            }
            "moved" => {
                return (
                    StatusCode::PERMANENT_REDIRECT,
                    [("location", format!("/v2{path}"))],
                )
                    .into_response();
            }
            "router 404" => return (StatusCode::NOT_FOUND, "404 page not found\n").into_response(),
            "router 503" => {
                return (StatusCode::SERVICE_UNAVAILABLE, [("retry-after", "1")]).into_response();
            }
            "web page" => {
                return axum::response::Html("<!doctype html><div id=app></div>").into_response();
            }
            "login" => {
                return (
                    StatusCode::FOUND,
                    [("location", format!("/login?next={path}"))],
                )
                    .into_response();
            }
            "expired" => {
                return (StatusCode::UNAUTHORIZED, [("www-authenticate", "Bearer")])
                    .into_response();
            }
            "locked" => {
                return (StatusCode::CONFLICT, Json(json!({"error": "locked"}))).into_response();
            }
            "error in 200" => {
                return Json(json!({"ok": false, "error": "try again"})).into_response();
            }
            _ if self.declines(&order) => {
                return (StatusCode::PAYMENT_REQUIRED, Json(json!({}))).into_response();
            }
            "queued" => {
                self.with(&order, |entry| entry.is_queued = true);
                tokio::time::sleep(QUEUED).await;
            }
            _ => {}
        }
        self.with(&order, |entry| {
            entry.is_queued = false;
            entry.effects += u32::from(!way.ends_with("before"));
        });
        let in_pieces = |kind: &'static str, end: Result<String, std::io::Error>| {
            let pieces =
                futures_util::stream::iter([Ok(" ".to_owned()), end]).then(async |piece| {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    piece
                });
            ([("content-type", kind)], Body::from_stream(pieces)).into_response()
        };
        match way.split(' ').next().unwrap() {
            "lost" => in_pieces("application/json", Err(std::io::Error::other("lost"))),
            "502" => StatusCode::BAD_GATEWAY.into_response(),
            "stream" if way == "stream" => in_pieces("text/event-stream", Ok(made.to_string())),
            "stream" => in_pieces("text/event-stream", Err(std::io::Error::other("cut"))),
            _ => (StatusCode::CREATED, Json(made)).into_response(),
        }
    }
}
