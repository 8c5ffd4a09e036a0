//! Works out which *object* (such as one invoice) an event describes, where that was not stored when it arrived.
//!
//! Lanes that compare versions do so for each object, and keep a watermark with the newest version handled. Jobs
//! from replays, restores and earlier releases have no object yet (they are *unread*), nor do jobs with several objects.
//!
//! The claim transaction parses their stored requests here, before it chooses the lane's next job.

use hookgate_base::sealing::DataKeys;
use hookgate_providers::find;
use hookgate_store::hashes::{lane, storable_key};
use hookgate_store::object::{ObjectKey, UNKNOWN};
use hookgate_store::registry::RequestParts;
use hookgate_store::sql::LaneKey;
use hookgate_store::sql::ordering::objects::{self, ExtractedObject, Unread};
use hookgate_store::sql::requests::deliveries::Stored;
use hookgate_store::sql::requests::request_events::RequestEvent;
use hookgate_store::stored_objects::{self, Found, MAX_LOADED, Requests};
use hookgate_store::tenant;
use sqlx::PgConnection;
use uuid::Uuid;

/// How many jobs one claim reads, so that a backlog does not make it time out.
const MAX_JOBS: usize = 256;

/// Assigns objects in these lanes. Returns the lanes that have more jobs to read, which must wait for another claim.
pub(super) async fn assign(
    tx: &mut PgConnection,
    keys: &DataKeys,
    lanes: &[LaneKey],
) -> sqlx::Result<Vec<LaneKey>> {
    if lanes.is_empty() {
        return Ok(Vec::new());
    }

    let mut jobs = objects::unread_jobs(tx, lanes, MAX_JOBS as i64 + 1).await?;
    let left = jobs.split_off(jobs.len().min(MAX_JOBS));
    let read = read_all(tx, keys, &jobs).await?;
    objects::assign_jobs(tx, &read).await?;
    objects::record_bundled(tx, &read).await?;

    let mut unfinished: Vec<LaneKey> = left.iter().map(|job| job.lane).collect();
    unfinished.dedup();
    Ok(unfinished)
}

/// Extracts the object and version of each job from its stored request.
pub(crate) async fn read_all(
    tx: &mut PgConnection,
    keys: &DataKeys,
    all: &[Unread],
) -> sqlx::Result<Vec<ExtractedObject>> {
    let mut read = Vec::with_capacity(all.len());
    for chunk in all.chunks(MAX_LOADED) {
        let ids: Vec<Uuid> = chunk.iter().map(|unread| unread.job.delivery).collect();
        let requests = Requests::load(tx, &ids).await?;
        for unread in chunk {
            read.push(match requests.get(tx, keys, unread.job.delivery).await? {
                Some(stored) => read_job(unread, &stored),
                None => without_request(unread),
            });
        }
    }
    Ok(read)
}

/// Returns the result for a job whose request is missing, erased or unreadable, so that no object can be extracted.
fn without_request(unread: &Unread) -> ExtractedObject {
    let version = if unread.routing.version.is_empty() {
        comparable(unread, unread.version)
    } else {
        unread.version
    };
    ExtractedObject {
        lane: unread.lane,
        job: unread.job,
        object: None,
        version,
        bundled: Vec::new(),
    }
}

/// Extracts a job's object and version from its request. If the job describes several objects, `bundled` lists the lane
/// and version of each known one.
fn read_job(unread: &Unread, stored: &Stored) -> ExtractedObject {
    let request = RequestParts::from_stored(stored);
    let events = events_of(unread, stored);
    let parts = states_of_parts(unread, stored, &events);
    let is_compound = parts.is_some();
    let states = parts.unwrap_or_else(|| states_of(unread, stored, request, &events));

    // A test event must not affect the lanes of real ones.
    let is_bundle = (is_compound || states.len() > 1) && !stored.is_test();
    let known = states
        .iter()
        .filter(|state| is_bundle && state.object != UNKNOWN);
    let bundled = known.map(|state| (state.lane, state.version)).collect();

    let (object, version) = match states.first() {
        Some(first) if !is_compound => (first.object, first.version),
        Some(first) if first.lane == unread.lane => (UNKNOWN, first.version),
        _ => (UNKNOWN, unread.version),
    };
    ExtractedObject {
        lane: unread.lane,
        job: unread.job,
        object: Some(object),
        version,
        bundled,
    }
}

/// The job's events. A sorted lane needs only the first.
fn events_of(unread: &Unread, stored: &Stored) -> Vec<RequestEvent> {
    let first = [unread.job.event];
    let indexes = unread
        .elements
        .as_deref()
        .filter(|_| unread.is_latest)
        .unwrap_or(&first);
    let event = |index: &i32| stored_objects::event(stored, *index);
    indexes.iter().map(event).collect()
}

/// What an event's job would get if the event arrived now, and alone.
struct State {
    lane: LaneKey,
    object: ObjectKey,
    version: Option<i64>,
}

/// The states within compound events. Returns `None` if there is no such event, or if the lane replaces none.
fn states_of_parts(
    unread: &Unread,
    stored: &Stored,
    events: &[RequestEvent],
) -> Option<Vec<State>> {
    let provider = find(&stored.provider).filter(|_| unread.is_latest)?;
    let first = events.first()?;
    let received = RequestParts::from_stored(stored);
    let body =
        received.read(|request| provider.split_compound_events(request, &pointers(events)))?;
    let split = RequestParts {
        body: body.as_bytes(),
        ..received
    };

    // A worker does not know the source's own locations, only the values that were found there on arrival.
    let mut parts = Vec::new();
    for part in split.read(|request| provider.claimed_events(request)) {
        let key = if unread.source.sets_key {
            first.key.clone()
        } else {
            part.ordering_key
        };
        let version = if unread.source.sets_version {
            first.version
        } else {
            part.version
        };
        parts.push(RequestEvent {
            key,
            version,
            pointer: part.pointer,
            ..RequestEvent::default()
        });
    }
    Some(states_of(unread, stored, split, &parts))
}

/// Computes the lane, object and version of each event. It starts with the provider's definition, and then applies the
/// source's and the handler's own ordering key and version, where they are configured.
fn states_of(
    unread: &Unread,
    stored: &Stored,
    request: RequestParts<'_>,
    events: &[RequestEvent],
) -> Vec<State> {
    let objects = stored_objects::read(stored, request, events, unread.source, &unread.routing);
    let mut states = Vec::with_capacity(events.len());
    for (event, Found { object, own, .. }) in events.iter().zip(objects) {
        let (object, version) =
            object.for_job(&own, comparable(unread, event.version), unread.is_latest);
        let key = own
            .ordering_key
            .as_deref()
            .map(storable_key)
            .or_else(|| event.key.clone());
        let (lane_of_key, _) = lane(unread.job.subscription, key.as_deref());
        states.push(State {
            lane: tenant::lane(lane_of_key, unread.tenant_key),
            object,
            version,
        });
    }
    states
}

fn pointers(events: &[RequestEvent]) -> Vec<Option<&str>> {
    events
        .iter()
        .map(|event| event.pointer.as_deref())
        .collect()
}

fn comparable(unread: &Unread, version: Option<i64>) -> Option<i64> {
    unread.source.comparable(&unread.provider, version)
}
