//! What `hookgate status` says about a state table.

use hookgate::Running;
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::process::Command;

use crate::support::endpoints::start;
use crate::support::eventually::eventually;
use crate::support::gateway::client;
use crate::support::postgres::{TestDatabase, database};
use crate::support::providers::Served;
use crate::support::providers::stripe::Stripe;
use crate::support::work::execute;

/// Runs an operator command, and returns whether it succeeded and its output.
async fn run(gateway: &Running, line: &str) -> (bool, String) {
    let api = format!("http://{}", gateway.operator_addr().unwrap());
    let output = Command::new(crate::support::built::hookgate())
        .env_clear()
        .args(line.split(' '))
        .args(["--api", &api])
        .output()
        .await
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), text)
}

pub(super) async fn status(gateway: &Running) -> (bool, String) {
    run(gateway, "status").await
}

struct Fixture {
    gateway: Running,
    stripe: Served<Stripe>,
    pool: PgPool,
    _database: TestDatabase,
}

impl Fixture {
    async fn new() -> Self {
        let database = database().await;
        let stripe = Served::<Stripe>::start().await;
        let toml = format!(
            "{}[[forward]]\nname = 'mirror'\nfrom = 'shop'\nto = '{}'\ntable = 'public.objects'\nmode = 'state'\n\
             objects = ['customer', 'invoice']\nretry = ['1h']\n",
            stripe.api_source_toml(),
            database.url()
        );
        let gateway = start(&database, &toml, Vec::new()).await;
        stripe.deliver_to(gateway.ingest_addr());
        Self {
            gateway,
            stripe,
            pool: database.pool().await,
            _database: database,
        }
    }

    async fn run(&self, line: &str) {
        let (is_ok, output) = run(&self.gateway, line).await;
        assert!(is_ok, "{line}: {output}");
    }

    async fn create_customer(&self, id: &str) {
        let customer = json!({ "object": "customer", "id": id, "livemode": false });
        self.stripe
            .emit(self.stripe.change("customer.created", customer))
            .await;
    }

    async fn wait_for(&self, state: &str, phrase: &str) {
        let url = format!(
            "http://{}/api/v1/tables",
            self.gateway.operator_addr().unwrap()
        );
        eventually(&format!("{state}: {phrase}"), Ok(()), async || {
            let page: Value = client()
                .get(&url)
                .send()
                .await
                .unwrap()
                .json()
                .await
                .unwrap();
            let table = &page["items"][0];
            let matches = table["state"] == state && table["summary"].to_string().contains(phrase);
            if matches { Ok(()) } else { Err(page) }
        })
        .await;
    }
}

#[tokio::test]
async fn a_table_is_caught_up_only_when_it_is_backfilled_and_its_events_are_applied() {
    let fixture = Fixture::new().await;
    fixture
        .wait_for("incomplete", "backfill needed for customer and invoice")
        .await;
    fixture.run("backfill mirror --objects customer").await;
    fixture
        .wait_for("incomplete", "backfill needed for invoice")
        .await;
    fixture.run("backfill mirror --objects invoice").await;

    fixture.run("pause --handler mirror").await;
    fixture.create_customer("cus_1").await;
    fixture.wait_for("paused", "1 event pending").await;
    fixture.run("resume --handler mirror").await;
    fixture.wait_for("caught_up", "last event applied").await;
    let (is_ok, output) = status(&fixture.gateway).await;
    assert!(
        is_ok && output.contains("Table public.objects (mirror) is caught up: "),
        "{output}"
    );

    execute(
        &fixture.pool,
        "alter table public.objects rename data to renamed",
    )
    .await;
    fixture.create_customer("cus_2").await;
    fixture.wait_for("behind", "1 being retried").await;
    fixture.run("jobs cancel --handler mirror --yes").await;
    fixture.wait_for("incomplete", "1 event not applied").await;
}

#[tokio::test]
async fn a_stalled_or_failed_backfill_is_an_incident_until_it_is_cancelled() {
    let fixture = Fixture::new().await;
    let retrying = "\
        insert into hookgate.backfills (forward, source, objects, accounts, actor, error, due_at)
        values ('mirror', 'shop', '{customer}', '{}', 'test', 'Stripe returned 503', now() + interval '1 hour')";
    execute(&fixture.pool, retrying).await;
    fixture.wait_for("backfilling", "0 objects").await;
    fixture.run("status").await;

    for (change, expected) in [
        (
            "progressed_at = now() - interval '11 minutes'",
            "The backfill of mirror has made no progress",
        ),
        (
            "state = 'failed', finished_at = now()",
            "The backfill of mirror failed: Stripe returned 503",
        ),
    ] {
        execute(
            &fixture.pool,
            &format!("update hookgate.backfills set {change}"),
        )
        .await;
        let (is_ok, output) = status(&fixture.gateway).await;
        assert!(!is_ok && output.contains(expected), "{output}");
    }

    fixture.run("backfill mirror --cancel").await;
    fixture.run("status").await;
}

#[tokio::test]
async fn an_emptied_or_dropped_table_needs_another_backfill() {
    let fixture = Fixture::new().await;
    fixture
        .stripe
        .put(json!({ "object": "customer", "id": "cus_1", "livemode": false }));

    for statement in ["truncate public.objects", "drop table public.objects"] {
        fixture.run("backfill mirror").await;
        fixture.wait_for("caught_up", "backfilled").await;
        execute(&fixture.pool, statement).await;
        fixture.wait_for("incomplete", "only 0 of 1 row").await;
    }

    let (_, output) = status(&fixture.gateway).await;
    assert!(
        output.contains("Run `hookgate backfill mirror`."),
        "{output}"
    );
    let tables = super::scene::count(&fixture.pool, "pg_tables where tablename = 'objects'").await;
    assert_eq!(tables, 0, "status must not create the table");
}

#[tokio::test]
async fn a_backfill_of_another_type_or_source_does_not_hide_a_failed_one() {
    let fixture = Fixture::new().await;
    let history = "\
        insert into hookgate.backfills (forward, source, accounts, actor, finished_at, objects, state)
        values ('mirror', 'shop', '{}', 'test', now(), '{customer,invoice}', 'done'),
               ('mirror', 'shop', '{}', 'test', now(), '{customer,invoice}', 'failed'),
               ('mirror', 'shop', '{}', 'test', now(), '{customer}', 'done'),
               ('mirror', 'old-name', '{}', 'test', now(), '{invoice}', 'done')";
    execute(&fixture.pool, history).await;
    fixture
        .wait_for("incomplete", "backfill needed for invoice")
        .await;
}
