//! Tests what operators' commands do and say when they meet tenants.

use hookgate::{OnFailure, Order, on};
use serde_json::json;

use super::{ACME, ADMIN, TenantFixture, change, command, fail, items, post, send, tokens};
use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::eventually::eventually;
use crate::support::postgres::database;
use crate::support::rows::count;

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_resumes_only_the_emptied_lanes_of_deleted_endpoints() {
    let database = database().await;
    let pool = database.pool().await;
    let halts = on("shop", &["*"])
        .name("halts")
        .order(Order::Lane)
        .on_failure(OnFailure::Halt)
        .run(fail);
    let gateway = start(
        &database,
        &format!("{SHOP}ordering_key = 'json:/mark'\n{}", tokens()),
        vec![halts],
    )
    .await;
    let (acme, globex) = (
        Customer::of(&gateway, "shop.acme").await,
        Customer::of(&gateway, "shop.globex").await,
    );
    for (customer, mark) in [(&acme, "erased"), (&acme, "held"), (&globex, "living")] {
        assert_eq!(send(&gateway, customer, mark).await, 202);
    }
    eventually("the lanes halt", 3, async || {
        count(&pool, "lanes where state = 'halted'").await
    })
    .await;
    change(
        &gateway,
        "legal-holds",
        json!({"filter": {"ordering_key": "held"}, "reason": "case 12"}),
    )
    .await;
    for line in [
        "tenants delete acme --erase",
        "erase --tenant globex --unfinished",
    ] {
        let (code, printed) = command(&gateway, ADMIN, line).await;
        assert_eq!(code, 0, "{line}: {printed}");
    }
    for (tenant, key) in [("acme", "held"), ("globex", "")] {
        let halted = items(
            &gateway,
            ADMIN,
            &format!("lanes?state=halted&tenant={tenant}"),
        )
        .await;
        assert!(
            halted.len() == 1 && halted[0]["key"] == key,
            "{tenant}: {halted:?}"
        );
    }
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_commands_stay_within_a_tenant_and_report_unknown_names_and_leftovers() {
    let fixture = TenantFixture::new().await;
    let TenantFixture { pool, gateway, .. } = &fixture;
    let says = async |token: &str, line: &str, expected: i32, part: &str| {
        let (code, printed) = command(gateway, token, line).await;
        assert!(
            code == expected && printed.contains(part),
            "{line}: {code} {printed}"
        );
        printed
    };
    let own = items(gateway, ACME, "deliveries?source=shop").await;
    says(
        ACME,
        &format!("deliveries show {}", own[0]["id"].as_str().unwrap()),
        0,
        "shop.first",
    )
    .await;
    says(ACME, "status", 4, "a token without a tenant").await;
    says(
        ACME,
        "search globex-mark",
        0,
        "No delivery and no stored rejected request matches",
    )
    .await;
    says(
        ADMIN,
        "jobs cancel --tenant globx --yes",
        0,
        "has the tenant 'globx', so check its spelling",
    )
    .await;
    says(
        ADMIN,
        "deliveries list --handler nobody",
        0,
        "no handler has the name 'nobody'",
    )
    .await;
    says(
        ADMIN,
        "lanes list --source shopp",
        0,
        "no source has the name 'shopp'",
    )
    .await;
    assert!(
        !says(ADMIN, "jobs list --tenant globex --source shop", 0, "shop.")
            .await
            .contains("spelling")
    );

    says(
        ADMIN,
        "jobs cancel --tenant globex --dry-run",
        0,
        "1 job would be cancelled",
    )
    .await;
    says(
        ADMIN,
        "jobs cancel --tenant globex --yes",
        0,
        "1 job is cancelled",
    )
    .await;
    let left = items(gateway, ADMIN, "jobs").await;
    assert!(
        left.len() == 1 && left[0]["source"] == "shop.first",
        "{left:?}"
    );

    for line in [
        "erase --tenant acme --unfinished --count 1",
        "tenants delete acme --erase --count 1",
    ] {
        says(ADMIN, line, 1, "--count 2").await;
    }
    assert_eq!(
        (
            count(pool, "erasures").await,
            count(pool, "endpoints where state = 'deleted'").await
        ),
        (0, 0)
    );
    change(gateway, "pause", json!({"tenant": "acme"})).await;
    // The second time, fewer deliveries match.
    for _ in 0..2 {
        says(
            ADMIN,
            "tenants delete acme --erase --count 2",
            0,
            "Its pause stays",
        )
        .await;
    }
    let (_, status) = command(gateway, ADMIN, "status").await;
    assert!(
        status.contains("A pause is active for tenant acme"),
        "{status}"
    );
    assert!(
        !says(ADMIN, "failures --tenant acme", 0, "(erased)")
            .await
            .contains("hookgate replay")
    );

    for (path, body) in [
        ("endpoints", json!({"name": "shop..."})),
        ("endpoints", json!({"name": "shop.dot", "tenant": "."})),
        ("jobs/cancel", json!({"tenant": ""})),
    ] {
        let (status, said) = post(gateway, ADMIN, path, body).await;
        assert!(
            status == 400 && said.to_string().contains("tenant: "),
            "{path}: {status} {said}"
        );
    }
    fixture.gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_tenant_also_erases_deliveries_newer_than_a_running_erasure() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &format!("{SHOP}{}", tokens()), vec![]).await;
    let acme = Customer::of(&gateway, "shop.acme").await;
    assert_eq!(send(&gateway, &acme, "early").await, 202);
    // Erasures wait while a legal hold is being made.
    let mut holding = pool.begin().await.unwrap();
    sqlx::query("select pg_advisory_xact_lock(hashtext('hookgate.legal_holds'))")
        .execute(&mut *holding)
        .await
        .unwrap();
    let running = change(
        &gateway,
        "erasures",
        json!({"filter": {"tenant": "acme"}, "unfinished": true}),
    )
    .await;
    assert_eq!(send(&gateway, &acme, "late").await, 202);
    let deleted = change(&gateway, "tenants/acme/delete", json!({"erase": true})).await;
    assert_ne!(deleted["erasure"]["id"], running["id"]);
    holding.rollback().await.unwrap();
    eventually("both are erased", 2, async || {
        count(&pool, "deliveries where erased_at is not null").await
    })
    .await;
    gateway.shutdown().await;
}
