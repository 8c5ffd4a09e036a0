//! Defines `Arrival`, a verified request that is not stored yet, and builds its rows for the recording transaction.

mod at_endpoint;
mod command;
mod event;
mod hashes;
mod late;
mod new_job;
mod published;
mod repaired;
mod returned;
mod spooled;
mod unrecorded;

use std::sync::Arc;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use hookgate_providers::{Event, Headers, Placed, Provider, Verified};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::reply::Status;
use super::{matching, stored_keys};
use crate::config::OUTBOX;
use crate::handler::envelope::Envelope;
use crate::headers;
use crate::registry::{Placement, RequestParts, RoutedSource, RoutingTable, Subscription};
use crate::sealing::{DataKeys, SealedRequest, TooLarge};
use crate::store::batch_events::BatchEvents;
use crate::store::deliveries::Sender;
use crate::store::place::Place;
use crate::store::receipts::origins;
use crate::store::record::{Batch, NewDelivery, NewJob, NewReceipt};
use crate::store::repeats::Guard;
use crate::store::sources::OwnIds;
use crate::store::storable;
use event::{ArrivedEvent, describe};
use hashes::READABLE;
pub(crate) use hashes::{NO_KEY, lane, receipt_key, storable_key};
pub(super) use late::doubt_old_places;
pub(crate) use new_job::JobOptions;
pub(super) use repaired::find_missed;

/// A verified request with its delivery id. An arrival owns its data, so the recorder can store it even if the sender
/// disconnects.
#[derive(Clone)]
pub(crate) struct Arrival {
    pub(crate) id: Uuid,
    pub(crate) received_at: DateTime<Utc>,
    pub(crate) source: Arc<str>,
    /// Set once the source is an endpoint whose ids are known.
    endpoint: Option<Arc<OwnIds>>,
    pub(crate) method: String,
    pub(crate) target: String,
    pub(crate) headers: Vec<u8>,
    pub(crate) body: Bytes,
    secret: i16,
    sender: Option<Sender>,
    /// Set if the request may be recorded after newer ones. It then goes before them in its lanes.
    pub(super) place: Option<Place>,
    /// Whether later requests may have been recorded first, because this one comes from the quarantine or the intake log.
    pub(super) is_late: bool,
    /// When the event happened, if repair has found it missing.
    happened_at: Option<DateTime<Utc>>,
    content_type: Option<String>,
    events: Vec<ArrivedEvent>,
    batch: Option<BatchEvents>,
    provider: Provider,
    /// For a command that is a form, the fingerprint of its fields. Unlike the event's, it is the same in every retry.
    form: Option<[u8; 16]>,
    /// A handler may override where in a request the ordering key and version are found. This list has one entry for
    /// each distinct override, with the key and version that it gives for every event.
    placed: Vec<(Placement, Vec<Placed>)>,
    /// The registry generation for which the handlers' filter conditions were last evaluated.
    routed: Option<i64>,
    /// The encrypted request, which is stored instead of the plaintext. The plaintext stays in memory, because a new
    /// handler may be registered before this request is committed. That handler's conditions and ordering key must then
    /// be evaluated on the plaintext.
    sealed: Option<SealedRequest>,
}

/// Leaves out the headers and the body, which may hold secrets.
impl std::fmt::Debug for Arrival {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Arrival").field("id", &self.id).field("source", &self.source).finish_non_exhaustive()
    }
}

/// The request as received. It has no `Debug`, since it may hold secrets.
pub(crate) struct RawRequest {
    pub(crate) method: String,
    pub(crate) target: String,
    pub(crate) headers: Vec<u8>,
    pub(crate) content_type: Option<String>,
    pub(crate) body: Bytes,
}

impl RawRequest {
    /// `target` is the request target to store, without the source's URL key.
    pub(super) fn new(method: &str, target: &str, headers: &Headers, body: Bytes) -> Self {
        let content_type = headers.single("content-type").ok().flatten();
        Self {
            method: method.to_owned(),
            target: target.to_owned(),
            content_type: content_type.map(|value| value.escape_ascii().to_string()),
            headers: headers::encode(headers),
            body,
        }
    }
}

/// The result of successfully verifying a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Verification<'v> {
    pub(crate) provider: &'v Provider,
    pub(crate) verified: &'v Verified,
    /// Identifies the secret that verified the request. Configured secrets use their index in the configuration.
    /// Secrets obtained by pairing are numbered from 100.
    pub(crate) secret: i16,
}

impl Arrival {
    /// Creates an arrival. Requires a `Verified`, which only the signature check returns, so an unverified request
    /// can't become an arrival.
    pub(crate) fn new(
        stamp: (Uuid, DateTime<Utc>),
        source: Arc<str>,
        wire: RawRequest,
        Verification { provider, verified, secret }: Verification<'_>,
    ) -> Self {
        Self::of_request(stamp, source, wire, provider, verified.events(), secret)
    }

    fn of_request(
        stamp @ (id, _): (Uuid, DateTime<Utc>),
        source: Arc<str>,
        wire: RawRequest,
        provider: &Provider,
        events: &[Event],
        secret: i16,
    ) -> Self {
        let sender = Envelope::sender(&wire.target, provider);
        // The content of an event by GET is in its query. Its body is empty, like that of every other such event.
        let by_get = (wire.method == "GET").then(|| Envelope::new("GET", &wire.target, provider, None));
        let content = by_get.and_then(|envelope| envelope.content(provider, &wire.body));
        let arrived = |event: &Event| match &content {
            None => ArrivedEvent::new(id, event, provider.id_names),
            Some(content) => {
                let mut event = event.clone();
                event.fingerprint = Sha256::digest(content).into();
                ArrivedEvent::new(id, &event, provider.id_names)
            }
        };
        let events = events.iter().map(arrived).collect();
        let target = storable(&wire.target, usize::MAX);
        let content_type = wire.content_type.map(|text| storable(&text, READABLE));
        let wire = RawRequest { target, content_type, ..wire };
        Self { secret, sender, ..Self::of_events(stamp, source, wire, *provider, events) }
    }

    /// What every kind of arrival starts from. `wire` must be in its stored form.
    fn of_events(
        (id, received_at): (Uuid, DateTime<Utc>),
        source: Arc<str>,
        wire: RawRequest,
        provider: Provider,
        events: Vec<ArrivedEvent>,
    ) -> Self {
        Self {
            id,
            received_at,
            source,
            endpoint: None,
            method: wire.method,
            target: wire.target,
            headers: wire.headers,
            body: wire.body,
            secret: 0,
            sender: None,
            place: None,
            is_late: false,
            happened_at: None,
            content_type: wire.content_type,
            batch: describe(&events),
            events,
            provider,
            placed: Vec::new(),
            routed: None,
            form: None,
            sealed: None,
        }
    }

    /// Sets how possible replay attacks are treated: events whose signed content was already received under another id.
    pub(crate) fn guarded(mut self, guard: Guard) -> Self {
        for event in self.events.iter_mut().filter(|event| !event.no_dedup) {
            event.guard = guard;
        }
        self
    }

    /// Extracts the ordering keys that handlers configure, evaluates the handlers' conditions, and encrypts the request if
    /// payloads are sealed. Runs before the arrival is queued, so that a large body does not delay a whole batch.
    pub(crate) fn prepare(&mut self, table: &RoutingTable, keys: &DataKeys) -> Result<(), TooLarge> {
        self.find_custom_keys(table);
        self.apply_conditions(table);
        self.sealed = keys.seal_request(self.id, &self.target, &self.headers, &self.body)?;
        Ok(())
    }

    /// Extracts the events' ordering keys and versions for handlers that override where these values are found.
    pub(crate) fn find_custom_keys(&mut self, table: &RoutingTable) {
        let Some(source) = table.declared(&self.source) else { return };
        let placements = table.placements(source.id);
        let placed = self.placed_at(&placements);
        self.placed = placements.into_iter().cloned().zip(placed).collect();
    }

    fn parts(&self) -> RequestParts<'_> {
        RequestParts { method: &self.method, target: &self.target, headers: &self.headers, body: &self.body }
    }

    fn placed_at(&self, placements: &[&Placement]) -> Vec<Vec<Placed>> {
        let pointers: Vec<_> = self.events.iter().map(|event| event.pointer.as_deref()).collect();
        self.parts().place(&self.provider, &pointers, placements)
    }

    /// The ordering key and version of an event for a subscription. The handler's settings override the source's.
    fn key_and_version(&self, n: usize, subscription: &Subscription) -> (Option<String>, Option<i64>) {
        let event = &self.events[n];
        let Some(placement) = &subscription.placement else {
            return (event.readable_key.clone(), event.version);
        };
        let known = self.placed.iter().find(|(known, _)| known == placement);
        let found = match known {
            Some((_, placed)) => placed[n].clone(),
            // The handler was registered after `find_custom_keys` ran, so its ordering key and version must be
            // extracted now.
            None => self.placed_at(&[placement]).pop().map(|mut placed| placed.swap_remove(n)).unwrap_or_default(),
        };
        let key = found.ordering_key.map(|key| storable_key(&key));
        (key.or_else(|| event.readable_key.clone()), found.version.or(event.version))
    }

    /// Evaluates the handlers' conditions to find out which events they filter out. The result is cached until the
    /// routing table's generation changes. Later calls to `jobs` and `status` must pass the same table.
    pub(crate) fn apply_conditions(&mut self, table: &RoutingTable) {
        if self.routed == Some(table.generation) {
            return;
        }
        let Some(source) = table.declared(&self.source) else { return };
        self.routed = Some(table.generation);
        let was_filtered = self.is_filtered();
        // Fast path: for most sources, no handler has a filter condition.
        if !was_filtered && table.on(source.id).iter().all(|subscription| subscription.filter.is_none()) {
            return;
        }
        let array = self.events.first().and_then(|event| event.pointer.as_deref()?.rsplit_once('/'));
        let array = array.map(|(array, _)| array);
        let types: Vec<_> = self.events.iter().map(|event| event.readable_type.as_deref()).collect();
        let mut decided =
            matching::filtered(&self.provider, self.parts(), array, &types, table.on(source.id)).into_iter();
        for event in &mut self.events {
            event.filtered = decided.next().unwrap_or_default();
        }
        if was_filtered || self.is_filtered() {
            self.describe_batch();
        }
    }

    /// The events' origins, one after another. A message's id stands for its content, which may differ between runs.
    /// With `by_id`, so does any event's.
    pub(super) fn origins(&self, by_id: bool) -> Vec<u8> {
        let origin = |event: &ArrivedEvent| {
            let fingerprint = self.form.unwrap_or(event.fingerprint);
            let content: &[u8] = if by_id || &*self.source == OUTBOX { &[] } else { &fingerprint };
            origins::of_event(&self.source, &event.key, content)
        };
        self.events.iter().flat_map(origin).collect()
    }

    /// The keys that `find_custom_keys` found, for the column `handler_keys`.
    fn handler_keys(&self) -> Option<serde_json::Value> {
        let keyed = self.placed.iter().filter(|(placement, _)| !placement.ordering_key.is_empty());
        let members: serde_json::Map<_, _> =
            keyed.map(|(placement, placed)| stored_keys::member(&placement.written, placed, storable_key)).collect();
        (!members.is_empty()).then_some(members.into())
    }

    fn is_filtered(&self) -> bool {
        self.events.iter().any(|event| !event.filtered.is_empty())
    }

    /// Yields the ids of the subscriptions whose conditions filtered out an event. Considers only the events whose
    /// index satisfies `is_meant`.
    pub(crate) fn kept_from(&self, is_meant: impl Fn(i32) -> bool) -> impl Iterator<Item = i32> {
        self.events.iter().filter(move |event| is_meant(event.index)).flat_map(|event| event.filtered.iter().copied())
    }

    /// Estimates this request's size in bytes, including its rows. The estimate is used to limit the size of a write
    /// batch.
    pub(crate) fn size(&self) -> usize {
        let sealed = self.sealed.as_ref().map_or(0, |sealed| sealed.head.len() + sealed.body.len());
        self.body.len() + self.target.len() + self.headers.len() + sealed + 256 * self.events.len().max(1)
    }

    /// The number of events in the request.
    pub(crate) fn events(&self) -> usize {
        self.events.len()
    }

    /// The receipt keys of the events whose id may name an object.
    pub(super) fn own_ids(&self) -> impl Iterator<Item = [u8; 16]> {
        self.events.iter().filter(|event| event.has_own_id).map(|event| event.key)
    }

    pub(crate) fn receipts(&self, source: &RoutedSource) -> impl Iterator<Item = NewReceipt> {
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

    pub(crate) fn row<'a>(&'a self, source: &'a RoutedSource) -> NewDelivery<'a> {
        let first = self.events.first();
        let (target, headers, body) = match &self.sealed {
            // For an encrypted request, only the path is stored in plain text. The query string is cut off, because it
            // may hold secrets.
            Some(sealed) => (self.target.split('?').next().unwrap_or_default(), &*sealed.head, &*sealed.body),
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
            provider_id: first.and_then(|e| e.readable_id.as_deref()),
            event_type: first.and_then(|e| e.readable_type.as_deref()),
            ordering_key: first.and_then(|e| e.readable_key.as_deref()),
            version: first.and_then(|e| e.version),
            events: self.events.len() as i32,
            batch: self.batch.as_ref(),
            no_dedup: first.is_some_and(|e| e.no_dedup),
            filtered: self.is_filtered().then(|| {
                let mut kept: Vec<i32> =
                    self.kept_from(|_| true).filter_map(|routed| self.subscription_id(routed)).collect();
                kept.sort_unstable();
                kept.dedup();
                kept
            }),
            data_key: self.sealed.as_ref().map(|sealed| sealed.data_key),
            sender: self.sender.as_ref(),
            origins: self.origins(self.has_origin_of_id(source)),
            handler_keys: self.handler_keys(),
            place: self.place,
        }
    }

    /// Adds this request's rows to the write batch, assuming that none of its events is a duplicate.
    pub(crate) fn push_into<'a>(&'a self, batch: &mut Batch<'a>, source: &'a RoutedSource, table: &RoutingTable) {
        batch.endpoints.extend(self.endpoint.as_deref().map(|ids| (&*self.source, ids)));
        batch.deliveries.push(self.row(source));
        batch.receipts.extend(self.receipts(source));
        batch.jobs.extend(self.jobs(source, table));
    }

    /// Builds one job for each pair of an event and a matching subscription. If a subscription handles whole batches,
    /// its jobs are merged into one when they are written.
    pub(crate) fn jobs<'a>(
        &'a self,
        source: &'a RoutedSource,
        table: &'a RoutingTable,
    ) -> impl Iterator<Item = NewJob> + 'a {
        self.fan_out(source, table).filter_map(move |(n, subscription)| {
            let (index, (key, version)) = (self.events[n].index, self.key_and_version(n, subscription));
            let place = (key.as_deref(), version);
            let options = JobOptions::from(&**subscription).under(self.subscription_id(subscription.id)?);
            let job = options.job((self.id, index), self.events.len() > 1, &source.retention, place);
            Some(NewJob { wait_ms: subscription.routing.reorder_ms, ..job })
        })
    }

    /// Returns the status for the response to a new request. It is `Accepted` if any event has a handler. Otherwise it
    /// is `Filtered` if a condition filtered an event out, and `Unhandled` if not.
    pub(crate) fn status(&self, source: &RoutedSource, table: &RoutingTable) -> Status {
        match self.fan_out(source, table).next() {
            Some(_) => Status::Accepted,
            None if self.is_filtered() => Status::Filtered,
            None => Status::Unhandled,
        }
    }

    /// The subscription whose handler produces the HTTP response. If several qualify, the first by handler name is
    /// chosen, so that all gateways agree. Returns `None` for a request with several events, which has no single
    /// response.
    pub(crate) fn responder(&self, source: &RoutedSource, table: &RoutingTable) -> Option<i32> {
        self.subscription_id(self.routed_responder(source, table)?)
    }

    /// Like [`Self::responder`], but with the id that the routing table has. So an endpoint's ids need not be known.
    pub(crate) fn routed_responder(&self, source: &RoutedSource, table: &RoutingTable) -> Option<i32> {
        if self.events.len() != 1 {
            return None;
        }
        let responders = self.fan_out(source, table).filter(|(_, subscription)| subscription.routing.respond);
        let first = responders.min_by(|(_, one), (_, other)| one.handler.cmp(&other.handler));
        first.map(|(_, subscription)| subscription.id)
    }

    /// Pairs each event's index in `self.events` with each subscription that takes the event.
    fn fan_out<'a>(
        &'a self,
        source: &RoutedSource,
        table: &'a RoutingTable,
    ) -> impl Iterator<Item = (usize, &'a Arc<Subscription>)> {
        let subscriptions = table.on(source.id);
        self.events.iter().enumerate().flat_map(move |(n, event)| {
            subscriptions
                .iter()
                .filter(|subscription| subscription.wants(event.readable_type.as_deref()))
                .filter(|subscription| !event.filtered.contains(&subscription.id))
                .map(move |subscription| (n, subscription))
        })
    }
}
