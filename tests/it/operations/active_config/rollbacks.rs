//! Tests the rollback of a bad configuration. The remaining processes activate their own files again, and
//! every event that a handler missed meanwhile is either run or reported.

use std::time::{Duration, Instant};

use sqlx::PgPool;

use super::routing::forward;
use super::{GatewayProcess, SHOP};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping, shorten_intervals};
use crate::support::postgres::{database, each_case, use_fresh_databases};
use crate::support::rows::count;
use crate::support::work::execute;

pub(super) fn file(release: i64, events: &str, more: &str, to: &Destination) -> String {
    format!(
        "registry.release = {release}\n{SHOP}{}{more}\n",
        forward("app", "shop", events, &to.url())
    )
}

pub(super) fn shop_with(setting: &str) -> String {
    SHOP.replace("provider", &format!("{setting}\nprovider"))
}

pub(super) async fn next(destination: &mut Destination) -> String {
    destination
        .next()
        .await
        .header("x-github-delivery")
        .unwrap()
}

/// A revert takes longer than [`eventually`] waits.
async fn wait_for_revert(pool: &PgPool) {
    let deadline = Instant::now() + Duration::from_secs(90);
    while count(pool, "audit where action = 'config.take_back'").await == 0 {
        assert!(Instant::now() < deadline, "nothing was taken back");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn wait_for_extraction_scan(pool: &PgPool) {
    eventually("one reading is left", 1, async || {
        count(pool, "config_revisions where kind = 'extraction'").await
    })
    .await;
}

pub(super) async fn wait_for_gap_scans(pool: &PgPool) {
    eventually("the gaps are searched", 0, async || {
        count(pool, "selection_gaps").await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn after_a_release_crashes_the_newest_remaining_one_takes_over_and_catches_up() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let ordered = "order = 'lane'\nordering_key = 'header:x-github-event'";
    let oldest = GatewayProcess::start(&database, &file(0, "issues", ordered, &destination));
    let old = GatewayProcess::start(&database, &file(1, "push", ordered, &destination));
    let picky = format!(
        "{ordered}\nwhen = [{{ json = '/n', equals = 'wanted' }}]\n[retention]\nlong = '365d'\nreceipts = '400d'"
    );
    let new = GatewayProcess::start(&database, &file(2, "push", &picky, &destination));
    assert_eq!(
        old.send("shop", "missed", "push").await.outcome(),
        "filtered"
    );
    assert_eq!(
        old.send("shop", "other", "fork").await.outcome(),
        "unrouted"
    );
    old.send("shop", "wanted", "push").await;
    assert_eq!(next(&mut destination).await, "wanted");
    eventually("it is done", 0, async || count(&pool, "jobs").await).await;
    drop(new);
    execute(
        &pool,
        "update hookgate.processes set seen_at = now() - interval '1 minute' where release = 2",
    )
    .await;

    wait_for_revert(&pool).await;
    wait_for_gap_scans(&pool).await;
    let plan = old.ask("handlers catch-up app --plan").text;
    assert!(
        plan.contains("a later event of its record has run"),
        "{plan}"
    );
    old.json("handlers catch-up app");
    assert_eq!(next(&mut destination).await, "missed");
    eventually("it is marked", 1, async || {
        count(&pool, "attempts where out_of_order").await
    })
    .await;
    wait_for_gap_scans(&pool).await;
    assert_eq!(
        (
            count(&pool, "attempts").await,
            count(&pool, "missed_jobs where closed_at is null").await
        ),
        (2, 0)
    );
    assert_eq!(
        count(
            &pool,
            "handlers where release = 1 and 'push' = any(patterns)"
        )
        .await,
        1
    );
    assert!(
        !oldest.log().contains("config.taken_back"),
        "{}",
        oldest.log()
    );

    let shown = old.json("config show");
    assert_eq!(
        (&shown["release"], &shown["retention"]["long_seconds"]),
        (&1.into(), &(365 * 86_400).into())
    );
    assert!(count(&pool, "announced_limits").await > 0);
    assert_eq!(
        count(&pool, "announced_limits where due_at is not null").await,
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_missed_event_delivered_by_a_replacement_handler_waits_for_an_operator() {
    shorten_intervals();
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let (pool, stand_in) = (
        database.pool().await,
        forward(
            "stand-in",
            "shop",
            "push",
            &format!("{}/stand-in", destination.url()),
        ),
    );
    let old = GatewayProcess::start(&database, &file(0, "push", "", &destination));
    let added = GatewayProcess::start(&database, &file(0, "push", &stand_in, &destination));
    let narrowed = GatewayProcess::start(&database, &file(0, "issues", &stand_in, &destination));
    narrowed.send("shop", "moved", "push").await;
    assert_eq!(next(&mut destination).await, "moved");
    eventually("it is done", 0, async || count(&pool, "jobs").await).await;
    added.stop();
    narrowed.stop();

    wait_for_revert(&pool).await;
    wait_for_gap_scans(&pool).await;
    assert_eq!(
        count(&pool, "missed_jobs where is_doubtful and closed_at is null").await,
        1
    );
    assert!(
        old.ask("status")
            .text
            .contains("1 event missed handler app")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_frozen_process_that_resumes_restores_its_config_and_gets_missed_events() {
    use rustix::process::{Pid, Signal, kill_process};
    use_fresh_databases();
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let old = GatewayProcess::start(&database, &file(0, "push", "", &destination));
    let new = GatewayProcess::start(&database, &file(0, "*", "", &destination));
    // No transaction of it may be open while it is frozen, or its locks would hold up the other process.
    kill_process(Pid::from_child(&new.child), Signal::STOP).unwrap();
    let others = "select pg_terminate_backend(pid) from pg_stat_activity
                   where datname = current_database() and state like 'idle in%'";
    execute(&pool, others).await;
    let silence = "update hookgate.processes set seen_at = now() - interval '1 minute' where differences = '{}'";
    eventually("the old one has compared", 1, async || {
        count(&pool, "processes where differences = '{}'").await
    })
    .await;
    execute(&pool, others).await;
    execute(&pool, silence).await;
    wait_for_revert(&pool).await;
    assert_eq!(old.send("shop", "1", "issues").await.outcome(), "unrouted");
    kill_process(Pid::from_child(&new.child), Signal::CONT).unwrap();
    assert_eq!(next(&mut destination).await, "1");
    assert_eq!(count(&pool, "handlers where patterns = '{*}'").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn after_a_forced_reload_missed_events_run_unless_another_handler_received_them() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let old = GatewayProcess::start(&database, &file(0, "*", "", &destination));
    let split = forward(
        "split",
        "shop",
        "issues",
        &format!("{}/split", destination.url()),
    );
    let new = GatewayProcess::start(&database, &file(5, "ping", &split, &destination));
    old.send("shop", "1", "push").await;
    old.send("shop", "2", "issues").await;
    assert_eq!(next(&mut destination).await, "2");
    new.stop();
    assert_eq!(old.json("reload --force")["in_force"], true);
    assert_eq!(next(&mut destination).await, "1");
    wait_for_gap_scans(&pool).await;
    let status = old.ask("status");
    assert!(
        status.code == 1 && status.text.contains("1 event missed handler app"),
        "{status:?}"
    );
    let left = old.ask("handlers catch-up app");
    assert!(left.code == 1 && left.text.contains("--yes"), "{left:?}");
    assert_eq!(old.json("handlers catch-up app --yes")["queued"], 1);
    assert_eq!(next(&mut destination).await, "2");
    assert!(!old.ask("status").text.contains("missed"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn after_a_rollback_every_handler_whose_filter_was_narrowed_catches_up() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let both = |events| {
        file(
            0,
            events,
            &forward("other", "shop", events, &destination.url()),
            &destination,
        )
    };
    let (old, new) = (
        GatewayProcess::start(&database, &both("*")),
        GatewayProcess::start(&database, &both("ping")),
    );
    old.send("shop", "1", "push").await;
    new.stop();
    old.json("reload --force");
    assert_eq!(
        [next(&mut destination).await, next(&mut destination).await],
        ["1", "1"]
    );
    assert!(!old.ask("status").text.contains("missed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_handler_that_was_added_later_puts_a_missed_event_in_doubt() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let sibling = forward("sibling", "shop", "push", &destination.url());
    let both = sibling.clone() + &forward("later", "shop", "issues", &destination.url());
    GatewayProcess::start(&database, &file(0, "*", &sibling, &destination)).stop();
    GatewayProcess::start(&database, &file(0, "*", &both, &destination)).stop();

    let narrowed = GatewayProcess::start(&database, &file(0, "ping", &both, &destination));
    for (id, event) in [("1", "push"), ("2", "issues")] {
        narrowed.send("shop", id, event).await;
        assert_eq!(next(&mut destination).await, id);
    }
    narrowed.stop();

    let restored = GatewayProcess::start(&database, &file(0, "*", &both, &destination));
    wait_for_gap_scans(&pool).await;
    let plan = restored.json("handlers catch-up app --plan");
    assert_eq!(plan["left"], 2);
    assert_eq!(plan["doubtful"], 1);

    let doubtful = plan["deliveries"][1].as_str().unwrap();
    let text = restored.ask("handlers catch-up app --plan").text;
    assert!(
        text.contains(&format!("{doubtful}    # in doubt")),
        "{text}"
    );
    assert_eq!(text.matches("# in doubt").count(), 1, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn events_without_a_readable_type_are_reported_until_they_are_replayed() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let app = forward("app", "shop", "push", &destination.url());
    let gateway = GatewayProcess::start(
        &database,
        &format!("{}{app}", shop_with("event_type = ['json:/typo']")),
    );
    gateway.send("shop", "1", "push").await;
    let status = gateway.ask("status");
    assert!(
        status.code == 1
            && status
                .text
                .contains("1 delivery at source shop had no event type"),
        "{status:?}"
    );
    let id =
        gateway.json("deliveries list --source shop --state unrouted")["items"][0]["id"].take();
    gateway.ask(&format!(
        "replay {} --handler app --force",
        id.as_str().unwrap()
    ));
    assert_eq!(next(&mut destination).await, "1");
    assert!(!gateway.ask("status").text.contains("no event type"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_rollback_extracts_event_types_again_and_runs_the_missed_events() {
    shorten_intervals();
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let (pool, mut everything) = (database.pool().await, Destination::answering(&[]).await);
    let handlers = forward("app", "shop", "push", &destination.url())
        + &forward("all", "shop", "*", &everything.url());
    let old = GatewayProcess::start(&database, &format!("{SHOP}{handlers}"));
    let new = GatewayProcess::start(
        &database,
        &format!("{}{handlers}", shop_with("event_type = ['json:/n']")),
    );
    for (id, event) in [("missed", "push"), ("other", "fork")] {
        new.send("shop", id, event).await;
        assert_eq!(next(&mut everything).await, id);
    }
    assert_eq!(
        count(&pool, "deliveries where event_type in ('missed', 'other')").await,
        2
    );
    new.stop();

    wait_for_revert(&pool).await;
    assert_eq!(
        destination.next().await.header("hookgate-event").unwrap(),
        "push"
    );
    wait_for_extraction_scan(&pool).await;
    eventually("it is done", 0, async || count(&pool, "jobs").await).await;
    assert_eq!(
        (
            count(&pool, "attempts").await,
            count(&pool, "deliveries where event_type = 'other'").await
        ),
        (3, 1)
    );
    assert_eq!(old.ask("status").code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_missed_through_a_wrong_event_type_setting_are_reported_and_caught_up() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let (pool, app) = (
        database.pool().await,
        forward("app", "shop", "push", &destination.url()),
    );
    let (wrong, right) = (
        format!("{}{app}", shop_with("event_type = ['json:/n']")),
        format!("{SHOP}{app}"),
    );
    let gateway = GatewayProcess::start(&database, &wrong);
    for id in ["missed", "held"] {
        assert_eq!(gateway.send("shop", id, "push").await.outcome(), "unrouted");
    }
    gateway.json("legal-holds add --source shop --event held --reason case");
    // A handler that comes with the new file has missed nothing.
    gateway.reload(&(right + &forward("later", "shop", "push", &destination.url())));
    wait_for_extraction_scan(&pool).await;
    let status = gateway.ask("status").text;
    assert!(
        status.contains("2 events missed handler app") && !status.contains("later"),
        "{status}"
    );
    assert_eq!(
        count(&pool, "deliveries where event_type = 'push'").await,
        0
    );

    assert_eq!(gateway.json("handlers catch-up app")["queued"], 2);
    let mut ran = [next(&mut destination).await, next(&mut destination).await];
    ran.sort();
    assert_eq!(ran, ["held", "missed"]);
    assert_eq!(
        count(&pool, "deliveries where event_type in ('push', 'held')").await,
        2
    );
    assert_eq!(
        count(&pool, "deliveries where event_type = 'held'").await,
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn order_latest_never_compares_versions_extracted_with_different_settings() {
    let (by_revision, by_time) = ("version = ['json:/revision']", "version = ['json:/time']");
    for (source, handler) in each_case([
        ([by_time, by_revision], ["", ""]),
        (["", ""], [by_time, by_revision]),
    ]) {
        let (database, mut destination) = (database().await, Destination::answering(&[]).await);
        let (pool, app) = (
            database.pool().await,
            forward("app", "shop", "push", &destination.url()),
        );
        let order = "order = 'latest'\nordering_key = ['json:/key']";
        let file = |at: usize| format!("{}{app}{order}\n{}\n", shop_with(source[at]), handler[at]);
        let gateway = GatewayProcess::start(&database, &file(0));
        let send = async |n: u32| {
            let body = format!(
                r#"{{"key": "a", "revision": {n}, "time": {}}}"#,
                1_700_000_000 + n
            );
            Signed::github(&n.to_string(), "push", body)
                .to("shop")
                .send(gateway.ingest())
                .await;
        };
        send(1).await;
        assert_eq!(next(&mut destination).await, "1");
        gateway.json("pause --handler app");
        send(2).await;
        send(3).await;
        gateway.reload(&file(1));
        wait_for_extraction_scan(&pool).await;
        send(5).await;
        send(6).await;
        assert!(
            gateway
                .ask("status")
                .text
                .contains("2 jobs of handler app from before a change")
        );
        gateway.json("resume --handler app");
        for expected in ["2", "3", "6"] {
            assert_eq!(next(&mut destination).await, expected);
        }
        send(4).await;
        eventually("new versions count", 1, async || {
            count(&pool, "attempts where outcome = 'stale'").await
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn the_scan_of_an_extraction_rule_older_than_a_week_finishes() {
    enable_housekeeping();
    let (database, destination) = (database().await, Destination::answering(&[]).await);
    let (pool, app) = (
        database.pool().await,
        forward("app", "shop", "push", &destination.url()),
    );
    let wrong = GatewayProcess::start(
        &database,
        &format!("{}{app}", shop_with("event_type = ['json:/n']")),
    );
    assert_eq!(wrong.send("shop", "1", "push").await.outcome(), "unrouted");
    wrong.stop();
    execute(
        &pool,
        "update hookgate.config_revisions set began_at = now() - interval '30 days' where kind = 'extraction'",
    )
    .await;
    let right = GatewayProcess::start(&database, &format!("{SHOP}{app}"));
    wait_for_extraction_scan(&pool).await;
    assert!(
        right
            .ask("status")
            .text
            .contains("1 event missed handler app")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn catch_up_does_not_rerun_events_that_a_replacing_handler_already_received() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let (pool, first) = (database.pool().await, file(0, "*", "", &destination));
    GatewayProcess::start(&database, &first).stop();
    let url = destination.url();
    let replacement = first
        .replace("'app'", "'app2'")
        .replace(&url, &format!("{url}/2"));
    let renamed = GatewayProcess::start(&database, &replacement);
    execute(
        &pool,
        "update hookgate.handlers set retired_at = now() where name = 'app'",
    )
    .await;
    execute(
        &pool,
        "update hookgate.registry set generation = generation + 1",
    )
    .await;
    renamed.send("shop", "1", "push").await;
    assert_eq!(next(&mut destination).await, "1");
    renamed.stop();
    let old = GatewayProcess::start(&database, &first);
    wait_for_gap_scans(&pool).await;
    let left = old.json("handlers catch-up app");
    assert_eq!(
        (left["queued"].as_i64(), left["doubtful"].as_i64()),
        (Some(0), Some(1)),
        "{left}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn after_a_rollback_by_restart_missed_events_are_reported_until_replayed_or_dismissed() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let gateway = GatewayProcess::start(&database, &file(0, "ping", "", &destination));
    let has_succeeded = "insert into hookgate.streaks (handler, succeeded_at, accepted_types) values ('app', now(), '{ping}')";
    execute(&pool, has_succeeded).await;
    gateway
        .send("shop", "never wanted until then", "push")
        .await;
    gateway.reload(&file(0, "*", "", &destination));
    gateway.reload(&file(0, "issues", "", &destination));
    let replayed = gateway.send("shop", "1", "push").await.id().to_owned();
    gateway.send("shop", "2", "push").await;
    gateway.stop();

    let gateway = GatewayProcess::start(&database, &file(0, "*", "", &destination));
    wait_for_gap_scans(&pool).await;
    let status = gateway.ask("status");
    assert!(
        status.code == 1 && status.text.contains("2 events missed handler app"),
        "{status:?}"
    );
    assert_eq!(
        gateway.json("handlers catch-up app --dry-run")["deliveries"][0],
        replayed
    );
    assert_eq!(
        count(&pool, "jobs").await + count(&pool, "attempts").await,
        0
    );
    gateway.ask(&format!("replay {replayed}"));
    assert_eq!(next(&mut destination).await, "1");
    assert_eq!(
        gateway.json("handlers catch-up app --dismiss")["dismissed"],
        1
    );
    gateway.reload(&file(0, "p*", "", &destination));
    wait_for_gap_scans(&pool).await;
    assert_eq!(gateway.ask("status").code, 0);
    assert!(
        gateway
            .ask("handlers catch-up app")
            .text
            .contains("nothing was changed")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_lower_release_that_starts_alone_becomes_active_and_runs_missed_events() {
    shorten_intervals();
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    GatewayProcess::start(&database, &file(2, "issues", "", &destination)).stop();
    let gateway = GatewayProcess::start(&database, &file(1, "push", "", &destination));
    gateway.send("shop", "1", "push").await;
    wait_for_revert(&pool).await;
    assert_eq!(next(&mut destination).await, "1");
    eventually("all is well", 0, async || gateway.ask("status").code).await;
}
