//! Kills and freezes gateways that keep their intake log in a bucket. Another gateway must finish their work.

use std::process::Stdio;

use hookgate::on;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::intake::{Log, SEALING_KEY, Site, assert_spooled, event};
use crate::support::eventually::eventually;
use crate::support::gateway::{STRIPE_SECRET, client, start};
use crate::support::ports::free_address;
use crate::support::postgres::use_fresh_databases;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::s3::{Action, Fault, Request};

const EVENTS: i64 = 5;

/// Starts a process that only receives, and has it spool [`EVENTS`] events. Returns it with their ids, sorted.
async fn spooler(site: &Site) -> (Child, Vec<String>) {
    let to = free_address();
    let file = format!(
        "[server]\ningest = '{to}'\noperator = '127.0.0.1:0'\n[database]\nurl = {{ env = 'DATABASE_URL' }}\n\
         [source.stripe]\nprovider = 'stripe'\nsecrets = [{{ env = 'STRIPE' }}]\n\
         [secrets]\nsealing_key = {{ env = 'KEY' }}\n[intake]\nlog = 's3'\nurl = 's3://hooks/intake'\n{}",
        site.s3().section()
    );
    std::fs::write(site.folder.join("hookgate.toml"), file).expect("write the configuration");
    let mut serve = Command::new(env!("CARGO_BIN_EXE_hookgate"));
    serve
        .args(["serve", "--roles", "ingest"])
        .current_dir(&site.folder)
        .env_clear();
    serve.envs([
        ("DATABASE_URL", &*site.through.url()),
        ("STRIPE", STRIPE_SECRET),
        ("KEY", SEALING_KEY),
    ]);
    let process = serve
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("it starts");
    eventually("it listens", true, async || {
        client().get(format!("http://{to}/")).send().await.is_ok()
    })
    .await;

    site.proxy.cut();
    let mut ids = Vec::new();
    for n in 0..EVENTS {
        let answer = event("in_1", n).send(to).await;
        assert_spooled(&answer);
        ids.push(answer.id().to_owned());
    }
    ids.sort();
    (process, ids)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    KilledBeforeTheDatabaseIsBack,
    KilledBetweenCommitAndDelete,
    FrozenDuringItsTurn,
}

async fn another_gateway_runs_each_event_once(end: End) {
    let site = Site::with(Log::Bucket).await;
    let (handler, mut runs) = recording_handler(on("stripe", &["*"]).name("all"));
    let without_log = start(&site.database, "", vec![handler]).await;
    let (mut process, ids) = spooler(&site).await;
    let mut holding = site.pool.begin().await.expect("a transaction");
    if end == End::KilledBetweenCommitAndDelete {
        let is_it = |request: &Request| {
            request.action == Action::Delete && request.name.contains("/waiting/")
        };
        site.s3()
            .fault(move |request| is_it(request).then_some(Fault::Hang));
        site.proxy.open();
        eventually("it is at that step", true, async || {
            site.s3().requests().iter().any(is_it)
        })
        .await;
    } else if end == End::FrozenDuringItsTurn {
        sqlx::query("lock table hookgate.deliveries in share mode")
            .execute(&mut *holding)
            .await
            .expect("locked");
        site.proxy.open();
        let is_free = "select pg_try_advisory_xact_lock(hashtext('hookgate.intake'))";
        let is_free = async || {
            sqlx::query_scalar(is_free)
                .fetch_one(&site.pool)
                .await
                .expect("an answer")
        };
        eventually("it has the turn", false, is_free).await;
    }
    if end == End::FrozenDuringItsTurn {
        let pid = process
            .id()
            .and_then(|id| Pid::from_raw(id as i32))
            .expect("it runs");
        kill_process(pid, Signal::STOP).expect("freeze it");
    } else {
        process.kill().await.expect("kill it");
    }
    let left: Vec<_> = std::fs::read_dir(&site.folder)
        .expect("its folder")
        .flatten()
        .map(|it| it.file_name())
        .collect();
    assert_eq!(left, ["hookgate.toml"], "it keeps nothing on its disk");
    assert_eq!(
        count(&site.pool, "deliveries").await > 0,
        end == End::KilledBetweenCommitAndDelete
    );
    holding.rollback().await.expect("unlocked");
    site.s3().heal();

    let other = site.start_on(&site.database, "", &[], Vec::new()).await;
    site.bucket_empties().await;
    site.all_done(EVENTS).await;
    let mut ran: Vec<_> = std::iter::from_fn(|| runs.try_next()).collect();
    ran.sort();
    assert_eq!(ran, ids);
    assert_eq!(count(&site.pool, "copies").await, 0);
    other.shutdown().await;
    without_log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn another_gateway_runs_the_events_that_a_killed_gateway_spooled() {
    use_fresh_databases();
    another_gateway_runs_each_event_once(End::KilledBeforeTheDatabaseIsBack).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_drain_killed_between_commit_and_delete_causes_no_duplicates() {
    use_fresh_databases();
    another_gateway_runs_each_event_once(End::KilledBetweenCommitAndDelete).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_frozen_drain_does_not_block_the_others() {
    use_fresh_databases();
    another_gateway_runs_each_event_once(End::FrozenDuringItsTurn).await;
}
