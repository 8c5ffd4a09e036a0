//! Tests the rollback of an order or script that ended jobs without running them. `status` must report those
//! events until they are replayed.

use sqlx::PgPool;

use super::rollbacks::{file, next, shop_with, wait_for_gap_scans};
use super::routing::forward;
use super::{GatewayProcess, SHOP};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::postgres::{TestDatabase, database, each_case};
use crate::support::rows::count;
use crate::support::work::execute;

const SKIPS: &str = "transform = 'event => null'";
const SKIPS_TOO: &str = "transform = 'event => { return null }'";
const BY_ID: &str = "ordering_key = ['json:/n']";
const BY_TYPE: &str = "ordering_key = ['header:x-github-event']";

/// Gateways that run one after another.
struct Releases {
    database: TestDatabase,
    pool: PgPool,
    destination: Destination,
}

impl Releases {
    async fn new() -> Self {
        let database = database().await;
        Self {
            pool: database.pool().await,
            database,
            destination: Destination::answering(&[]).await,
        }
    }

    /// Starts a gateway with these settings for its source and its handler, and waits until the former file is dealt with.
    async fn start(&self, release: i64, source: &str, handler: &str) -> GatewayProcess {
        let file = file(release, "*", handler, &self.destination).replace(SHOP, &shop_with(source));
        let gateway = GatewayProcess::start(&self.database, &file);
        let unsettled = "(select from hookgate.config_revisions where has_conflict)";
        let query = format!("select count(*) from {unsettled} x");
        let unsettled = async || {
            sqlx::query_scalar(sqlx::AssertSqlSafe(&*query))
                .fetch_one(&self.pool)
                .await
                .unwrap()
        };
        eventually("the former file is given up", 0_i64, unsettled).await;
        wait_for_gap_scans(&self.pool).await;
        gateway
    }

    /// Sends events that wait together, and lets them run.
    async fn send(&self, gateway: &GatewayProcess, ids: &[&str]) {
        gateway.json("pause --handler app");
        for id in ids {
            gateway.send("shop", id, "push").await;
        }
        gateway.json("resume --handler app");
        self.done().await;
    }

    async fn done(&self) {
        eventually("it is done", 0, async || count(&self.pool, "jobs").await).await;
    }

    async fn listed(&self) -> i64 {
        count(
            &self.pool,
            "missed_jobs where is_dropped and closed_at is null",
        )
        .await
    }

    /// Gives each of these settings of the handler three events. Returns how many events were on the list at each start.
    async fn listed_by(&self, settings: &[&str]) -> Vec<i64> {
        let mut listed = Vec::new();
        for (at, settings) in settings.iter().enumerate() {
            let gateway = self.start(0, "", settings).await;
            listed.push(self.listed().await);
            self.send(
                &gateway,
                &[0, 1, 2]
                    .map(|n| format!("{at}-{n}"))
                    .each_ref()
                    .map(String::as_str),
            )
            .await;
            gateway.stop();
        }
        listed
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn events_dropped_by_a_wrong_ordering_key_are_reported_after_a_rollback() {
    for (source, handler) in each_case([([BY_ID, BY_TYPE], ["", ""]), (["", ""], [BY_ID, BY_TYPE])])
    {
        let (database, destination) = (database().await, Destination::answering(&[]).await);
        let (pool, app) = (
            database.pool().await,
            forward("app", "shop", "push", &destination.url()),
        );
        let file = |at: usize| {
            format!(
                "{}{app}order = 'latest'\n{}\n",
                shop_with(source[at]),
                handler[at]
            )
        };
        let old = GatewayProcess::start(&database, &file(0));
        let new = GatewayProcess::start(&database, &file(1));
        eventually("the old one has noticed", 1, async || {
            count(&pool, "processes where differences <> '{}'").await
        })
        .await;
        new.json("pause --handler app");
        for id in ["1", "2", "3"] {
            new.send("shop", id, "push").await;
        }
        new.json("resume --handler app");
        eventually("it is done", 0, async || count(&pool, "jobs").await).await;
        new.stop();
        old.json("reload --force");
        eventually("they are listed", 2, async || {
            count(&pool, "missed_jobs where is_dropped").await
        })
        .await;
        assert!(old.ask("status").text.contains("has dropped 2"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn events_dropped_by_a_rolled_back_transform_are_reported_until_replayed() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let old = GatewayProcess::start(&database, &file(0, "*", "", &destination));
    let new = GatewayProcess::start(
        &database,
        &file(0, "*", "transform = 'event => null'", &destination),
    );
    let yields = async || count(&pool, "processes where differences <> '{}'").await;
    eventually("the old process has noticed", 1, yields).await;
    // Either process may run a job.
    let mut sent = 0;
    while count(&pool, "attempts where outcome = 'skipped'").await == 0 {
        sent += 1;
        new.send("shop", &sent.to_string(), "push").await;
        eventually("it has run", sent, async || count(&pool, "attempts").await).await;
    }
    new.stop();
    old.json("reload --force");
    eventually("it is listed", 1, async || {
        count(&pool, "missed_jobs where is_dropped").await
    })
    .await;
    let status = old.ask("status");
    assert!(
        status.code == 1 && status.text.contains("script has dropped 1"),
        "{status:?}"
    );
    let left = old.json("handlers catch-up app --yes");
    old.json(&format!(
        "replay {} --handler app",
        left["deliveries"][0].as_str().unwrap()
    ));
    while next(&mut destination).await != sent.to_string() {}
    assert!(!old.ask("status").text.contains("missed"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn events_dropped_by_successive_configs_are_listed_once_an_earlier_config_returns() {
    let [right, other_script, other_order] =
        [(SKIPS, "lane"), (SKIPS_TOO, "lane"), (SKIPS, "latest")]
            .map(|(script, order)| format!("{script}\norder = '{order}'\n{BY_TYPE}"));
    // Three by the other script, and then two by the other order. What the right script skips was meant.
    let listed = Releases::new()
        .await
        .listed_by(&[&right, &other_script, &other_order, &right])
        .await;
    assert_eq!(listed, [0, 0, 3, 5]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn transforms_are_compared_by_text_and_a_rollback_counts_in_either_direction() {
    let limited = format!("{SKIPS}\ntransform_limits = {{ time = '2s' }}");
    assert_eq!(
        Releases::new()
            .await
            .listed_by(&[SKIPS, &limited, SKIPS])
            .await,
        [0, 0, 0]
    );
    assert_eq!(
        Releases::new()
            .await
            .listed_by(&[SKIPS, SKIPS_TOO, &limited, SKIPS_TOO])
            .await,
        [0, 0, 3, 6]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn returning_to_the_config_from_before_an_upgrade_counts_as_a_rollback() {
    let releases = Releases::new().await;
    releases.start(0, "", "").await.stop();
    execute(
        &releases.pool,
        "delete from hookgate.config_revisions where rule_hash is not null;
         update hookgate.setting_digests set first_digest = digest",
    )
    .await;
    assert_eq!(releases.listed_by(&[SKIPS, ""]).await, [0, 3]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn events_dropped_by_a_wrong_source_key_get_a_warning_and_erased_ones_count_as_gone() {
    let releases = Releases::new().await;
    releases.start(0, BY_ID, "order = 'latest'").await.stop();
    let wrong = releases.start(0, BY_TYPE, "order = 'latest'").await;
    releases.send(&wrong, &["1", "2", "3"]).await;
    wrong.stop();
    let right = releases.start(0, BY_ID, "order = 'latest'").await;
    let status = right.ask("status").text;
    assert!(
        status.contains("has dropped 2") && status.contains("overwrites any newer state"),
        "{status}"
    );
    execute(
        &releases.pool,
        "update hookgate.deliveries set erased_at = now() where provider_id = '1'",
    )
    .await;
    let left = right.json("handlers catch-up app --yes");
    assert_eq!(
        [&left["queued"], &left["gone"], &left["dropped"]],
        [0, 1, 1]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn an_event_dropped_again_is_reported_again_unless_it_was_handled_or_erased() {
    let mut releases = Releases::new().await;
    releases.start(0, "", "").await.stop();
    let gateway = releases.start(0, "", SKIPS).await;
    releases.send(&gateway, &["1", "2"]).await;
    gateway.stop();
    execute(
        &releases.pool,
        "update hookgate.deliveries set erased_at = now() where provider_id = '1'",
    )
    .await;
    let replay = |gateway: &GatewayProcess| {
        let left = gateway.json("handlers catch-up app --dry-run");
        assert_eq!(left["dropped"], 1);
        gateway.json(&format!(
            "replay {} --handler app",
            left["deliveries"][0].as_str().unwrap()
        ));
    };
    let gateway = releases.start(0, "", "").await;
    gateway.json("pause --handler app");
    replay(&gateway);
    gateway.stop();

    let gateway = releases.start(0, "", SKIPS).await;
    releases.send(&gateway, &[]).await;
    gateway.stop();
    let gateway = releases.start(0, "", "").await;
    replay(&gateway);
    assert_eq!(next(&mut releases.destination).await, "2");
    releases.done().await;
    gateway.stop();

    // Once more, with a search that reaches back to those attempts.
    releases.start(0, "", SKIPS).await.stop();
    let forget = "delete from hookgate.missed_jobs; update hookgate.config_revisions set replaced_at = replaced_at - interval '1 hour'";
    execute(&releases.pool, forget).await;
    releases.start(0, "", "").await.stop();
    assert_eq!(releases.listed().await, 0);
}
