//! Kills the gateway with SIGKILL at each stage of using the intake log. Events acknowledged as `spooled` must be
//! neither lost nor processed twice.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use sqlx::PgPool;

use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::postgres::{TestDatabase, fresh_folder, use_fresh_databases};
use crate::support::process::{Ledger, booked, database_with_ledger};
use crate::support::proxy::Proxy;
use crate::support::work::{execute, number, unfinished};

/// A test fixture with the `ledger` example's database behind a proxy, and a folder for the intake log.
struct Site {
    pool: PgPool,
    proxy: Proxy,
    through: TestDatabase,
    folder: PathBuf,
}

impl Site {
    async fn new() -> Self {
        let (database, pool) = database_with_ledger().await;
        let (proxy, through) = Proxy::before(&database).await;
        Self {
            pool,
            proxy,
            through,
            folder: fresh_folder(),
        }
    }

    fn start(&self) -> Ledger {
        self.proxy.open();
        let folder = self.folder.to_str().expect("a path");
        let settings = [
            ("HOOKGATE__INTAKE__LOG", "local"),
            ("HOOKGATE__INTAKE__FOLDER", folder),
            // Raise the crash limit, so that the repeated kills don't get any job marked dead as `poison`.
            ("HOOKGATE__WORKER__RESCUES", "1000"),
        ];
        Ledger::start_with(
            &self.through,
            r#"["ingest", "worker", "operator"]"#,
            &settings,
        )
    }

    async fn recorded(&self) -> i64 {
        number(&self.pool, "select count(*) from hookgate.deliveries").await
    }

    async fn each_booked_once(&self, payments: &[String]) {
        let payments_recorded = format!(
            "select count(*) from hookgate.deliveries where provider_id in ({})",
            payments
                .iter()
                .map(|id| format!("'evt_{id}'"))
                .collect::<Vec<_>>()
                .join(", ")
        );
        eventually("all are recorded", payments.len() as i64, async || {
            number(&self.pool, &payments_recorded).await
        })
        .await;
        eventually("no job is left", 0, async || unfinished(&self.pool).await).await;
        for payment in payments {
            assert_eq!(booked(&self.pool, payment).await, 1, "{payment}");
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

fn payment(id: &str) -> Signed {
    let object = json!({"id": id, "amount": 100});
    let event = json!({"id": format!("evt_{id}"), "type": "payment_intent.succeeded", "created": 1_700_000_000, "data": {"object": object}});
    Signed::stripe(event.to_string())
}

/// Sends a payment for each id, one after another. Returns the ids that were acknowledged.
async fn spool(to: &Ledger, ids: impl Iterator<Item = String>) -> Vec<String> {
    let mut spooled = Vec::new();
    for id in ids {
        let answer = payment(&id).send(to.ingest()).await;
        assert_eq!(
            (answer.status, answer.outcome()),
            (202, "spooled"),
            "{}",
            answer.text
        );
        spooled.push(id);
    }
    spooled
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_kill_between_commit_and_removal_from_the_intake_log_runs_each_event_once() {
    use_fresh_databases();
    let site = Site::new().await;
    let mut gateway = site.start();
    site.proxy.cut();
    let spooled = spool(&gateway, (0..20).map(|n| format!("p{n}"))).await;
    gateway.kill();
    assert_eq!(site.recorded().await, 0);

    // Slow down the insert into `deliveries`, so that the connection can be cut before the insert commits.
    execute(
        &site.pool,
        "create function hookgate.dawdle() returns trigger language plpgsql as $$
         begin perform pg_sleep(1); return null; end $$;
         create trigger dawdle after insert on hookgate.deliveries for each statement execute function hookgate.dawdle();",
    )
    .await;
    let mut gateway = site.start();
    let dawdles = "select count(*) from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'";
    eventually("it records", true, async || {
        number(&site.pool, dawdles).await > 0
    })
    .await;
    site.proxy.silence();
    eventually("the database committed", 20, async || site.recorded().await).await;
    gateway.kill();
    execute(&site.pool, "drop trigger dawdle on hookgate.deliveries").await;

    let _gateway = site.start();
    site.each_booked_once(&spooled).await;
    // Some events were committed just before the kill, but not yet removed from the intake log. The restarted gateway
    // wrote them again. Their sender sent them only once, so they must not be counted as duplicates.
    assert_eq!(
        number(&site.pool, "select count(*) from hookgate.copies").await,
        0
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn kills_while_appending_to_or_draining_the_intake_log_lose_and_duplicate_nothing() {
    use_fresh_databases();
    let site = Site::new().await;
    let mut acknowledged = Vec::new();
    let mut gateway = site.start();
    for round in 0..4 {
        site.proxy.cut();
        acknowledged.extend(spool(&gateway, [format!("r{round}")].into_iter()).await);
        // Sends many at once, so that some are being appended when the gateway is killed.
        let to = gateway.ingest();
        let sending: Vec<_> = (0..60)
            .map(|n| {
                let id = format!("r{round}_{n}");
                tokio::spawn(async move {
                    (
                        payment(&id)
                            .try_send(to)
                            .await
                            .is_some_and(|answer| answer.status == 202),
                        id,
                    )
                })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(20 + 30 * round)).await;
        gateway.kill();
        // The port is free now, so a late request can reach another test's listener, which may never answer.
        let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
        for sent in sending {
            let Ok(ended) = tokio::time::timeout_at(deadline, sent).await else {
                continue;
            };
            let (is_acknowledged, id) = ended.expect("no panic");
            acknowledged.extend(is_acknowledged.then_some(id));
        }
        // Kills the gateway again while it empties the log.
        gateway = site.start();
        tokio::time::sleep(Duration::from_millis(10 * round)).await;
        gateway.kill();
        gateway = site.start();
    }
    site.each_booked_once(&acknowledged).await;
    let twice = "select count(*) from (select from ledger group by payment having count(*) > 1) p";
    assert_eq!(number(&site.pool, twice).await, 0);
    println!("{} acknowledged in 4 rounds", acknowledged.len());
}
