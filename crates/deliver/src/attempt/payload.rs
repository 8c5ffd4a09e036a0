//! Provides the payload of a started job.
//!
//! A small payload comes with the statement that started the job, and only has to be decrypted. Any other is read from
//! the database when its job runs (`payload/load.rs`), once there is memory for it (`payload/memory.rs`).
//!
//! Of a lane's claimed jobs, only the first comes with its payload. If the jobs are slow, most would not start within
//! `worker.lane_turn`.

mod load;
mod memory;

use hookgate_base::unpack::Packed;
use hookgate_store::outage;
use hookgate_store::sql::claim::PayloadBudget;
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::requests::deliveries::Stored;
use tokio::sync::OwnedSemaphorePermit;

use crate::Worker;
use crate::handler::{Handler, HandlerError};
pub(crate) use load::{preserve_downstream_key, retry_delay};
pub(crate) use memory::{Memory, Reserved};

/// The largest payload that counts as small, in bytes.
pub(crate) const MAX_SMALL_PAYLOAD_BYTES: usize = 32 * 1024;
/// The memory for the small payloads of all claims together, in bytes. It has room for a full prefetch of 1,000 claims.
/// Otherwise a busy worker would read its larger payloads one by one, and fall further behind.
const SMALL_PAYLOAD_BUDGET: usize = 32 * 1024 * 1024;
/// How many claims can be made at once before some small payloads have to be read one by one.
pub(crate) const MAX_CLAIMS_WITH_PAYLOAD: usize = SMALL_PAYLOAD_BUDGET / MAX_SMALL_PAYLOAD_BYTES;

/// The stored request to pass to a job's handler, or the error with which the attempt ends if the request is gone or
/// damaged.
pub(crate) type Payload = Result<Stored, HandlerError>;

/// A payload, and the memory that is reserved for it if it is large.
type Loaded = (Payload, Option<OwnedSemaphorePermit>);

/// The memory for the payloads that come with the statement which starts their jobs. All of the worker's claims share
/// it, so more claims mean a lower limit for each. Claims in a batch don't count, because they have reserved memory.
pub(crate) fn budget(worker: &Worker) -> PayloadBudget {
    let claims = worker
        .running
        .len()
        .saturating_sub(worker.memory.claims_in_batches());
    PayloadBudget {
        total_bytes: SMALL_PAYLOAD_BUDGET as i32,
        max_bytes_each: MAX_SMALL_PAYLOAD_BYTES as i32,
        claims: claims as i32,
    }
}

/// The size of the largest payload that fits the [`budget`], if the caller is about to add `new_claims`.
pub(crate) fn size_limit(worker: &Worker, new_claims: usize) -> i32 {
    budget(worker).largest(new_claims)
}

/// The job's payload, with memory for all that `handler` makes of it. `small` was read when the job was started.
pub(crate) async fn open_or_load(
    worker: &Worker,
    job: &Job,
    handler: &Handler,
    small: Option<Stored>,
) -> sqlx::Result<Loaded> {
    let (payload, memory) = load_if_missing(worker, job, small, 0).await?;
    if is_body_parsed(&payload, handler) && packed(&payload).is_some() {
        Box::pin(reserve_for_unpacking(worker, job, payload, memory)).await
    } else {
        Ok((payload, memory))
    }
}

/// Whether the attempt looks into the body. A plain forward only passes it on.
fn is_body_parsed(payload: &Payload, handler: &Handler) -> bool {
    let has_several_events = payload.as_ref().is_ok_and(|stored| stored.batch.is_some());
    has_several_events
        || handler.runner.reads_body()
        || handler.placement.is_some()
        || !handler.when_changed.is_empty()
}

/// The body, if the sender has compressed it.
pub(crate) fn packed(payload: &Payload) -> Option<Packed<'_>> {
    let stored = payload.as_ref().ok()?;
    Packed::from_stored(&stored.headers, &stored.body)
}

/// Reserves memory for a compressed payload together with its unpacked body, unless that body is small.
async fn reserve_for_unpacking(
    worker: &Worker,
    job: &Job,
    payload: Payload,
    memory: Option<OwnedSemaphorePermit>,
) -> sqlx::Result<Loaded> {
    let unpacked_bytes = match packed(&payload) {
        Some(packed) => worker.memory.unpacked_size(packed).await,
        None => 0,
    };
    if unpacked_bytes <= MAX_SMALL_PAYLOAD_BYTES {
        return Ok((payload, memory));
    }
    if memory.is_none() {
        let memory = worker
            .memory
            .reserve(MAX_SMALL_PAYLOAD_BYTES + unpacked_bytes)
            .await;
        return Ok((payload, memory));
    }

    // Waiting for more memory while holding some could deadlock. So free the payload, and read it again.
    drop((payload, memory));
    load_if_missing(worker, job, None, unpacked_bytes).await
}

/// Returns the `small` payload. Without one, reads the payload from the database, and reserves memory for it and for
/// `extra_bytes`.
async fn load_if_missing(
    worker: &Worker,
    job: &Job,
    small: Option<Stored>,
    extra_bytes: usize,
) -> sqlx::Result<Loaded> {
    // The job's downstream key is derived from its event's origin, unless an old release made the first attempt with
    // another kind of key. Finding that out costs a query.
    let is_first_attempt = job.attempt == 1 && job.run == 0;
    let may_have_old_key = !is_first_attempt && !job.began_by_origin;

    let small = match small {
        Some(stored) if !may_have_old_key || stored.origins.is_none() => {
            return Ok((Ok(stored), None));
        }
        small => small,
    };

    let loaded = Box::pin(async {
        let (mut payload, memory) = match small {
            Some(stored) => (Ok(stored), None),
            None => load::load(worker, job, extra_bytes).await?,
        };
        if may_have_old_key && let Ok(stored) = &mut payload {
            preserve_downstream_key(worker, job, stored).await?;
        }
        Ok((payload, memory))
    })
    .await;
    outage::record_result("payload", &loaded);
    loaded
}
