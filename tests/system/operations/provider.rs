//! The shop's provider in histories with repair: the little of Paddle's API that repair uses. Paddle can both fetch and
//! resend, gives times to the microsecond, and lists events for longer than the shortest retention keeps them.
//!
//! The API answers only while the history waits for rest, and the history sends what is asked for again. So a repair
//! never overlaps a step, whenever the gateway begins it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::extract::{Query, State};
use axum::http::Uri;
use chrono::{DateTime, Utc};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::RUNTIME;
use crate::ledger::Event;
use crate::wire::notification;

/// Each name of the shop has an endpoint with its own events.
pub(crate) const NAMES: [&str; 2] = ["shop", "store"];
/// How far back hookgate takes Paddle's list to reach. This one forgets nothing.
pub(crate) const LISTED_DAYS: u64 = 90;
const PAGE: usize = 4;

struct Shared {
    /// The listed events, or `None` while requests must wait.
    events: watch::Sender<Option<Vec<Event>>>,
    resends: Mutex<Vec<usize>>,
}

pub(crate) struct Provider {
    pub(crate) address: SocketAddr,
    /// The events that were ever sent again on request.
    pub(crate) resent: BTreeSet<usize>,
    shared: Arc<Shared>,
    server: JoinHandle<()>,
}

impl Provider {
    pub(crate) fn start() -> Self {
        let listener = RUNTIME
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .expect("listen");
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared {
            events: watch::Sender::new(None),
            resends: Mutex::default(),
        });
        let app = axum::Router::new()
            .fallback(answer)
            .with_state(Arc::clone(&shared));
        let server = RUNTIME.spawn(async move {
            axum::serve(listener, app)
                .await
                .expect("serve the provider")
        });
        Self {
            address,
            resent: BTreeSet::new(),
            shared,
            server,
        }
    }

    pub(crate) fn open(&self, events: Vec<Event>) {
        self.shared.events.send_replace(Some(events));
    }

    pub(crate) fn close(&self) {
        self.shared.events.send_replace(None);
    }

    pub(crate) fn has_resends(&self) -> bool {
        !self.shared.resends.lock().unwrap().is_empty()
    }

    /// Returns the events that were asked for again since the last time, in order.
    pub(crate) fn take_resends(&mut self) -> Vec<usize> {
        let resends = std::mem::take(&mut *self.shared.resends.lock().unwrap());
        self.resent.extend(&resends);
        resends
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn answer(
    State(shared): State<Arc<Shared>>,
    uri: Uri,
    Query(query): Query<BTreeMap<String, String>>,
) -> String {
    let mut opened = shared.events.subscribe();
    let events: Vec<Event> = opened
        .wait_for(Option::is_some)
        .await
        .unwrap()
        .iter()
        .flatten()
        .cloned()
        .collect();
    let page = |data: Vec<Value>, has_more: bool| json!({"data": data, "meta": {"pagination": {"has_more": has_more}}});
    let event = |id: &str| {
        events
            .iter()
            .find(|event| event.number.to_string() == id)
            .expect("a listed event")
    };
    let parts: Vec<&str> = uri.path().split('/').skip(1).collect();
    let body = match parts[..] {
        ["notification-settings"] => page(NAMES.map(endpoint).into(), false),
        ["notifications"] => {
            let [from, to] = ["from", "to"].map(|end| query[end].parse::<DateTime<Utc>>().unwrap());
            let after = query.get("after").map(|id| event(id).number);
            let mut rest = events.iter().filter(|event| {
                event.sent_to == query["notification_setting_id"]
                    && (from..=to).contains(&event.happened_at)
                    && Some(event.number) > after
            });
            let data = rest.by_ref().take(PAGE).map(listed).collect();
            page(data, rest.next().is_some())
        }
        ["notifications", id] => json!({"data": listed(event(id))}),
        ["notifications", id, "replay"] => {
            shared.resends.lock().unwrap().push(event(id).number);
            json!({"data": {"notification_id": "again"}})
        }
        _ => panic!("the provider has no {uri}"),
    };
    format!("{body:#}")
}

fn endpoint(name: &str) -> Value {
    json!({
        "id": name, "type": "url", "destination": format!("https://hooks.example.test/in/{name}"), "active": true,
        "subscribed_events": [{"name": "invoice.paid"}, {"name": "invoice.created"}],
    })
}

/// The payload has other content than the webhook, as after a change of the API's version.
fn listed(event: &Event) -> Value {
    let mut payload = notification(event);
    payload["version"] = 2.into();
    json!({
        "id": event.number.to_string(), "type": event.kind, "origin": "event", "status": "failed",
        "occurred_at": event.happened_at.to_rfc3339(), "payload": payload,
    })
}
