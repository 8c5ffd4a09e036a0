//! Tests that events wait for their source's first handlers.

use hookgate::on;
use serde_json::json;

use super::{get, post};
use crate::support::days::old_day;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start, start_receiving};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::recording_handler::recording_handler;
use crate::support::rows::count;
use crate::support::work::execute;

#[tokio::test]
async fn the_first_handlers_get_earlier_events_in_order_and_later_handlers_do_not() {
    let database = database().await;
    let pool = database.pool().await;
    let receiver = start_receiving(&database, "").await;
    let mut early = Vec::new();
    for id in ["evt_1", "evt_2"] {
        let event = Signed::stripe_event(id, "a.b", "in_1");
        early.push(
            event
                .send(receiver.ingest_addr().unwrap())
                .await
                .id()
                .to_owned(),
        );
    }

    let (billing, mut billed) = recording_handler(on("stripe", &["*"]).name("billing"));
    let (mail, mut mailed) = recording_handler(on("stripe", &["a.*"]).name("mail"));
    let worker = start(&database, "", vec![billing, mail]).await;
    assert_eq!(early, [billed.next().await, billed.next().await]);
    assert_eq!(early, [mailed.next().await, mailed.next().await]);

    // This one is the first for GitHub, but not for Stripe.
    let push = Signed::github("push-1", "push", "{}");
    let push = push.send(receiver.ingest_addr().unwrap()).await;
    let (archive, mut archived) = recording_handler(on("*", &["*"]).name("archive"));
    let later = start(&database, "", vec![archive]).await;
    assert_eq!(archived.next().await, push.id());

    for table in ["selection_gaps", "jobs"] {
        eventually(table, 0, async || count(&pool, table).await).await;
    }
    assert_eq!(count(&pool, "attempts").await, 5);
    assert_eq!(count(&pool, "attempts where out_of_order").await, 0);
    assert_eq!(count(&pool, "missed_jobs where closed_at is null").await, 0);
    for gateway in [receiver, worker, later] {
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn older_events_are_reported_and_run_only_if_an_operator_says_so() {
    use_fresh_databases();
    let database = database().await;
    let pool = database.pool().await;
    start_receiving(&database, "").await.shutdown().await;
    let long_ago = chrono::Utc::now().date_naive() - chrono::Days::new(10);
    let id = old_day(&pool, "standard", long_ago).await;
    let age = "delete from hookgate.dead;
               update hookgate.sources set created_at = now() - interval '20 days';
               update hookgate.deliveries set recorded_at = now() - interval '10 days', received_at = now() - interval '10 days',
                      source = (select id from hookgate.sources where name = 'github')";
    execute(&pool, age).await;

    let (handler, mut runs) = recording_handler(on("github", &["*"]).name("builds"));
    let gateway = start(&database, "", vec![handler]).await;
    eventually("it is reported", json!("handler.missed"), async || {
        get(&gateway, "attention").await["findings"][0]["kind"].clone()
    })
    .await;
    assert_eq!(runs.try_next(), None);

    post(&gateway, "handlers/builds/catch-up", json!({})).await;
    assert_eq!(runs.next().await, id.to_string());
    gateway.shutdown().await;
}
