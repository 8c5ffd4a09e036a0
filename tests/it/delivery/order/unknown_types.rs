//! An application that fails every event type that it does not know still gets the types that it knows.

use serde_json::json;
use uuid::Uuid;

use super::{OrderFixture, outcomes};
use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::Signed;
use crate::support::rows::count;
use crate::support::work::{dead_reasons, execute, make_jobs_due};

const ONE_HOUR_LATER: &str =
    "update hookgate.jobs set failing_since = failing_since - interval '1 hour'";

impl OrderFixture {
    /// Its handler's retries are never due before the test says so, but may be made early.
    async fn with_long_backoff() -> Self {
        let year = std::time::Duration::from_secs(365 * 86_400);
        Self::new(|it| it.backoff(year, 2, year).give_up_after(10 * year)).await
    }

    async fn send_invoice_event(&self, action: &str, created: i64) -> Uuid {
        let object = json!({"id": "in_1", "object": "invoice"});
        let event = json!({"id": action, "type": format!("invoice.{action}"), "created": created, "data": {"object": object}});
        let request = Signed::stripe(event.to_string());
        let response = request.send(self.gateway.ingest_addr().unwrap()).await;
        response.id().parse().unwrap()
    }

    async fn rejects(&mut self, delivery: Uuid) {
        let call = self.calls.next().await;
        assert_eq!(call.delivery, delivery);
        call.fail();
    }

    async fn has_passable_jobs(&self, expected: i64) {
        let passable = "jobs where lets_others_pass and snoozed_until > now()";
        eventually("jobs that let others pass", expected, async || {
            count(&self.pool, passable).await
        })
        .await;
    }
}

#[tokio::test]
async fn a_known_type_passes_an_unknown_one_which_then_runs_only_by_a_replay() {
    let mut fixture = OrderFixture::with_long_backoff().await;
    let created = fixture.send_invoice_event("created", 1).await;
    fixture.rejects(created).await;
    fixture.has_passable_jobs(1).await;

    // The failed event gets another chance before it is overtaken.
    let paid = fixture.send_invoice_event("paid", 2).await;
    fixture.rejects(created).await;
    fixture.runs(paid).await;
    fixture.lane_is("idle", 0).await;
    assert_eq!(dead_reasons(&fixture.pool).await, ["overtaken"]);

    let status = fixture.read("attention").await.to_string();
    assert!(
        status.contains("job.overtaken") && !status.contains("job.dead"),
        "{status}"
    );
    assert!(
        status.contains("--event 'invoice.created' --state dead"),
        "{status}"
    );

    // A resend by the provider is no decision of an operator.
    fixture.send_invoice_event("created", 1).await;
    let voided = fixture.send_invoice_event("voided", 3).await;
    fixture.runs(voided).await;
    fixture.lane_is("idle", 0).await;

    let request = json!({"filter": {"state": "dead", "event": "invoice.created"}, "plan": true});
    let (_, plan) = fixture.post("replays", request).await;
    let unconfirmed = json!({"filter": {"state": "dead"}});
    assert_eq!(fixture.post("replays", unconfirmed).await.0, 409);
    assert_eq!(plan["later_events"]["events"], 2, "{plan}");

    fixture
        .post(&format!("deliveries/{created}/replay"), json!({}))
        .await;
    fixture.runs(created).await;
    fixture.lane_is("idle", 0).await;
    assert_eq!(
        outcomes(&fixture.pool, created).await,
        ["failed", "failed", "ok!"]
    );
}

#[tokio::test]
async fn events_that_all_failed_run_in_order_after_the_fix_whichever_is_due_first() {
    let mut fixture = OrderFixture::with_long_backoff().await;
    let created = fixture.send_invoice_event("created", 1).await;
    fixture.rejects(created).await;
    fixture.has_passable_jobs(1).await;
    let paid = fixture.send_invoice_event("paid", 2).await;
    fixture.rejects(created).await;
    fixture.rejects(paid).await;
    fixture.has_passable_jobs(2).await;

    fixture
        .post(&format!("deliveries/{paid}/replay"), json!({}))
        .await;
    fixture.runs(created).await;
    fixture.runs(paid).await;
    fixture.lane_is("idle", 0).await;
    assert_eq!(count(&fixture.pool, "attempts where out_of_order").await, 0);
}

#[tokio::test]
async fn a_type_that_succeeded_just_before_a_shutdown_is_remembered() {
    let mut fixture = OrderFixture::new(|it| it).await;
    fixture.accept_usual_type().await;
    let paid = fixture.send_invoice_event("paid", 1).await;
    fixture.runs(paid).await;

    fixture.gateway.shutdown().await;
    let remembered = "streaks where 'invoice.paid' = any(accepted_types)";
    assert_eq!(count(&fixture.pool, remembered).await, 1);
}

#[tokio::test]
async fn an_unknown_type_blocks_for_a_few_minutes_and_only_if_the_application_rejects_it() {
    for (status, lets_others_pass) in [(400, true), (500, true), (503, false)] {
        let mut destination = Destination::answering(&[status; 100]).await;
        let options = "backoff_base = '1m'\nbackoff_cap = '1m'\nretry = ['1m']\nattempts = 9";
        let fixture = OrderFixture::forwarding(&destination.url(), options).await;
        let has_failed = async |times: i64| {
            let failed = format!("jobs where failures = {times} and state = 'waiting'");
            eventually("the failure", 1, async || {
                count(&fixture.pool, &failed).await
            })
            .await;
            count(&fixture.pool, "jobs where lets_others_pass").await == 1
        };

        fixture.send_invoice_event("created", 1).await;
        destination.next().await;
        assert!(!has_failed(1).await, "{status}");

        execute(&fixture.pool, ONE_HOUR_LATER).await;
        make_jobs_due(&fixture.pool).await;
        assert_eq!(has_failed(2).await, lets_others_pass, "{status}");
    }
}
