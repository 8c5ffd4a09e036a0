//! A Stripe source with a scripted API. Its events go to both a fetching forward and a state table.

use std::collections::BTreeMap;

use hookgate::Running;
use http::StatusCode;
use serde_json::{Value, json};
use sqlx::PgPool;

use super::{CREATED, forward};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{STRIPE_SECRET, Signed, gateway_builder, toml};
use crate::support::one_forward::load;
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::count;
use crate::support::scripted_server::ScriptedServer;
use crate::support::work::unfinished;

pub(super) struct Synced {
    pub(super) gateway: Running,
    pub(super) api: ScriptedServer,
    pub(super) app: Destination,
    pub(super) pool: PgPool,
    _database: TestDatabase,
}

impl Synced {
    /// `respond` gets each request's path and query.
    pub(super) async fn start(
        fetch: &str,
        api_options: &str,
        respond: fn(&str) -> (u16, Value),
    ) -> Self {
        let api = ScriptedServer::start(move |request| async move {
            let (status, body) = respond(&request.target);
            (StatusCode::from_u16(status).unwrap(), body.to_string())
        })
        .await;
        let app = Destination::answering(&[]).await;
        let database = database().await;

        let addr = api.addr;
        let url = database.url();
        let handler = forward(&app, &format!("fetch = '{fetch}'"));
        let options = format!(
            "[source.shop]\nprovider = 'stripe'\nsecrets = [{{ literal = '{STRIPE_SECRET}' }}]\n\
             [source.shop.api]\ntoken = 'sk_test_1'\nurl = 'http://{addr}'\nrate = '1000/s'\n{api_options}\n{handler}\n\
             [[forward]]\nname = 'mirror'\nfrom = 'shop'\nto = '{url}'\ntable = 'public.copy'\nmode = 'state'\n\
             fetch = '{fetch}'\nretry = ['1h', '1h']\n"
        );
        let settings = load(&toml(&database, &options), &BTreeMap::new()).unwrap();

        Self {
            gateway: gateway_builder().settings(settings).start().await.unwrap(),
            api,
            app,
            pool: database.pool().await,
            _database: database,
        }
    }

    pub(super) async fn send(&self, event: String) {
        let webhook = Signed::stripe(event).to("shop");
        let response = webhook
            .send_with_retries(self.gateway.ingest_addr().unwrap())
            .await;
        assert_eq!(response.outcome(), "accepted");
    }

    pub(super) async fn wait_for_jobs(&self) {
        eventually("all jobs are done", 0, async || {
            unfinished(&self.pool).await
        })
        .await;
        assert_eq!(count(&self.pool, "dead").await, 0);
    }

    /// The text of one field of an object's row.
    pub(super) async fn field(&self, id: &str, path: &str) -> Option<String> {
        sqlx::query_scalar(
            "select data #>> string_to_array($2, '.') from public.copy where id = $1",
        )
        .bind(id)
        .bind(path)
        .fetch_one(&self.pool)
        .await
        .unwrap()
    }
}

pub(super) fn event(number: i64, event_type: &str, object: Value) -> Value {
    json!({
        "id": format!("evt_{number}"), "object": "event", "type": event_type, "created": CREATED + number,
        "livemode": false, "data": { "object": object },
    })
}

/// A list of `length` items, whose ids count from 0.
pub(super) fn list(url: &str, length: usize, has_more: bool) -> Value {
    let data: Value = (0..length)
        .map(|number| json!({ "id": number.to_string() }))
        .collect();
    json!({ "object": "list", "url": url, "data": data, "has_more": has_more })
}

pub(super) fn failure(status: u16, code: &str) -> (u16, Value) {
    (status, json!({ "error": { "code": code } }))
}
