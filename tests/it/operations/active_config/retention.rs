//! Tests that only the active retention deletes data, and that a shorter one is announced before it applies.

use chrono::{Days, NaiveDate, Utc};
use sqlx::PgPool;

use super::{GatewayProcess, SHOP};
use crate::support::days::{id, old_day, tables};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, enable_housekeeping};
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::count;
use crate::support::work::execute;

fn ago(days: u64) -> NaiveDate {
    Utc::now().date_naive() - Days::new(days)
}

fn a_year(release: i64) -> String {
    format!(
        "registry.release = {release}\n[retention]\nstandard = '365d'\nlong = '365d'\nreceipts = '400d'\n{SHOP}"
    )
}

async fn old_receipt(pool: &PgPool, days: u64) {
    let row = format!(
        "1, decode(md5('{days}'), 'hex'), '{}', 0, decode(md5(''), 'hex')",
        id(ago(days), 1)
    );
    execute(pool, &format!("insert into hookgate.receipts (source, key, delivery, event, fingerprint) values ({row})"))
        .await;
}

/// Stores a payload of 40 days and a receipt of 200 days, which the defaults would delete.
async fn history(pool: &PgPool) {
    old_day(pool, "standard", ago(40)).await;
    old_receipt(pool, 200).await;
}

async fn left(pool: &PgPool) -> (i64, i64) {
    (
        tables(pool, "standard", ago(40)).await,
        count(pool, "receipts").await,
    )
}

/// Starts a process, and waits until its maintenance has deleted a receipt that is past every retention. Receipts are
/// the last step of maintenance.
async fn maintained(
    database: &TestDatabase,
    pool: &PgPool,
    text: &str,
    roles: &str,
) -> GatewayProcess {
    old_receipt(pool, 1000).await;
    let served = GatewayProcess::with_roles(database, text, roles);
    let oldest = format!("receipts where delivery = '{}'", id(ago(1000), 1));
    eventually("maintenance has run", 0, async || {
        count(pool, &oldest).await
    })
    .await;
    served
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_process_with_a_shorter_inactive_retention_deletes_nothing_and_reports_it() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = maintained(&database, &pool, &a_year(7), "ingest,worker,operator").await;
    history(&pool).await;
    for (release, roles) in [
        (0, "operator"),
        (7, "worker"),
        (0, "ingest"),
        (7, "ingest,worker"),
        (8, "ingest"),
    ] {
        let other = maintained(
            &database,
            &pool,
            &format!("registry.release = {release}\n{SHOP}"),
            roles,
        )
        .await;
        assert_eq!(left(&pool).await, (3, 1), "release {release} with {roles}");
        for said in [other.log(), gateway.ask("status").text] {
            let is_reported =
                said.contains("is not active") || said.contains("is waiting for confirmation");
            assert!(
                is_reported && said.contains("retention.standard"),
                "{release} {roles}: {said}"
            );
        }
        other.stop();
    }
    assert!(
        gateway.json("config show")["announced"].is_null(),
        "an announcement ends with its process"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_without_the_ingest_role_does_not_lengthen_the_retention() {
    enable_housekeeping();
    let database = database().await;
    let _worker = GatewayProcess::with_roles(&database, SHOP, "worker");
    let gateway = GatewayProcess::start(&database, &format!("retention.standard = '7d'\n{SHOP}"));
    let dashboard = GatewayProcess::with_roles(&database, SHOP, "operator");
    assert_eq!(
        gateway.json("config show")["retention"]["standard_seconds"],
        7 * 86_400
    );
    assert_eq!(
        dashboard.json("sources show shop")["retention_seconds"],
        7 * 86_400
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_shorter_retention_is_announced_can_be_reverted_and_applies_once_confirmed() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = GatewayProcess::start(&database, &a_year(0));
    history(&pool).await;
    let reloaded = gateway.reload(SHOP);
    assert!(
        reloaded
            .text
            .contains("retention.standard from 365d to 30d"),
        "{reloaded:?}"
    );
    let code = gateway.json("config show")["announced"]["code"]
        .as_str()
        .unwrap()
        .to_owned();
    let status = gateway.ask("status");
    assert!(
        status.code == 1
            && status
                .text
                .contains(&format!("hookgate config confirm {code}")),
        "{status:?}"
    );

    assert!(!gateway.reload(&a_year(0)).text.contains("warning"));
    assert_eq!(
        (
            gateway.ask("status").code,
            gateway.ask(&format!("config confirm {code}")).code
        ),
        (0, 1)
    );
    gateway.reload(&format!("retention.standard = '20d'\n{SHOP}"));
    assert_eq!(
        gateway.ask(&format!("config confirm {code}")).code,
        1,
        "the code is that of other changes"
    );
    gateway.stop();

    let gateway = maintained(&database, &pool, SHOP, "ingest,worker,operator").await;
    assert_eq!(left(&pool).await, (3, 1), "a restart confirms nothing");
    gateway.confirm();
    eventually("it is deleted", (0, 0), async || left(&pool).await).await;
    assert_eq!(
        (
            gateway.ask("status").code,
            count(&pool, "audit where action = 'config.confirm'").await
        ),
        (0, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_higher_releases_shorter_retention_applies_after_three_days_unless_reverted() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = GatewayProcess::start(&database, &a_year(1));
    history(&pool).await;
    let in_three_days = "announced_limits where due_at - now() between '71 hours' and '72 hours'";
    gateway.reload(&format!("registry.release = 2\n{SHOP}"));
    assert_eq!(count(&pool, in_three_days).await, 3);
    gateway.reload(&a_year(1));
    assert_eq!(count(&pool, "announced_limits").await, 0);

    let newer = format!("registry.release = 3\n{SHOP}");
    gateway.reload(&newer);
    gateway.stop();
    let _gateway = GatewayProcess::start(&database, &newer);
    assert_eq!(
        (count(&pool, in_three_days).await, left(&pool).await),
        (3, (3, 1)),
        "a restart keeps the date"
    );
    execute(&pool, "update hookgate.announced_limits set due_at = now()").await;
    eventually("it is deleted", (0, 0), async || left(&pool).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_warns_that_a_longer_retention_class_applies_only_to_new_deliveries() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let gateway = GatewayProcess::start(&database, &format!("{SHOP}retention = 'short'\n"));
    gateway.send("shop", "1", "push").await;
    let said = gateway.reload(&format!("{SHOP}retention = 'long'\n"));
    assert!(
        said.code == 0 && said.text.contains("raise `retention.short`"),
        "{said:?}"
    );
    gateway.send("shop", "2", "push").await;
    assert_eq!(
        (
            count(&pool, "deliveries_short").await,
            count(&pool, "deliveries_long").await
        ),
        (1, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn a_shorter_retention_class_and_a_smaller_quarantine_need_confirmation() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let refuse = async |gateway: &GatewayProcess, body: &str| {
        let forged = Signed::github("1", "push", body)
            .with("x-hub-signature-256", "sha256=00")
            .to("shop");
        assert_eq!(forged.send(gateway.ingest()).await.status, 401);
        let kept = format!("refusals where body = '{body}'");
        eventually("it is kept", 1, async || count(&pool, &kept).await).await;
    };
    let gateway = GatewayProcess::start(&database, &format!("{SHOP}retention = 'long'\n"));
    refuse(&gateway, "first").await;
    execute(
        &pool,
        "update hookgate.refusals set received_at = now() - interval '40 days'",
    )
    .await;
    gateway.stop();

    let smaller = format!("quarantine.requests = 1\n{SHOP}");
    let gateway = maintained(&database, &pool, &smaller, "ingest,worker,operator").await;
    refuse(&gateway, "second").await;
    gateway.send("shop", "1", "push").await;
    assert_eq!(
        (
            count(&pool, "refusals").await,
            count(&pool, "deliveries_long").await
        ),
        (2, 1)
    );
    gateway.confirm();
    refuse(&gateway, "third").await;
    gateway.send("shop", "2", "push").await;
    assert_eq!(
        (
            count(&pool, "refusals").await,
            count(&pool, "deliveries_standard").await
        ),
        (1, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: kills processes"]
async fn the_first_start_after_an_upgrade_deletes_no_previously_retained_data() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    // The state in which the migration leaves a database that was in use: a release, but no limits.
    execute(&pool, "update hookgate.configuration set release = 0").await;
    history(&pool).await;
    let wrong = GatewayProcess::start(&database, SHOP);
    let shown = wrong.json("config show");
    assert!(
        shown["retention"].is_null() && shown["announced"]["changes"][0]["due_at"].is_string(),
        "{shown}"
    );
    wrong.stop();

    let right = GatewayProcess::start(&database, &a_year(0));
    assert_eq!(
        right.json("config show")["retention"]["standard_seconds"],
        365 * 86_400
    );
    assert_eq!((right.ask("status").code, left(&pool).await), (0, (3, 1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_empty_partition_does_not_delay_retention_settings_after_an_upgrade() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    execute(&pool, "update hookgate.configuration set release = 0").await;
    history(&pool).await;
    old_day(&pool, "short", ago(41)).await;
    execute(
        &pool,
        "delete from hookgate.deliveries where retention = 'short'",
    )
    .await;
    let shown = GatewayProcess::start(&database, &a_year(0)).json("config show");
    assert!(
        shown["announced"].is_null() && shown["retention"]["standard_seconds"] == 365 * 86_400,
        "{shown}"
    );
}
