//! The types that the routes of deliveries send.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;
use uuid::Uuid;

use crate::api::Stamp;
use crate::api::masking::HeaderLine;
use crate::states::states;

states! {
    enum DeliveryState {
        Unhandled = "unhandled",
        Filtered = "filtered",
        Conflict = "conflict",
        Pending = "pending",
        Dead = "dead",
        Done = "done",
    }
}

states! {
    enum JobState {
        Ready = "ready",
        Running = "running",
        Waiting = "waiting",
        Held = "held",
        Dead = "dead",
        Done = "done",
        Filtered = "filtered",
        Skipped = "skipped",
        // A job that left the queue in another way has the outcome of its last attempt.
        Failed = "failed",
        Permanent = "permanent",
        Timeout = "timeout",
        Panic = "panic",
        Snoozed = "snoozed",
        Lost = "lost",
        Cancelled = "cancelled",
        Stale = "stale",
        Superseded = "superseded",
    }
}

states! {
    enum AttemptOutcome {
        Ok = "ok",
        Skipped = "skipped",
        Failed = "failed",
        Permanent = "permanent",
        Timeout = "timeout",
        Panic = "panic",
        Snoozed = "snoozed",
        Held = "held",
        Lost = "lost",
        Cancelled = "cancelled",
        Stale = "stale",
        Superseded = "superseded",
    }
}

states! {
    /// The states of a lane in which none of its jobs runs.
    enum LaneStop {
        Halted = "halted",
        Paused = "paused",
    }
}

/// The summary of a delivery, as shown in lists.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub(crate) struct DeliverySummary {
    pub(crate) id: Uuid,
    pub(crate) source: String,
    pub(crate) provider: String,
    pub(crate) tenant: Option<String>,
    /// The delivery's state: `dead`, `pending`, `done`, `conflict`, `filtered` or `unhandled`. If several apply, the
    /// first in this list is used.
    pub(crate) state: DeliveryState,
    /// Whether an unfinished job has had a failed attempt. `false` if the jobs are only waiting to start.
    pub(crate) retrying: bool,
    /// `halted` or `paused` if one of the delivery's jobs is in a lane with that state. The job does not run until the
    /// lane is resumed.
    pub(crate) stopped: Option<LaneStop>,
    /// Whether any of the delivery's jobs awaits approval.
    pub(crate) held: bool,
    pub(crate) received_at: Stamp,
    /// When the delivery was written to the database. This can be much later than `received_at` if the delivery was
    /// buffered in an intake log. Null for deliveries stored by an older release.
    pub(crate) recorded_at: Option<Stamp>,
    pub(crate) event_type: Option<String>,
    pub(crate) provider_id: Option<String>,
    pub(crate) ordering_key: Option<String>,
    pub(crate) version: Option<i64>,
    pub(crate) events: i32,
    /// The number of duplicates received for the delivery's events.
    pub(crate) copies: i64,
    pub(crate) body_size: i32,
    pub(crate) content_type: Option<String>,
    pub(crate) retention: String,
    /// The earlier delivery that had the same event id but a different body.
    pub(crate) conflict_with: Option<Uuid>,
    /// The delivery that had the same signed content under another id.
    pub(crate) repeats: Option<Uuid>,
    /// When an operator erased the delivery's content.
    pub(crate) erased_at: Option<Stamp>,
    /// When the delivery was restored from the archive.
    pub(crate) restored_at: Option<Stamp>,
    /// Whether the event's webhook never arrived, and hookgate fetched the event from its provider's API.
    #[serde(default)]
    pub(crate) fetched: bool,
    /// The start of the newest error of a job that is dead or retrying. A destination may have written it. A list has it
    /// only with `errors=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[sqlx(default)]
    pub(crate) error: Option<String>,
    /// The handler that had this error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[sqlx(default)]
    pub(crate) error_handler: Option<String>,
}

/// A delivery with all its details.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Delivery {
    #[serde(flatten)]
    pub(crate) summary: DeliverySummary,
    pub(crate) method: String,
    pub(crate) target: String,
    /// The path after the source's name and URL key. Null if there is none.
    pub(crate) path: Option<String>,
    /// The query without credentials. Null if nothing is left.
    pub(crate) query: Option<String>,
    /// The name of the token that a command was sent with.
    pub(crate) caller: Option<String>,
    /// The index (from 0) of the source's secret that verified the request.
    pub(crate) secret_index: i16,
    /// Whether duplicates of this delivery are detected. Detection needs an event id from the provider.
    pub(crate) deduplicated: bool,
    /// Whether the delivery is restored, and its guards have expired. It is then replayed only with `force`.
    #[serde(default)]
    pub(crate) unguarded: bool,
    pub(crate) headers: Vec<HeaderLine>,
    pub(crate) body: Body,
    pub(crate) jobs: Vec<Job>,
    pub(crate) attempts: Vec<Attempt>,
    pub(crate) answers: Vec<HandlerResponse>,
    pub(crate) received_again: Vec<Duplicate>,
    pub(crate) conflicts: Vec<Uuid>,
    /// Everything that happened to the delivery, oldest first.
    pub(crate) timeline: Vec<Moment>,
}

/// A request body's metadata and preview. The preview of a compressed body shows its decoded content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The size of the received body in bytes.
    pub(crate) size: usize,
    pub(crate) content_type: Option<String>,
    /// The hash of the bytes as received.
    pub(crate) sha256: String,
    /// The first 64 KB, decompressed if `Content-Encoding` says so.
    pub(crate) preview: String,
    /// The encoding of `preview`: `utf-8` or `base64`.
    pub(crate) encoding: String,
    /// Whether the body is longer than the preview.
    pub(crate) truncated: bool,
    /// Whether the body contains JSON from which ids, event types and keys can be read. Null for a body above 1 MB,
    /// also after decompression.
    pub(crate) parsed: Option<bool>,
}

/// A job: unfinished, dead or finished.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub(crate) struct Job {
    pub(crate) handler: String,
    pub(crate) event: i32,
    /// The run number: 0 for the original job, and higher for a rerun by a replay.
    pub(crate) run: i32,
    /// `ready`, `running`, `waiting`, `held` (waiting for approval), `dead`, `done`, `filtered` (the event did not meet
    /// the handler's conditions), `skipped` (by the forward's script), or the outcome of the job's last attempt.
    pub(crate) state: JobState,
    /// How many times the job has been attempted.
    pub(crate) attempt: i32,
    /// The number of failures, which counts against the retry limit.
    pub(crate) failures: i64,
    pub(crate) rescues: i64,
    pub(crate) due: Option<Stamp>,
    pub(crate) snoozed_until: Option<Stamp>,
    pub(crate) started_at: Option<Stamp>,
    pub(crate) ended_at: Option<Stamp>,
    pub(crate) worker: Option<Uuid>,
    pub(crate) lane: Option<String>,
    /// The id of the job's lane. It is set only while the job is unfinished.
    pub(crate) lane_id: Option<String>,
    /// The state of the job's lane, if `halted` or `paused`. Even a due job does not run until the lane is resumed.
    pub(crate) stopped: Option<LaneStop>,
    pub(crate) seq: Option<i64>,
    pub(crate) out_of_order: bool,
    /// Whether another job had the same event version, so that arrival order had to decide which is newer.
    pub(crate) ambiguous: bool,
    /// Why the job is dead.
    pub(crate) reason: Option<String>,
    /// The error message of the job's last attempt.
    pub(crate) error: Option<String>,
    /// For a `filtered` job of a single delivery: each test of the handler's present condition that the event fails, with
    /// the value that it found. A tenant's token does not get this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[sqlx(skip)]
    pub(crate) filtered_because: Vec<String>,
}

/// An execution of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
pub(crate) struct Attempt {
    pub(crate) handler: String,
    pub(crate) event: i32,
    pub(crate) run: i32,
    pub(crate) attempt: i32,
    pub(crate) outcome: AttemptOutcome,
    /// The HTTP status that a forward received.
    pub(crate) status: Option<i16>,
    pub(crate) error: Option<String>,
    /// The end of what a local command printed, and a script's `console`.
    pub(crate) output: Option<String>,
    /// Identifies the forward's script as it was then. `/deliveries/{id}/sent` shows its result.
    pub(crate) script: Option<Uuid>,
    pub(crate) started_at: Stamp,
    pub(crate) ended_at: Stamp,
    pub(crate) worker: Option<Uuid>,
    pub(crate) seq: Option<i64>,
    pub(crate) out_of_order: bool,
    pub(crate) ambiguous: bool,
}

/// The response that a handler gave to the request's sender. Operators see only the size of the body, not its content.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "Answer")]
pub(crate) struct HandlerResponse {
    pub(crate) handler: String,
    pub(crate) event: i32,
    pub(crate) status: i16,
    pub(crate) body_size: i32,
    pub(crate) answered_at: Stamp,
}

/// A record that a duplicate of one of the delivery's events was received.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "Copy")]
pub(crate) struct Duplicate {
    pub(crate) event: i32,
    pub(crate) received_at: Stamp,
    pub(crate) act: String,
    pub(crate) gateway: Option<Uuid>,
}

/// An event in the history of a delivery.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Moment {
    pub(crate) at: Stamp,
    #[serde(flatten)]
    pub(crate) what: Occurrence,
}

/// The kind of history entry. The fields `event`, `run` and `attempt` identify the job and attempt concerned.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "what", rename_all = "snake_case")]
pub(crate) enum Occurrence {
    /// The request arrived and was verified by the source's secret with this index.
    Received {
        source: String,
        secret_index: i16,
    },
    /// The request was written to the database, after the intake log had buffered it on disk.
    Recorded,
    /// The sender sent the event again. `act` is the effect on its jobs: `noted` (none), `requeued` (a dead job was
    /// queued again) or `hastened` (a waiting job can run now).
    ReceivedAgain {
        event: i32,
        act: String,
    },
    /// An operator ran finished handlers again.
    Replayed {
        run: i32,
        by: String,
        handlers: Vec<String>,
        forced: bool,
    },
    AttemptStarted {
        handler: String,
        event: i32,
        run: i32,
        attempt: i32,
    },
    /// An attempt ended. `status` and `error` describe the destination's response or the handler's error.
    AttemptEnded {
        handler: String,
        event: i32,
        run: i32,
        attempt: i32,
        outcome: AttemptOutcome,
        status: Option<i16>,
        error: Option<String>,
    },
    /// The job is waiting for approval.
    Held {
        handler: String,
        event: i32,
        run: i32,
    },
    /// A person approved or rejected the held job, or the hold expired.
    Decided {
        handler: String,
        event: i32,
        run: i32,
        decision: String,
        by: Option<String>,
        reason: Option<String>,
    },
    /// The handler produced a response for the webhook's sender, and the response was stored.
    Answered {
        handler: String,
        event: i32,
        status: i16,
    },
    /// An operator erased the content.
    Erased,
    /// The job was marked dead and will not be retried.
    Dead {
        handler: String,
        event: i32,
        run: i32,
        reason: String,
    },
    /// A kind that only a newer gateway knows.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}
