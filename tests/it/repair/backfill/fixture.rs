//! A fake Stripe, a state table named `objects`, and the `backfill` command.

use std::collections::BTreeMap;
use std::process::{Command, Output};

use hookgate::Running;
use hookgate::config::{Mode, Settings};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, PgPool};

use crate::support::gateway::{gateway_builder, toml};
use crate::support::postgres::{TestDatabase, database};
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{FakeServer, SOURCE};
use crate::support::work::execute;

pub(super) struct Fixture {
    pub(super) stripe: FakeServer<Stripe>,
    pub(super) pool: PgPool,
    database: TestDatabase,
}

impl Fixture {
    pub(super) async fn new() -> Self {
        let database = database().await;
        Self {
            stripe: FakeServer::start().await,
            pool: database.pool().await,
            database,
        }
    }

    pub(super) async fn gateway(&self) -> Running {
        let source = self.stripe.api_source_toml();
        let url = self.database.url();
        let options = format!(
            r#"{source}
            rate = "10000/s"

            [[forward]]
            name = "mirror"
            from = "{SOURCE}"
            to = "{url}"
            table = "objects"
            mode = "state"
            objects = ["customer", "invoice", "product", "subscription"]
            "#
        );
        let variables = BTreeMap::<String, String>::new();
        let settings =
            Settings::from_toml(&toml(&self.database, &options), &variables, Mode::Dev).unwrap();

        let gateway = gateway_builder().settings(settings).start().await.unwrap();
        self.stripe.deliver_to(gateway.ingest_addr());
        gateway
    }

    /// The sorted ids of the rows that match a condition.
    pub(super) async fn ids(&self, condition: &str) -> Vec<String> {
        let query = format!("select id from objects where {condition}");
        let mut ids: Vec<String> = sqlx::query_scalar(AssertSqlSafe(query))
            .fetch_all(&self.pool)
            .await
            .unwrap();
        ids.sort();
        ids
    }

    /// Makes the rows too old for a 404 to be caused by a lagging API.
    pub(super) async fn age_rows(&self) {
        execute(
            &self.pool,
            "update objects set synced_at = now() - interval '1 hour'",
        )
        .await;
    }

    /// Makes Stripe behave as if these objects had never existed.
    pub(super) fn forget(&self, ids: &[&str]) {
        self.stripe.with(|stripe, _| {
            stripe
                .objects
                .retain(|object| ids.iter().all(|id| object["id"] != *id))
        });
    }

    pub(super) fn was_requested(&self, path: &str) -> bool {
        self.stripe.object_requests().contains(&path.to_owned())
    }
}

pub(super) fn object(kind: &str, id: &str) -> Value {
    json!({ "object": kind, "id": id, "livemode": false })
}

pub(super) fn object_with(kind: &str, id: &str, field: &str, value: Value) -> Value {
    let mut object = object(kind, id);
    object[field] = value;
    object
}

/// Runs `hookgate backfill` with these arguments.
pub(super) async fn command(gateway: &Running, arguments: &str) -> Output {
    let api = format!("http://{}", gateway.operator_addr().unwrap());
    let mut command = Command::new(env!("CARGO_BIN_EXE_hookgate"));
    command
        .env_clear()
        .args(["backfill", "--api", &api])
        .args(arguments.split_whitespace());
    tokio::task::spawn_blocking(move || command.output().unwrap())
        .await
        .unwrap()
}

/// Runs `hookgate backfill mirror --json`, checks its exit code, and returns its output.
pub(super) async fn backfill(gateway: &Running, flags: &str, exit_code: i32) -> Value {
    let output = command(gateway, &format!("mirror --json {flags}")).await;
    assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}
