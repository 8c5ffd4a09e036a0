//! Stands in for GitHub's API on loopback, so that the demo's gateway can repair. It answers only what repair asks.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use chrono::{DateTime, Utc};
use hookgate_base::locked;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::fixtures::REPAIRED;

/// It stops when it is dropped.
pub(super) struct FakeGitHub {
    address: SocketAddr,
    hook: Shared,
    server: JoinHandle<()>,
}

type Shared = Arc<Mutex<Hook>>;

struct Hook {
    created_at: DateTime<Utc>,
    /// Oldest first.
    deliveries: Vec<Value>,
    /// The event ids of the redeliveries that were asked for.
    asked_again: Vec<String>,
}

impl FakeGitHub {
    pub(super) async fn start() -> std::io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let hook = Arc::new(Mutex::new(Hook {
            created_at: Utc::now(),
            deliveries: Vec::new(),
            asked_again: Vec::new(),
        }));
        let routes = Router::new()
            .route("/repos/acme/shop/hooks", get(hooks))
            .route("/repos/acme/shop/hooks/1/deliveries", get(deliveries))
            .route(
                "/repos/acme/shop/hooks/1/deliveries/{id}/attempts",
                post(redeliver),
            )
            .with_state(Arc::clone(&hook));
        let address = listener.local_addr()?;
        let server = tokio::spawn(async move { drop(axum::serve(listener, routes).await) });
        Ok(Self {
            address,
            hook,
            server,
        })
    }

    /// The `repair` of the source [`REPAIRED`], as TOML.
    pub(super) fn repair(&self) -> String {
        format!(
            "\n[source.{REPAIRED}.repair]\ntoken = \"not-checked\"\nrepository = \"acme/shop\"\nendpoint = 1\n\
             api_url = \"http://{}\"\n",
            self.address
        )
    }

    /// Lists an event as delivered, whether or not its webhook arrives.
    pub(super) fn list(&self, event_id: &str, event_type: &str) {
        let (event, action) = event_type
            .split_once('.')
            .map_or((event_type, None), |(one, two)| (one, Some(two)));
        let id = rand::random::<u32>();
        let now = Utc::now();
        let delivery = json!({"id": id, "guid": event_id, "delivered_at": now, "event": event, "action": action, "status_code": 502});
        locked(&self.hook).deliveries.push(delivery);
    }

    /// The ids of the events that the gateway has asked to get again.
    pub(super) fn asked_again(&self) -> Vec<String> {
        locked(&self.hook).asked_again.clone()
    }
}

impl Drop for FakeGitHub {
    fn drop(&mut self) {
        self.server.abort();
    }
}

/// The source has no `public_url`, so only the path of the hook's URL counts.
async fn hooks(State(hook): State<Shared>) -> Json<Value> {
    let config = json!({"url": format!("http://localhost/in/{REPAIRED}"), "content_type": "json"});
    Json(
        json!([{"id": 1, "active": true, "events": ["*"], "config": config, "created_at": locked(&hook).created_at}]),
    )
}

async fn deliveries(State(hook): State<Shared>) -> Json<Value> {
    Json(locked(&hook).deliveries.iter().rev().cloned().collect())
}

async fn redeliver(State(hook): State<Shared>, Path(id): Path<u64>) -> StatusCode {
    let mut hook = locked(&hook);
    let delivery = hook.deliveries.iter().find(|delivery| delivery["id"] == id);
    let Some(event_id) = delivery
        .and_then(|it| it["guid"].as_str())
        .map(str::to_owned)
    else {
        return StatusCode::NOT_FOUND;
    };
    hook.asked_again.push(event_id);
    StatusCode::ACCEPTED
}
