//! Backfill and reconciliation of a state table, against a fake Stripe.

mod fixture;

use chrono::Utc;
use serde_json::{Value, json};

use super::fixture::count;
use crate::support::eventually::eventually;
use crate::support::providers::{Emit, Fault};
use crate::support::work::{execute, unfinished};
use fixture::{Fixture, backfill, command, object, object_with};

async fn wait_for_backfill(fixture: &Fixture, condition: &str) {
    let rows = format!("hookgate.backfills where {condition}");
    eventually(condition, 1, async || count(&fixture.pool, &rows).await).await;
}

#[tokio::test]
async fn a_backfill_loads_all_pages_cancelled_subscriptions_and_nested_lists_without_events() {
    let fixture = Fixture::new().await;
    for number in 0..205 {
        fixture
            .stripe
            .put(object("customer", &format!("cus_{number}")));
    }
    let lines: Vec<Value> = (0..12)
        .map(|number| json!({ "id": format!("il_{number}") }))
        .collect();
    let lines = json!({ "object": "list", "data": lines });
    fixture
        .stripe
        .put(object_with("invoice", "in_1", "lines", lines));
    fixture.stripe.put(object_with(
        "subscription",
        "sub_1",
        "status",
        json!("canceled"),
    ));
    fixture.stripe.put(object("charge", "ch_not_chosen"));
    let gateway = fixture.gateway().await;

    let report = backfill(&gateway, "", 0).await;

    assert_eq!(report["state"], "done");
    assert_eq!(report["total"]["inserted"], 207);
    assert_eq!(report["types"]["customer"]["listed"], 205);
    assert_eq!(fixture.ids("deleted_at is null").await.len(), 207);
    assert_eq!(fixture.ids("data->>'status' = 'canceled'").await, ["sub_1"]);
    assert_eq!(
        fixture
            .ids("jsonb_array_length(data->'lines'->'data') = 12")
            .await,
        ["in_1"]
    );
    assert_eq!(count(&fixture.pool, "hookgate.deliveries").await, 0);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_second_backfill_fixes_missed_changes_and_deletions() {
    let fixture = Fixture::new().await;
    for id in [
        "cus_a",
        "cus_changed",
        "cus_deleted",
        "cus_same",
        "cus_HookgateDemo01",
    ] {
        fixture.stripe.put(object("customer", id));
    }
    fixture.stripe.put(object("product", "prod_deleted"));
    let gateway = fixture.gateway().await;
    backfill(&gateway, "", 0).await;
    fixture.age_rows().await;

    // A sample of `hookgate send` does not exist at Stripe, and must not look like a wrong key.
    fixture.forget(&["cus_HookgateDemo01"]);
    fixture
        .stripe
        .put(object_with("customer", "cus_changed", "name", json!("new")));
    fixture.stripe.miss(fixture.stripe.delete("cus_deleted"));
    fixture.stripe.miss(fixture.stripe.delete("prod_deleted"));
    let report = backfill(&gateway, "", 0).await;

    assert_eq!(
        report["total"],
        json!({ "listed": 3, "inserted": 0, "updated": 1, "deleted": 2, "unverified": 0, "rejected": 0 })
    );
    assert_eq!(
        report["differences"][0],
        json!({ "account": "", "type": "customer", "id": "cus_changed", "change": "updated" })
    );
    assert_eq!(fixture.ids("data->>'name' = 'new'").await, ["cus_changed"]);
    assert_eq!(
        fixture.ids("deleted_at is not null").await,
        ["cus_deleted", "prod_deleted"]
    );
    assert!(!fixture.was_requested("/v1/customers/cus_same"));

    let shown = String::from_utf8(command(&gateway, "mirror --status").await.stdout).unwrap();
    assert!(
        shown.contains("prod_deleted") && shown.contains("3 rows changed"),
        "{shown}"
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_key_of_another_account_or_mode_changes_nothing() {
    let fixture = Fixture::new().await;
    fixture.stripe.put(object("customer", "cus_1"));
    fixture.stripe.put(object("invoice", "in_1"));
    fixture.stripe.put(object("product", "same_id_in_both"));
    let gateway = fixture.gateway().await;
    backfill(&gateway, "", 0).await;
    fixture.age_rows().await;

    fixture.forget(&["cus_1", "in_1"]);
    fixture.stripe.put(object("invoice", "in_other"));
    let report = backfill(&gateway, "--objects invoice", 1).await;
    assert!(
        report["error"].to_string().contains("another account"),
        "{report}"
    );

    execute(
        &fixture.pool,
        "update objects set data = jsonb_set(data, '{livemode}', 'true')",
    )
    .await;
    let report = backfill(&gateway, "", 1).await;
    assert!(
        report["error"].to_string().contains("only a test key"),
        "{report}"
    );

    assert_eq!(
        fixture.ids("deleted_at is null").await,
        ["cus_1", "in_1", "same_id_in_both"]
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_404_is_not_a_deletion_if_the_table_has_rows_of_two_accounts() {
    let fixture = Fixture::new().await;
    fixture.stripe.put(object("customer", "cus_1"));
    fixture.stripe.put(object("invoice", "in_other"));
    fixture.stripe.put(object("subscription", "sub_other"));
    let gateway = fixture.gateway().await;
    backfill(&gateway, "", 0).await;
    fixture.age_rows().await;

    fixture.forget(&["in_other", "sub_other"]);
    let report = backfill(&gateway, "", 1).await;

    assert_eq!(report["state"], "done");
    assert_eq!(report["total"]["unverified"], 2);
    assert_eq!(fixture.ids("deleted_at is null").await.len(), 3);
    gateway.shutdown().await;
}

#[tokio::test]
async fn rows_that_a_wrong_key_loaded_do_not_confirm_that_key() {
    let fixture = Fixture::new().await;
    let stripe = &fixture.stripe;
    stripe.put(object("customer", "cus_of_the_key"));
    let gateway = fixture.gateway().await;
    backfill(&gateway, "", 0).await;

    for id in ["in_deleted", "in_unknown"] {
        stripe
            .emit(stripe.change("invoice.created", object("invoice", id)))
            .await;
    }
    eventually("the webhooks' rows", 3, async || {
        count(&fixture.pool, "objects").await
    })
    .await;
    fixture.age_rows().await;
    fixture.forget(&["in_unknown"]);
    stripe.miss(stripe.delete("in_deleted"));
    let report = backfill(&gateway, "--objects invoice", 1).await;

    // Only the deletion that Stripe has an event for is certain.
    assert_eq!(report["total"]["unverified"], 1);
    assert_eq!(fixture.ids("deleted_at is not null").await, ["in_deleted"]);
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits for a lagging API"]
async fn a_404_for_a_new_row_is_checked_again() {
    let fixture = Fixture::new().await;
    fixture.stripe.put(object("customer", "cus_1"));
    fixture.stripe.put(object("invoice", "in_1"));
    let gateway = fixture.gateway().await;
    backfill(&gateway, "", 0).await;

    fixture.forget(&["in_1"]);
    let api_catches_up = async {
        eventually("the first 404", true, async || {
            fixture.was_requested("/v1/invoices/in_1")
        })
        .await;
        fixture
            .stripe
            .put(object_with("invoice", "in_1", "status", json!("open")));
    };
    tokio::join!(backfill(&gateway, "", 0), api_catches_up);

    assert_eq!(
        fixture
            .ids("deleted_at is null and data->>'status' = 'open'")
            .await,
        ["in_1"]
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn another_gateway_resumes_a_backfill_whose_cursor_was_deleted() {
    let fixture = Fixture::new().await;
    fixture.stripe.with(|_, world| world.longest_page = 3);
    for number in 1..=7 {
        fixture
            .stripe
            .put(object("product", &format!("prod_{number}")));
    }
    fixture
        .stripe
        .fail(Fault::status(429).retry_after(600).on("products").after(1));
    let first = fixture.gateway().await;
    backfill(&first, "--objects product --no-wait", 0).await;
    wait_for_backfill(&fixture, "state = 'running' and error is not null").await;

    // A shutdown aborts the task, and leaves its lease behind as a crash does.
    first.shutdown().await;
    fixture.stripe.miss(fixture.stripe.delete("prod_5"));
    let (second, third) = (fixture.gateway().await, fixture.gateway().await);
    execute(
        &fixture.pool,
        "update hookgate.backfills set due_at = now()",
    )
    .await;
    wait_for_backfill(&fixture, "state = 'done' and error is null").await;

    let requests = fixture.stripe.requests();
    let cursors: Vec<&str> = requests
        .iter()
        .map(|request| request.param("starting_after").unwrap_or_default())
        .collect();
    assert_eq!(cursors, ["", "prod_5", "prod_5", "prod_6", "prod_2"]);
    assert_eq!(fixture.ids("true").await.len(), 7);
    assert_eq!(backfill(&second, "--status", 0).await["total"]["listed"], 7);
    second.shutdown().await;
    third.shutdown().await;
}

#[tokio::test]
async fn a_listed_state_does_not_overwrite_a_webhook_that_arrived_meanwhile() {
    let fixture = Fixture::new().await;
    let lines: Vec<Value> = (0..11)
        .map(|number| json!({ "id": format!("il_{number}") }))
        .collect();
    let lines = json!({ "object": "list", "data": lines });
    fixture
        .stripe
        .put(object_with("invoice", "in_long", "lines", lines));
    fixture
        .stripe
        .put(object_with("invoice", "in_1", "status", json!("open")));
    let gateway = fixture.gateway().await;

    // The page has been read, and is not written until its nested list is complete.
    fixture.stripe.hold("/lines");
    backfill(&gateway, "--no-wait", 0).await;
    eventually("the nested list", true, async || {
        fixture.was_requested("/v1/invoices/in_long/lines")
    })
    .await;
    let paid = object_with("invoice", "in_1", "status", json!("paid"));
    fixture
        .stripe
        .emit(fixture.stripe.change("invoice.paid", paid))
        .await;
    eventually("the webhook's row", 1, async || {
        count(&fixture.pool, "objects").await
    })
    .await;
    fixture.stripe.release();
    wait_for_backfill(&fixture, "state = 'done'").await;

    assert_eq!(fixture.ids("data->>'status' = 'paid'").await, ["in_1"]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn connected_accounts_are_loaded_and_a_disconnected_one_keeps_its_rows() {
    let fixture = Fixture::new().await;
    fixture.stripe.put(object("product", "prod_own"));
    for (account, id) in [("acct_1", "prod_1"), ("acct_2", "prod_2")] {
        fixture
            .stripe
            .with(|stripe, _| stripe.accounts.insert(account.to_owned(), Utc::now()));
        fixture.stripe.put(object_with(
            "product",
            id,
            "metadata",
            json!({ "account": account }),
        ));
    }
    let gateway = fixture.gateway().await;

    backfill(&gateway, "--accounts *", 0).await;
    assert_eq!(
        fixture.ids("account like 'acct%:test'").await,
        ["prod_1", "prod_2"]
    );
    fixture.age_rows().await;

    fixture
        .stripe
        .with(|stripe, _| stripe.accounts.remove("acct_1"));
    fixture.stripe.miss(fixture.stripe.delete("prod_2"));
    let report = backfill(&gateway, "", 0).await;

    assert_eq!(report["total"]["inserted"], 1);
    assert_eq!(report["skipped_accounts"][0]["account"], "acct_1");
    assert_eq!(
        fixture.ids("deleted_at is null").await,
        ["prod_1", "prod_own"]
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn the_only_connected_account_is_skipped_once_it_has_disconnected() {
    let fixture = Fixture::new().await;
    let stripe = &fixture.stripe;
    stripe.with(|stripe, _| stripe.accounts.insert("acct_1".to_owned(), Utc::now()));
    let owner = json!({ "account": "acct_1" });
    stripe.put(object_with("customer", "cus_1", "metadata", owner));
    let gateway = fixture.gateway().await;
    backfill(&gateway, "--accounts *", 0).await;

    stripe.with(|stripe, _| stripe.accounts.remove("acct_1"));
    let report = backfill(&gateway, "", 0).await;

    assert_eq!(report["skipped_accounts"][0]["account"], "acct_1");
    assert_eq!(fixture.ids("deleted_at is null").await, ["cus_1"]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_failed_backfill_does_not_store_the_providers_message() {
    let fixture = Fixture::new().await;
    let gateway = fixture.gateway().await;
    fixture.stripe.expire_token();

    let error = backfill(&gateway, "", 1).await["error"].to_string();

    assert!(
        error.contains("401 Unauthorized; the source's API key"),
        "{error}"
    );
    assert!(!error.contains("Expired API Key provided"), "{error}");
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_table_has_one_backfill_at_a_time_which_can_be_cancelled() {
    let fixture = Fixture::new().await;
    fixture.stripe.hold("customers");
    let gateway = fixture.gateway().await;
    let started = backfill(&gateway, "--no-wait", 0).await;
    assert_eq!(
        backfill(&gateway, "--no-wait", 0).await["id"],
        started["id"]
    );

    for (arguments, expected) in [
        ("mirror --objects invoice", "--cancel"),
        (
            "mirror --objects charge",
            "not among the forward's `objects`",
        ),
        ("mirror --accounts cus_1", "acct_123"),
        ("mirror --source github", "name one of shop"),
        ("unknown", "choose one of: mirror"),
    ] {
        let output = command(&gateway, arguments).await;
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(expected),
            "{output:?}"
        );
    }

    eventually("the first page", true, async || {
        fixture.was_requested("/v1/customers")
    })
    .await;
    assert_eq!(
        backfill(&gateway, "--cancel", 0).await["state"],
        "cancelled"
    );
    fixture.stripe.release();

    // A missing permission fails the next backfill instead of being retried.
    fixture
        .stripe
        .fail(Fault::status(403).on("invoices").lasting());
    assert_eq!(
        backfill(&gateway, "--objects invoice", 1).await["state"],
        "failed"
    );
    assert_eq!(
        fixture.stripe.object_requests(),
        ["/v1/customers", "/v1/invoices"]
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn rows_from_the_samples_of_send_do_not_disturb_a_backfill() {
    let fixture = Fixture::new().await;
    fixture.stripe.put(object("customer", "cus_1"));
    let gateway = fixture.gateway().await;
    for (number, sample) in hookgate_providers::find("stripe")
        .unwrap()
        .samples
        .iter()
        .enumerate()
    {
        let (_, body) = sample.render(&format!("evt_sample_{number}"), Utc::now().timestamp());
        let fields: Value = serde_json::from_slice(&body).unwrap();
        let event = Emit::of(sample.event)
            .with(json!({ "fields": fields }))
            .with_field("api_version", Value::Null);
        fixture.stripe.emit(event).await;
    }
    eventually("all jobs end", 0, async || unfinished(&fixture.pool).await).await;
    assert!(!fixture.ids("account like 'acct%'").await.is_empty());

    let report = backfill(&gateway, "", 0).await;

    assert_eq!(report["total"]["inserted"], 1);
    assert_eq!(report["skipped_accounts"], json!([]));
    gateway.shutdown().await;
}
