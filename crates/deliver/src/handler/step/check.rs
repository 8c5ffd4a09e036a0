//! Runs the handler of a dead job up to one step, to ask that step's `verify` whether its call took effect.
//!
//! `verify` is a closure inside the handler, so only the handler can reach it. In such a run, finished steps return
//! their results, even if they were undone since. No step makes a call, and the handler is dropped at the step in
//! question, so no code runs that the job had not run before.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use hookgate_base::lookup_wait;
use hookgate_store::sql::effects::durable_steps::{StepRequest, StepState};
use hookgate_store::sql::requests::outbox::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use uuid::Uuid;

use super::StepFn;
use super::errors::unwritable;
use super::run::{next_key, read};
use crate::handler::compensation::Undo;
use crate::handler::{Context, Handler, HandlerError};
use crate::internal::*;

/// When to ask again about a call whose attempt has not reached its deadline. A cancelled job may still be running.
const RUNNING_CALL_DELAY: Duration = Duration::from_secs(5);

tokio::task_local! {
    /// Steps borrow the handler's context, so they all run in the task that runs the handler.
    static CHECK: Check;
}

/// What a step's `verify` has found.
pub(crate) enum Finding {
    /// The call took effect. `undo` is the message that undoes it.
    Effect {
        result: Vec<u8>,
        undo: Option<Message>,
    },
    /// The call had no effect, and can't have one any more.
    NoEffect,
    /// The call may still be at work. Ask again after this time.
    TooEarly(Duration),
}

/// The call that a run of the handler is to check.
#[derive(Clone)]
pub(super) struct Check {
    step: Uuid,
    /// Seconds since the call ended. Negative if it may still be running.
    quiet: f64,
    findings: UnboundedSender<Result<Finding, HandlerError>>,
}

/// Checks the call with the idempotency key `step`, which ended `quiet` seconds ago. A permanent error means that
/// another try is of no use.
pub(crate) async fn check_call(
    handler: &Handler,
    mut cx: Context,
    step: Uuid,
    quiet: f64,
) -> Result<Finding, HandlerError> {
    let (findings, mut found) = unbounded_channel();
    let left = cx.left();
    let run = CHECK.scope(
        Check {
            step,
            quiet,
            findings,
        },
        async move {
            tokio::select! {
                biased;
                Some(finding) = found.recv() => finding,
                ended = handler.runner.run(&mut cx) => {
                    ended?;
                    Err(HandlerError::permanently("the handler no longer reaches the step"))
                }
            }
        },
    );
    match AssertUnwindSafe(tokio::time::timeout(left, run))
        .catch_unwind()
        .await
    {
        Ok(Ok(finding)) => finding,
        Ok(Err(_)) => Err(HandlerError::because(
            "`.verify(…)` was not reached, or did not answer in time",
        )),
        Err(_) => Err(HandlerError::because("the handler panicked")),
    }
}

impl Check {
    /// The check that the running handler serves, if it does not run for an attempt.
    pub(super) fn current() -> Option<Self> {
        CHECK.try_with(Self::clone).ok()
    }

    /// Stands in for a step. Returns only if the step has finished before.
    pub(super) async fn step<T: Serialize + DeserializeOwned>(
        self,
        cx: &Context,
        mut wanted: StepRequest<'_>,
        undo: Option<&Undo>,
        verify: Option<StepFn<'_, Option<T>>>,
        wait: Duration,
    ) -> Result<T, HandlerError> {
        while wanted.key != self.step {
            match cx.wait_or_postpone(cx.journal().peek(wanted)).await? {
                StepState::Ended(result) | StepState::Undone(result) => {
                    return read(wanted.name, &result);
                }
                StepState::Spent => wanted.key = next_key(wanted.key),
                // Don't fail: the step in question may run beside this one, as in `try_join!`.
                StepState::Begun(_) | StepState::Busy | StepState::OtherInput => {
                    return pending().await;
                }
            }
        }

        let answer = match verify {
            Some(verify) => verify(wanted.key.to_string()).await,
            None => Err(HandlerError::permanently(
                "the step no longer has `.verify(…)`",
            )),
        };

        // The receiver is gone only if this run is being dropped.
        let _ = self
            .findings
            .send(answer.and_then(|found| self.finding(found, wanted, undo, wait)));
        pending().await
    }

    fn finding(
        &self,
        found: Option<impl Serialize>,
        wanted: StepRequest<'_>,
        undo: Option<&Undo>,
        wait: Duration,
    ) -> Result<Finding, HandlerError> {
        let Some(found) = found else {
            let pause = if self.quiet < 0.0 {
                Some(RUNNING_CALL_DELAY)
            } else {
                lookup_wait::pause(wait, self.quiet)
            };
            return Ok(pause.map_or(Finding::NoEffect, Finding::TooEarly));
        };
        let unwritable = |error| unwritable(wanted.name, &error);
        let result = serde_json::to_vec(&found).map_err(unwritable)?;
        let undo = undo
            .map(|undo| undo.message(wanted, &result))
            .transpose()
            .map_err(unwritable)?;
        Ok(Finding::Effect { result, undo })
    }
}
