//! Runs after a batch is committed: completes the requests that were new, passes the others to `duplicates/`, and
//! notifies the workers.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use hookgate_config::declared_name;
use hookgate_store::registry::{RoutedSource, RoutingTable};
use hookgate_store::sql::record::RecordedRows;
use hookgate_store::sql::requests::repeats::Repeat;
use hookgate_telemetry as telemetry;
use uuid::Uuid;

use crate::arrival::Arrival;
use crate::record::duplicates;
use crate::record::pending::{NotDurable, Pending, Recorded};
use crate::record::write::Writer;
use crate::response::Status;

/// Responds at once to the requests that were recorded as new. Possible duplicates are checked in the background
/// while the next batch is written.
pub(crate) fn report(writer: &Arc<Writer>, batch: Vec<Pending>, written: &RecordedRows) {
    let table = writer.routing_table();
    let summary = WriteSummary::new(written);
    report_repeats(&batch, &written.repeats);

    let mut known = Vec::new();
    for mut pending in batch {
        pending.arrival.apply_conditions(&table);
        let arrival = &pending.arrival;
        let Some(source) = arrival.routed_source(&table) else {
            // The source's row was deleted, so nothing was written for the request.
            pending.complete(Err(NotDurable::Unstorable));
            continue;
        };

        if summary.stored.contains(&arrival.id) {
            count_filtered(arrival, source, &table, written);
        }

        match summary.result(arrival, source, &table) {
            Some(recorded) => pending.complete(Ok(recorded)),
            None => known.push(pending),
        }
    }
    duplicates::look_up(writer, known);

    if written.has_queued {
        writer.wake.notify();
    } else if !written.taken.is_empty() {
        writer.wake.notify_after_eager_claim();
    }
}

/// What the insert did, indexed by delivery id.
struct WriteSummary {
    /// The deliveries that were stored, including those without events.
    stored: HashSet<Uuid>,
    new_events: HashMap<Uuid, usize>,
    /// A parked event is stored, but given to no handler.
    parked_events: HashMap<Uuid, usize>,
}

impl WriteSummary {
    fn new(written: &RecordedRows) -> Self {
        let parked = written.repeats.iter().filter(|repeat| repeat.parked);
        Self {
            stored: written.stored.iter().copied().collect(),
            new_events: count(written.new.iter().map(|(delivery, _)| *delivery)),
            parked_events: count(parked.map(|repeat| repeat.delivery)),
        }
    }

    /// Returns the request's result, or `None` if it has known events that must be compared with their receipts.
    fn result(
        &self,
        arrival: &Arrival,
        source: &RoutedSource,
        table: &RoutingTable,
    ) -> Option<Recorded> {
        let new_events = self.new_events.get(&arrival.id).copied().unwrap_or(0);
        let is_new = self.stored.contains(&arrival.id) && new_events == arrival.events();
        let is_parked = self.parked_events.get(&arrival.id) == Some(&arrival.events());

        let (status, responder) = if is_new && is_parked {
            (Status::Conflict, None)
        } else if is_new {
            (
                arrival.status(source, table),
                arrival.responder(source, table),
            )
        } else if arrival.is_fetched() {
            // Nobody resent this event, so it requeues no job, and its bytes are not compared.
            (Status::Duplicate, None)
        } else {
            return None;
        };

        Some(Recorded {
            delivery: arrival.id,
            event: 0,
            status,
            responder,
        })
    }
}

/// Counts the new events that handlers' conditions filtered out.
fn count_filtered(
    arrival: &Arrival,
    source: &RoutedSource,
    table: &RoutingTable,
    written: &RecordedRows,
) {
    if arrival.filtered_subscriptions(|_| true).next().is_none() {
        return;
    }

    let new: HashSet<i32> = written
        .new
        .iter()
        .filter(|(id, _)| *id == arrival.id)
        .map(|(_, event)| *event)
        .collect();

    for filtered_by in arrival.filtered_subscriptions(|event| new.contains(&event)) {
        if let Some(subscription) = table
            .on(source.id)
            .iter()
            .find(|subscription| subscription.id == filtered_by)
        {
            metrics::counter!(telemetry::FILTERED, "handler" => subscription.handler.clone())
                .increment(1);
        }
    }
}

/// Counts possible replay attacks: events whose signed content was already received under another id. If such an event
/// was withheld from handlers, logs how an operator can run it.
fn report_repeats(batch: &[Pending], repeats: &[Repeat]) {
    if repeats.is_empty() {
        return;
    }

    let sources: HashMap<Uuid, &str> = batch
        .iter()
        .map(|Pending { arrival, .. }| (arrival.id, &*arrival.source))
        .collect();

    for Repeat {
        delivery,
        first,
        parked,
        mistyped,
        ..
    } in repeats
    {
        let source = sources.get(delivery).copied().unwrap_or_default();
        if *mistyped {
            metrics::counter!(telemetry::CONFLICTS, "source" => declared_name(source).to_owned())
                .increment(1);
            tracing::warn!(
                %source, %delivery,
                "delivery.type_contradicted: the event type in the header does not match the signed body, so no \
                 handler gets the delivery: `hookgate replay {delivery}` runs it"
            );
            continue;
        }

        metrics::counter!(telemetry::REPEATS, "source" => declared_name(source).to_owned(), "held" => parked.to_string()).increment(1);
        if *parked {
            tracing::warn!(
                %source, %delivery, %first,
                "delivery.repeated: signed content came again under another id, so no handler gets it: `hookgate replay {delivery}` \
                 runs it"
            );
        } else {
            tracing::debug!(%source, %delivery, %first, "delivery.repeated: signed content came again under another id");
        }
    }
}

/// Counts how often each delivery occurs.
fn count(deliveries: impl Iterator<Item = Uuid>) -> HashMap<Uuid, usize> {
    let mut counts = HashMap::with_capacity(deliveries.size_hint().0);
    for delivery in deliveries {
        *counts.entry(delivery).or_default() += 1;
    }
    counts
}
