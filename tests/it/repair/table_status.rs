//! What `hookgate status` says about a state table.

mod coverage;
mod exposure;
mod going_live;

use std::time::Duration;

use hookgate::Running;
use hookgate_base::intervals::scaled;
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::process::Command;

use super::fixture::count;
use crate::support::endpoints::start;
use crate::support::eventually::eventually;
use crate::support::gateway::{client, enable_housekeeping, shorten_intervals};
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{FakeServer, Fault};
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
    stripe: FakeServer<Stripe>,
    pool: PgPool,
    database: TestDatabase,
    toml: String,
}

impl Fixture {
    async fn new() -> Self {
        let database = database().await;
        let stripe = FakeServer::<Stripe>::start().await;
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
            database,
            toml,
        }
    }

    /// Restarts the gateway, with `old` replaced by `new` in its configuration.
    async fn restart_with(mut self, old: &str, new: &str) -> Self {
        self.gateway.shutdown().await;
        self.toml = self.toml.replace(old, new);
        self.gateway = start(&self.database, &self.toml, Vec::new()).await;
        self.stripe.deliver_to(self.gateway.ingest_addr());
        self
    }

    async fn assert_fails(&self, line: &str, phrase: &str) {
        let (is_ok, output) = run(&self.gateway, line).await;
        assert!(!is_ok && output.contains(phrase), "{line}: {output}");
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

    // Dismissing the job does not apply its event.
    fixture.run("jobs dismiss --handler mirror --yes").await;
    fixture.wait_for("incomplete", "backfill needed").await;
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
            "The backfill of mirror failed. Still to load",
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
        fixture.wait_for("incomplete", "emptied or replaced").await;
    }

    let (_, output) = status(&fixture.gateway).await;
    assert!(
        output.contains("Run `hookgate backfill mirror`."),
        "{output}"
    );
    let tables = count(&fixture.pool, "pg_tables where tablename = 'objects'").await;
    assert_eq!(tables, 0, "status must not create the table");
}

#[tokio::test]
async fn a_new_table_is_no_incident_but_a_lost_one_is_until_it_is_backfilled() {
    let fixture = Fixture::new().await;
    let (is_ok, output) = status(&fixture.gateway).await;
    assert!(
        is_ok && output.contains("Run `hookgate backfill mirror`."),
        "{output}"
    );
    assert!(!output.contains("Nothing needs attention"), "{output}");

    fixture
        .stripe
        .put(json!({ "object": "customer", "id": "cus_1", "livemode": false }));
    fixture.run("backfill mirror").await;
    execute(&fixture.pool, "truncate public.objects").await;
    fixture.assert_fails("status", "emptied or replaced").await;

    // The table has enough rows again, but not the lost one.
    fixture.create_customer("cus_2").await;
    eventually("the webhook's row", 1, async || {
        count(&fixture.pool, "public.objects").await
    })
    .await;
    fixture.assert_fails("status", "emptied or replaced").await;

    fixture.run("backfill mirror").await;
    fixture.run("status").await;
}

#[tokio::test]
#[ignore = "system: waits for background tasks"]
async fn a_replaced_table_is_noticed_without_a_status_request() {
    enable_housekeeping();
    shorten_intervals();
    let fixture = Fixture::new().await;
    fixture.create_customer("cus_1").await;
    fixture.run("backfill mirror").await;
    fixture.wait_for("caught_up", "last event applied").await;

    let fixture = fixture.restart_with("public.objects", "public.other").await;

    let failed = "hookgate.backfills where state = 'failed'";
    eventually(failed, 1, async || count(&fixture.pool, failed).await).await;
}

#[tokio::test]
#[ignore = "slow: .ci/long slow"]
async fn an_emptied_table_is_noticed_while_the_health_checks_are_skipped() {
    enable_housekeeping();
    shorten_intervals();
    let fixture = Fixture::new().await;
    // The row of the later event must be less than half of these.
    for id in ["cus_1", "cus_2", "cus_3"] {
        fixture.create_customer(id).await;
    }
    fixture.run("backfill mirror").await;
    fixture.wait_for("caught_up", "last event applied").await;

    // After a few samples without a change, the health checks are skipped. A table is checked at most once a minute.
    tokio::time::sleep(scaled(Duration::from_secs(60))).await;
    execute(&fixture.pool, "truncate public.objects").await;
    fixture.create_customer("cus_4").await;

    let failed = "hookgate.backfills where state = 'failed'";
    eventually(failed, 1, async || count(&fixture.pool, failed).await).await;
}

#[tokio::test]
async fn a_failed_backfill_is_an_incident_until_its_types_are_loaded_dismissed_or_removed() {
    let fixture = Fixture::new().await;
    for fix in [
        "backfill mirror --objects invoice",
        "backfill mirror --cancel",
    ] {
        fixture
            .stripe
            .fail(Fault::status(403).on("invoices").lasting());
        fixture.assert_fails("backfill mirror", "failed").await;
        fixture.stripe.clear_faults();

        // These would push the failure out of the history.
        let partial_backfills = "\
            insert into hookgate.backfills (forward, source, accounts, actor, finished_at, objects, state)
            select 'mirror', 'shop', '{}', 'test', now(), '{customer}', 'done' from generate_series(1, 20)";
        execute(&fixture.pool, partial_backfills).await;
        fixture.run("backfill mirror --objects customer").await;
        fixture
            .assert_fails("status", "from source shop: invoice")
            .await;

        fixture.run(fix).await;
        fixture.run("status").await;
    }

    fixture
        .stripe
        .fail(Fault::status(403).on("invoices").lasting());
    fixture.assert_fails("backfill mirror", "failed").await;
    let fixture = fixture.restart_with(", 'invoice'", "").await;
    fixture.run("backfill mirror").await;
    let (_, output) = status(&fixture.gateway).await;
    assert!(
        output.contains("is caught up") && !output.contains("The backfill of"),
        "{output}"
    );
}

#[tokio::test]
async fn a_table_is_not_caught_up_after_an_outage_or_while_webhooks_are_rejected() {
    let fixture = Fixture::new().await;
    fixture.run("backfill mirror").await;

    let outage = "insert into hookgate.notices (kind, about, detail) values ('database.outage', 'database', 'Outage')";
    execute(&fixture.pool, outage).await;
    fixture.wait_for("behind", "recent outage").await;
    fixture.run("backfill mirror").await;
    fixture.wait_for("caught_up", "backfilled").await;

    fixture
        .stripe
        .with(|_, world| world.hook.secret = "whsec_rotated".to_owned());
    for id in ["cus_1", "cus_2", "cus_3"] {
        fixture.create_customer(id).await;
    }
    fixture
        .wait_for("incomplete", "webhooks were rejected")
        .await;
}

/// The SQL block of the sync guide or its reference that contains `phrase`, with the fixture's names.
fn sql_from_guide(phrase: &str) -> String {
    let guide = concat!(
        include_str!("../../../docs/handle/sync.md"),
        include_str!("../../../docs/reference/tables.md"),
    );
    let block = guide
        .split("```")
        .filter_map(|block| block.strip_prefix("sql\n"))
        .find(|block| block.contains(phrase))
        .unwrap();
    block
        .replace("private.", "")
        .replace("stripe_objects", "public.objects")
        .replace("'stripe'", "'shop'")
}

#[tokio::test]
async fn the_guides_views_and_rename_statement_handle_a_renamed_source() {
    use_fresh_databases();
    let fixture = Fixture::new().await;
    let fixture = fixture.restart_with("'invoice'", "'subscription'").await;
    let subscription = |id: &str, status: &str| json!({ "object": "subscription", "id": id, "status": status, "livemode": false });
    fixture
        .stripe
        .put(json!({ "object": "customer", "id": "cus_1", "livemode": false }));
    fixture.stripe.put(subscription("sub_1", "active"));
    fixture.stripe.put(subscription("sub_2", "active"));
    fixture.run("backfill mirror").await;
    execute(&fixture.pool, &sql_from_guide("create view")).await;

    let fixture = fixture.restart_with("shop", "billing").await;
    let pool = &fixture.pool;
    fixture
        .wait_for(
            "incomplete",
            "backfill needed for customer and subscription",
        )
        .await;
    assert_eq!(count(pool, "active_subscribers").await, 2);

    let set_livemode = |value: bool| {
        format!("update public.objects set data['livemode'] = '{value}' where id = 'sub_2'")
    };
    execute(pool, &set_livemode(true)).await;
    assert_eq!(count(pool, "active_subscribers").await, 1);
    execute(pool, &set_livemode(false)).await;

    fixture.stripe.put(subscription("sub_1", "canceled"));
    fixture.run("backfill mirror --objects subscription").await;
    assert_eq!(count(pool, "public.objects").await, 5);
    assert_eq!(count(pool, "active_subscribers").await, 1);

    execute(pool, &sql_from_guide("set source")).await;
    assert_eq!(count(pool, "public.objects where source = 'shop'").await, 0);
    assert_eq!(count(pool, "public.objects").await, 3);
    assert_eq!(count(pool, "active_subscribers").await, 1);
}
