//! Which gateway compares, and how often.

use std::sync::{Arc, Mutex};

use hookgate::config::{Mode, Settings};

use super::{FAST, RepairFixture, count, handler};
use crate::support::eventually::eventually;
use crate::support::gateway::{enable_housekeeping, gateway_builder, toml};
use crate::support::postgres::use_fresh_databases;
use crate::support::providers::Fault;
use crate::support::providers::github::GitHub;
use crate::support::providers::stripe::Stripe;
use crate::support::work::{execute, number};

#[tokio::test]
async fn two_gateways_request_each_resend_only_once() {
    let fixture = RepairFixture::<GitHub>::new().await;
    let missed = fixture.miss(20);
    let _gateways = tokio::join!(fixture.gateway(FAST), fixture.gateway(FAST));
    fixture.has_handled(&missed).await;
    assert_eq!(
        (
            fixture.requests("POST", "/attempts"),
            fixture.recovered().await
        ),
        (20, 20)
    );
}

#[tokio::test]
#[ignore = "system: waits for crash recovery"]
async fn another_gateway_resumes_a_comparison_at_the_page_where_one_crashed() {
    let fixture = RepairFixture::<Stripe>::new().await;
    fixture.fake.with(|_, world| world.longest_page = 2);
    let missed = fixture.miss(8);
    // The fault stops the first gateway after two pages, and the second crashes while it waits for the third.
    fixture.fake.fail(
        Fault::status(429)
            .retry_after(600)
            .on("/v1/events")
            .after(2),
    );
    let crashing = fixture.gateway(FAST).await;
    fixture
        .until("hookgate.repair_sources where quiet_until is not null", 1)
        .await;
    drop(crashing);
    fixture.fake.hold("/v1/events");
    execute(
        &fixture.pool,
        "update hookgate.repair_sources set quiet_until = null, due_at = now()",
    )
    .await;
    let crashing = fixture.gateway(FAST).await;
    eventually("requests for pages", 4, async || {
        fixture.requests("GET", "/v1/events")
    })
    .await;
    drop(crashing);
    fixture.fake.release();
    assert_eq!(
        count(
            &fixture.pool,
            "hookgate.repair_sources where holder is not null"
        )
        .await,
        1
    );

    let _gateway = fixture.gateway(FAST).await;
    execute(
        &fixture.pool,
        "update hookgate.repair_sources set leased_until = now() where turn = 2",
    )
    .await;
    fixture.has_handled(&missed).await;
    let pages: Vec<_> = fixture
        .fake
        .requests()
        .into_iter()
        .filter(|asked| asked.path == "/v1/events")
        .collect();
    assert_eq!(
        pages[4].param("starting_after"),
        Some(missed[4].id.as_str())
    );
}

#[tokio::test]
#[ignore = "system: waits for crash recovery"]
async fn a_quiet_source_costs_two_requests_a_comparison_also_in_a_crash_loop() {
    let fixture = RepairFixture::<GitHub>::new().await;
    fixture.started("").await.shutdown().await;
    assert_eq!(fixture.fake.requests().len(), 2);
    assert_eq!(
        count(
            &fixture.pool,
            "hookgate.repair_sources where due_at > now() + interval '10 minutes'"
        )
        .await,
        1
    );

    execute(
        &fixture.pool,
        "update hookgate.repair_sources set starts = 18",
    )
    .await;
    fixture.started("").await.shutdown().await;
    assert_eq!(
        fixture.fake.requests().len(),
        4,
        "the twentieth start is compared at once"
    );

    let _gateway = fixture.started("").await;
    assert_eq!(fixture.fake.requests().len(), 4);
    let deferred = "hookgate.repair_sources where is_started and due_at = start_at and due_at < now() + interval '1 minute'";
    assert_eq!(count(&fixture.pool, deferred).await, 1);
}

#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn a_comparison_reads_only_the_receipts_of_its_window() {
    use_fresh_databases();
    enable_housekeeping();
    let fixture = RepairFixture::<Stripe>::new().await;
    fixture.started(FAST).await.shutdown().await;
    let stored = "insert into hookgate.receipts (source, key, delivery, event, fingerprint)
                  select source, key, 'ffffffff-ffff-7fff-bfff-ffffffffffff', 0, key
                    from hookgate.repair_sources, generate_series(1, 20000) n, decode(md5(n::text), 'hex') key";
    let session = fixture.database.pool().await;
    execute(&session, stored).await;
    session.close().await;
    let missed = fixture.miss(20);
    let gateway = fixture.gateway(FAST).await;
    fixture.has_handled(&missed).await;
    gateway.shutdown().await;

    // Sessions report what they have read when they end, if not before.
    let of_receipts = async |counts: &str| {
        number(
            &fixture.pool,
            &format!("select {counts} from pg_stat_all_tables where relid = 'hookgate.receipts'::regclass"),
        )
        .await
    };
    fixture.until("pg_stat_activity where application_name like 'hookgate %' and datname = current_database()", 0).await;
    eventually("receipts in the statistics", 20_020, async || {
        of_receipts("least(n_tup_ins, 20020)").await
    })
    .await;
    let (by_key, scanned) = (
        of_receipts("idx_tup_fetch").await,
        of_receipts("seq_tup_read").await,
    );
    assert!(by_key < 2000, "{by_key} receipts were looked up");
    assert!(
        scanned < 2 * 20_000,
        "{scanned} receipts were scanned, but only expiry may go through them, once"
    );
}

#[tokio::test]
async fn a_reload_turns_repair_on_and_off() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let with = fixture.fake.source_toml();
    let without = with
        .split("[source.shop.repair]")
        .next()
        .unwrap()
        .to_owned();
    let text = Arc::new(Mutex::new(without.clone()));
    let (written, database, variables) = (
        Arc::clone(&text),
        fixture.database.clone(),
        fixture.fake.variables(),
    );
    let load = move || {
        Settings::from_toml(
            &toml(&database, &written.lock().unwrap()),
            &variables,
            Mode::Dev,
        )
    };
    let builder = gateway_builder()
        .settings(load().unwrap())
        .reload_settings_with(load);
    let gateway = builder.handler(handler(&["*"])).start().await.unwrap();
    let missed = fixture.miss(2);

    *text.lock().unwrap() = with;
    gateway.reload().await.unwrap();
    fixture.has_handled(&missed).await;

    *text.lock().unwrap() = without;
    gateway.reload().await.unwrap();
    fixture
        .until("hookgate.repair_sources where not is_on", 1)
        .await;
}
