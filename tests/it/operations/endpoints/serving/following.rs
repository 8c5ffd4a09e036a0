//! Every gateway learns of changes, and serves what it knows while the database is away.

use hookgate::on;

use super::status;
use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::eventually::eventually;
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::proxy::Proxy;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::s3::S3;
use crate::support::work::execute;

fn sealing_key(letter: char) -> String {
    format!(
        "[secrets]\nsealing_key = {{ literal = '{}A=' }}\n",
        letter.to_string().repeat(42)
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn another_gateway_serves_new_endpoints_at_once_and_soon_rejects_disabled_ones() {
    let database = database().await;
    let (here, there) = (
        start(&database, SHOP, vec![]).await,
        start(&database, SHOP, vec![]).await,
    );
    for n in 0..10 {
        assert_eq!(
            status(&Customer::of(&here, &format!("shop.{n}")).await, &there).await,
            202
        );
    }
    let (endpoints, acme) = (here.endpoints(), Customer::of(&here, "shop.acme").await);
    assert_eq!(status(&acme, &there).await, 202);
    endpoints.disable("shop.acme").await.unwrap();
    eventually("it is disabled", 404, async || status(&acme, &there).await).await;
    endpoints.enable("shop.acme").await.unwrap();
    assert_eq!(status(&acme, &there).await, 202);

    endpoints.delete("shop.acme").await.unwrap();
    let again = Customer::of(&here, "shop.acme").await;
    assert_eq!(
        [status(&again, &there).await, status(&acme, &there).await],
        [202, 404]
    );
    tokio::join!(here.shutdown(), there.shutdown());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn in_a_database_outage_known_endpoints_are_spooled_and_unknown_ones_get_503() {
    use_fresh_databases();
    let (database, folder) = (database().await, tempfile::tempdir().unwrap());
    let (proxy, through) = Proxy::before(&database).await;
    let (handler, mut runs) = recording_handler(on("shop", &["*"]).name("book"));
    let direct = start(&database, SHOP, vec![]).await;
    // More than one page, so the last is known only if the start has read them all.
    let many = "\
        with made as (
            insert into hookgate.sources (name, template, tenant, provider, retention, on_conflict, weight, release)
            select 'shop.' || n, id, n::text, provider, retention, on_conflict, weight, release
              from hookgate.sources, generate_series(1, 2001) n where name = 'shop' returning id, tenant)
        insert into hookgate.endpoints (source, version, state, key_id, sealed)
        select id, tenant::bigint, 'enabled', 'some key', '' from made;
        update hookgate.endpoint_changes set version = 2001";
    execute(&database.pool().await, many).await;
    let known = Customer::of(&direct, "shop.known").await;
    let file = format!(
        "[intake]\nlog = 'local'\nfolder = {:?}\n{SHOP}",
        folder.path()
    );
    let gateway = start(&through, &file, vec![handler]).await;

    proxy.cut();
    let spooled = known.send(&gateway, "1").await;
    assert_eq!(spooled.outcome(), "spooled");
    let fresh = Customer::of(&direct, "shop.fresh").await;
    assert_eq!(status(&fresh, &gateway).await, 503);
    assert_eq!(
        crate::support::operator::get(&gateway, "intake").await["sources"]["shop"]["deliveries"],
        1
    );
    direct.endpoints().delete("shop.known").await.unwrap();

    proxy.open();
    assert_eq!(
        runs.next().await,
        spooled.id(),
        "what was acknowledged outlives its endpoint"
    );
    eventually("the fresh one is served", 202, async || {
        status(&fresh, &gateway).await
    })
    .await;
    assert_eq!(status(&known, &gateway).await, 404);
    tokio::join!(direct.shutdown(), gateway.shutdown());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn another_gateway_drains_a_disabled_endpoints_events_from_the_s3_intake_log() {
    let (database, s3) = (database().await, S3::start().await);
    let (proxy, through) = Proxy::before(&database).await;
    let file = format!(
        "{}[intake]\nlog = 's3'\nurl = 's3://hooks/intake'\n{}{SHOP}",
        s3.section(),
        sealing_key('A')
    );
    let cut_off = start(&through, &file, vec![]).await;
    let acme = Customer::of(&cut_off, "shop.acme").await;
    assert_eq!(status(&acme, &cut_off).await, 202);
    proxy.cut();
    assert_eq!(acme.send(&cut_off, "2").await.outcome(), "spooled");

    let without_log = start(&database, &format!("{}{SHOP}", sealing_key('A')), vec![]).await;
    without_log.endpoints().disable("shop.acme").await.unwrap();
    let (pool, other) = (database.pool().await, start(&database, &file, vec![]).await);
    let of_acme =
        "deliveries d join hookgate.sources s on s.id = d.source where s.name = 'shop.acme'";
    eventually("it is recorded", 2, async || count(&pool, of_acme).await).await;
    proxy.open();
    tokio::join!(cut_off.shutdown(), without_log.shutdown(), other.shutdown());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_returns_503_until_it_has_loaded_the_endpoints() {
    let (database, folder) = (database().await, tempfile::tempdir().unwrap());
    let (proxy, through) = Proxy::before(&database).await;
    let direct = start(&database, SHOP, vec![]).await;
    let acme = Customer::of(&direct, "shop.acme").await;
    proxy.cut();
    let gateway = start(
        &through,
        &format!(
            "[intake]\nlog = 'local'\nfolder = {:?}\n{SHOP}",
            folder.path()
        ),
        vec![],
    )
    .await;
    let answer = acme.send(&gateway, "1").await;
    assert!(
        answer.status == 503 && answer.headers.contains_key("retry-after"),
        "{answer:?}"
    );
    proxy.open();
    gateway.started().await.unwrap();
    assert_eq!(status(&acme, &gateway).await, 202);
    tokio::join!(direct.shutdown(), gateway.shutdown());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_lost_in_a_restore_or_purge_is_evicted_from_the_cache() {
    use_fresh_databases();
    let database = database().await;
    let (pool, gateway) = (database.pool().await, start(&database, SHOP, vec![]).await);
    let stays = Customer::of(&gateway, "shop.stays").await;
    let ways = [
        ("an older backup", "update hookgate.endpoint_changes set version = version - 1"),
        (
            "a backup that has caught up in versions",
            "create table hookgate.restored (like hookgate.endpoint_changes including all);
             insert into hookgate.restored table hookgate.endpoint_changes;
             drop table hookgate.endpoint_changes; alter table hookgate.restored rename to endpoint_changes",
        ),
        ("a purged deletion", "update hookgate.endpoint_changes set version = version + 1, forgotten = version + 1"),
    ];
    for (n, (way, sql)) in ways.into_iter().enumerate() {
        let lost = Customer::of(&gateway, &format!("shop.lost{n}")).await;
        assert_eq!(status(&lost, &gateway).await, 202);
        let its_id = format!("(select id from hookgate.sources where name = 'shop.lost{n}')");
        execute(
            &pool,
            &format!("delete from hookgate.endpoints where source = {its_id}; {sql}"),
        )
        .await;
        eventually(way, 404, async || status(&lost, &gateway).await).await;
        assert_eq!(status(&stays, &gateway).await, 202, "{way}");
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_cannot_be_unsealed_gets_503_and_blocks_no_other() {
    let database = database().await;
    let developing = start(&database, SHOP, vec![]).await;
    let of_dev = Customer::of(&developing, "shop.of-dev").await;
    let keyed = start(&database, &format!("{}{SHOP}", sealing_key('B')), vec![]).await;
    let sealed = Customer::of(&keyed, "shop.sealed").await;
    let later = Customer::of(&developing, "shop.later").await;

    assert_eq!(
        [
            status(&sealed, &developing).await,
            status(&later, &developing).await
        ],
        [503, 202]
    );
    assert!(
        crate::support::operator::get(&developing, "refusals")
            .await
            .to_string()
            .contains("endpoint_unreadable")
    );
    let advises = async || {
        crate::support::operator::get(&developing, "attention")
            .await
            .to_string()
            .contains("See `hookgate refusals`")
    };
    eventually("it does not point to the empty quarantine", true, advises).await;
    assert_eq!(
        [status(&sealed, &keyed).await, status(&of_dev, &keyed).await],
        [202, 202]
    );
    tokio::join!(developing.shutdown(), keyed.shutdown());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_spooled_event_is_not_recorded_for_another_tenant_with_the_same_endpoint_name() {
    let (database, folder) = (database().await, tempfile::tempdir().unwrap());
    let (pool, (proxy, through)) = (database.pool().await, Proxy::before(&database).await);
    let file = format!(
        "[intake]\nlog = 'local'\nfolder = {:?}\n{SHOP}",
        folder.path()
    );
    let gateway = start(&through, &file, vec![]).await;
    let (taken, same) = (
        Customer::of(&gateway, "shop.taken").await,
        Customer::of(&gateway, "shop.same").await,
    );
    assert_eq!(
        [
            status(&taken, &gateway).await,
            status(&same, &gateway).await
        ],
        [202, 202]
    );
    proxy.cut();
    for customer in [&taken, &same] {
        assert_eq!(customer.send(&gateway, "late").await.outcome(), "spooled");
    }
    // As after restoring a backup without the endpoint, and creating it for somebody else.
    execute(
        &pool,
        "update hookgate.sources set tenant = 'other' where name = 'shop.taken'",
    )
    .await;
    proxy.open();
    let of = |name: &str| {
        format!("deliveries d join hookgate.sources s on s.id = d.source where s.name = '{name}'")
    };
    eventually("the later one is recorded", 2, async || {
        count(&pool, &of("shop.same")).await
    })
    .await;
    gateway.shutdown().await;
    assert_eq!(count(&pool, &of("shop.taken")).await, 1);

    execute(
        &pool,
        "update hookgate.sources set tenant = 'taken' where name = 'shop.taken'",
    )
    .await;
    let gateway = start(&through, &file, vec![]).await;
    eventually("it was kept for its tenant", 2, async || {
        count(&pool, &of("shop.taken")).await
    })
    .await;
    gateway.shutdown().await;
}
