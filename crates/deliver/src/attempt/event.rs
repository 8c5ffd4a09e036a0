//! Turns a job's stored request into the [`Delivery`] that its handler gets.

use hookgate_base::headers;
use hookgate_config::Order;
use hookgate_providers::{Provider, find};
use hookgate_store::envelope::Envelope;
use hookgate_store::registry::{OrderingLocations, RequestParts};
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::requests::deliveries::Stored;
use hookgate_store::sql::requests::receipts::origins;
use hookgate_store::sql::requests::request_events::{self, RequestEvent};

use crate::attempt::payload::Payload;
use crate::handler::{Delivery, Handler, HandlerError, HandlerKind};
use crate::internal::*;
use crate::remote::GuardInfo;

/// The handler's input, or the error with which the attempt ends before the handler is called.
pub(crate) fn for_handler(
    payload: Payload,
    job: &Job,
    handler: &Handler,
) -> Result<Delivery, HandlerError> {
    let delivery = delivery(payload?, job, handler);
    let count = delivery.facts.indexes.len();
    // Only a forward's job can have several events. Another kind of handler may since have taken over its name.
    if handler.kind != HandlerKind::Forward && count > 1 {
        let why = format!(
            "queued for a forward of this name: it stands for {count} events, and this handler takes one"
        );
        return Err(HandlerError::permanently(why));
    }
    Ok(delivery)
}

/// The job's event as this handler sees it.
pub fn delivery(stored: Stored, job: &Job, handler: &Handler) -> Delivery {
    let mut delivery = placed_delivery(stored, job, handler.placement.as_ref());
    delivery.facts.guarding = GuardInfo::new(&delivery, job, handler);
    if job.object.is_some() && handler.order == Order::Latest {
        // The handler gets the version by which the job was compared.
        delivery.facts.version = job.version;
    }
    delivery
}

/// Like [`delivery`], for callers that don't have the handler. `placement` says where the handler reads its own ordering
/// key and version, if it does not use the source's.
pub fn placed_delivery(
    stored: Stored,
    job: &Job,
    placement: Option<&OrderingLocations>,
) -> Delivery {
    let placement = placement.filter(|_| !stored.is_test());
    let origin = origins::for_job(&stored, job);
    let envelope = Envelope {
        tenant_key: job.tenant_key,
        ambiguous: job.ambiguous,
        out_of_order: job.out_of_order,
        ..Envelope::from_stored(&stored)
    };

    // If the request was a batch, the delivery's columns describe only its first event, and `stored.batch` lists all.
    let (mut event, indexes) = match request_events::nth(stored.batch.as_ref(), job.event) {
        Some(in_batch) => {
            let indexes = job.elements.clone().unwrap_or_else(|| vec![job.event]);
            (in_batch.clone(), indexes)
        }
        None => {
            let only_event = RequestEvent {
                id: stored.provider_id,
                event_type: stored.event_type,
                key: stored.ordering_key,
                version: stored.version,
                ..RequestEvent::default()
            };
            (only_event, Vec::new())
        }
    };

    let mut source_ordering_key = None;
    if let Some(placement) = placement {
        let received = RequestParts {
            method: &stored.method,
            target: &stored.target,
            headers: &stored.headers,
            body: &stored.body,
        };
        let own = received.extract_one(&stored.provider, event.pointer.as_deref(), placement);
        source_ordering_key.clone_from(&event.key);
        event.key = own.ordering_key.or(event.key);
        event.version = own.version.or(event.version);
    }

    let event_type_at = |index: &i32| {
        request_events::nth(stored.batch.as_ref(), *index)?
            .event_type
            .clone()
    };
    Delivery::from_facts(DeliveryFacts {
        types: indexes.iter().map(event_type_at).collect(),
        is_trimmed: false,
        asks_approval: stored
            .sender
            .as_ref()
            .is_some_and(|sender| sender.asks_approval && !sender.test),
        id: stored.id,
        event: job.event,
        event_id: event.id,
        event_type: event.event_type,
        ordering_key: event.key,
        source_ordering_key,
        version: event.version,
        object: stored.object,
        element: event.pointer,
        indexes,
        source: stored.source,
        provider: find(&stored.provider).unwrap_or(&Provider::DEFAULT),
        received_at: stored.received_at,
        headers: headers::decode_map(&stored.headers),
        content_type: stored.content_type,
        body: stored.body.into(),
        sequence: job.seq,
        replay: job.run > 0,
        origin,
        envelope,
        guarding: GuardInfo::default(),
    })
    .with_query_as_body()
}
