//! Tests that alerts link to a failed event's error, and never quote it.

use hookgate::{Context, HandlerError, Raw, on};
use http::StatusCode;
use serde_json::Value;

use super::outages::fail_for_twenty_minutes;
use super::{incident_types, pager, skip_alert_delays};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, shorten_intervals, start};
use crate::support::operator::get;
use crate::support::postgres::database;
use crate::support::scripted_server::ScriptedServer;
use crate::support::work::execute;

const EMAIL: &str = "ada@example.com";

async fn reject(_: Raw, _: &mut Context) -> Result<(), HandlerError> {
    Err(HandlerError::because(format!("no account for {EMAIL}")).permanent())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_see_what_an_application_or_a_handler_said() {
    shorten_intervals();
    let database = database().await;
    let pool = database.pool().await;
    let mut alerts = Destination::answering(&[]).await;
    let application =
        ScriptedServer::start(|_| async { (StatusCode::UNPROCESSABLE_ENTITY, EMAIL) }).await;
    let config = format!(
        "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = 'http://{}/'\nsign = 'none'\n{}events = ['handler.failing', 'job.dead']\n",
        application.addr,
        pager(&alerts)
    );
    let handler = on("stripe", &["a.first"]).name("rust").run(reject);
    let gateway = start(&database, &config, vec![handler]).await;
    for (id, event_type) in [("evt_1", "a.first"), ("evt_2", "a.second")] {
        let event = Signed::stripe_event(id, event_type, id);
        event
            .send_with_retries(gateway.ingest_addr().unwrap())
            .await;
    }

    fail_for_twenty_minutes(&pool, 1).await;
    eventually("both alerts", true, async || {
        execute(
            &pool,
            "update hookgate.dead set died_at = now() - interval '20 seconds'",
        )
        .await;
        skip_alert_delays(&pool).await;
        let types = incident_types(&pool).await;
        types.contains("handler.failing") && types.contains("job.dead")
    })
    .await;

    let attention = get(&gateway, "attention").await;
    for _ in 0..2 {
        let alert: Value = serde_json::from_slice(&alerts.next().await.body).unwrap();
        assert!(!alert.to_string().contains(EMAIL), "{alert}");

        let text = alert["text"].as_str().unwrap();
        let delivery = alert["detail"]["delivery"].as_str().unwrap();
        assert!(text.contains("`evt_"), "{text}");
        assert!(text.contains("For the full error"), "{text}");
        assert!(text.trim_end_matches('`').ends_with(delivery), "{text}");
        assert_eq!(
            text.contains("status 422"),
            alert["about"] == "app",
            "{text}"
        );

        let mut findings = attention["findings"].as_array().unwrap().iter();
        let finding = findings.find(|it| it["kind"] == alert["type"]).unwrap();
        assert!(finding["summary"].to_string().contains(EMAIL), "{finding}");
    }
    gateway.shutdown().await;
}
