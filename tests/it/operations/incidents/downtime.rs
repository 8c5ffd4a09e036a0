//! Tests that the time in which no gateway accepted webhooks is reported, unless their provider is known to retry for longer.

use std::process::Stdio;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate::Running;
use hookgate_config::ProcessRole;
use hookgate_store::sql::config::source_gaps;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::process::Command;

use crate::support::built;
use crate::support::eventually::eventually;
use crate::support::gateway::{config, shorten_intervals, start, start_with, toml};
use crate::support::operator::{get, post};
use crate::support::postgres::{database, each_case};
use crate::support::proxy::Proxy;
use crate::support::rows::count;
use crate::support::work::execute;

/// The base configuration adds `github`, which never retries, `stripe`, which retries for three days, and `standard`,
/// whose retry period is unknown.
const SHOPIFY: &str = "[source.shop]\nprovider = 'shopify'\nsecrets = ['a-secret-of-shopify']";

async fn sources_with(gateway: &Running, kind: &str) -> Vec<String> {
    let attention = get(gateway, "attention").await;
    let findings = attention["findings"].as_array().unwrap().iter();
    let gaps = findings.filter(|it| it["kind"] == kind);
    gaps.map(|it| it["about"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn a_gap_after_a_clean_stop_is_reported_until_it_is_acknowledged() {
    let cases: [(&str, &[&str]); 2] = [
        ("1 hour", &["github", "standard"]),
        ("8 hours", &["github", "shop", "standard"]),
    ];
    for (length, expected) in each_case(cases) {
        let database = database().await;
        start(&database, SHOPIFY, vec![]).await.shutdown().await;
        let wait = format!("update hookgate.listened set until = until - interval '{length}'");
        execute(&database.pool().await, &wait).await;

        let gateway = start(&database, SHOPIFY, vec![]).await;
        assert_eq!(sources_with(&gateway, "source.gap").await, expected);
        for source in expected {
            let incident = json!({"id": format!("missing_events:{source}")});
            assert_eq!(
                post(&gateway, "incidents/acknowledge", incident).await.0,
                200
            );
        }
        assert_eq!(get(&gateway, "attention").await["ok"], true);
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_restart_gives_a_notice_for_a_day_and_a_rolling_deploy_gives_none() {
    let database = database().await;
    let pool = database.pool().await;
    let old = start(&database, "", vec![]).await;
    let new = start(&database, "", vec![]).await;
    old.shutdown().await;
    new.shutdown().await;
    assert_eq!(count(&pool, "source_gaps").await, 0);

    let gateway = start(&database, "", vec![]).await;
    let noticed = async || sources_with(&gateway, "source.short_gap").await;
    assert_eq!(noticed().await, ["github", "standard"]);
    assert_eq!(get(&gateway, "attention").await["ok"], true);

    let wait = "update hookgate.source_gaps set since = since - interval '1 day', until = until - interval '1 day'";
    execute(&pool, wait).await;
    eventually("the notice expires", Vec::<String>::new(), noticed).await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_during_a_database_outage_leaves_no_gap_for_the_time_that_was_buffered() {
    shorten_intervals();
    let database = database().await;
    start(&database, "", vec![]).await.shutdown().await;
    let (proxy, through) = Proxy::before(&database).await;
    proxy.cut();
    let folder = tempfile::tempdir().unwrap();
    let intake = format!("[intake]\nlog = 'local'\nfolder = {:?}", folder.path());
    let is_saved = async || folder.path().join("listened.json").exists();

    let first = start(&through, &intake, vec![]).await;
    eventually("its period is saved", true, &is_saved).await;
    let buffered_at = Utc::now();
    let saved = async || std::fs::read(folder.path().join("listened.json")).unwrap();
    for _ in 0..3 {
        let before = saved().await;
        eventually("its period grows", true, async || saved().await != before).await;
    }
    first.shutdown().await;

    let second = start(&through, &intake, vec![]).await;
    proxy.open();
    second.started().await.unwrap();
    let pool = database.pool().await;
    let gaps = "source_gaps where source = 'github'";
    assert_eq!(count(&pool, gaps).await, 2, "one before each start");
    let restart = format!("{gaps} and since > '{buffered_at}'");
    assert_eq!(count(&pool, &restart).await, 1);
    eventually("the file is removed", false, &is_saved).await;
    second.shutdown().await;
}

#[tokio::test]
async fn a_gateway_whose_heartbeat_is_late_removes_the_gaps_that_it_has_covered() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", vec![]).await;

    // What another gateway would store, if it had started during a database outage and reported first.
    let outage = "insert into hookgate.source_gaps values ('github', now() + interval '1 second', now() + interval '2 seconds')";
    execute(&pool, outage).await;
    eventually("the gap is removed", 0, async || {
        let silence = "update hookgate.processes set seen_at = now() - interval '1 minute'";
        execute(&pool, silence).await;
        count(&pool, "source_gaps").await
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_period_is_cut_out_of_a_gap_and_only_harmful_parts_remain() {
    let database = database().await;
    let pool = database.pool().await;
    let at = |minute| DateTime::UNIX_EPOCH + TimeDelta::minutes(minute);
    let gaps = "insert into hookgate.source_gaps
                select source, 'epoch', 'epoch'::timestamptz + interval '60 minutes' from unnest('{a,b,c}'::text[]) as source";
    execute(&pool, gaps).await;

    let sources = [
        ("a", Some(Duration::ZERO)),
        ("b", Some(Duration::from_mins(15))),
    ];
    let mut conn = pool.acquire().await.unwrap();
    source_gaps::cover(&mut conn, &sources, at(10), at(20))
        .await
        .unwrap();

    let gaps = source_gaps::all(&mut conn).await.unwrap();
    let left: Vec<_> = gaps
        .iter()
        .map(|gap| (gap.source.as_str(), gap.since.0, gap.until.0))
        .collect();
    let expected = [("a", 0, 10), ("a", 20, 60), ("b", 20, 60), ("c", 0, 60)];
    assert_eq!(
        left,
        expected.map(|(source, since, until)| (source, at(since), at(until)))
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: freezes a process"]
async fn a_frozen_gateway_has_a_gap_although_its_intake_log_is_open() {
    let database = database().await;
    let pool = database.pool().await;
    let folder = tempfile::tempdir().unwrap();
    let file = toml(&database, "[intake]\nlog = 'local'\nfolder = 'intake'");
    std::fs::write(folder.path().join("hookgate.toml"), file).unwrap();
    let gateway = Command::new(built::hookgate())
        .args(["dev", "--config", "hookgate.toml"])
        .current_dir(folder.path())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let pid = Pid::from_raw(gateway.id().unwrap().cast_signed()).unwrap();
    eventually("it is registered", 1, async || {
        count(&pool, "processes").await
    })
    .await;

    kill_process(pid, Signal::STOP).unwrap();
    tokio::time::sleep(Duration::from_secs(22)).await;
    kill_process(pid, Signal::CONT).unwrap();

    let gaps = "source_gaps where source = 'github' and until - since > interval '20 seconds'";
    eventually("the gap is stored", 1, async || count(&pool, gaps).await).await;
}

#[tokio::test]
async fn a_crash_leaves_a_gap_even_if_a_worker_starts_first_and_a_running_gateway_prevents_it() {
    let database = database().await;
    let pool = database.pool().await;
    let first = start(&database, "", vec![]).await;
    execute(
        &pool,
        "update hookgate.listened set until = now() - interval '1 day'",
    )
    .await;
    let second = start(&database, "", vec![]).await;
    assert_eq!(sources_with(&second, "source.gap").await, [""; 0]);

    execute(
        &pool,
        "create table crashed as select * from hookgate.processes",
    )
    .await;
    first.shutdown().await;
    second.shutdown().await;
    let crash = "delete from hookgate.listened;
                 update crashed set seen_at = now() - interval '2 hours';
                 insert into hookgate.processes select * from crashed";
    execute(&pool, crash).await;

    let mut worker = config(&database, "");
    worker.server.roles = [ProcessRole::Worker].into();
    start_with(worker, vec![]).await.shutdown().await;
    let gateway = start(&database, "", vec![]).await;
    assert_eq!(
        sources_with(&gateway, "source.gap").await,
        ["github", "standard"]
    );
    gateway.shutdown().await;
}
