//! Tests that each line that a handler logs identifies the attempt that wrote it.

use std::time::Duration;

use hookgate::{Context, HandlerError, Raw, on};
use serde_json::{Value, json};
use tracing::Level;

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::log::Log;
use crate::support::work::{database_with_effects, unfinished};

/// The spans around each line with this message.
fn spans_of(log: &Log, message: &str) -> Vec<Value> {
    let written = log.text();
    let lines = written
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines
        .filter(|line| line["fields"]["message"] == message)
        .map(|mut line| line["spans"].take())
        .collect()
}

async fn log(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    tracing::warn!("looked up");
    if cx.attempt() == 1 {
        Err(HandlerError::because("try again"))
    } else {
        Ok(())
    }
}

#[tokio::test]
async fn a_handlers_log_line_has_its_source_delivery_handler_and_attempt() {
    let lines = Log::default();
    // The spans must be present even when only warnings and errors are logged.
    let _log = lines.listen(Level::WARN);

    let (database, pool) = database_with_effects().await;
    let handler = on("stripe", &["*"]).name("paid").backoff(
        Duration::from_millis(1),
        1,
        Duration::from_millis(1),
    );
    let gateway = start(&database, "", vec![handler.run(log)]).await;
    let ingest = gateway.ingest_addr().unwrap();
    let answer = Signed::stripe_event("evt_1", "invoice.paid", "in_1")
        .send(ingest)
        .await;
    eventually("the job's end", 0, async || unfinished(&pool).await).await;
    let span = |attempt| json!([{ "name": "attempt", "source": "stripe", "delivery": answer.id(), "handler": "paid", "attempt": attempt }]);
    assert_eq!(spans_of(&lines, "looked up"), [span(1), span(2)]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_log_line_about_a_request_has_its_source() {
    let lines = Log::default();
    let _log = lines.listen(Level::INFO);

    let (database, _) = database_with_effects().await;
    let gateway = start(&database, "", Vec::new()).await;
    let in_a_circle =
        Signed::stripe_event("evt_1", "invoice.paid", "in_1").with("hookgate-hops", "99");
    assert_eq!(
        in_a_circle
            .send(gateway.ingest_addr().unwrap())
            .await
            .status,
        508
    );
    let message = "forward.circle: events come back to this gateway: check the destinations of this source's [[forward]]s";
    assert_eq!(
        spans_of(&lines, message),
        [json!([{ "name": "request", "source": "stripe" }])]
    );
    gateway.shutdown().await;
}
