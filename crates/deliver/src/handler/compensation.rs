//! Compensations: calls that undo a finished step's effect if the job is later marked dead or rejected.
//!
//! A compensation is published as a message, in the transaction that marks the job dead or rejected. The compensation
//! handler then processes the message in a separate job.

use hookgate_config::{OUTBOX, Order};
use hookgate_store::sql::JobKey;
use hookgate_store::sql::effects::derived_keys as keys;
use hookgate_store::sql::effects::durable_steps::StepRequest;
use hookgate_store::sql::requests::outbox::Message;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::{Context, Named, on};
use crate::internal::*;

/// The event that a compensation handler receives. It describes the step to undo.
///
/// `P` is the type of the payload passed to [`Step::compensate`](super::Step::compensate). `R` is the type of the
/// step's result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compensation<P, R> {
    /// The step's name.
    pub step: String,
    /// The idempotency key of the original call.
    pub key: String,
    /// The step's result.
    pub result: R,
    /// The payload that was passed to `Step::compensate`.
    pub payload: P,
}

/// Starts defining a compensation handler. Pass the same name to [`Step::compensate`](super::Step::compensate).
///
/// The handler undoes a job's steps one at a time, last step first. It may run more than once for a step, so send
/// [`Context::idempotency_key`] with each external call.
///
/// ```
/// # use hookgate_deliver::handler as hookgate;
/// # use hookgate::{Compensation, Context, HandlerError, compensation};
/// async fn refund(undo: Compensation<(), String>, cx: &mut Context) -> Result<(), HandlerError> {
///     println!("refund charge {} once, by the key {}", undo.result, cx.idempotency_key());
///     Ok(())
/// }
///
/// let handler = compensation("refund").run(refund);
/// ```
pub fn compensation(name: impl Into<String>) -> Named {
    let name = name.into();
    on(OUTBOX, &[topic(&name)]).name(name).order(Order::Lane)
}

fn topic(handler: &str) -> String {
    format!("compensate.{handler}")
}

/// The id of the message that undoes the step with this idempotency key.
pub(super) fn message_id(step: Uuid) -> Uuid {
    keys::derived("hookgate compensation 1", &[step.as_bytes()])
}

/// How to undo a step if its job is marked dead or rejected.
pub(super) struct Undo {
    pub(super) job: JobKey,
    pub(super) handler: String,
    pub(super) topic: String,
    /// The compensation's payload, serialized as JSON.
    payload: String,
    operation: String,
}

/// The JSON body of a compensation message. `result` is the step's stored JSON, unchanged.
#[derive(Serialize)]
struct Event<'a> {
    step: &'a str,
    key: Uuid,
    result: &'a RawValue,
    payload: &'a RawValue,
}

impl Undo {
    pub(super) fn new(cx: &Context, handler: String, payload: String) -> Self {
        Self {
            job: cx.job(),
            topic: topic(&handler),
            handler,
            payload,
            operation: cx.delivery().operation(),
        }
    }

    /// Creates a placeholder compensation, which is never published. Several jobs can share one step through
    /// `Step::for_key`. That step is undone only when every job that registered a compensation for it is dead or
    /// rejected. So a job without a compensation registers this placeholder, to keep the step from being undone while
    /// the job needs it.
    pub(super) fn left_to_others(cx: &Context) -> Self {
        Self {
            topic: String::new(),
            ..Self::new(cx, String::new(), "null".to_owned())
        }
    }

    /// Builds the compensation message. Its id depends only on the step, and the outbox ignores a repeated id, so each
    /// step is undone once. All messages of a job share an ordering key, so a handler undoes the job's steps one at a
    /// time.
    pub(super) fn message(
        &self,
        step: StepRequest<'_>,
        result: &[u8],
    ) -> Result<Message, serde_json::Error> {
        let event = Event {
            step: step.name,
            key: step.key,
            result: serde_json::from_slice(result)?,
            payload: serde_json::from_str(&self.payload)?,
        };
        Ok(Message {
            id: message_id(step.key),
            topic: self.topic.clone(),
            ordering_key: Some(step.owner.to_string()),
            payload: if self.topic.is_empty() {
                self.payload.clone()
            } else {
                serde_json::to_string(&event)?
            },
            operation: self.operation.clone(),
            // Reset the counters that detect message loops, because a compensation starts a new chain of messages.
            hops: 0,
            depth: 1,
        })
    }
}
