//! The database counts as unavailable while its settings let a commit return without a standby.

use hookgate::config::Severity;
use hookgate::on;

use super::{Pair, accepts, builder, names, send};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{enable_housekeeping, toml};
use crate::support::pgbouncer::PgBouncer;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_setting_that_skips_the_standby_is_reported_and_causes_503_until_fixed() {
    enable_housekeeping();
    let pair = Pair::new().await;
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("book"));
    let gateway = builder(&pair.toml(""))
        .handler(handler)
        .start()
        .await
        .unwrap();
    accepts(&gateway, "evt_1").await;
    calls.next().await.succeed();

    let table = [
        (
            "synchronous_standby_names = ''",
            "`synchronous_standby_names` is empty",
            "synchronous_standby_names = '*'",
        ),
        (
            "synchronous_commit = local",
            "`synchronous_commit` is `local`",
            "synchronous_commit = on",
        ),
    ];
    for (fault, cause, remedy) in table {
        pair.set(fault);
        names(&gateway, cause).await;
        let before = pair.count(pair.primary, "deliveries");
        assert_eq!(
            (send(&gateway, cause).await, send(&gateway, "evt_1").await),
            (503, 503),
            "{fault}"
        );
        assert_eq!(pair.count(pair.primary, "deliveries"), before);
        pair.set(remedy);
        accepts(&gateway, cause).await;
        calls.next().await.succeed();
    }

    // A role's setting reaches new sessions only.
    pair.sql("alter role app set synchronous_commit = local");
    pair.sql("select pg_terminate_backend(pid, 10000) from pg_stat_activity where usename = 'app'");
    names(&gateway, "`synchronous_commit` is `local`").await;
    assert_eq!(send(&gateway, "evt_2").await, 503);
    pair.sql("alter role app reset synchronous_commit");
    accepts(&gateway, "evt_2").await;

    pair.site.sql(
        pair.standby,
        "alter system reset primary_slot_name; select pg_reload_conf()",
    );
    names(&gateway, "grant pg_read_all_stats to app").await;
    assert_eq!(send(&gateway, "evt_3").await, 503);
    pair.sql("grant pg_read_all_stats to app");
    accepts(&gateway, "evt_3").await;
    eventually("the standby has each event", 5, async || {
        pair.count(pair.standby, "receipts")
    })
    .await;
    drop(calls);
    gateway.shutdown().await;

    let Some(pooler) = PgBouncer::start(&pair.database("app"), "") else {
        return;
    };
    let pooled = toml(&pair.database("app").through(pooler.port), "");
    let gateway = builder(&(pooled + "replicated = true\npooler = true\nlisten = false"))
        .start()
        .await
        .unwrap();
    accepts(&gateway, "evt_4").await;
    accepts(&gateway, "evt_4").await;
    pair.set("synchronous_commit = local");
    names(&gateway, "`synchronous_commit` is `local`").await;
    assert_eq!(send(&gateway, "evt_5").await, 503);
    gateway.shutdown().await;
}

#[test]
fn check_rejects_replicated_with_the_embedded_postgres() {
    let worst = builder("database.replicated = true").check().remove(0);
    assert_eq!(worst.severity, Severity::Error);
    assert!(
        worst
            .sentence
            .contains("`database.replicated` is on and there is no `database.url`"),
        "{worst:?}"
    );
}
