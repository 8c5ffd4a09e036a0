//! Builds a subscription's job for an event. Used both when the event arrives and when an operator queues it later.

use hookgate_config::Order;
use uuid::Uuid;

use super::hashes::lane;
use crate::registry::Subscription;
use crate::sql::config::registry::SubscriptionRow;
use crate::sql::record::NewJob;
use crate::tenant::{self, TenantKey};

/// The options of a subscription that decide what its jobs look like.
#[derive(Debug, Clone, Copy)]
pub struct JobOptions {
    id: i32,
    ordered: bool,
    latest: bool,
    whole: bool,
    tenant_key: Option<TenantKey>,
}

impl From<&Subscription> for JobOptions {
    fn from(of: &Subscription) -> Self {
        Self {
            id: of.id,
            ordered: of.ordered,
            latest: of.latest,
            whole: of.whole,
            tenant_key: None,
        }
    }
}

impl From<&SubscriptionRow> for JobOptions {
    fn from(of: &SubscriptionRow) -> Self {
        Self {
            id: of.id,
            ordered: of.ordering != "none",
            latest: of.ordering == "latest",
            whole: of.whole,
            tenant_key: None,
        }
    }
}

impl JobOptions {
    /// The options of a subscription that gets a job for each event.
    pub fn per_event(id: i32, order: Order) -> Self {
        Self {
            id,
            ordered: order != Order::None,
            latest: order == Order::Latest,
            whole: false,
            tenant_key: None,
        }
    }

    /// These options for the subscription `id`, which is an endpoint's.
    pub fn under(self, id: i32) -> Self {
        Self { id, ..self }
    }

    pub fn of_tenant(self, tenant_key: Option<TenantKey>) -> Self {
        Self { tenant_key, ..self }
    }

    /// Builds the job for one event of a delivery, with this ordering key and version and no reordering delay. Unless
    /// the caller sets its object, a worker reads that from the stored request.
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
                .ordered
                .then(|| lane(self.id, key))
                .map(|(key, label)| (tenant::lane(key, self.tenant_key), label)),
            tenant_key: self.tenant_key,
            object: None,
            version,
            elements: (self.whole && is_batch).then(|| vec![event]),
            wait_ms: 0,
            is_delayed: false,
            eager: self.latest,
        }
    }
}
