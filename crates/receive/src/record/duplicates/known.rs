//! Compares a request's events with the stored deduplication records (receipts). This module does no I/O.

use hookgate_store::registry::{RoutedSource, RoutingTable};
use hookgate_store::sql::record::NewReceipt;
use hookgate_store::sql::requests::receipts::{Receipt, Receipts};
use hookgate_store::sql::retention::partitions::stamped_at;
use uuid::Uuid;

use crate::arrival::Arrival;
use crate::record::recorder::Recorded;
use crate::record::write::Writer;
use crate::response::Status;
use crate::sql::copies::DuplicateAction;

/// A delivery's id, and the index of one of its events.
pub(super) type EventId = (Uuid, i32);

/// The deduplication result for one event. The variants are in ascending order of priority, and a request with several
/// events reports the highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DedupResult {
    Duplicate(EventId),
    Requeued(EventId),
    Conflict(EventId),
    New(EventId),
}

impl DedupResult {
    /// Returns the result for a duplicate event. `act` says what the duplicate did to the original event's jobs.
    pub(super) fn duplicate(event: EventId, act: DuplicateAction) -> Self {
        if act == DuplicateAction::Requeued {
            Self::Requeued(event)
        } else {
            Self::Duplicate(event)
        }
    }

    /// Builds the outcome that is reported to the sender. `found` is `None` if the request has no events and an earlier
    /// write attempt already stored it. Such a request is reported as new.
    pub(super) fn recorded(
        found: Option<Self>,
        arrival: &Arrival,
        source: &RoutedSource,
        table: &RoutingTable,
    ) -> Recorded {
        let ((delivery, event), status) = match found.unwrap_or(Self::New((arrival.id, 0))) {
            Self::New(id) => (id, arrival.status(source, table)),
            Self::Conflict(id) => (id, Status::Conflict),
            Self::Requeued(id) => (id, Status::Requeued),
            Self::Duplicate(id) => (id, Status::Duplicate),
        };
        Recorded {
            delivery,
            event,
            status,
            responder: arrival.responder(source, table),
        }
    }
}

/// How the events of an arrival compare with the stored receipts.
#[derive(Debug, Default)]
pub(super) struct Comparison<'a> {
    /// Whether this arrival itself created any of the stored receipts. That happens if the request contains new events
    /// as well as known ones. It also happens if the write is retried after a commit that succeeded but was not
    /// confirmed.
    pub(super) own: bool,
    /// The receipts of the events that this request duplicates, without repetitions. They are sorted by delivery and
    /// event, because jobs must be locked in that order.
    pub(super) copies: Vec<&'a Receipt>,
    pub(super) conflicts: Vec<(&'a NewReceipt, &'a Receipt)>,
    /// A receipt that has expired.
    pub(super) expired: Option<&'a Receipt>,
    /// Whether what looks like a duplicate may be a body that has returned (see `recurring.rs`).
    may_recur: bool,
}

impl<'a> Comparison<'a> {
    /// Compares the `wanted` receipts with the stored ones. Returns `None` if an event's receipt has been deleted.
    pub(super) fn new(
        wanted: &'a [NewReceipt],
        existing: &'a Receipts,
        is_expired: impl Fn(Uuid) -> bool,
    ) -> Option<Self> {
        let mut known = Self::default();
        for event in wanted {
            let receipt = existing.get(&(event.source, event.key))?;
            let is_ours = receipt.delivery == event.delivery;
            let is_same = receipt.fingerprint == event.fingerprint || receipt.by_id || event.by_id;
            known.may_recur |= event.may_recur && receipt.has_conflicts;
            if !is_ours && is_expired(receipt.delivery) {
                known.expired = Some(receipt);
            } else if event.turn.is_some() {
                known.conflicts.push((event, receipt));
            } else if is_ours && (is_same || receipt.event == event.event) {
                known.own = true;
            } else if is_same {
                known.copies.push(receipt);
            } else {
                // The key was used before with another body, by another request or by another element of this request.
                known.conflicts.push((event, receipt));
            }
        }
        known.copies.sort_by_key(|receipt| receipt.id());
        known.copies.dedup();
        Some(known)
    }

    /// Whether the arrival has only duplicates and events of its own.
    pub(super) fn is_plain(&self) -> bool {
        self.expired.is_none() && self.conflicts.is_empty() && !self.may_recur
    }

    /// `DedupResult::New` if this arrival itself created any of the stored receipts.
    pub(super) fn own(&self, arrival: &Arrival) -> Option<DedupResult> {
        self.own.then_some(DedupResult::New((arrival.id, 0)))
    }
}

/// Whether the receipt of this delivery has expired. An expired receipt counts as absent, even if maintenance has not
/// deleted it yet.
pub(crate) fn is_expired(delivery: Uuid, writer: &Writer) -> bool {
    stamped_at(delivery)
        .zip(writer.oldest_receipt())
        .is_some_and(|(stamped, oldest)| stamped < oldest)
}
