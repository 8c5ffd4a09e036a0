//! Tests that a handler stays the same one through a rename and its rollback.

use std::time::Duration;

use hookgate::{Context, Handler, HandlerError, Named, Raw, on};
use serde_json::json;
use tokio::sync::mpsc;

use super::{deliver, post};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, shorten_intervals, start};
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::{make_jobs_due, unfinished};

fn forward(name: &str, destination: &Destination, more: &str) -> String {
    let url = destination.url();
    format!(
        "[[forward]]\nname = '{name}'\nfrom = 'stripe'\nto = '{url}'\nsign = 'none'\nretry = ['1h']\n{more}\n"
    )
}

async fn next_key(destination: &mut Destination) -> String {
    destination.next().await.header("idempotency-key").unwrap()
}

#[tokio::test]
async fn a_renamed_forward_keeps_its_jobs_keys_and_pause_and_a_rollback_repeats_nothing() {
    let database = database().await;
    let pool = database.pool().await;
    let mut app = Destination::answering(&[500]).await;
    let gateway = start(&database, &forward("app", &app, ""), vec![]).await;
    deliver(&gateway, 1, "in_1").await;
    let key = next_key(&mut app).await;
    post(&gateway, "pause", json!({"handler": "app"})).await;
    gateway.shutdown().await;

    let gateway = start(&database, &forward("billing", &app, ""), vec![]).await;
    deliver(&gateway, 2, "in_1").await;
    assert_eq!(
        count(
            &pool,
            "handlers where name = 'billing' and paused_at is not null"
        )
        .await,
        1
    );
    make_jobs_due(&pool).await;
    post(&gateway, "resume", json!({"handler": "billing"})).await;
    assert_eq!(next_key(&mut app).await, key);
    let second_key = next_key(&mut app).await;
    eventually("both are done", 0, async || unfinished(&pool).await).await;
    gateway.shutdown().await;

    let gateway = start(&database, &forward("app", &app, ""), vec![]).await;
    assert_eq!(
        (count(&pool, "handlers").await, unfinished(&pool).await),
        (1, 0)
    );
    let replay = json!({"filter": {"source": "stripe"}, "handlers": ["app"], "force": true, "only": "all", "count": 2});
    post(&gateway, "replays", replay).await;
    assert_eq!(
        [next_key(&mut app).await, next_key(&mut app).await],
        [key, second_key]
    );
    gateway.shutdown().await;
}

/// A handler that reports its idempotency keys.
fn reporting(handler: Named, keys: &mpsc::UnboundedSender<String>) -> Handler {
    let keys = keys.clone();
    handler.run(move |_: Raw, cx: &mut Context| {
        keys.send(cx.idempotency_key().to_owned()).unwrap();
        async { Ok::<_, HandlerError>(()) }
    })
}

#[tokio::test]
async fn a_former_name_keeps_the_keys_and_a_new_handler_of_that_name_gets_its_own() {
    let database = database().await;
    let (sender, mut keys) = mpsc::unbounded_channel();
    let mut next = async || {
        tokio::time::timeout(Duration::from_secs(60), keys.recv())
            .await
            .unwrap()
    };
    let named = |name: &str| on("stripe", &["*"]).name(name);
    let gateway = start(&database, "", vec![reporting(named("old"), &sender)]).await;
    let id = deliver(&gateway, 1, "in_1").await;
    let key = next().await;
    gateway.shutdown().await;

    let renamed = reporting(named("new").former_name("old"), &sender);
    let replay = format!("deliveries/{id}/replay");
    let gateway = start(&database, "", vec![renamed.clone()]).await;
    post(
        &gateway,
        &replay,
        json!({"handlers": ["new"], "force": true}),
    )
    .await;
    assert_eq!(next().await, key);
    gateway.shutdown().await;

    let gateway = start(
        &database,
        "",
        vec![renamed, reporting(named("old"), &sender)],
    )
    .await;
    post(
        &gateway,
        &replay,
        json!({"handlers": ["old"], "force": true}),
    )
    .await;
    assert_ne!(next().await, key);
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits for the settings of a stopped gateway to be reverted"]
async fn a_gateway_takes_its_name_back_if_the_rollout_of_a_rename_fails() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let mut app = Destination::answering(&[]).await;
    let old = start(&database, &forward("app", &app, ""), vec![]).await;
    let new = start(&database, &forward("billing", &app, ""), vec![]).await;
    deliver(&old, 1, "in_1").await;
    app.next().await;
    new.shutdown().await;

    deliver(&old, 2, "in_1").await;
    eventually("the name is back", 1, async || {
        count(&pool, "handlers where name = 'app'").await
    })
    .await;
    app.next().await;
    assert_eq!(count(&pool, "handlers").await, 1);
    old.shutdown().await;
}

#[tokio::test]
async fn an_event_type_moves_to_a_new_forward_without_a_repeat_or_a_miss() {
    let database = database().await;
    let pool = database.pool().await;
    let mut app = Destination::answering(&[]).await;
    let mut invoices = Destination::answering(&[]).await;
    let before = forward("app", &app, "events = ['invoice.*', 'customer.*']");
    let after = forward("app", &app, "events = ['customer.*']")
        + &forward("invoices", &invoices, "events = ['invoice.*']");
    let paid = |id| Signed::stripe_event(id, "invoice.paid", id);

    let old = start(&database, &before, vec![]).await;
    post(&old, "pause", json!({"handler": "app"})).await;
    let queued = paid("evt_1").send(old.ingest_addr().unwrap()).await;
    let new = start(&database, &after, vec![]).await;
    let moved = paid("evt_2").send(old.ingest_addr().unwrap()).await;
    old.shutdown().await;
    post(&new, "resume", json!({"handler": "app"})).await;

    for (destination, sent) in [(&mut app, queued), (&mut invoices, moved)] {
        assert_eq!(
            destination
                .next()
                .await
                .header("hookgate-delivery-id")
                .unwrap(),
            sent.id()
        );
    }
    eventually("all are done", 0, async || unfinished(&pool).await).await;
    assert_eq!(count(&pool, "attempts").await, 2);
    new.shutdown().await;
}
