//! Tests the pauses of tenants, templates and endpoints.

use hookgate::{EndpointSpec, on};
use serde_json::json;
use sqlx::PgPool;

use super::{ADMIN, change, command, legacy, post, send, tokens};
use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::eventually::eventually;
use crate::support::postgres::database;
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::work::{execute, number, unfinished};

/// The sources that have a paused handler, each with that handler.
async fn paused(pool: &PgPool) -> String {
    let query = "select coalesce(string_agg(s.name || ':' || h.name, ' ' order by s.name collate \"C\", h.name), '')
                   from hookgate.routes u join hookgate.sources s on s.id = u.source
                   join hookgate.handlers h on h.id = u.handler where u.paused";
    sqlx::query_scalar(query).fetch_one(pool).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_pause_covers_later_endpoints_and_handlers_but_no_other_tenant() {
    let database = database().await;
    let pool = database.pool().await;
    let (source, old) = legacy("acme");
    let more = format!("{SHOP}{source}{}", tokens());
    let handlers = |names: &[(&str, &str)]| {
        names
            .iter()
            .map(|(from, name)| recording_handler(on(*from, &["*"]).name(*name)).0)
            .collect::<Vec<_>>()
    };
    let gateway = start(
        &database,
        &more,
        handlers(&[("shop", "one"), ("legacy", "old")]),
    )
    .await;
    let (acme, globex) = (
        Customer::of(&gateway, "shop.acme").await,
        Customer::of(&gateway, "shop.globex").await,
    );
    assert_eq!(
        post(&gateway, ADMIN, "pause", json!({"tenant": "acne"}))
            .await
            .0,
        404
    );
    assert_eq!(
        post(
            &gateway,
            ADMIN,
            "pause",
            json!({"tenant": "acme", "handler": "one"})
        )
        .await
        .0,
        400
    );
    assert!(
        command(&gateway, ADMIN, "pause --tenant acme")
            .await
            .1
            .contains("Tenant acme is paused")
    );
    assert_eq!(
        change(&gateway, "pause", json!({"tenant": "acme"})).await["changed"],
        false
    );
    let later = Customer::with(
        &gateway,
        EndpointSpec::new("shop.later").tenant("acme"),
        "secret-two",
    )
    .await;
    gateway.shutdown().await;

    let gateway = start(
        &database,
        &more,
        handlers(&[("shop", "one"), ("shop", "two"), ("legacy", "old")]),
    )
    .await;
    for customer in [&acme, &later, &old, &globex] {
        assert_eq!(send(&gateway, customer, "event").await, 202);
    }
    eventually("the other tenant's jobs are done", 2, async || {
        count(&pool, "attempts").await
    })
    .await;
    assert_eq!(
        paused(&pool).await,
        "legacy:old shop.acme:one shop.acme:two shop.later:one shop.later:two"
    );
    assert_eq!(unfinished(&pool).await, 5);
    change(&gateway, "pause", json!({"source": "shop.later"})).await;
    assert_eq!(
        change(&gateway, "resume", json!({"tenant": "acme"})).await["changed"],
        true
    );
    eventually(
        "all run but the endpoint with a pause of its own",
        2,
        async || unfinished(&pool).await,
    )
    .await;
    assert_eq!(paused(&pool).await, "shop.later:one shop.later:two");
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_global_template_or_handler_pause_updates_no_endpoint_rows() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        SHOP,
        vec![recording_handler(on("shop", &["*"]).name("one")).0],
    )
    .await;
    for name in ["shop.a", "shop.b"] {
        Customer::of(&gateway, name).await;
    }
    let versions = async || {
        let query = "select xmin::text from hookgate.subscriptions where parent is not null
                      union all select xmin::text from hookgate.sources where template is not null";
        sqlx::query_scalar::<_, String>(query)
            .fetch_all(&pool)
            .await
            .unwrap()
    };
    let before = versions().await;
    let wide = [
        json!({"all": true}),
        json!({"source": "shop"}),
        json!({"handler": "one"}),
    ];
    for scope in wide
        .into_iter()
        .chain([json!({"source": "shop", "handler": "one"})])
    {
        change(&gateway, "pause", scope.clone()).await;
        assert_eq!(
            paused(&pool).await,
            "shop:one shop.a:one shop.b:one",
            "{scope}"
        );
        change(&gateway, "resume", scope).await;
        assert_eq!(paused(&pool).await, "");
    }
    assert_eq!(versions().await, before);
    let narrow = json!({"source": "shop.a", "handler": "one"});
    change(&gateway, "pause", narrow.clone()).await;
    assert_eq!(paused(&pool).await, "shop.a:one");
    change(&gateway, "resume", narrow).await;
    assert_eq!(paused(&pool).await, "");
    gateway.shutdown().await;
}

/// Maintenance takes both locks in this order when it removes deleted endpoints, and recording waits meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_pause_does_not_lock_the_registry_while_waiting_for_the_endpoint_lock() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, SHOP, Vec::new()).await;
    Customer::of(&gateway, "shop.acme").await;
    let mut tx = pool.begin().await.unwrap();
    sqlx::query("select from hookgate.endpoint_changes for no key update")
        .execute(&mut *tx)
        .await
        .unwrap();
    let removing = async {
        let waiting = "select count(*) from pg_stat_activity
                        where datname = current_database() and wait_event_type = 'Lock' and query like '%endpoint_changes%'";
        eventually("the pause waits", true, async || {
            number(&pool, waiting).await > 0
        })
        .await;
        sqlx::query("lock table hookgate.registry in exclusive mode")
            .execute(&mut *tx)
            .await
            .unwrap();
        tx.commit().await.unwrap();
    };
    let (paused, ()) = tokio::join!(
        change(&gateway, "pause", json!({"tenant": "acme"})),
        removing
    );
    assert_eq!(paused["changed"], true);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_caps_the_findings_for_many_paused_tenants_but_lists_every_pause() {
    let database = database().await;
    let gateway = start(&database, SHOP, Vec::new()).await;
    change(&gateway, "pause", json!({"source": "shop"})).await;
    let pauses = "insert into hookgate.tenant_pauses (tenant, paused_by) select n::text, '' from generate_series(1, 100) n";
    execute(&database.pool().await, pauses).await;
    let (code, printed) = command(&gateway, ADMIN, "status --json").await;
    let status: serde_json::Value = serde_json::from_str(&printed).expect(&printed);
    let findings = status["findings"].as_array().unwrap().iter();
    let of_pauses =
        findings.filter(|finding| finding["kind"].as_str().unwrap().starts_with("pause."));
    assert_eq!(
        (
            code,
            of_pauses.count(),
            status["pauses"].as_array().unwrap().len()
        ),
        (0, 22, 101)
    );
    gateway.shutdown().await;
}
