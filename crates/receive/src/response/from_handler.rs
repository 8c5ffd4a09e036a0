//! Waits for a handler's answer, which becomes the HTTP response to a recorded request. The wait ends shortly before
//! the provider's timeout.
//!
//! A single task polls the database for answers from other processes, on behalf of all waiting requests. It uses one
//! connection at a time, so waiting requests can't use up the recorder's connections.
//!
//! A `NOTIFY` in the job's transaction would make such transactions commit one at a time. An answer is stored before it
//! is sent, so that a duplicate request gets the same one, also after a crash.

use std::sync::Arc;
use std::time::Duration;

use hookgate_base::answers::{Answer, AnswerKey, Answers, WaitOutcome};
use hookgate_base::sealing::DataKeys;
use hookgate_store::database::Replication;
use hookgate_store::sql::requests::answers as store;
use hookgate_telemetry as telemetry;
use sqlx::PgPool;
use tokio::time::Instant;

use crate::database::timeouts::confirmed_query;
use crate::record::recorder::Recorded;
use crate::request::SourceRequest;

/// To allow for network latency, the gateway responds before the provider's timeout. The safety margin is `MIN_MARGIN` or
/// `timeout / PART`, whichever is longer.
const MIN_MARGIN: Duration = Duration::from_millis(500);
const MARGIN_DIVISOR: u32 = 6;

/// The interval at which the database is polled for handlers' responses while requests are waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before the next poll when a new request starts waiting. It is shorter than [`POLL_INTERVAL`], because the response
/// for that request may already be stored.
const FIRST_POLL_DELAY: Duration = Duration::from_millis(10);

/// Waits for the handler's answer to this event. Returns `None` if no handler answers in time. Waiting is cheap,
/// because the request's body was freed after recording. The request holds only its HTTP connection, and counts towards
/// the limit on waiting requests.
pub(crate) async fn await_response(
    answers: &Answers,
    call: &SourceRequest<'_>,
    recorded: &Recorded,
) -> Option<Arc<Answer>> {
    match wait(answers, call, answer_key(recorded)?).await {
        WaitOutcome::Answered(answer) => Some(answer),
        WaitOutcome::Nothing | WaitOutcome::Late | WaitOutcome::Full | WaitOutcome::Stopping => {
            None
        }
    }
}

/// Identifies the response to a request. `None` if no handler responds to it.
pub(crate) fn answer_key(recorded: &Recorded) -> Option<AnswerKey> {
    Some(AnswerKey {
        delivery: recorded.delivery,
        event: recorded.event,
        subscription: recorded.responder?,
    })
}

/// Like [`await_response`], but also says why there is no response.
pub(crate) async fn wait(
    answers: &Answers,
    call: &SourceRequest<'_>,
    key: AnswerKey,
) -> WaitOutcome {
    let waited = answers
        .wait(key, call.started + call.source.respond_within)
        .await;
    let source = call.source.label.to_string();
    metrics::counter!(telemetry::RESPONSES, "source" => source, "outcome" => waited.as_str())
        .increment(1);
    waited
}

/// Returns how long to wait for a handler's response, given the provider's timeout `deadline`. The time counts from
/// when the request's headers arrived.
pub(crate) fn wait_limit(deadline: Duration) -> Duration {
    deadline.saturating_sub(MIN_MARGIN.max(deadline / MARGIN_DIVISOR))
}

/// Polls the database for responses from handlers that ran in other processes. Polls only while a request in this
/// process is waiting.
pub async fn poll_answers(
    answers: Arc<Answers>,
    keys: Arc<DataKeys>,
    pool: PgPool,
    replication: Replication,
) {
    loop {
        answers.wait_for_new_waiter().await;
        loop {
            let wanted = answers.pending_keys();
            if wanted.is_empty() {
                break;
            }
            let now = Instant::now();
            let wanted: Vec<_> = wanted
                .iter()
                .map(|(key, until)| (*key, until.saturating_duration_since(now)))
                .collect();
            match confirmed_query(&pool, &replication, async |conn| {
                store::decided(conn, &keys, &wanted).await
            })
            .await
            {
                Ok(found) => found
                    .into_iter()
                    .for_each(|(key, told)| answers.notify(key, told.map(Arc::new))),
                // A failed poll is only logged. At worst, the waiting requests time out and get the source's default
                // response.
                Err(error) => tracing::debug!(%error, "answers.look_failed"),
            }
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = answers.wait_for_new_waiter() => tokio::time::sleep(FIRST_POLL_DELAY).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_wait_ends_before_the_providers_deadline() {
        let table = [(3_000, 2_500), (15_000, 12_500), (1_000, 500), (300, 0)];
        for (deadline, expected) in table {
            assert_eq!(
                wait_limit(Duration::from_millis(deadline)),
                Duration::from_millis(expected)
            );
        }
    }
}
