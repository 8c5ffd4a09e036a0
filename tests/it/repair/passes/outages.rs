//! Events that were missed in an outage, or lost with a database, come back.

use futures_util::{StreamExt, stream};
use sqlx::{AssertSqlSafe, ConnectOptions, Executor};

use super::{FAST, RepairFixture, ago, count, ids};
use crate::support::eventually::eventually;
use crate::support::gateway::{enable_housekeeping, gateway_builder};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::providers::github::GitHub;
use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Emit, Fake};
use crate::support::work::execute;

/// With the provider's own rates.
async fn stopped_while<F: Fake>(events: i64) -> RepairFixture<F> {
    let scene = RepairFixture::<F>::new().await;
    scene.started("").await.shutdown().await;
    let missed = scene.miss(events);
    let gateway = scene.gateway("").await;
    scene.has_handled(&missed).await;
    assert_eq!(scene.recovered().await, events);
    gateway.shutdown().await;
    scene
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_start_gets_back_the_events_that_happened_while_the_gateway_was_stopped() {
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
#[ignore = "GitHub's rate makes this take more than a minute"]
async fn long_a_start_gets_back_a_thousand_events() {
    stopped_while::<Stripe>(1000).await;
    let scene = RepairFixture::<GitHub>::new().await;
    let missed = scene.miss(1000);
    let _gateway = scene.gateway("").await;
    // For up to a minute nothing happens, which is longer than `has_handled` waits.
    for _ in 0..300 {
        if count(&scene.pool, "handled").await < 1000 {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }
    scene.has_handled(&missed).await;
}

/// Of every 50 events, 7 are missed.
async fn missed_among<F: Fake>(events: usize, page: usize) {
    let scene = RepairFixture::<F>::new().await;
    scene.fake.with(|_, world| world.longest_page = page);
    let options = format!("{FAST}every = \"1d\"\n");
    let _gateway = scene.started(&options).await;
    let happen = async |n: usize| match n % 50 < 7 {
        true => scene.fake.miss(Emit::default().at(ago(60))),
        false => scene.fake.emit(Emit::default().at(ago(60))).await,
    };
    let all: Vec<_> = stream::iter(0..events)
        .map(&happen)
        .buffer_unordered(16)
        .collect()
        .await;
    scene.make_due().await;
    let mut seen = 0;
    while count(&scene.pool, "hookgate.repair_sources where recovered = 0").await == 1 {
        let goes_on = async || scene.fake.requests().len() > seen || scene.recovered().await > 0;
        eventually("the comparison goes on", true, goes_on).await;
        seen = scene.fake.requests().len();
    }
    scene.has_handled(&all).await;
    assert_eq!(scene.recovered().await, events as i64 / 50 * 7);
}

#[tokio::test]
async fn the_missed_events_among_many_pages_are_sent_again_by_their_long_ids() {
    missed_among::<GitHub>(100, 9).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn long_seven_thousand_missed_events_are_found_among_fifty_thousand() {
    missed_among::<GitHub>(50_000, 100).await;
    missed_among::<Stripe>(50_000, 100).await;
}

#[tokio::test]
async fn a_restored_backup_gets_back_what_the_provider_calls_delivered() {
    use_fresh_databases();
    let scene = RepairFixture::<GitHub>::new().await;
    let gateway = scene.started(FAST).await;
    let mut events = vec![scene.fake.emit(Emit::default()).await];
    scene.has_handled(&events).await;
    gateway.shutdown().await;
    scene.pool.close().await;
    let backup = database().await;
    let mut server = backup
        .options()
        .database("postgres")
        .connect()
        .await
        .unwrap();
    let (from, to) = (scene.database.name(), backup.name());
    for statement in [
        format!("drop database {to}"),
        format!("create database {to} template {from}"),
    ] {
        server.execute(AssertSqlSafe(statement)).await.unwrap();
    }

    let scene = RepairFixture {
        pool: scene.database.pool().await,
        ..scene
    };
    let gateway = scene.started(FAST).await;
    events.push(scene.fake.emit(Emit::default()).await);
    assert!(events[1].is_delivered());
    scene.command(false).await;
    gateway.shutdown().await;

    let scene = RepairFixture {
        pool: backup.pool().await,
        database: backup,
        ..scene
    };
    let _gateway = scene.gateway(FAST).await;
    scene.has_handled(&events).await;
    assert_eq!(scene.recovered().await, 1);
}

#[tokio::test]
async fn an_event_that_is_listed_late_is_found_in_the_overlap() {
    let scene = RepairFixture::<Stripe>::new().await;
    let late = scene.fake.miss(Emit::default().at(ago(600)).unlisted());
    let before_the_overlap = scene.fake.miss(Emit::default().at(ago(7200)).unlisted());
    let before_the_source = Emit::default().at(ago(4 * 3600));
    scene.fake.miss(before_the_source);
    let younger = "alter table hookgate.sources alter column created_at set default now() - interval '3 hours'";
    execute(&scene.pool, younger).await;
    let _gateway = scene.started(FAST).await;
    scene.fake.list(&late);
    scene.fake.list(&before_the_overlap);
    scene.compare().await;
    scene.has_handled(std::slice::from_ref(&late)).await;

    assert_eq!(scene.command(true).await, "done");
    let planned = scene
        .texts("select event_id from hookgate.repair_found")
        .await;
    assert_eq!(planned, ids(std::slice::from_ref(&before_the_overlap)));
    assert_eq!(
        count(&scene.pool, "hookgate.receipts").await
            + count(&scene.pool, "hookgate.missing_events").await,
        1
    );
    assert_eq!(scene.command(false).await, "done");
    scene.has_handled(&[late, before_the_overlap]).await;
}

#[tokio::test]
async fn a_webhook_that_overtakes_its_repair_is_handled_once_and_not_counted() {
    let scene = RepairFixture::<GitHub>::new().await;
    let missed = scene.miss(1);
    scene.fake.hold("/deliveries/");
    let _gateway = scene.gateway("method = \"fetch\"\n").await;
    let is_fetching = async || {
        scene
            .fake
            .requests()
            .iter()
            .any(|asked| asked.path.contains("/deliveries/"))
    };
    eventually("the event is being fetched", true, is_fetching).await;
    scene.fake.deliver(&missed[0]).await;
    scene.fake.release();
    scene.has_handled(&missed).await;
    assert_eq!((scene.fetched().await, scene.recovered().await), (0, 0));
}

#[tokio::test]
async fn events_are_fetched_if_their_resends_do_not_arrive() {
    let scene = RepairFixture::<GitHub>::new().await;
    let _gateway = scene.started(FAST).await;
    scene.fake.deliver_to(None);
    let missed: Vec<_> = [90, 80]
        .map(|seconds| scene.fake.miss(Emit::default().at(ago(seconds))))
        .into();
    scene.make_due().await;
    scene
        .until("hookgate.missing_events where resends = 1", 2)
        .await;
    execute(
        &scene.pool,
        "update hookgate.missing_events set due_at = now()",
    )
    .await;
    scene.has_handled(&missed).await;
    assert_eq!(
        (scene.fetched().await, scene.requests("POST", "/attempts")),
        (2, 2)
    );
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn an_outage_that_outlasts_the_providers_list_leaves_a_gap_with_its_range() {
    enable_housekeeping();
    let scene = RepairFixture::<GitHub>::new().await;
    scene.started(FAST).await.shutdown().await;
    execute(
        &scene.pool,
        "update hookgate.repair_cursors set compared_to = now() - interval '5 days'",
    )
    .await;
    let missed = [scene.fake.miss(Emit::default().at(ago(2 * 86_400)))];
    let _gateway = scene.started(FAST).await;
    scene.has_handled(&missed).await;
    scene.compare().await;
    let days = |column| format!("round(extract(epoch from now() - {column}) / 86400)");
    let gaps = format!(
        "select {} || ' to ' || {} || ': ' || reason from hookgate.repair_gaps",
        days("since"),
        days("until")
    );
    assert_eq!(
        scene.texts(&gaps).await,
        ["5 to 3: it was not compared in time, and the provider lists no older events"]
    );
}

#[tokio::test]
async fn events_that_cannot_be_recorded_are_a_gap_until_a_command_recovers_them() {
    let scene = RepairFixture::<Stripe>::new().await;
    let missed = scene.miss(2);
    let small = scene
        .fake
        .source_toml()
        .replace("public_url", "max_body = \"100B\"\npublic_url");
    let text = crate::support::gateway::toml(&scene.database, &small);
    let settings = hookgate::config::Settings::from_toml(
        &text,
        &scene.fake.variables(),
        hookgate::config::Mode::Dev,
    );
    let gateway = gateway_builder()
        .settings(settings.unwrap())
        .start()
        .await
        .unwrap();
    scene
        .until("hookgate.missing_events where gap is not null", 2)
        .await;
    assert!(
        count(
            &scene.pool,
            "hookgate.repair_gaps where events > 0 and reason like '%max_body%'"
        )
        .await
            > 0
    );
    gateway.shutdown().await;

    let _gateway = scene.started(FAST).await;
    assert_eq!(scene.command(false).await, "done");
    scene.has_handled(&missed).await;
    assert_eq!(count(&scene.pool, "hookgate.repair_gaps").await, 0);
}
