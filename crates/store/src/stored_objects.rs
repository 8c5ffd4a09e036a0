//! Reads which objects the events of a stored request are about, for jobs that are created after the request arrived.
//!
//! A process may not have the request's source in its configuration. So this uses the provider's rules, and the keys
//! and versions that the source's own options found on arrival.

use std::collections::HashMap;

use hookgate_base::sealing::DataKeys;
use hookgate_providers::{Placed, Provider, find};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::event_record::EventRecord;
use crate::object::EventObject;
use crate::registry::RequestParts;
use crate::sql::config::registry::Routing;
use crate::sql::ordering::objects::{self, SourceOrdering};
use crate::sql::record::NewJob;
use crate::sql::requests::deliveries::{self, Stored};
use crate::sql::requests::request_events::{self, RequestEvent};
use crate::sql::retention::partitions::CLASSES;

/// How many small requests are in memory at once.
pub const MAX_LOADED: usize = 64;
/// A larger request is loaded alone.
const MAX_SMALL_BYTES: i32 = 256 * 1024;

/// Loads up to [`MAX_LOADED`] requests with one statement, as far as they are small.
pub struct Requests(HashMap<Uuid, deliveries::PayloadRow>);

impl Requests {
    pub async fn load(conn: &mut PgConnection, ids: &[Uuid]) -> sqlx::Result<Self> {
        deliveries::small_by_id(conn, ids, &CLASSES, MAX_SMALL_BYTES)
            .await
            .map(Self)
    }

    /// Returns `None` if the request is missing or erased, or can't be decrypted. That must not fail the caller's other
    /// jobs, and the job's attempt reports the error.
    pub async fn get(
        &self,
        conn: &mut PgConnection,
        keys: &DataKeys,
        id: Uuid,
    ) -> sqlx::Result<Option<Stored>> {
        let stored = match self.0.get(&id).and_then(|row| row.open(keys)) {
            Some(stored) => Some(stored),
            None => match deliveries::load(conn, keys, id, None).await {
                Err(error @ (sqlx::Error::Database(_) | sqlx::Error::Io(_))) => return Err(error),
                loaded => loaded.unwrap_or_default(),
            },
        };
        Ok(stored.filter(|stored| !(stored.headers.is_empty() && stored.body.is_empty())))
    }
}

/// Reads each source's options once.
#[derive(Default)]
pub struct Sources(HashMap<String, SourceOrdering>);

impl Sources {
    pub async fn ordering(
        &mut self,
        conn: &mut PgConnection,
        source: &str,
    ) -> sqlx::Result<SourceOrdering> {
        if let Some(known) = self.0.get(source) {
            return Ok(*known);
        }
        let ordering = objects::source_ordering(conn, source).await?;
        self.0.insert(source.to_owned(), ordering);
        Ok(ordering)
    }
}

/// Calls [`NewJob::order_by_record`] for each of these jobs, whose handlers have `order = "object"` and this routing.
pub async fn order_jobs(
    conn: &mut PgConnection,
    keys: &DataKeys,
    mut jobs: Vec<(&mut NewJob, &Routing)>,
) -> sqlx::Result<()> {
    jobs.sort_by_key(|(job, _)| (job.delivery, job.subscription));
    let mut groups: Vec<_> = jobs
        .chunk_by_mut(|(a, _), (b, _)| (a.delivery, a.subscription) == (b.delivery, b.subscription))
        .collect();
    let mut sources = Sources::default();

    for chunk in groups.chunks_mut(MAX_LOADED) {
        let ids: Vec<Uuid> = chunk.iter().map(|jobs| jobs[0].0.delivery).collect();
        let requests = Requests::load(conn, &ids).await?;

        for (id, jobs) in ids.into_iter().zip(chunk) {
            let stored = requests.get(conn, keys, id).await?;
            // No real event may wait behind a test event.
            let Some(stored) = stored.filter(|stored| !stored.is_test()) else {
                for (job, _) in jobs.iter_mut() {
                    let unknown = (EventObject::new(None), EventRecord::UNKNOWN);
                    job.order_by_record(unknown, &Placed::default(), false);
                }
                continue;
            };

            let source = sources.ordering(conn, &stored.source).await?;
            order_jobs_of_request(jobs, &stored, source);
        }
    }
    Ok(())
}

/// All of `jobs` have the same subscription.
fn order_jobs_of_request(
    jobs: &mut [(&mut NewJob, &Routing)],
    stored: &Stored,
    source: SourceOrdering,
) {
    let events: Vec<_> = jobs
        .iter()
        .map(|(job, _)| event(stored, job.event))
        .collect();
    let request = RequestParts::from_stored(stored);
    let objects = read(stored, request, &events, source, jobs[0].1);

    for (((job, routing), event), found) in jobs.iter_mut().zip(&events).zip(objects) {
        let version = source.comparable(&stored.provider, event.version);
        let object = found.object.with_event_version(version);
        job.order_by_record((object, found.record), &found.own, routing.respond);
    }
}

/// Returns the event with this index, whether or not the request is a batch.
pub fn event(stored: &Stored, index: i32) -> RequestEvent {
    match request_events::nth(stored.batch.as_ref(), index) {
        Some(event) => event.clone(),
        None => RequestEvent {
            key: stored.ordering_key.clone(),
            version: stored.version,
            ..RequestEvent::default()
        },
    }
}

/// What decides a stored event's place in the order.
pub struct Found {
    pub object: EventObject,
    pub record: EventRecord,
    /// What the handler's own `ordering_key` and `version` find in the event.
    pub own: Placed,
}

/// Reads each of the events, which are in `request`. That is `stored` or a rewritten form of it.
pub fn read(
    stored: &Stored,
    request: RequestParts<'_>,
    events: &[RequestEvent],
    source: SourceOrdering,
    routing: &Routing,
) -> Vec<Found> {
    let pointers: Vec<_> = events.iter().map(|it| it.pointer.as_deref()).collect();
    let provider = find(&stored.provider);
    let with_objects = provider.filter(|provider| !provider.takes_commands());
    let by_rules =
        with_objects.map(|provider| request.read(|request| provider.events_at(request, &pointers)));
    let mut by_rules = by_rules.into_iter().flatten();

    let placement = routing.ordering_locations().filter(|_| !stored.is_test());
    let placements: Vec<_> = placement.iter().collect();
    let provider = provider.unwrap_or(&Provider::DEFAULT);
    let mut placed = request
        .extract(provider, &pointers, &placements)
        .into_iter()
        .flatten();

    let mut found = Vec::with_capacity(events.len());
    for event in events {
        let key = event.key.as_deref();
        let mut object = EventObject::from_ordering_key(key.is_some());
        let mut record = EventRecord::UNKNOWN;
        if let Some(read) = by_rules.next() {
            record = read.as_ref().map_or(record, EventRecord::new);
            let defined = read.and_then(|event| event.object);
            if source.sets_key {
                object.version = defined
                    .zip(key)
                    .and_then(|(defined, key)| defined.version_under(key));
                record.key = None;
            } else {
                object = EventObject::new(defined.as_deref());
            }
        }

        if source.sets_version {
            object.version = event.version;
            record.version = event.version;
        }
        let own = placed.next().unwrap_or_default();
        found.push(Found {
            object,
            record,
            own,
        });
    }
    found
}
