//! Builds a subscription's job for an event. Used both when the event arrives and when an operator queues it later.

use hookgate_config::Order;
use hookgate_providers::Placed;
use uuid::Uuid;

use super::hashes::{lane, record_lane};
use crate::event_record::EventRecord;
use crate::object::{EventObject, UNKNOWN, WHOLE_LANE};
use crate::registry::Subscription;
use crate::sql::config::registry::SubscriptionRow;
use crate::sql::record::NewJob;
use crate::tenant::{self, TenantKey};

/// The options of a subscription that decide what its jobs look like.
#[derive(Debug, Clone, Copy)]
pub struct JobOptions {
    /// The subscription's id.
    id: i32,
    is_ordered: bool,
    is_latest: bool,
    takes_whole_batch: bool,
    tenant_key: Option<TenantKey>,
}

impl From<&Subscription> for JobOptions {
    fn from(subscription: &Subscription) -> Self {
        Self {
            id: subscription.id,
            is_ordered: subscription.ordered,
            is_latest: subscription.latest,
            takes_whole_batch: subscription.whole,
            tenant_key: None,
        }
    }
}

impl From<&SubscriptionRow> for JobOptions {
    fn from(subscription: &SubscriptionRow) -> Self {
        Self {
            id: subscription.id,
            is_ordered: subscription.ordering != "none",
            is_latest: subscription.ordering == "latest",
            takes_whole_batch: subscription.whole,
            tenant_key: None,
        }
    }
}

impl JobOptions {
    /// The options of a subscription that gets a job for each event.
    pub fn per_event(id: i32, order: Order) -> Self {
        Self {
            id,
            is_ordered: order != Order::None,
            is_latest: order == Order::Latest,
            takes_whole_batch: false,
            tenant_key: None,
        }
    }

    /// Uses these options for another subscription. An endpoint's subscription has the options of its template's.
    pub fn for_subscription(self, id: i32) -> Self {
        Self { id, ..self }
    }

    pub fn of_tenant(self, tenant_key: Option<TenantKey>) -> Self {
        Self { tenant_key, ..self }
    }

    /// Builds the job for one event of a delivery, with this ordering key and version and no reordering delay. Unless
    /// the caller sets its object, a worker reads that from the stored request. With `order = "object"`, the caller
    /// must then call [`NewJob::order_by_record`].
    pub fn job(
        self,
        (delivery, event): (Uuid, i32),
        is_batch: bool,
        retention: &str,
        (key, version): (Option<&str>, Option<i64>),
    ) -> NewJob {
        NewJob {
            delivery,
            event,
            subscription: self.id,
            retention: retention.to_owned(),
            lane: self
                .is_ordered
                .then(|| lane(self.id, key))
                .map(|(key, label)| (tenant::lane(key, self.tenant_key), label)),
            tenant_key: self.tenant_key,
            object: None,
            version,
            elements: (self.takes_whole_batch && is_batch).then(|| vec![event]),
            wait_ms: 0,
            is_delayed: false,
            is_latest: self.is_latest,
            by_object: false,
            stage: None,
        }
    }
}

impl NewJob {
    /// Moves a job from the lane of its ordering key to that of its record, or out of all lanes if it has no record.
    /// `custom` has the key and version at the handler's own locations, if any. An ordering key that the user has chosen
    /// names the record. If the handler `responds`, an event whose sender waits for that must not wait for others.
    pub fn order_by_record(
        &mut self,
        (object, record): (EventObject, EventRecord),
        custom: &Placed,
        responds: bool,
    ) {
        let has_chosen_key = custom.ordering_key.is_some() || object.key == WHOLE_LANE;
        let mut part = WHOLE_LANE;

        if responds && record.awaits_response {
            self.lane = None;
        } else if has_chosen_key {
            let event_version = object.version.filter(|_| object.key == UNKNOWN);
            (_, self.version) = object.for_job(custom, event_version, false);
        } else if let (Some(key), Some((lane, _))) = (record.key, &mut self.lane) {
            *lane = tenant::lane(record_lane(self.subscription, key), self.tenant_key);
            part = record.part;
            self.version = custom.version.or(record.version);
            self.stage = record.stage;
        } else {
            self.lane = None;
        }
        self.by_object = true;
        self.object = self.lane.as_ref().map(|_| part);
    }
}
