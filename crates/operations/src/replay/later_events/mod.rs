//! Finds the *later events* of a replay: newer events about the same objects, which the handler has already processed.
//! Unless they run again, the replay leaves those objects in an old state.
//!
//! With `order = "latest"`, only an object's newest event is needed, and its watermark names that. Otherwise the
//! deliveries with the same ordering key are searched, and their objects are read from the stored requests.
//!
//! `queue.rs` runs them for a bulk replay, and `preview.rs` lists them for its plan. `count.rs` reports them for the replay
//! of one delivery. All three use [`Finder::find`].

mod count;
mod objects;
mod preview;
mod queue;
mod sql;

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use hookgate_base::sealing::DataKeys;
use hookgate_store::object::ObjectKey;
use hookgate_store::sql::admin::replays::WorkState;
use hookgate_store::sql::config::registry::SubscriptionRow;
use hookgate_store::sql::retention::partitions::stamped_at;
use hookgate_store::sql::system::session;
use sqlx::PgConnection;
use uuid::Uuid;

use super::api::ReplayRequest;
use super::{Part, ReplayError};
pub(super) use count::count;
use objects::{ObjectId, ObjectReader};
pub(crate) use preview::preview;
pub(super) use queue::{LaterJob, queue, to_run};

/// The time limit for counting later events that the replay does not run. Counting them must not make it fail.
pub(crate) const OPTIONAL_COUNT_TIMEOUT: Duration = Duration::from_secs(3);

/// One handler's job for an event, or for several events of a delivery.
#[derive(Debug, Clone, sqlx::FromRow)]
pub(crate) struct Job {
    pub(crate) delivery: Uuid,
    event: i32,
    subscription: i32,
    elements: Option<Vec<i32>>,
    /// The job's position in its lane, if it had one.
    seq: Option<i64>,
    /// Whether a newer event ran instead.
    #[sqlx(skip)]
    is_superseded: bool,
}

impl Job {
    fn of_part(part: &Part<'_>) -> Self {
        Self {
            delivery: part.job.delivery,
            event: part.job.event,
            subscription: part.job.subscription,
            elements: part.job.elements.clone(),
            seq: part.existing.and_then(|existing| existing.seq),
            is_superseded: part
                .existing
                .is_some_and(|existing| existing.state == WorkState::Superseded),
        }
    }

    pub(crate) fn key(&self) -> (Uuid, i32, i32) {
        (self.delivery, self.event, self.subscription)
    }

    /// The position that the job has or would get in a lane. Positions are times of arrival, in microseconds.
    fn position(&self) -> i64 {
        let arrival = stamped_at(self.delivery).unwrap_or_default();
        self.seq
            .unwrap_or(arrival.timestamp_micros() + i64::from(self.event))
    }
}

/// A job with the version of the state that it has for one object.
#[derive(Debug, Clone)]
struct Event {
    job: Job,
    version: Version,
}

/// The version of a part of a record, or of a whole object. Only those of the same part can be compared.
#[derive(Debug, Clone, Copy)]
struct Version {
    part: ObjectKey,
    number: Option<i64>,
}

impl Event {
    fn is_later_than(&self, other: &Self) -> bool {
        if self.job.key() == other.job.key() {
            return false;
        }
        let versions = self.version.number.zip(other.version.number);
        match versions.filter(|_| self.version.part == other.version.part) {
            Some((own, others)) if own != others => own > others,
            // It lost the tie when it was first queued.
            Some(_) if other.job.is_superseded => true,
            _ => (self.job.position(), self.job.key()) > (other.job.position(), other.job.key()),
        }
    }
}

/// Events by their object.
type ByObject = BTreeMap<ObjectId, Vec<Event>>;

/// A later event, and where it goes in its lane if it runs again.
#[derive(Debug)]
pub(crate) struct LaterEvent {
    pub(crate) object: ObjectId,
    pub(crate) job: Job,
    /// Whether its handler has `order = "latest"`.
    pub(crate) is_latest: bool,
    seq: i64,
}

impl LaterEvent {
    /// Whether it runs after the older events anyway, if the replay selects it too.
    pub(crate) fn is_in_order(&self) -> bool {
        self.seq == self.job.position()
    }
}

/// Finds later events, and remembers the objects that it has read.
pub(crate) struct Finder<'a> {
    reader: ObjectReader<'a>,
}

impl<'a> Finder<'a> {
    pub(crate) fn new(keys: &'a DataKeys, deadline: Option<Instant>) -> Self {
        Self {
            reader: ObjectReader::new(keys, deadline),
        }
    }

    /// Returns the later events of the `parts` that run, with those of each object in order.
    async fn find(
        &mut self,
        conn: &mut PgConnection,
        parts: &[&Part<'_>],
        request: &ReplayRequest,
    ) -> Result<Vec<LaterEvent>, ReplayError> {
        let mut by_subscription: BTreeMap<i32, (&SubscriptionRow, Vec<Job>)> = BTreeMap::new();
        for part in parts {
            // With `latest`, a job that has never finished is compared with its watermark when it is claimed.
            if part.is_latest() && !part.repeats(request) {
                continue;
            }
            let (_, jobs) = by_subscription
                .entry(part.subscription.id)
                .or_insert((part.subscription, Vec::new()));
            jobs.push(Job::of_part(part));
        }

        let mut found = Vec::new();
        for (subscription, jobs) in by_subscription.into_values() {
            let mut replayed = self.reader.by_object(conn, subscription, jobs).await?;
            if subscription.ordering == "latest" {
                found.extend(self.by_watermark(conn, subscription, &mut replayed).await?);
            }
            found.extend(self.by_search(conn, subscription, &replayed).await?);
        }
        Ok(found)
    }

    /// Like [`Self::find`], but without the events that the `parts` themselves repeat in order. `tx` is the replay's
    /// transaction, whose planner settings are restored.
    async fn find_left_out(
        &mut self,
        tx: &mut PgConnection,
        parts: &[&Part<'_>],
        request: &ReplayRequest,
    ) -> Result<Vec<LaterEvent>, ReplayError> {
        if parts.is_empty() {
            return Ok(Vec::new());
        }

        session::plan_by_cost(tx).await?;
        let found = self.find(tx, parts, request).await;
        // After a timeout, the replay may continue. After any other error, it is rolled back.
        if matches!(found, Ok(_) | Err(ReplayError::Timeout)) {
            session::plan_by_index(tx).await?;
        }

        let repeated: HashSet<_> = parts
            .iter()
            .filter(|part| part.repeats(request))
            .map(|part| (part.job.delivery, part.job.event, part.job.subscription))
            .collect();
        let mut events = found?;
        events.retain(|later| !(later.is_in_order() && repeated.contains(&later.job.key())));
        Ok(events)
    }

    /// Finds the newest event of each object that has a watermark, and removes those objects from `replayed`.
    async fn by_watermark(
        &mut self,
        conn: &mut PgConnection,
        subscription: &SubscriptionRow,
        replayed: &mut ByObject,
    ) -> Result<Vec<LaterEvent>, ReplayError> {
        let objects: Vec<ObjectId> = replayed.keys().copied().collect();
        let jobs = sql::watermarks(conn, subscription.id, &objects).await?;

        let mut found = Vec::new();
        for (object, mut newest) in self.reader.by_object(conn, subscription, jobs).await? {
            let (Some(newest), Some(older)) = (newest.pop(), replayed.remove(&object)) else {
                continue;
            };
            if older.iter().any(|older| newest.is_later_than(older)) {
                // The job keeps the watermark's position. `select_next` runs replays of older events first.
                found.push(LaterEvent {
                    object,
                    seq: newest.job.position(),
                    job: newest.job,
                    is_latest: true,
                });
            }
        }
        Ok(found)
    }

    /// Finds later events among the deliveries that share an ordering key with the replayed ones.
    async fn by_search(
        &mut self,
        conn: &mut PgConnection,
        subscription: &SubscriptionRow,
        replayed: &ByObject,
    ) -> Result<Vec<LaterEvent>, ReplayError> {
        if replayed.is_empty() {
            return Ok(Vec::new());
        }
        let deliveries: HashSet<Uuid> = replayed
            .values()
            .flatten()
            .map(|event| event.job.delivery)
            .collect();
        let mut search = sql::Search::new(conn, subscription, Vec::from_iter(deliveries)).await?;
        let mut jobs = Vec::new();
        while let Some(more) = search.next(conn).await? {
            self.reader.check_deadline()?;
            jobs.extend(more);
        }

        let is_latest = subscription.ordering == "latest";
        let mut found = Vec::new();
        for (object, succeeded) in self.reader.by_object(conn, subscription, jobs).await? {
            let Some(older) = replayed.get(&object) else {
                continue;
            };
            let mut later = in_order(succeeded, older);
            if is_latest {
                later.drain(..later.len().saturating_sub(1));
            }
            found.extend(later.into_iter().map(|(job, seq)| LaterEvent {
                object,
                job,
                is_latest,
                seq,
            }));
        }
        Ok(found)
    }
}

/// Sorts those of an object's `succeeded` events that are later than a `replayed` one. Each comes with its own position,
/// unless an older event has a higher one. It then shares that, and its higher run number puts it second.
fn in_order(mut succeeded: Vec<Event>, replayed: &[Event]) -> Vec<(Job, i64)> {
    let part = succeeded.first().map(|event| event.version.part);
    let has_versions = succeeded
        .iter()
        .all(|event| event.version.number.is_some() && Some(event.version.part) == part);
    succeeded.sort_by_key(|event| {
        let version = event.version.number.filter(|_| has_versions);
        (version, event.job.position(), event.job.key())
    });

    let mut later = Vec::new();
    let mut seq = i64::MIN;
    for event in succeeded {
        let older = replayed.iter().filter(|older| event.is_later_than(older));
        if let Some(last) = older.map(|older| older.job.position()).max() {
            seq = seq.max(last).max(event.job.position());
            later.push((event.job, seq));
        }
    }
    later
}
