//! Tests the option `fetch` against a small imitation of Stripe's API.

mod deletions;
mod ended_access;
mod event_pairs;
mod failures;
mod handlers;
mod ordering;
mod own_urls;
mod synced;
mod whole_objects;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use axum::Json;
use hookgate::{Handler, Running};
use http::StatusCode;
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{STRIPE_SECRET, Signed, gateway_builder, toml};
use crate::support::one_forward::load;
use crate::support::operator::post;
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::count;
use crate::support::scripted_server::ScriptedServer;
use crate::support::work::{make_jobs_due, unfinished};

const CREATED: i64 = 1_700_000_000;

/// A gateway with the Stripe source `shop`. At the API every invoice is paid, while snapshot events say that it is open.
struct Shop {
    gateway: Running,
    api: ScriptedServer,
    api_status: Arc<AtomicU16>,
    pool: PgPool,
    _database: TestDatabase,
}

impl Shop {
    async fn start(more: &str, handlers: Vec<Handler>) -> Self {
        let api_status = Arc::new(AtomicU16::new(200));
        let status = Arc::clone(&api_status);
        let api = ScriptedServer::start(move |request| {
            let status = StatusCode::from_u16(status.load(Ordering::SeqCst)).unwrap();
            async move { (status, Json(api_response(&request.target))) }
        })
        .await;

        let source = format!(
            "[source.shop]\nprovider = 'stripe'\nsecrets = [{{ literal = '{STRIPE_SECRET}' }}]\n\
             api = {{ token = {{ literal = 'sk_test_1' }}, url = 'http://{}', rate = '1000/s' }}\n",
            api.addr
        );
        let database = database().await;
        let settings = load(&toml(&database, &(source + more)), &BTreeMap::new()).unwrap();
        let mut builder = gateway_builder().settings(settings);
        for handler in handlers {
            builder = builder.handler(handler);
        }

        Self {
            gateway: builder.start().await.unwrap(),
            api,
            api_status,
            pool: database.pool().await,
            _database: database,
        }
    }

    fn set_api_status(&self, status: u16) {
        self.api_status.store(status, Ordering::SeqCst);
    }

    async fn send(&self, event: &Value) {
        let webhook = Signed::stripe(event.to_string()).to("shop");
        let response = webhook
            .send_with_retries(self.gateway.ingest_addr().unwrap())
            .await;
        assert_eq!(response.outcome(), "accepted");
    }

    async fn claim(&self) -> Vec<Value> {
        let request = json!({ "claim": uuid::Uuid::new_v4().to_string(), "max": 10 });
        let (status, response) = post(&self.gateway, "pull/worker/claim", request).await;
        assert_eq!(status, StatusCode::OK, "{response}");
        response["jobs"].as_array().unwrap().clone()
    }

    async fn wait_for_rows(&self, rows: &str, expected: i64) {
        eventually(rows, expected, async || count(&self.pool, rows).await).await;
    }

    /// Skips all delays until no job is left.
    async fn finish(&self) {
        eventually("all jobs are done", 0, async || {
            make_jobs_due(&self.pool).await;
            unfinished(&self.pool).await
        })
        .await;
    }
}

/// The thin event `thin_N` has the snapshot event `evt_N`.
fn api_response(path: &str) -> Value {
    match path.strip_prefix("/v2/core/events/") {
        Some(id) => json!({ "id": id, "snapshot_event": id.replace("thin", "evt") }),
        None => invoice(path.trim_start_matches("/v1/invoices/"), "paid"),
    }
}

fn invoice(id: &str, status: &str) -> Value {
    json!({ "id": id, "object": "invoice", "status": status })
}

fn snapshot(number: i64, invoice_id: &str) -> Value {
    json!({
        "id": format!("evt_{number}"), "object": "event", "type": "invoice.updated", "created": CREATED + number,
        "data": { "object": invoice(invoice_id, "open") },
    })
}

fn thin(number: i64, invoice_id: &str) -> Value {
    json!({
        "id": format!("thin_{number}"), "object": "v2.core.event", "type": "v1.invoice.updated",
        "created": "2023-11-14T22:13:20Z",
        "related_object": { "id": invoice_id, "type": "invoice", "url": format!("/v1/invoices/{invoice_id}") },
    })
}

fn forward(app: &Destination, options: &str) -> String {
    format!(
        "[[forward]]\nname = 'app'\nfrom = 'shop'\nto = '{}'\nsign = 'none'\nretry = ['1h', '1h']\n{options}\n",
        app.url()
    )
}

async fn next_body(app: &mut Destination) -> Value {
    serde_json::from_slice(&app.next().await.body).unwrap()
}
