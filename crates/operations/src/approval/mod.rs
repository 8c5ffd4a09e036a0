//! Resolves jobs that wait for approval: a person approves or rejects the job or confirms that its call did happen, or
//! the approval deadline passes. Nothing else decides on a held job, not even a replay.
//!
//! Promise: if several people decide at once, only one decision takes effect. The decision, the job's new state and the
//! audit record commit together.

pub mod api;
mod freeing;
pub(super) mod proxied;
pub mod routes;
pub(crate) mod sql;

use hookgate_base::answers::Answer;
use hookgate_base::handler_protocol::MAX_RESULT_BYTES;
use hookgate_base::sealing::DataKeys;
use hookgate_store::database::{begin, single};
use hookgate_store::envelope::in_ascii;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::admin::cancel::{self, CancelNote};
use hookgate_store::sql::effects::{compensations, decisions};
use hookgate_store::sql::queue::holds::{self as store, Hold};
use hookgate_store::sql::requests::answers;
use serde_json::json;
use sqlx::{PgConnection, PgPool};

/// The actor name that is recorded when the gateway itself rejects a job.
const GATEWAY: &str = "hookgate";
/// The reason that is recorded then.
const TOO_LATE: &str = "nobody decided in time";
/// The maximum number of jobs that one check rejects for missing their approval deadline.
const MAX_EXPIRED_PER_CHECK: i64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The job runs.
    Approve,
    /// The job is marked dead. If it is replayed, it needs approval again.
    Reject,
    /// Nobody decided in time, so the job is marked dead.
    Expire,
}

impl Decision {
    /// The decision's name in the database and the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Approve => "approved",
            Self::Reject => "rejected",
            Self::Expire => "expired",
        }
    }

    fn action(self) -> &'static str {
        match self {
            Self::Approve => "job.approve",
            Self::Reject | Self::Expire => "job.reject",
        }
    }
}

/// Why a job could not be approved or rejected.
#[derive(Debug, thiserror::Error)]
pub enum HeldError {
    #[error("there is no such held job")]
    NotFound,
    #[error("the job was already {decision} by {by}")]
    Decided { decision: String, by: String },
    #[error("the job is not held any more: it was cancelled, or a newer event took its place")]
    Gone,
    #[error(
        "this job waits for approval to start, so it has no call to confirm: approve or reject it"
    )]
    NoCall,
    #[error(
        "this result travels in a header, so it may have {MAX_RESULT_BYTES} bytes: give only what the handler uses"
    )]
    LongResult,
    #[error("the request was already {decision} by {by}")]
    RequestDecided { decision: String, by: String },
    #[error(
        "the request does not wait any more: its caller has repeated it. See `hookgate held list` for what waits now"
    )]
    Repeated,
    #[error("this request was never sent, so there is nothing to confirm: approve or reject it")]
    NeverSent,
    #[error(
        "this is no request to a proxy whose approval is unused: see `hookgate held list --state approved`"
    )]
    NoUnusedApproval,
    #[error("the database did not answer")]
    Database(#[from] sqlx::Error),
}

/// Approves or rejects a held job. Transaction: the decision, the job's next state, its compensations and the audit
/// record commit together.
pub async fn decide(
    pool: &PgPool,
    id: i64,
    decision: Decision,
    actor: &str,
    reason: Option<&str>,
) -> Result<(), HeldError> {
    let mut tx = begin(pool).await?;
    let hold = record(&mut tx, id, decision.as_str(), actor, reason).await?;
    match decision {
        Decision::Approve => store::release(&mut tx, hold.key).await?,
        Decision::Reject | Decision::Expire => {
            let text = match reason {
                Some(reason) => format!("rejected by {actor}: {reason}"),
                None => format!("rejected by {actor}"),
            };
            end(&mut tx, &hold, &text).await?;
            compensations::publish(&mut tx, &[hold.key]).await?;
        }
    }
    let detail = detail(&hold, decision.as_str(), reason);
    audit(
        &mut tx,
        actor,
        decision.action(),
        &hold.key.delivery.to_string(),
        &detail,
    )
    .await?;
    Ok(tx.commit().await?)
}

/// The name of the decision that a call did happen, in the database and the API.
pub(crate) const CONFIRMED: &str = "confirmed";

/// Records that the call which a job is held for did happen, so that the call is not repeated. A forward's job is then
/// finished, with `result` as its answer. If the call was a step, its handler runs again, and the step
/// returns `result`, by default `null`.
///
/// Transaction: the decision, the result, the job's next state and the audit record commit together. The audit record
/// leaves out the result, because audit records are neither sealed nor erased.
pub(crate) async fn confirm(
    pool: &PgPool,
    keys: &DataKeys,
    id: i64,
    result: Option<&Answer>,
    actor: &str,
    reason: &str,
) -> Result<(), HeldError> {
    let mut tx = begin(pool).await?;
    let hold = record(&mut tx, id, CONFIRMED, actor, Some(reason)).await?;
    if !hold.is_about_call {
        return Err(HeldError::NoCall);
    }
    if hold.is_forward && !hold.is_question {
        end(&mut tx, &hold, CONFIRMED).await?;
        decisions::finish_cancelled(&mut tx, &hold).await?;
        if let Some(answer) = result {
            answers::insert(&mut tx, keys, hold.key, answer).await?;
        }
    } else {
        let result = result.map_or(b"null".as_slice(), |answer| &answer.body[..]);
        if hold.is_question && in_ascii(&String::from_utf8_lossy(result)).len() > MAX_RESULT_BYTES {
            return Err(HeldError::LongResult);
        }
        decisions::store_result(&mut tx, keys, &hold, result).await?;
        store::release(&mut tx, hold.key).await?;
    }

    let detail = detail(&hold, CONFIRMED, Some(reason));
    audit(
        &mut tx,
        actor,
        "job.confirm",
        &hold.key.delivery.to_string(),
        &detail,
    )
    .await?;
    Ok(tx.commit().await?)
}

/// Rejects jobs and proxied requests whose approval deadline has passed.
pub async fn expire(pool: &PgPool) -> sqlx::Result<()> {
    let expired = store::expired(&mut *single(pool).await?, MAX_EXPIRED_PER_CHECK).await?;
    for id in expired {
        match decide(pool, id, Decision::Expire, GATEWAY, Some(TOO_LATE)).await {
            Err(HeldError::Database(error)) => return Err(error),
            // A person decided first, so there is nothing to reject.
            Err(_) => {}
            Ok(()) => {
                tracing::warn!(
                    hold = id,
                    "job.expired: a held job was rejected because its approval deadline passed"
                )
            }
        }
    }
    proxied::expire(pool).await
}

/// Locks a held job and its lane, and stores the decision. Fails if the job is no longer held, or another decision came
/// first.
async fn record(
    tx: &mut PgConnection,
    id: i64,
    decision: &str,
    actor: &str,
    reason: Option<&str>,
) -> Result<Hold, HeldError> {
    let hold = store::find(&mut *tx, id)
        .await?
        .ok_or(HeldError::NotFound)?;
    cancel::lock(&mut *tx, hold.lane.as_deref().as_slice()).await?;
    if store::decide(&mut *tx, &hold, decision, actor, reason).await? {
        return Ok(hold);
    }
    let now = store::find(tx, id).await?.ok_or(HeldError::NotFound)?;
    Err(match now.decision.zip(now.decided_by) {
        Some((decision, by)) => HeldError::Decided { decision, by },
        None => HeldError::Gone,
    })
}

/// Takes a held job out of the queue, as cancelled.
async fn end(tx: &mut PgConnection, hold: &Hold, text: &str) -> sqlx::Result<()> {
    let lane = hold.lane.as_deref();
    let note = CancelNote {
        text,
        redriven_to: None,
    };
    cancel::cancel(tx, &[hold.key], lane.as_slice(), false, note)
        .await
        .map(drop)
}

fn detail(hold: &Hold, decision: &str, reason: Option<&str>) -> serde_json::Value {
    json!({
        "hold": hold.id, "handler": hold.handler, "event": hold.key.event, "run": hold.key.run, "decision": decision,
        "reason": reason,
    })
}
