//! Reads objects from stored requests, for the jobs and marks of claimed lanes that have none yet.

use hookgate_base::sealing::DataKeys;
use hookgate_providers::{Placed, find};
use hookgate_store::object::{EventObject, ObjectKey};
use hookgate_store::registry::RequestParts;
use hookgate_store::sql::deliveries::{self, Stored};
use hookgate_store::sql::objects::{self, Read, Unread};
use hookgate_store::sql::{LaneKey, request_events};
use sqlx::PgConnection;
use uuid::Uuid;

/// How many jobs one claim reads, so that a backlog does not make it time out.
const MAX_JOBS: usize = 256;
/// How many small requests are in memory at once.
const MAX_LOADED: usize = 64;
/// A larger request is loaded alone.
const MAX_SMALL_BYTES: i32 = 256 * 1024;

/// Assigns objects in these lanes. Returns the lanes that have more jobs to read, which must wait for another claim.
pub(super) async fn assign(tx: &mut PgConnection, keys: &DataKeys, lanes: &[LaneKey]) -> sqlx::Result<Vec<LaneKey>> {
    if lanes.is_empty() {
        return Ok(Vec::new());
    }

    let marks = objects::unread_marks(tx, lanes).await?;
    for mark in read_all(tx, keys, &marks).await? {
        objects::assign_mark(tx, &mark).await?;
    }

    let mut jobs = objects::unread_jobs(tx, lanes, MAX_JOBS as i64 + 1).await?;
    let left = jobs.split_off(jobs.len().min(MAX_JOBS));
    let read = read_all(tx, keys, &jobs).await?;
    objects::assign_jobs(tx, &read).await?;

    let mut unfinished: Vec<LaneKey> = left.iter().map(|job| job.lane).collect();
    unfinished.dedup();
    Ok(unfinished)
}

async fn read_all(tx: &mut PgConnection, keys: &DataKeys, all: &[Unread]) -> sqlx::Result<Vec<Read>> {
    let mut read = Vec::with_capacity(all.len());
    for chunk in all.chunks(MAX_LOADED) {
        let ids: Vec<Uuid> = chunk.iter().map(|unread| unread.job.delivery).collect();
        let small = deliveries::small_by_id(tx, &ids, &["short", "standard", "long"], MAX_SMALL_BYTES).await?;

        for unread in chunk {
            let stored = match small.get(&unread.job.delivery).and_then(|row| row.open(keys)) {
                Some(stored) => Some(stored),
                None => load(tx, keys, unread.job.delivery).await?,
            };
            let is_erased = |stored: &Stored| stored.headers.is_empty() && stored.body.is_empty();
            let found = stored.filter(|stored| !is_erased(stored)).map(|stored| object_and_version(unread, &stored));
            let version = match found {
                Some((_, version)) => version,
                None if unread.routing.version.is_empty() => comparable(unread, unread.version),
                None => unread.version,
            };
            read.push(Read { lane: unread.lane, job: unread.job, object: found.map(|(object, _)| object), version });
        }
    }
    Ok(read)
}

/// A request that can't be decrypted must not fail the claim, which has other lanes too. Its attempt reports the error.
async fn load(tx: &mut PgConnection, keys: &DataKeys, id: Uuid) -> sqlx::Result<Option<Stored>> {
    match deliveries::load(tx, keys, id, None).await {
        Err(error @ (sqlx::Error::Database(_) | sqlx::Error::Io(_))) => Err(error),
        loaded => Ok(loaded.unwrap_or_default()),
    }
}

/// What the job would have got if its request arrived now.
fn object_and_version(unread: &Unread, stored: &Stored) -> (ObjectKey, Option<i64>) {
    let (pointer, key, event_version) = match request_events::nth(stored.batch.as_ref(), unread.job.event) {
        Some(event) => (event.pointer.as_deref(), event.key.as_deref(), event.version),
        None => (None, stored.ordering_key.as_deref(), stored.version),
    };
    let request = RequestParts::of(stored);

    let mut object = EventObject::of_ordering_key(key.is_some());
    if let Some(provider) = find(&stored.provider).filter(|provider| !provider.takes_commands()) {
        let defined = request.object(provider, pointer);
        if unread.source_sets_key {
            object.version = defined.zip(key).and_then(|(defined, key)| defined.version_under(key));
        } else {
            object = EventObject::of(defined.as_ref());
        }
    }
    if unread.source_sets_version {
        object.version = event_version;
    }

    let own = match unread.routing.placement() {
        Some(placement) if !stored.is_test() => request.place_one(&stored.provider, pointer, &placement),
        _ => Placed::default(),
    };
    object.for_job(&own, comparable(unread, event_version), unread.is_latest)
}

/// Converts a version that the source has read to its provider's one unit.
fn comparable(unread: &Unread, version: Option<i64>) -> Option<i64> {
    match find(&unread.provider) {
        Some(provider) if !unread.source_sets_version => version.map(|version| provider.comparable_version(version)),
        _ => version,
    }
}
