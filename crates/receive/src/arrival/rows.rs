//! Builds an arrival's rows for the recording transaction: its delivery, its receipts and its jobs.

use hookgate_config::OUTBOX;
use hookgate_store::new_job::JobOptions;
use hookgate_store::registry::{RoutedSource, RoutingTable, Subscription};
use hookgate_store::sql::record::{NewDelivery, NewJob, NewReceipt, NewRows};
use hookgate_store::sql::requests::receipts::origins;
use hookgate_store::tenant::TenantKey;

use super::Arrival;
use super::event::ArrivedEvent;
use super::ordering::JobOrder;

impl Arrival {
    /// Adds this request's rows to the write batch, assuming that none of its events is a duplicate.
    pub fn push_into<'a>(
        &'a self,
        batch: &mut NewRows<'a>,
        source: &'a RoutedSource,
        table: &RoutingTable,
    ) {
        batch
            .endpoints
            .extend(self.endpoint.as_deref().map(|ids| (&*self.source, ids)));
        batch.deliveries.push(self.delivery_row(source));
        batch.receipts.extend(self.receipts(source));
        batch.jobs.extend(self.jobs(source, table));
    }

    /// Builds one receipt for each event.
    pub fn receipts(&self, source: &RoutedSource) -> impl Iterator<Item = NewReceipt> {
        let id = self.id;
        self.events.iter().map(move |event| NewReceipt {
            source: self.source_id(source),
            key: event.key,
            former_key: event.former_key,
            delivery: id,
            event: event.index,
            fingerprint: event.fingerprint,
            may_recur: event.has_own_id && !source.parks_conflicts,
            by_id: self.happened_at.is_some(),
            turn: None,
            guard: event.guard,
            mistyped: event.mistyped,
        })
    }

    /// Builds the row for `deliveries`. Its columns about an event describe the first one.
    pub fn delivery_row<'a>(&'a self, source: &'a RoutedSource) -> NewDelivery<'a> {
        let first = self.events.first();
        let (target, headers, body) = match &self.sealed {
            // For an encrypted request, only the path is stored in plain text. The query string is cut off, because it
            // may hold secrets.
            Some(sealed) => (
                self.target.split('?').next().unwrap_or_default(),
                &*sealed.head,
                &*sealed.body,
            ),
            None => (&*self.target, &*self.headers, &*self.body),
        };
        NewDelivery {
            retention: &source.retention,
            id: self.id,
            source: self.source_id(source),
            received_at: self.received_at,
            method: &self.method,
            target,
            headers,
            body,
            content_type: self.content_type.as_deref(),
            secret: self.secret,
            provider_id: first.and_then(|event| event.readable_id.as_deref()),
            event_type: first.and_then(|event| event.readable_type.as_deref()),
            ordering_key: first.and_then(|event| event.readable_key.as_deref()),
            version: first.and_then(|event| event.version),
            events: self.events.len() as i32,
            batch: self.batch.as_ref(),
            no_dedup: first.is_some_and(|event| event.no_dedup),
            filtered: self.is_filtered().then(|| self.filtered_subscription_ids()),
            data_key: self.sealed.as_ref().map(|sealed| sealed.data_key),
            sender: self.sender.as_ref(),
            origins: self.origins(self.derives_origin_from_id(source)),
            handler_keys: self.handler_keys(),
            place: self.place,
            object: &self.object_for_handlers,
        }
    }

    /// Builds one job for each pair of an event and a matching subscription. If a subscription handles whole batches,
    /// its jobs are merged into one when they are written.
    pub fn jobs<'a>(
        &'a self,
        source: &'a RoutedSource,
        table: &'a RoutingTable,
    ) -> impl Iterator<Item = NewJob> + 'a {
        let tenant_key = self.event_tenants.as_ref().map(|found| found.tenants.key());
        self.fan_out(source, table)
            .filter_map(move |(index, subscription)| {
                self.job(index, subscription, source, tenant_key)
            })
    }

    /// Builds a subscription's job for the event at `index`. Returns `None` if the request's endpoint does not have this
    /// subscription yet.
    fn job(
        &self,
        index: usize,
        subscription: &Subscription,
        source: &RoutedSource,
        tenant_key: Option<TenantKey>,
    ) -> Option<NewJob> {
        let JobOrder {
            key,
            object,
            version,
        } = self.job_order(index, subscription);
        let options = JobOptions::from(subscription)
            .for_subscription(self.subscription_id(subscription.id)?)
            .of_tenant(tenant_key);

        let event_id = (self.id, self.events[index].index);
        let is_batch = self.events.len() > 1;
        let mut job = NewJob {
            object,
            wait_ms: subscription.routing.lane_wait_ms(),
            is_delayed: subscription.routing.delay_ms > 0,
            ..options.job(
                event_id,
                is_batch,
                &source.retention,
                (key.as_deref(), version),
            )
        };

        if subscription.by_object {
            let custom = self.custom_key(index, subscription);
            job.order_by_record(
                self.object_and_record(index),
                &custom,
                subscription.routing.respond,
            );
        }
        Some(job)
    }

    /// Returns the concatenated origins of the events: the hashes from which their idempotency keys are derived.
    ///
    /// An origin covers the event's id and content, or only its id if `by_id` is set. The content of a published message
    /// never counts, because it may differ between runs of the handler that publishes it.
    pub(crate) fn origins(&self, by_id: bool) -> Vec<u8> {
        let covers_content = !by_id && &*self.source != OUTBOX;
        let origin = |event: &ArrivedEvent| {
            let fingerprint = self.form_fingerprint.unwrap_or(event.fingerprint);
            let content: &[u8] = if covers_content { &fingerprint } else { &[] };
            origins::for_event(&self.source, &event.key, content)
        };
        self.events.iter().flat_map(origin).collect()
    }

    /// Returns the sorted ids of the subscriptions that filter out any event, for the column `filtered`.
    fn filtered_subscription_ids(&self) -> Vec<i32> {
        let mut ids: Vec<i32> = self
            .filtered_subscriptions(|_| true)
            .filter_map(|id| self.subscription_id(id))
            .collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }
}
