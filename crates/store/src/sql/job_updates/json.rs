//! Encodes job updates as the JSON parameter of `job_updates.sql`. That file describes the fields, and reads omitted ones
//! as null.

use std::time::Duration;

use serde::ser::{Serialize, SerializeMap, Serializer};

use super::{AttemptRow, ERROR_LIMIT, JobUpdate, NextJob, Rank};
use crate::job::{HOLD_DELAY, LaneTransition, Transition};
use crate::sql::{ClaimTarget, storable};

/// An attempt is counted when its job starts. This increment takes that back, for a job that has not run.
const UNCOUNT_ATTEMPT: i32 = -1;

/// Returns an array with one object for each update.
pub(super) fn encode(updates: &[&JobUpdate]) -> serde_json::Result<String> {
    let rows: Vec<UpdateJson<'_>> = updates
        .iter()
        .enumerate()
        .map(|(index, update)| UpdateJson { index, update })
        .collect();
    serde_json::to_string(&rows)
}

/// One update, with its position in the array.
struct UpdateJson<'a> {
    index: usize,
    update: &'a JobUpdate,
}

impl Serialize for UpdateJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let update = self.update;
        let mut row = serializer.serialize_map(None)?;

        row.serialize_entry("n", &self.index)?;
        row.serialize_entry("worker", &update.token.worker)?;
        row.serialize_entry("claim", &update.token.n)?;
        if let ClaimTarget::Lane(lane) = update.target {
            row.serialize_entry("lane", &format!("\\x{}", hex::encode(lane)))?;
        }

        let leaves = update
            .job
            .is_some_and(|(_, transition)| leaves_queue(transition));
        row.serialize_entry("leaves", &leaves)?;
        if let Some((key, transition)) = update.job {
            row.serialize_entry("delivery", &key.delivery)?;
            row.serialize_entry("event", &key.event)?;
            row.serialize_entry("run", &key.run)?;
            write_transition(&mut row, update, transition)?;
        }
        if let Some(failure) = &update.failure {
            row.serialize_entry("cause", &failure.cause)?;
            let earliest_retry = failure.earliest_retry.map(milliseconds);
            write_if_some(&mut row, "earliest_retry", earliest_retry)?;
        }
        if let Some(attempt) = &update.attempt {
            write_attempt(&mut row, attempt)?;
        }

        write_lane_transition(&mut row, update.lane)?;
        write_if_some(&mut row, "by_object", update.by_object.then_some(true))?;
        if let Some(mark) = update.mark {
            row.serialize_entry("version", &mark.version)?;
            row.serialize_entry("mark", &mark.seq)?;
            row.serialize_entry("must_raise", &mark.must_raise)?;
        }
        if let Some(next) = update.next {
            write_next_job(&mut row, next)?;
        }

        // All jobs of a lane have the same subscription, so read it from either the finished job or the next job.
        let finished = update.job.map(|(key, _)| key.subscription);
        let next = update.next.map(|next| next.key.subscription);
        row.serialize_entry("subscription", &finished.or(next))?;
        row.end()
    }
}

fn write_attempt<M: SerializeMap>(row: &mut M, attempt: &AttemptRow) -> Result<(), M::Error> {
    row.serialize_entry("outcome", attempt.outcome)?;
    row.serialize_entry("started_at", &attempt.started_at)?;
    write_if_some(row, "status", attempt.status)?;
    write_if_some(row, "called", attempt.called)?;
    write_if_some(row, "error", storable_error(attempt.error.as_deref()))?;
    if let Some(script) = &attempt.script {
        row.serialize_entry("script", script)?;
        row.serialize_entry("sent", &attempt.sent)?;
    }
    if let Some(output) = &attempt.output {
        row.serialize_entry("output", output)?;
        row.serialize_entry("ended_by_signal", &attempt.ended_by_signal)?;
    }
    Ok(())
}

fn write_lane_transition<M: SerializeMap>(
    row: &mut M,
    transition: LaneTransition,
) -> Result<(), M::Error> {
    match transition {
        LaneTransition::KeepsPosition => Ok(()),
        LaneTransition::Halts => row.serialize_entry("halts", &true),
        LaneTransition::Continues => row.serialize_entry("lane_wait", &0.0),
        LaneTransition::Waits(wait) => row.serialize_entry("lane_wait", &milliseconds(wait)),
        LaneTransition::WaitsUnlessNewer(wait) => {
            row.serialize_entry("unless_more", &true)?;
            row.serialize_entry("lane_wait", &milliseconds(wait))
        }
    }
}

fn write_next_job<M: SerializeMap>(row: &mut M, next: NextJob) -> Result<(), M::Error> {
    row.serialize_entry("next_delivery", &next.key.delivery)?;
    row.serialize_entry("next_event", &next.key.event)?;
    row.serialize_entry("next_run", &next.key.run)?;
    row.serialize_entry("next_first", &(next.rank == Rank::First))?;
    if matches!(next.rank, Rank::Newest { ambiguous: true }) {
        row.serialize_entry("next_tied", &true)?;
    }
    row.serialize_entry("next_largest", &next.max_payload_bytes)
}

/// Leaves out `None`, because Postgres takes time for each field that it parses.
fn write_if_some<M: SerializeMap>(
    row: &mut M,
    name: &str,
    value: Option<impl Serialize>,
) -> Result<(), M::Error> {
    value.map_or(Ok(()), |value| row.serialize_entry(name, &value))
}

/// Writes the changes to a job's row: its state, the increments of its counters, and its delay.
fn write_transition<M: SerializeMap>(
    row: &mut M,
    update: &JobUpdate,
    transition: Transition,
) -> Result<(), M::Error> {
    if !leaves_queue(transition) {
        row.serialize_entry("state", transition.to())?;
    }
    match transition {
        Transition::Done | Transition::Interrupted => Ok(()),
        Transition::Retry { wait } => write_failure(row, wait),
        Transition::RetryOutside { wait } => {
            write_failure(row, wait)?;
            row.serialize_entry("outside", &matches!(update.target, ClaimTarget::Lane(_)))
        }
        Transition::RetryAside { wait } => {
            write_failure(row, wait)?;
            row.serialize_entry("lets_others_pass", &true)
        }
        Transition::Halt => write_failure(row, Duration::ZERO),
        Transition::Snooze { wait } => row.serialize_entry("snooze", &milliseconds(wait)),
        Transition::SnoozeInOrder { wait } => {
            row.serialize_entry("snooze", &milliseconds(wait))?;
            row.serialize_entry("keeps_order", &true)?;
            row.serialize_entry("wait", &milliseconds(wait))?;
            // The creation of the job's record ends the wait.
            row.serialize_entry("earliest_retry", &0.0)
        }
        Transition::Defer { wait, starts_timer } => {
            row.serialize_entry("wait", &milliseconds(wait))?;
            row.serialize_entry("starts_timer", &starts_timer)
        }
        Transition::Hold { tried, .. } => {
            row.serialize_entry("attempts", &if tried { 0 } else { UNCOUNT_ATTEMPT })?;
            row.serialize_entry("wait", &milliseconds(HOLD_DELAY))
        }
        Transition::NotStarted { wait } => {
            row.serialize_entry("attempts", &UNCOUNT_ATTEMPT)?;
            // Without a delay, the job keeps its due time, and so its position in the queue.
            row.serialize_entry("wait", &(!wait.is_zero()).then(|| milliseconds(wait)))
        }
        Transition::Rescued => row.serialize_entry("rescues", &1),
        Transition::Dead(reason) => {
            row.serialize_entry("dead_reason", reason.as_str())?;
            row.serialize_entry("dead_error", &storable_error(update.dead_error.as_deref()))
        }
    }
}

/// Counts a failure, and sets the delay before the retry.
fn write_failure<M: SerializeMap>(row: &mut M, wait: Duration) -> Result<(), M::Error> {
    row.serialize_entry("failures", &1)?;
    row.serialize_entry("wait", &milliseconds(wait))
}

fn storable_error(error: Option<&str>) -> Option<String> {
    error.map(|text| storable(text, ERROR_LIMIT))
}

fn leaves_queue(transition: Transition) -> bool {
    matches!(transition, Transition::Done | Transition::Dead(_))
}

fn milliseconds(wait: Duration) -> f64 {
    wait.as_millis() as f64
}
