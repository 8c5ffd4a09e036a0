//! Tests that waiting for a limit is neither a stall nor an old queue, and that a stall does not stop webhooks.

use hookgate::Running;
use hookgate::config::{Mode, Settings};

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{STRIPE_SECRET, client, enable_housekeeping, gateway_builder, toml};
use crate::support::operator::get;
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::count;
use crate::support::work::execute;

pub(super) async fn start_with_short_lease(database: &TestDatabase, settings: &str) -> Running {
    let env = [("HOOKGATE__WORKER__LEASE".to_owned(), "4s".to_owned())].into();
    let settings = Settings::from_toml(&toml(database, settings), &env, Mode::Dev).unwrap();
    gateway_builder().settings(settings).start().await.unwrap()
}

async fn subjects(gateway: &Running, kind: &str) -> String {
    let attention = get(gateway, "attention").await;
    let findings = attention["findings"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|finding| finding["kind"] == kind);
    findings
        .map(|finding| {
            finding["detail"]["waits"]
                .as_str()
                .or(finding["about"].as_str())
                .unwrap()
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits for a stall"]
async fn only_the_handler_without_a_limit_is_stalled_and_the_gateway_stays_ready() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let destination = Destination::answering(&[]).await;
    let mut settings = format!(
        "[source.shop]\nprovider = 'stripe'\nsecrets = [{{ literal = '{STRIPE_SECRET}' }}]\ntenant_from = 'json:/type'\n"
    );
    for (name, option) in [
        ("rated", "rate = '1/h'"),
        ("tenants", "per_tenant = { rate = '1/h' }"),
        ("stuck", "delay = '1h'"),
    ] {
        settings += &format!(
            "[[forward]]\nname = '{name}'\nfrom = 'shop'\nto = '{}'\nsign = 'none'\norder = 'none'\n{option}\n",
            destination.url()
        );
    }
    let gateway = start_with_short_lease(&database, &settings).await;
    for id in ["evt_1", "evt_2"] {
        assert_eq!(
            super::order(id)
                .send(gateway.ingest_addr().unwrap())
                .await
                .status,
            202
        );
    }
    eventually("each limit has let one job run", 4, async || {
        count(&pool, "jobs").await
    })
    .await;

    // Workers skip locked jobs.
    let stuck = "subscription in (select u.id from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler where h.name = 'stuck')";
    let operator = format!("http://{}", gateway.operator_addr().unwrap());
    let steer = async |action: &str| {
        let request = client()
            .post(format!("{operator}/api/v1/{action}"))
            .json(&serde_json::json!({ "handler": "stuck" }));
        assert!(request.send().await.unwrap().status().is_success());
    };
    steer("pause").await;
    execute(
        &pool,
        "update hookgate.jobs set due = now() - interval '1 hour'",
    )
    .await;
    let mut lock = pool.begin().await.unwrap();
    let query = format!("select from hookgate.jobs where {stuck} for update");
    sqlx::query(sqlx::AssertSqlSafe(query))
        .execute(&mut *lock)
        .await
        .unwrap();
    steer("resume").await;
    execute(&pool, "update hookgate.notices set seen_at = now() - interval '1 hour' where kind like 'resumed.%'").await;

    eventually(
        "the stall",
        "stuck: none is claimed".to_owned(),
        async || subjects(&gateway, "engine.standing").await,
    )
    .await;
    assert_eq!(subjects(&gateway, "queue.old").await, "stuck");
    assert_eq!(
        client()
            .get(format!("{operator}/readyz"))
            .send()
            .await
            .unwrap()
            .status(),
        200
    );
    lock.rollback().await.unwrap();
    gateway.shutdown().await;
}
