//! Responds to the submission of a Slack modal.
//!
//! Slack takes the usual empty 200 to mean that the input is valid, and closes the modal:
//! <https://docs.slack.dev/tools/bolt-js/concepts/acknowledge>. So if the responding handler has not succeeded in time,
//! Slack gets an error instead. The user will then submit again, so the job is cancelled.

use std::time::Duration;

use axum::response::Response;
use hookgate_base::answers::{Answer, AnswerKey, WaitOutcome};
use hookgate_base::sealing::DataKeys;
use hookgate_store::sql::admin::cancel::{self, CancelNote};
use hookgate_store::sql::requests::answers;
use hookgate_store::sql::{JobKey, sql};
use sqlx::PgConnection;

use crate::Ingest;
use crate::arrival::Verification;
use crate::database::timeouts::confirmed_query;
use crate::record::recorder::Recorded;
use crate::request::SourceRequest;
use crate::response;
use crate::response::from_handler;

const CANCELLED: CancelNote<'static> = CancelNote {
    text: "cancelled because the handler did not respond to this modal submission in time. Slack showed an error, so the \
           user may have submitted it again",
    redriven_to: None,
};

enum Submission {
    /// The handler has succeeded, perhaps with a response, or the job needs approval before its first attempt.
    Accepted(Option<Answer>),
    /// The job has not succeeded, and will not run again without an operator.
    Rejected,
}

pub(crate) fn is_submission(verification: &Verification<'_>) -> bool {
    let event_type = verification
        .verified
        .events()
        .first()
        .and_then(|event| event.event_type.as_deref());
    verification.provider.name == "slack"
        && matches!(event_type, Some("view_submission" | "dialog_submission"))
}

impl Ingest {
    pub(crate) async fn respond_to_modal(
        &self,
        call: &SourceRequest<'_>,
        recorded: &Recorded,
    ) -> Response {
        let acknowledge = || response::recorded(recorded, &call.source.acknowledgement);
        let Some(key) = from_handler::answer_key(recorded) else {
            return acknowledge();
        };

        match from_handler::wait(&self.answers, call, key).await {
            WaitOutcome::Answered(answer) => return response::handler_response(recorded, &answer),
            // The gateway can't wait, but the handler is probably working on it.
            WaitOutcome::Full | WaitOutcome::Stopping => return acknowledge(),
            WaitOutcome::Nothing | WaitOutcome::Late => {}
        }

        let writer = &self.writer;
        let submission = confirmed_query(&writer.pool, &writer.replication, async |conn| {
            cancel_if_unfinished(conn, &writer.data_keys, key).await
        })
        .await;

        match submission {
            Ok(Submission::Accepted(Some(answer))) => response::handler_response(recorded, &answer),
            Ok(Submission::Accepted(None)) => acknowledge(),
            Ok(Submission::Rejected) => response::handler_unavailable(recorded),
            // The job may have been cancelled all the same, so it must not be acknowledged.
            Err(error) => {
                tracing::debug!(%error, "modal.cancel_failed");
                response::handler_unavailable(recorded)
            }
        }
    }
}

async fn cancel_if_unfinished(
    conn: &mut PgConnection,
    keys: &DataKeys,
    key: AnswerKey,
) -> sqlx::Result<Submission> {
    let job = JobKey {
        delivery: key.delivery,
        event: key.event,
        subscription: key.subscription,
        run: 0,
    };

    let query = "select attempt from hookgate.jobs
                  where (delivery, event, subscription, run) = ($1, $2, $3, $4) and state = 'held'";
    let held: Option<i32> = sql!(query, job).optional_value(&mut *conn).await?;
    if let Some(attempts) = held {
        return Ok(if attempts == 0 {
            Submission::Accepted(None)
        } else {
            Submission::Rejected
        });
    }

    // A running job is cancelled too, because it may only be waiting for a connection. A responder's jobs have no lanes.
    cancel::cancel(&mut *conn, &[job], &[], true, CANCELLED).await?;

    let query = "select exists (select from hookgate.dead where (delivery, event, subscription, run) = ($1, $2, $3, $4))";
    let is_dead: bool = sql!(query, job).value(&mut *conn).await?;
    if is_dead {
        return Ok(Submission::Rejected);
    }

    let mut stored = answers::decided(conn, keys, &[(key, Duration::ZERO)]).await?;
    Ok(Submission::Accepted(
        stored.pop().and_then(|(_, answer)| answer),
    ))
}
