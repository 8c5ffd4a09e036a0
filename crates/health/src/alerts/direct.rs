//! Sends an alert to the forwards without a job, for when the database or the workers are what has failed.
//!
//! The alert is still stored afterwards, for the history and for the other handlers. It then lists the forwards that
//! have accepted it, and those skip it.

use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use futures_util::future::join_all;
use hookgate_base::condition::{Filter, Pattern};
use hookgate_base::headers;
use hookgate_config::builtin_source::{PROVIDER, SENT_TO, SOURCE};
use hookgate_config::show_duration;
use hookgate_deliver::handler::{Context, ContextParts, Handler, Journal};
use hookgate_deliver::internal::*;
use hookgate_deliver::placed_delivery;
use hookgate_providers::{Headers, Provider};
use hookgate_receive::routing::matching;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::requests::deliveries::Stored;
use hookgate_store::sql::{JobKey, Token};
use serde_json::json;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::event::Alert;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Makes one attempt at each subscribed forward that does not have the alert yet. Returns whether all have it now.
pub(super) async fn send(alert: &mut Alert, forwards: &[Handler]) -> bool {
    let request = as_request(alert);
    let mut sent_to = alert.body[SENT_TO].as_array().cloned().unwrap_or_default();
    let mut remaining = Vec::new();
    let mut attempts = Vec::new();
    for forward in forwards {
        if subscribes(forward, &request) && !sent_to.contains(&json!(forward.name())) {
            remaining.push(forward.name());
            attempts.push(attempt(forward, &request));
        }
    }

    let is_accepted = |result: &SendResult| !matches!(result, SendResult::Failed(_));
    let results: Vec<bool> = join_all(attempts).await.iter().map(is_accepted).collect();
    for (handler, is_accepted) in remaining.into_iter().zip(&results) {
        if *is_accepted {
            sent_to.push(json!(handler));
        } else {
            tracing::warn!(
                handler,
                "incident.not_sent: a forward did not accept an alert; retrying"
            );
        }
    }
    alert.body[SENT_TO] = json!(sent_to);
    !results.contains(&false)
}

/// What became of an alert at one forward.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SendResult {
    Delivered,
    /// The forward's settings exclude the alert, for this reason.
    Skipped(&'static str),
    Failed(String),
}

/// Makes one attempt at each forward with a test alert, and returns their results in the same order. The alert is not
/// stored, so a failure leaves no job behind.
pub async fn send_test(
    forwards: &[Handler],
    actor: &str,
    ignores_filters: bool,
) -> Vec<SendResult> {
    let request = &as_request(&Alert::test(actor));
    let mut attempts = Vec::new();
    for forward in forwards {
        attempts.push(async move {
            if ignores_filters || subscribes(forward, request) {
                attempt(forward, request).await
            } else {
                SendResult::Skipped("its `events` or `when` exclude `incident.test`")
            }
        });
    }
    join_all(attempts).await
}

fn subscribes(forward: &Handler, request: &Stored) -> bool {
    let event_type = request.event_type.as_deref().unwrap_or_default();
    let mut patterns = forward
        .patterns()
        .iter()
        .filter_map(|pattern| pattern.parse::<Pattern>().ok());
    if !patterns.any(|pattern| pattern.matches(event_type)) {
        return false;
    }
    let meets = |filter: Filter| {
        matching::misses(&Provider::DEFAULT, request, &[(0, &filter)])
            .iter()
            .all(Option::is_none)
    };
    forward.when().is_empty() || Filter::new("when", forward.when()).is_ok_and(meets)
}

async fn attempt(forward: &Handler, request: &Stored) -> SendResult {
    let timeout = forward.timeout().min(TIMEOUT);
    let deadline = Instant::now() + timeout;
    let job = Job {
        delivery: request.id,
        ..Job::default()
    };
    let mut context = Context::new(ContextParts {
        continuity: None,
        pool: None,
        token: Token {
            worker: Uuid::nil(),
            n: 0,
        },
        job: JobKey {
            delivery: request.id,
            event: 0,
            subscription: 0,
            run: 0,
        },
        delivery: Arc::new(placed_delivery(request.clone(), &job, None)),
        attempt: 1,
        deadline,
        handler: forward.name().into(),
        intent: 0,
        state: Arc::default(),
        breakers: None,
        responds: false,
        journal: Journal::Rehearsed(Arc::default()),
    });
    match timeout_at(deadline, forward.runner().run(&mut context)).await {
        Ok(Ok(())) => SendResult::Delivered,
        Ok(Err(error)) => match error.outcome().as_str() {
            "skipped" => SendResult::Skipped("its script skipped the alert"),
            _ => SendResult::Failed(error.describe()),
        },
        Err(_) => SendResult::Failed(format!("timed out after {}", show_duration(timeout))),
    }
}

/// The alert as a worker would have read it from the database.
fn as_request(alert: &Alert) -> Stored {
    let field = |name: &str| alert.body[name].as_str().map(str::to_owned);
    let request_headers: Headers = [("content-type", "application/json")].into_iter().collect();
    Stored {
        id: alert.id,
        source: SOURCE.to_owned(),
        provider: PROVIDER.to_owned(),
        received_at: Utc::now(),
        method: "POST".to_owned(),
        target: "/".to_owned(),
        headers: headers::encode(&request_headers),
        body: alert.body.to_string().into_bytes(),
        content_type: Some("application/json".to_owned()),
        provider_id: field("id"),
        event_type: field("type"),
        ordering_key: None,
        version: None,
        batch: None,
        tenant: None,
        metadata: None,
        sender: None,
        origins: None,
        reused: None,
        object: std::sync::OnceLock::new(),
    }
}
