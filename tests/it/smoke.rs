//! Tests one webhook end to end, from the sender to the handler.

use std::sync::{Arc, Mutex};

use hookgate::{Context, HandlerError, Raw, on};
use tokio::sync::mpsc;

use crate::support::gateway::{Signed, enable_housekeeping, start};
use crate::support::postgres::{TestDatabase, database, use_fresh_databases};
use crate::support::work::number;

#[tokio::test]
async fn a_signed_webhook_is_stored_acknowledged_and_handled() {
    use_fresh_databases();
    enable_housekeeping();
    assert!(
        handles_a_webhook(&database().await).await > 0,
        "the tests' gateways connect over TCP"
    );
}

#[tokio::test]
async fn a_webhook_is_handled_with_postgres_on_a_unix_socket() {
    use_fresh_databases();
    enable_housekeeping();
    assert_eq!(
        handles_a_webhook(&database().await.on_the_socket()).await,
        0
    );
}

/// Returns how many of the gateway's sessions came over TCP.
async fn handles_a_webhook(database: &TestDatabase) -> i64 {
    let (done, mut handled) = mpsc::unbounded_channel();
    let done = Arc::new(Mutex::new(done));
    let handler =
        on("stripe", &["invoice.*"])
            .name("credit")
            .run(move |_: Raw, cx: &mut Context| {
                let _ = done.lock().unwrap().send(cx.delivery().id());
                async { Ok::<_, HandlerError>(()) }
            });
    let gateway = start(database, "", vec![handler]).await;
    let answer = Signed::stripe_event("evt_1", "invoice.paid", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(
        (answer.status, answer.outcome()),
        (202, "accepted"),
        "{}",
        answer.text
    );
    let delivery = handled.recv().await.unwrap();
    assert_eq!(delivery.to_string(), answer.id());
    let sessions = "select count(client_addr) from pg_stat_activity
                     where datname = current_database() and application_name like 'hookgate %'";
    let over_tcp = number(&database.pool().await, sessions).await;
    gateway.shutdown().await;
    over_tcp
}
