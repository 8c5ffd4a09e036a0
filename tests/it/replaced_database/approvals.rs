//! What a restore does to approvals, and to the keys of proxies.

use hookgate::Running;
use serde_json::{Value, json};

use super::{ask, finds, live, send, server, settings, start, tool};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{client, enable_housekeeping, gateway_builder, toml};
use crate::support::postgres_clusters::PostgresClusters;

/// Like a disk's snapshot, this keeps the files' names and the timeline.
const SNAPSHOT: &str = "pg_basebackup -D night -c fast --no-sync";
const RESTORE: &str = "pg_ctl -D main -m immediate stop; pg_ctl -D night -l night.log -w start";
const PROXY: &str = "[proxy.pay]\nlisten = '127.0.0.1:0'\nto = 'http://127.0.0.1:9'\n";

fn payouts(to: &Destination) -> String {
    format!(
        "[[forward]]\nname = 'payout'\nfrom = 'github'\nto = '{}'\nsign = 'none'\nhold = true\n{PROXY}",
        to.url()
    )
}

async fn waiting(gateway: &Running) -> Value {
    let list = ask(gateway, "held?state=waiting", None)
        .await
        .unwrap_or_default();
    serde_json::from_str::<Value>(&list).unwrap_or_default()["items"][0].clone()
}

async fn hold_one(gateway: &Running) {
    send(gateway, "payout").await;
    eventually("it is held", true, async || {
        waiting(gateway).await.is_object()
    })
    .await;
}

async fn approve(gateway: &Running) {
    let path = format!("held/{}/approve", waiting(gateway).await["id"]);
    ask(gateway, &path, Some(json!({"reason": "agreed"})))
        .await
        .unwrap();
}

async fn warns_the_approver(gateway: &Running) {
    let is_warned = async || {
        waiting(gateway).await["why"]
            .as_str()
            .is_some_and(|why| why.contains("restored"))
    };
    eventually("the approver is warned", true, is_warned).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn a_snapshot_restore_invalidates_approvals_even_if_no_gateway_was_running() {
    let site = PostgresClusters::new().await;
    let port = server(&site, "main");
    let mut bank = Destination::answering(&[]).await;
    let text = toml(&live(&site, port).await, &payouts(&bank));
    let handler = || Some(json!({"handler": "payout"}));
    let gateway = start(&text, Vec::new()).await;
    hold_one(&gateway).await;
    ask(&gateway, "pause", handler()).await.unwrap();
    approve(&gateway).await;
    tool(&site, port, SNAPSHOT);
    ask(&gateway, "resume", handler()).await.unwrap();
    bank.next().await;
    gateway.shutdown().await;

    tool(&site, port, RESTORE);
    let gateway = start(&text, Vec::new()).await;
    ask(&gateway, "resume", handler()).await.unwrap();
    warns_the_approver(&gateway).await;
    assert!(!bank.has_more());
    approve(&gateway).await;
    bank.next().await;

    finds(&gateway, "database.unwatched", &["database info"]).await;
    tool(
        &site,
        port,
        "psql -d live -c 'select hookgate.note_restore()'",
    );
    finds(&gateway, "proxy.restored", &["proxy.pay info"]).await;
    finds(&gateway, "database.unwatched", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_running_gateway_warns_about_holds_and_proxy_keys_after_a_snapshot_restore() {
    let site = PostgresClusters::new().await;
    let port = server(&site, "main");
    let mut bank = Destination::answering(&[]).await;
    let gateway = start(&toml(&live(&site, port).await, &payouts(&bank)), Vec::new()).await;
    hold_one(&gateway).await;
    tool(&site, port, "pg_ctl -D main -m fast -l main.log -w restart");
    finds(&gateway, "proxy.restored", &[]).await;
    finds(&gateway, "database.unwatched", &[]).await;
    eventually("it only waits", Some(true), async || {
        let hold = waiting(&gateway).await;
        hold.is_object().then(|| hold["why"].is_null())
    })
    .await;
    assert_eq!(waiting(&gateway).await["caution"], Value::Null);
    tool(&site, port, SNAPSHOT);
    approve(&gateway).await;
    bank.next().await;
    send(&gateway, "lost").await;

    tool(&site, port, RESTORE);
    warns_the_approver(&gateway).await;
    finds(&gateway, "proxy.restored", &["proxy.pay info"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn a_proxy_started_on_a_restored_dump_reports_that_keys_may_be_missing() {
    let site = PostgresClusters::new().await;
    let port = server(&site, "main");
    let text = toml(&live(&site, port).await, PROXY);
    start(&text, Vec::new()).await.shutdown().await;
    tool(
        &site,
        port,
        "pg_dump -Fc -f night; dropdb --force live; createdb live; pg_restore -d live night",
    );
    finds(
        &start(&text, Vec::new()).await,
        "proxy.restored",
        &["proxy.pay info"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn restoring_a_recent_snapshot_invalidates_approvals_even_if_one_gateway_lost_nothing() {
    enable_housekeeping();
    let site = PostgresClusters::new().await;
    let port = server(&site, "main");
    let mut bank = Destination::answering(&[]).await;
    let text = toml(&live(&site, port).await, &payouts(&bank));
    let handler = || Some(json!({"handler": "payout"}));
    let gateway = start(&text, Vec::new()).await;
    let only_operator = settings(&text.replace("[server]\n", "[server]\nroles = ['operator']\n"));
    let _bystander = gateway_builder()
        .settings(only_operator)
        .start()
        .await
        .unwrap();

    hold_one(&gateway).await;
    ask(&gateway, "pause", handler()).await.unwrap();
    approve(&gateway).await;
    tool(&site, port, SNAPSHOT);
    ask(&gateway, "resume", handler()).await.unwrap();
    bank.next().await;

    tool(&site, port, RESTORE);
    eventually("it is resumed", true, async || {
        ask(&gateway, "resume", handler()).await.is_some()
    })
    .await;
    warns_the_approver(&gateway).await;
    assert!(!bank.has_more());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: starts or restores a Postgres of its own"]
async fn a_proxy_notices_the_loss_of_its_newest_key() {
    let site = PostgresClusters::new().await;
    let port = server(&site, "main");
    let bank = Destination::answering(&[]).await;
    let text = toml(
        &live(&site, port).await,
        &PROXY.replace("http://127.0.0.1:9", &bank.url()),
    );
    let gateway = start(&text, Vec::new()).await;

    tool(&site, port, SNAPSHOT);
    let charge = client().post(format!("http://{}/", gateway.proxy_addr("pay").unwrap()));
    assert!(
        charge
            .header("idempotency-key", "lost")
            .body("{}")
            .send()
            .await
            .unwrap()
            .status()
            .is_success()
    );

    tool(&site, port, RESTORE);
    finds(&gateway, "proxy.restored", &["proxy.pay info"]).await;
}
