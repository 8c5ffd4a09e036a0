//! Tests which stored events run after a change of the configuration, and which wait for an operator.

use super::rollbacks::{next, wait_for_gap_scans};
use super::routing::forward;
use super::{GatewayProcess, SHOP};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::execute;

/// A file with a forward for each pair of a name and its `events`.
fn file(forwards: &[(&str, &str)], to: &Destination) -> String {
    let forwards = forwards
        .iter()
        .map(|(name, events)| forward(name, "shop", events, &to.url()));
    // Without order, no event counts as overtaken.
    forwards.fold(SHOP.to_owned(), |file, it| file + &it + "order = 'none'\n")
}

fn deploy(gateway: &GatewayProcess, file: &str) {
    let reloaded = gateway.reload(file);
    assert_eq!(reloaded.code, 0, "{reloaded:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_hands_over_the_jobs_that_its_destination_has_not_seen() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let whole = file(&[("app", "*")], &destination);
    let split = file(&[("push", "push"), ("issues", "issues")], &destination);
    let gateway = GatewayProcess::start(&database, &whole);
    gateway.json("pause --source shop");
    let attempted = gateway.send("shop", "attempted", "push").await;
    gateway.send("shop", "untried", "issues").await;
    let attempt = format!(
        "update hookgate.jobs set attempt = 1 where delivery = '{}'",
        attempted.id()
    );
    execute(&pool, &attempt).await;

    deploy(&gateway, &split);
    wait_for_gap_scans(&pool).await;
    gateway.json("resume --source shop");
    assert_eq!(next(&mut destination).await, "untried");
    assert!(
        gateway
            .ask("handlers list")
            .text
            .contains("replaced by issues, push")
    );

    let unserved = "update hookgate.handlers set unserved_since = now() - interval '5 minutes' where name = 'app'";
    execute(&pool, unserved).await;
    let status = gateway.ask("status");
    assert_eq!(status.code, 1, "{status:?}");
    let advice = status.text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        advice.contains("handlers redrive app --to push") && !advice.contains("retire"),
        "{advice}"
    );

    // The forward returns. It runs its own job, and what nobody took meanwhile, but not what its successors sent.
    gateway.send("shop", "sent", "push").await;
    assert_eq!(next(&mut destination).await, "sent");
    assert_eq!(
        gateway.send("shop", "unrouted", "star").await.outcome(),
        "unrouted"
    );
    deploy(&gateway, &whole);
    let mut late = [next(&mut destination).await, next(&mut destination).await];
    late.sort();
    assert_eq!(late, ["attempted", "unrouted"]);
    wait_for_gap_scans(&pool).await;
    eventually("no job is left", 0, async || count(&pool, "jobs").await).await;
    assert_eq!(count(&pool, "attempts where outcome = 'ok'").await, 4);
    assert_eq!(gateway.ask("status").code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_hands_over_the_jobs_that_its_destination_has_refused() {
    let (database, mut destination) = (database().await, Destination::answering(&[401]).await);
    let pool = database.pool().await;
    let whole = file(&[("app", "*")], &destination).replace("attempts = 1", "retry = ['1h']");
    let split = file(&[("push", "push"), ("issues", "issues")], &destination);
    let gateway = GatewayProcess::start(&database, &whole);
    gateway.send("shop", "refused", "push").await;
    assert_eq!(next(&mut destination).await, "refused");
    eventually("it has failed", 1, async || count(&pool, "attempts").await).await;

    deploy(&gateway, &split);
    assert_eq!(next(&mut destination).await, "refused");
    eventually("no job is left", 0, async || count(&pool, "jobs").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forward_that_returns_does_not_repeat_what_another_destination_got_in_its_place() {
    let (database, mut first) = (database().await, Destination::answering(&[]).await);
    let (pool, mut second) = (database.pool().await, Destination::answering(&[]).await);
    let (old, new) = (
        file(&[("old", "*")], &first),
        file(&[("new", "*")], &second),
    );
    let gateway = GatewayProcess::start(&database, &old);
    deploy(&gateway, &new);
    gateway.send("shop", "moved", "push").await;
    assert_eq!(next(&mut second).await, "moved");
    wait_for_gap_scans(&pool).await;
    eventually("no job is left", 0, async || count(&pool, "jobs").await).await;
    gateway.send("shop", "in doubt", "push").await;
    assert_eq!(next(&mut second).await, "in doubt");

    deploy(&gateway, &old);
    wait_for_gap_scans(&pool).await;
    let plan = gateway.json("handlers catch-up old --plan");
    assert_eq!(plan["reasons"][0]["reason"], "other_handler");
    gateway.send("shop", "after the rollback", "push").await;
    assert_eq!(next(&mut first).await, "after the rollback");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_that_is_repeated_after_a_rollback_needs_no_command() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let [old, new] = ["push", "issues"].map(|events| file(&[("app", events)], &destination));
    let gateway = GatewayProcess::start(&database, &old);
    deploy(&gateway, &new);
    gateway.send("shop", "excluded", "push").await;

    deploy(&gateway, &old);
    wait_for_gap_scans(&pool).await;
    let plan = gateway.ask("handlers catch-up app --plan").text;
    assert!(plan.contains("excluded it, perhaps on purpose"), "{plan}");
    gateway.send("shop", "during the rollback", "issues").await;

    deploy(&gateway, &new);
    assert_eq!(next(&mut destination).await, "during the rollback");
    wait_for_gap_scans(&pool).await;
    let status = gateway.ask("status");
    assert_eq!(status.code, 0, "{status:?}");
    assert_eq!(count(&pool, "missed_jobs where closed_at is null").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_event_waits_for_an_operator_if_a_later_one_of_its_record_has_run() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let [old, new] = ["push", "*"].map(|events| {
        let app = forward("app", "shop", events, &destination.url());
        format!("{SHOP}{app}order = 'lane'\nordering_key = 'header:content-type'\n")
    });
    let gateway = GatewayProcess::start(&database, &old);
    deploy(&gateway, &new);
    deploy(&gateway, &old);
    gateway.send("shop", "older", "issues").await;
    gateway.send("shop", "later", "push").await;
    assert_eq!(next(&mut destination).await, "later");
    eventually("it is done", 0, async || count(&pool, "jobs").await).await;
    gateway.send("shop", "newest", "issues").await;

    deploy(&gateway, &new);
    assert_eq!(next(&mut destination).await, "newest");
    wait_for_gap_scans(&pool).await;
    let plan = gateway.json("handlers catch-up app --plan");
    assert_eq!(
        (&plan["left"], &plan["reasons"][0]["reason"]),
        (&1.into(), &"overtaken".into())
    );
    assert_eq!(gateway.ask("status").code, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn events_that_a_wrong_type_left_unrouted_are_reported_after_the_fix() {
    let (database, mut destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let [wrong, right] =
        ["pushed", "*"].map(|events| file(&[("app", events), ("other", "issues")], &destination));
    let gateway = GatewayProcess::start(&database, &wrong);
    gateway.send("shop", "unrouted", "push").await;
    gateway.send("shop", "taken", "issues").await;
    assert_eq!(next(&mut destination).await, "taken");

    deploy(&gateway, &right);
    wait_for_gap_scans(&pool).await;
    let status = gateway.ask("status");
    assert!(
        status.code == 1 && status.text.contains("1 event missed handler app"),
        "{status:?}"
    );
    assert_eq!(gateway.json("handlers catch-up app")["queued"], 1);
    assert_eq!(next(&mut destination).await, "unrouted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_handler_gets_no_sample_and_nothing_that_only_a_removed_secret_verified() {
    let (database, destination) = (database().await, Destination::answering(&[]).await);
    let pool = database.pool().await;
    let gateway = GatewayProcess::start(&database, SHOP);
    let ingest = gateway.addresses["ingest"].as_str().unwrap();
    let sent = gateway
        .place
        .run(&format!("send shop push --to {ingest}in/shop"));
    assert_eq!(sent.code, 0, "{sent:?}");
    let sandbox = gateway.send("shop", "sandbox", "push").await;
    eventually("the secret's use is stored", 1, async || {
        count(&pool, "secret_uses").await
    })
    .await;

    let live = file(&[("app", "*")], &destination).replace("'SECRET'", "'HOOKGATE_TOKEN'");
    gateway.place.write(&live);
    assert_eq!(gateway.ask("reload --yes").code, 0);
    wait_for_gap_scans(&pool).await;
    let plan = gateway.json("handlers catch-up app --plan");
    let expected = serde_json::json!([{ "id": sandbox.id(), "reason": "removed_secret" }]);
    assert_eq!(plan["reasons"], expected);
    assert_eq!(
        count(&pool, "jobs").await + count(&pool, "attempts").await,
        0
    );
}
