//! The order policies of a handler, and operators' commands for lanes.

mod by_default;
mod delay_and_debounce;
pub(crate) mod embedded_signatures;
mod event_times;
pub(crate) mod every_provider;
mod keys;
mod latest;
mod objects;
mod on_failure;
mod operators;
mod overlaps;
mod records;
mod reorder_window;
mod replays;
mod tenants;
mod ties;
mod unknown_types;

use hookgate::config::{Mode, Settings};
use hookgate::{Handler, Named, Running, on};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, PgPool};

use crate::support::controlled_handler::{Calls, controlled_handler};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, gateway_builder, toml};
use crate::support::postgres::TestDatabase;
use crate::support::work::{database_with_effects, lanes, unfinished};

/// A gateway with one handler that the test controls step by step.
pub(super) struct OrderFixture {
    pub(super) gateway: Running,
    pub(super) pool: PgPool,
    pub(super) calls: Calls,
    _database: TestDatabase,
}

impl OrderFixture {
    pub(super) async fn new(options: impl FnOnce(Named) -> Named) -> Self {
        let (handler, calls) = controlled_handler(options(on("stripe", &["*"]).name("ordered")));
        Self::with(handler, calls, "").await
    }

    pub(super) async fn with(handler: Handler, calls: Calls, more: &str) -> Self {
        let (database, pool) = database_with_effects().await;
        let settings =
            Settings::from_toml(&toml(&database, more), &Default::default(), Mode::Dev).unwrap();
        let gateway = gateway_builder()
            .settings(settings)
            .handler(handler)
            .start()
            .await
            .unwrap();
        Self {
            gateway,
            pool,
            calls,
            _database: database,
        }
    }

    /// A gateway that forwards Stripe's events in lanes.
    async fn forwarding(to: &str, options: &str) -> Self {
        let forward = format!(
            "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = '{to}'\nsign = 'none'\norder = 'lane'\n{options}"
        );
        let (idle, calls) = controlled_handler(on("github", &["*"]).name("idle"));
        Self::with(idle, calls, &forward).await
    }

    /// Sends an event of this key and version. Returns its delivery.
    pub(super) async fn send(&self, id: &str, key: &str, version: i64) -> uuid::Uuid {
        let body = json!({
            "id": id, "object": "event", "type": "a.b", "created": version,
            "data": {"object": {"id": key, "changed_by": id}},
        });
        let answer = Signed::stripe(body.to_string())
            .send(self.gateway.ingest_addr().unwrap())
            .await;
        assert_eq!(answer.status, 202, "{}", answer.text);
        answer.id().parse().unwrap()
    }

    /// The API's response to a GET.
    pub(super) async fn read(&self, path: &str) -> Value {
        let url = format!(
            "http://{}/api/v1/{path}",
            self.gateway.operator_addr().unwrap()
        );
        let response = client().get(url).send().await.expect("an answer");
        let (status, text) = (response.status(), response.text().await.expect("a body"));
        assert!(status.is_success(), "{path}: {status} {text}");
        serde_json::from_str(&text).expect("JSON")
    }

    /// Sends a POST to the admin API and returns the response's status and JSON body.
    pub(super) async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        let url = format!(
            "http://{}/api/v1/{path}",
            self.gateway.operator_addr().unwrap()
        );
        let response = client()
            .post(url)
            .json(&body)
            .send()
            .await
            .expect("an answer");
        let (status, text) = (
            response.status().as_u16(),
            response.text().await.expect("a body"),
        );
        (status, serde_json::from_str(&text).expect("JSON"))
    }

    /// Returns the hex id of the only lane in the database.
    pub(super) async fn lane(&self) -> String {
        sqlx::query_scalar("select encode(lane, 'hex') from hookgate.lanes")
            .fetch_one(&self.pool)
            .await
            .expect("one lane")
    }

    /// Applies this command to the only lane. Returns the lane as it is afterwards.
    pub(super) async fn act(&self, act: &str) -> Value {
        let (status, done) = self
            .post(&format!("lanes/{}/{act}", self.lane().await), json!({}))
            .await;
        assert_eq!(status, 200, "{act}: {done}");
        done
    }

    /// Waits until the only lane has this state and this many jobs.
    pub(super) async fn lane_is(&self, state: &str, pending: i32) {
        let expected = vec![(state.to_owned(), pending)];
        eventually("the lane", expected, async || {
            lanes(&self.pool)
                .await
                .into_iter()
                .map(|(_, state, pending)| (state, pending))
                .collect::<Vec<_>>()
        })
        .await;
    }

    pub(super) async fn all_done(self) {
        eventually("no unfinished job", 0, async || {
            unfinished(&self.pool).await
        })
        .await;
        eventually("lanes are idle", true, async || {
            lanes(&self.pool)
                .await
                .iter()
                .all(|(_, state, pending)| (state.as_str(), *pending) == ("idle", 0))
        })
        .await;
        self.gateway.shutdown().await;
    }
}

/// Returns the outcome of each attempt of a delivery. An outcome has the mark `?` if another job had the same version,
/// and the mark `!` if the attempt was out of order.
pub(super) async fn outcomes(pool: &PgPool, delivery: uuid::Uuid) -> Vec<String> {
    let sql = format!(
        "select outcome || case when ambiguous then '?' else '' end || case when out_of_order then '!' else '' end
           from hookgate.attempts where delivery = '{delivery}' order by attempt, started_at"
    );
    sqlx::query_scalar(AssertSqlSafe(sql))
        .fetch_all(pool)
        .await
        .expect("read attempts")
}
