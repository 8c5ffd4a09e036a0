//! Events that were missed in an outage, or lost with a database, come back.

use futures_util::{StreamExt, stream};
use serde_json::json;
use sqlx::{AssertSqlSafe, ConnectOptions, Executor};

use super::{FAST, RepairFixture, ago, count, ids};
use crate::support::eventually::eventually;
use crate::support::gateway::{client, enable_housekeeping, gateway_builder};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::providers::github::GitHub;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, Fake};
use crate::support::work::execute;

/// With the provider's own rates.
async fn stopped_while<F: Fake>(events: i64) -> RepairFixture<F> {
    let fixture = RepairFixture::<F>::new().await;
    fixture.started("").await.shutdown().await;
    let missed = fixture.miss(events);
    let gateway = fixture.gateway("").await;
    fixture.has_handled(&missed).await;
    assert_eq!(fixture.recovered().await, events);
    gateway.shutdown().await;
    fixture
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_start_recovers_the_events_missed_while_the_gateway_was_stopped() {
    use_fresh_databases();
    let (stripe, github) = tokio::join!(stopped_while::<Stripe>(120), stopped_while::<GitHub>(90));
    assert!(
        stripe.fake.requests().len() < 40,
        "the lists have the events, so none needs a request of its own"
    );
    let resent = github.requests("POST", "/attempts") as i64;
    assert!(
        resent > 0 && github.fetched().await >= 90 - resent,
        "what the rate of resends leaves is fetched"
    );
}

#[tokio::test]
#[ignore = "long repair: GitHub's rate makes this take more than a minute"]
async fn long_a_start_recovers_a_thousand_missed_events() {
    use_fresh_databases();
    enable_housekeeping();
    stopped_while::<Stripe>(1000).await;
    let fixture = RepairFixture::<GitHub>::new().await;
    let missed = fixture.miss(1000);
    let _gateway = fixture.gateway("").await;
    // For up to a minute nothing happens, which is longer than `has_handled` waits.
    for _ in 0..300 {
        if count(&fixture.pool, "handled").await < 1000 {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }
    fixture.has_handled(&missed).await;
}

/// Of every 50 events, 7 are missed.
async fn missed_among<F: Fake>(events: usize, page: usize) {
    let fixture = RepairFixture::<F>::new().await;
    fixture.fake.with(|_, world| world.longest_page = page);
    let options = format!("{FAST}every = \"1d\"\n");
    let _gateway = fixture.started(&options).await;
    let happen = async |n: usize| match n % 50 < 7 {
        true => fixture.fake.miss(Emit::default().at(ago(60))),
        false => fixture.fake.emit(Emit::default().at(ago(60))).await,
    };
    let all: Vec<_> = stream::iter(0..events)
        .map(&happen)
        .buffer_unordered(16)
        .collect()
        .await;
    fixture.make_due().await;
    let mut seen = 0;
    while count(&fixture.pool, "hookgate.repair_sources where recovered = 0").await == 1 {
        let goes_on =
            async || fixture.fake.requests().len() > seen || fixture.recovered().await > 0;
        eventually("the comparison goes on", true, goes_on).await;
        seen = fixture.fake.requests().len();
    }
    fixture.has_handled(&all).await;
    assert_eq!(fixture.recovered().await, events as i64 / 50 * 7);
}

#[tokio::test]
async fn missed_events_among_many_pages_are_resent_by_their_long_ids() {
    missed_among::<GitHub>(100, 9).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long repair: takes minutes"]
async fn long_seven_thousand_missed_events_are_found_among_fifty_thousand() {
    use_fresh_databases();
    enable_housekeeping();
    missed_among::<GitHub>(50_000, 100).await;
    missed_among::<Stripe>(50_000, 100).await;
}

#[tokio::test]
async fn after_a_restore_repair_recovers_events_that_the_provider_lists_as_delivered() {
    use_fresh_databases();
    let fixture = RepairFixture::<GitHub>::new().await;
    let gateway = fixture.started(FAST).await;
    let mut events = vec![fixture.fake.emit(Emit::default()).await];
    fixture.has_handled(&events).await;
    gateway.shutdown().await;
    fixture.pool.close().await;
    let backup = database().await;
    let mut server = backup
        .options()
        .database("postgres")
        .connect()
        .await
        .unwrap();
    let (from, to) = (fixture.database.name(), backup.name());
    for statement in [
        format!("drop database {to}"),
        format!("create database {to} template {from}"),
    ] {
        server.execute(AssertSqlSafe(statement)).await.unwrap();
    }

    let fixture = RepairFixture {
        pool: fixture.database.pool().await,
        ..fixture
    };
    let gateway = fixture.started(FAST).await;
    events.push(fixture.fake.emit(Emit::default()).await);
    assert!(events[1].is_delivered());
    fixture.command(false).await;
    gateway.shutdown().await;

    let fixture = RepairFixture {
        pool: backup.pool().await,
        database: backup,
        ..fixture
    };
    let gateway = fixture.gateway(FAST).await;
    // The backup has a new address, so it counts as a copy at first.
    let url = format!(
        "http://{}/api/v1/configuration/take-over",
        gateway.operator_addr().unwrap()
    );
    let request = client().post(url).json(&json!({ "plan": false }));
    request.send().await.unwrap().error_for_status().unwrap();
    fixture.has_handled(&events).await;
    assert_eq!(fixture.recovered().await, 1);
}

#[tokio::test]
async fn an_event_that_is_listed_late_is_found_in_the_overlap() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let late = fixture.fake.miss(Emit::default().at(ago(600)).unlisted());
    let before_the_overlap = fixture.fake.miss(Emit::default().at(ago(7200)).unlisted());
    let before_the_source = Emit::default().at(ago(4 * 3600));
    fixture.fake.miss(before_the_source);
    let younger = "alter table hookgate.sources alter column created_at set default now() - interval '3 hours'";
    execute(&fixture.pool, younger).await;
    let _gateway = fixture.started(FAST).await;
    fixture.fake.list(&late);
    fixture.fake.list(&before_the_overlap);
    fixture.compare().await;
    fixture.has_handled(std::slice::from_ref(&late)).await;

    assert_eq!(fixture.command(true).await, "done");
    let planned = fixture
        .texts("select event_id from hookgate.repair_found")
        .await;
    assert_eq!(planned, ids(std::slice::from_ref(&before_the_overlap)));
    assert_eq!(
        count(&fixture.pool, "hookgate.receipts").await
            + count(&fixture.pool, "hookgate.missing_events").await,
        1
    );
    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&[late, before_the_overlap]).await;
}

#[tokio::test]
async fn a_webhook_that_overtakes_its_repair_is_handled_once_and_not_counted() {
    let fixture = RepairFixture::<GitHub>::new().await;
    let missed = fixture.miss(1);
    fixture.fake.hold("/deliveries/");
    let _gateway = fixture.gateway("method = \"fetch\"\n").await;
    let is_fetching = async || {
        fixture
            .fake
            .requests()
            .iter()
            .any(|asked| asked.path.contains("/deliveries/"))
    };
    eventually("the event is being fetched", true, is_fetching).await;
    fixture.fake.deliver(&missed[0]).await;
    fixture.fake.release();
    fixture.has_handled(&missed).await;
    assert_eq!((fixture.fetched().await, fixture.recovered().await), (0, 0));
}

#[tokio::test]
async fn events_are_fetched_if_their_resends_do_not_arrive() {
    let fixture = RepairFixture::<GitHub>::new().await;
    let _gateway = fixture.started(FAST).await;
    fixture.fake.deliver_to(None);
    let missed: Vec<_> = [90, 80]
        .map(|seconds| fixture.fake.miss(Emit::default().at(ago(seconds))))
        .into();
    fixture.make_due().await;
    fixture
        .until("hookgate.missing_events where resends = 1", 2)
        .await;
    execute(
        &fixture.pool,
        "update hookgate.missing_events set due_at = now()",
    )
    .await;
    fixture.has_handled(&missed).await;
    assert_eq!(
        (
            fixture.fetched().await,
            fixture.requests("POST", "/attempts")
        ),
        (2, 2)
    );
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn an_outage_that_outlasts_the_providers_list_leaves_a_gap_with_its_range() {
    enable_housekeeping();
    let fixture = RepairFixture::<GitHub>::new().await;
    fixture.started(FAST).await.shutdown().await;
    execute(
        &fixture.pool,
        "update hookgate.repair_cursors set compared_to = now() - interval '5 days'",
    )
    .await;
    let missed = [fixture.fake.miss(Emit::default().at(ago(2 * 86_400)))];
    let _gateway = fixture.started(FAST).await;
    fixture.has_handled(&missed).await;
    fixture.compare().await;
    let days = |column| format!("round(extract(epoch from now() - {column}) / 86400)");
    let gaps = format!(
        "select {} || ' to ' || {} || ': ' || reason from hookgate.repair_gaps",
        days("since"),
        days("until")
    );
    assert_eq!(
        fixture.texts(&gaps).await,
        ["5 to 3: it was not compared in time, and the provider lists no older events"]
    );
}

#[tokio::test]
async fn events_that_cannot_be_recorded_are_a_gap_until_a_command_recovers_them() {
    let fixture = RepairFixture::<Stripe>::new().await;
    let missed = fixture.miss(2);
    let small = fixture
        .fake
        .source_toml()
        .replace("public_url", "max_body = \"100B\"\npublic_url");
    let text = crate::support::gateway::toml(&fixture.database, &small);
    let settings = hookgate::config::Settings::from_toml(
        &text,
        &fixture.fake.variables(),
        hookgate::config::Mode::Dev,
    );
    let gateway = gateway_builder()
        .settings(settings.unwrap())
        .start()
        .await
        .unwrap();
    fixture
        .until("hookgate.missing_events where gap is not null", 2)
        .await;
    assert!(
        count(
            &fixture.pool,
            "hookgate.repair_gaps where events > 0 and reason like '%max_body%'"
        )
        .await
            > 0
    );
    gateway.shutdown().await;

    let _gateway = fixture.started(FAST).await;
    assert_eq!(fixture.command(false).await, "done");
    fixture.has_handled(&missed).await;
    assert_eq!(count(&fixture.pool, "hookgate.repair_gaps").await, 0);
}
