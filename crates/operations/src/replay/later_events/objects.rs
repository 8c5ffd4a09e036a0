//! Groups finished jobs by the object that their events are about, with the versions that a worker would compare. With the
//! default order, a record and all its parts count as one object.

use std::collections::HashMap;
use std::time::Instant;

use hookgate_base::sealing::DataKeys;
use hookgate_store::hashes::{lane, record_lane, storable_key};
use hookgate_store::object::{ObjectKey, UNKNOWN, WHOLE_LANE};
use hookgate_store::registry::RequestParts;
use hookgate_store::sql::LaneKey;
use hookgate_store::sql::config::registry::SubscriptionRow;
use hookgate_store::sql::ordering::objects::SourceOrdering;
use hookgate_store::sql::requests::deliveries::{self, Stored};
use hookgate_store::sql::requests::tenants;
use hookgate_store::stored_objects::{self, Found, MAX_LOADED, Requests, Sources};
use hookgate_store::tenant::{self, TenantKey};
use sqlx::PgConnection;
use uuid::Uuid;

use super::{ByObject, Event, Job, Version};
use crate::replay::ReplayError;

/// Identifies an object for one subscription, whatever its order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ObjectId {
    /// The record's lane, or else the lane that the object has with `order = "latest"`.
    pub(super) lane: LaneKey,
    pub(super) key: ObjectKey,
}

/// The object and the version of each event of a request. An event without an object has `None`.
type Objects = Vec<Option<(ObjectId, Version)>>;

pub(super) struct ObjectReader<'a> {
    keys: &'a DataKeys,
    deadline: Option<Instant>,
    /// What has been read, by subscription and delivery.
    read: HashMap<(i32, Uuid), Objects>,
}

impl<'a> ObjectReader<'a> {
    pub(super) fn new(keys: &'a DataKeys, deadline: Option<Instant>) -> Self {
        Self {
            keys,
            deadline,
            read: HashMap::new(),
        }
    }

    pub(super) fn check_deadline(&self) -> Result<(), ReplayError> {
        match self.deadline {
            Some(deadline) if Instant::now() > deadline => Err(ReplayError::Timeout),
            _ => Ok(()),
        }
    }

    /// Groups a subscription's jobs by object. A job with several objects is listed under each.
    pub(super) async fn by_object(
        &mut self,
        conn: &mut PgConnection,
        subscription: &SubscriptionRow,
        jobs: Vec<Job>,
    ) -> Result<ByObject, ReplayError> {
        let unread: Vec<Uuid> = jobs
            .iter()
            .map(|job| job.delivery)
            .filter(|id| !self.read.contains_key(&(subscription.id, *id)))
            .collect();
        self.read_requests(conn, subscription, &deliveries::sorted_unique(&unread))
            .await?;

        let mut by_object = ByObject::new();
        for job in jobs {
            let Some(objects) = self.read.get(&(subscription.id, job.delivery)) else {
                continue;
            };

            // The job has the newest state that any of its events has.
            let mut versions: HashMap<ObjectId, Version> = HashMap::new();
            for event in job.elements.iter().flatten().chain([&job.event]) {
                if let Some(Some((object, version))) = objects.get(event.unsigned_abs() as usize) {
                    let highest = versions.entry(*object).or_insert(*version);
                    if version.number > highest.number {
                        *highest = *version;
                    }
                }
            }
            for (object, version) in versions {
                let job = job.clone();
                by_object
                    .entry(object)
                    .or_default()
                    .push(Event { job, version });
            }
        }
        Ok(by_object)
    }

    async fn read_requests(
        &mut self,
        conn: &mut PgConnection,
        subscription: &SubscriptionRow,
        ids: &[Uuid],
    ) -> Result<(), ReplayError> {
        let mut sources = Sources::default();
        for chunk in ids.chunks(MAX_LOADED) {
            self.check_deadline()?;
            let tenants: HashMap<_, _> = tenants::keys(conn, chunk).await?.into_iter().collect();
            let requests = Requests::load(conn, chunk).await?;
            for &id in chunk {
                let mut objects = Objects::new();
                let stored = requests.get(conn, self.keys, id).await?;
                if let Some(stored) = stored.filter(|stored| !stored.is_test()) {
                    let source = sources.ordering(conn, &stored.source).await?;
                    objects = objects_of(&stored, subscription, source, tenants.get(&id).copied());
                }
                self.read.insert((subscription.id, id), objects);
            }
        }
        Ok(())
    }
}

fn objects_of(
    stored: &Stored,
    subscription: &SubscriptionRow,
    source: SourceOrdering,
    tenant_key: Option<TenantKey>,
) -> Objects {
    let events = match &stored.batch {
        Some(batch) => batch.to_vec(),
        None => vec![stored_objects::event(stored, 0)],
    };
    let request = RequestParts::from_stored(stored);
    let found = stored_objects::read(stored, request, &events, source, &subscription.routing);

    let mut objects = Objects::new();
    for (event, found) in events.iter().zip(found) {
        let Found {
            mut object,
            record,
            own,
        } = found;
        if own.ordering_key.is_some() {
            object.key = WHOLE_LANE;
        }
        let object = object.with_event_version(source.comparable(&stored.provider, event.version));

        let is_by_record = subscription.ordering == "object" && object.key != WHOLE_LANE;
        let (lane, key, part, version) = match record.key.filter(|_| is_by_record) {
            Some(key) => (
                record_lane(subscription.id, key),
                WHOLE_LANE,
                record.part,
                record.version,
            ),
            None => {
                let own_key = own.ordering_key.as_deref().map(storable_key);
                let (lane, _) = lane(subscription.id, own_key.as_deref().or(event.key.as_deref()));
                (lane, object.key, WHOLE_LANE, object.version)
            }
        };

        let lane = tenant::lane(lane, tenant_key);
        let number = own.version.or(version);
        objects
            .push((key != UNKNOWN).then_some((ObjectId { lane, key }, Version { part, number })));
    }
    objects
}
