//! Tests erasures and legal holds by tenant, and the deletion of a tenant.

use hookgate::{EndpointSpec, Running};
use serde_json::{Value, json};

use super::{ADMIN, TenantFixture, change, command, get, items, legacy, post, send};
use crate::operations::archiving::{ARCHIVE, age, gateway, is_dropped, lines};
use crate::support::days::day;
use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::eventually::eventually;
use crate::support::operator::erase;
use crate::support::postgres::database;
use crate::support::rows::{count, tables_with};
use crate::support::s3::S3;
use crate::support::work::execute;

async fn hold(gateway: &Running, filter: Value) -> Value {
    change(
        gateway,
        "legal-holds",
        json!({"filter": filter, "reason": "case 12"}),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_tenant_erases_all_its_data_that_is_not_under_legal_hold() {
    let fixture = TenantFixture::new().await;
    let TenantFixture {
        pool,
        gateway,
        acme,
        globex,
        ..
    } = &fixture;
    let token = change(gateway, "tenant-tokens", json!({"tenant": "acme"})).await["token"].clone();
    let others =
        change(gateway, "tenant-tokens", json!({"tenant": "globex"})).await["token"].clone();
    let held = hold(gateway, json!({"source": "legacy"})).await;
    assert_eq!(
        post(gateway, ADMIN, "tenants/acne/delete", json!({}))
            .await
            .0,
        404
    );

    let changes = count(pool, "audit").await;
    let plan = change(
        gateway,
        "tenants/acme/delete",
        json!({"erase": true, "plan": true}),
    )
    .await;
    let counted = ["deliveries", "refusals", "held", "held_refusals"]
        .map(|member| plan["content"][member].clone());
    assert_eq!(
        (&plan["endpoints"], &plan["tokens"], json!(counted)),
        (&json!(1), &json!(1), json!([1, 1, 1, 1]))
    );
    assert_eq!(
        (&plan["sources_in_file"], &plan["tokens_in_file"]),
        (&json!(["legacy"]), &json!(1))
    );
    assert_eq!(
        count(pool, "audit").await,
        changes,
        "a plan changes nothing"
    );

    let (code, printed) = command(gateway, ADMIN, "tenants delete acme --erase").await;
    assert_eq!(code, 0, "{printed}");
    for part in [
        "Deleted 1 endpoint and revoked 1 token",
        ": legacy.",
        "1 delivery and 1 rejected",
        "1 are under a legal",
    ] {
        assert!(printed.contains(part), "{printed}");
    }
    assert_eq!(send(gateway, acme, "later").await, 404);
    assert_eq!(
        get(gateway, token.as_str().unwrap(), "session").await.0,
        401
    );
    assert_eq!(count(pool, "deliveries where erased_at is null").await, 2);

    change(
        gateway,
        &format!("legal-holds/{}/release", held["id"]),
        json!({}),
    )
    .await;
    let (_, printed) = command(gateway, ADMIN, "tenants delete acme --erase --json").await;
    let again: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(
        (&again["endpoints"], &again["erasure"]["erased"]),
        (&json!(0), &json!(1)),
        "{again}"
    );
    // The event's id stays, so leave it out of the search.
    execute(pool, "update hookgate.deliveries set provider_id = null").await;
    assert_eq!(tables_with(pool, "acme-mark").await, [""; 0]);
    for list in ["deliveries", "refusals/kept", "jobs", "lanes"] {
        assert_eq!(
            items(gateway, others.as_str().unwrap(), list).await.len(),
            1,
            "{list}"
        );
    }
    assert_eq!(count(pool, "deliveries where erased_at is null").await, 1);
    assert_eq!(send(gateway, globex, "later").await, 202);
    fixture.gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_deletion_changes_nothing_until_its_count_is_confirmed() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, SHOP, vec![]).await;
    let acme = Customer::of(&gateway, "shop.acme").await;
    assert_eq!(send(&gateway, &acme, "one").await, 202);
    let copy = "insert into hookgate.deliveries
                select copy.* from hookgate.deliveries d, generate_series(1, 1000) n, jsonb_populate_record(d,
                       jsonb_build_object('id', left(d.id::text, 24) || lpad(to_hex(n), 12, '0'))) copy";
    execute(&pool, copy).await;
    let (status, said) = post(
        &gateway,
        ADMIN,
        "tenants/acme/delete",
        json!({"erase": true}),
    )
    .await;
    assert!(
        status == 409 && said.to_string().contains("--count 1001"),
        "{said}"
    );
    assert_eq!(count(&pool, "endpoints where state = 'enabled'").await, 1);
    assert_eq!(
        change(&gateway, "tenants/acme/delete", json!({})).await["endpoints"],
        1
    );
    assert_eq!(
        count(&pool, "erasures").await,
        0,
        "nothing is erased unless that is asked for"
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_legal_hold_covers_later_endpoints_and_a_source_moved_to_another_tenant() {
    let database = database().await;
    let (source, old) = legacy("acme");
    let gateway = start(&database, &format!("{SHOP}{source}"), vec![]).await;
    let (of_tenant, of_template) = (json!({"tenant": "acme"}), json!({"source": "shop"}));
    let held = [
        hold(&gateway, of_tenant).await,
        hold(&gateway, of_template).await,
    ];
    let later = Customer::with(
        &gateway,
        EndpointSpec::new("shop.later").tenant("acme"),
        "secret-two",
    )
    .await;
    for customer in [&old, &later, &Customer::of(&gateway, "shop.globex").await] {
        assert_eq!(send(&gateway, customer, "event").await, 202);
    }
    gateway.shutdown().await;
    let pool = database.pool().await;
    assert_eq!(
        count(&pool, "legal_holds where source is null").await,
        2,
        "the previous release holds every source"
    );

    let gateway = start(&database, &format!("{SHOP}{}", legacy("initech").0), vec![]).await;
    assert_eq!(count(&pool, "sources where tenant = 'initech'").await, 1);
    let erases = async || {
        let done = erase(&gateway, json!({"filter": {"event": "*"}})).await;
        (
            done["erased"].as_i64().unwrap(),
            done["left_held"].as_i64().unwrap(),
        )
    };
    assert_eq!(erases().await, (0, 3));
    for (hold, left) in held.iter().rev().zip([(1, 2), (2, 0)]) {
        change(
            &gateway,
            &format!("legal-holds/{}/release", hold["id"]),
            json!({}),
        )
        .await;
        assert_eq!(erases().await, left);
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_and_a_hold_reach_only_the_tenants_objects_in_the_archive() {
    let (database, s3) = (database().await, S3::start().await);
    let pool = database.pool().await;
    let (source, old) = legacy("acme");
    let first = start(&database, &format!("{SHOP}{source}"), vec![]).await;
    for name in ["shop.acme", "shop.globex", "shop.initech"] {
        assert_eq!(
            send(&first, &Customer::of(&first, name).await, "event").await,
            202
        );
    }
    assert_eq!(send(&first, &old, "event").await, 202);
    first.shutdown().await;
    age(&pool, day(1)).await;
    let second = gateway(&database, &s3, &format!("{SHOP}{source}{ARCHIVE}"), vec![]).await;
    is_dropped(&pool, day(1)).await;
    let whole = || {
        let lines = lines(&s3, "archive/")
            .into_iter()
            .filter(|line| line["erased_at"].is_null());
        lines
            .map(|line| line["source"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        hold(&second, json!({"tenant": "globex"})).await["deliveries"],
        1
    );
    assert_eq!(
        erase(&second, json!({"filter": {"tenant": "acme"}})).await["archived"],
        2
    );
    assert_eq!(whole(), ["shop.globex", "shop.initech"]);
    assert_eq!(
        erase(&second, json!({"filter": {"source": "shop"}})).await["left_held"],
        1
    );
    assert_eq!(whole(), ["shop.globex"]);
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_erasure_that_the_previous_release_started_is_finished() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, SHOP, vec![]).await;
    assert_eq!(
        send(
            &gateway,
            &Customer::of(&gateway, "shop.acme").await,
            "event"
        )
        .await,
        202
    );
    for filter in [json!({"tenant": "acme"}), json!({"source": "shop"})] {
        erase(&gateway, json!({ "filter": filter })).await;
    }
    gateway.shutdown().await;
    let selecting =
        "erasures f, hookgate.deliveries d where f.source is null or d.source = f.source";
    assert_eq!(count(&pool, selecting).await, 0);
    // As when they began.
    execute(
        &pool,
        "update hookgate.erasures set state = 'running', ended_at = null, cursor = after",
    )
    .await;
    let gateway = start(&database, SHOP, vec![]).await;
    eventually("this release ends them", 2, async || {
        count(&pool, "erasures where state = 'done'").await
    })
    .await;
    gateway.shutdown().await;
}
