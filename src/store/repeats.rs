//! Detects signed content that is received again with a different id, using the table `contents`. This matters for
//! providers that don't sign the id.
//!
//! The check is part of the statement that records deliveries, so a repeat is detected before any job is created
//! for it. The check also withholds events whose unsigned type contradicts their signed body. Batches that need neither
//! of these two checks use a cheaper statement.

use serde::{Deserialize, Serialize};
use sqlx::Row;
use sqlx::postgres::PgRow;
use uuid::Uuid;

/// The action to take when a request's signed content was already received with a different id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Guard {
    /// Don't check for repeated content, because the provider either signs the event id or sends no id.
    #[default]
    Off,
    /// Link the delivery to the original delivery, and run the handlers as usual.
    Flag,
    /// Link the delivery to the original delivery, but run no handlers.
    Park,
}

/// An event whose signed content came before under another id, or whose type contradicts its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Repeat {
    pub(crate) delivery: Uuid,
    pub(crate) event: i32,
    /// The first delivery with this content. If a concurrent transaction recorded that delivery, its id is not visible
    /// yet, and this field equals `delivery`.
    pub(crate) first: Uuid,
    /// Whether the event is withheld from all handlers.
    pub(crate) parked: bool,
    /// Whether the event's type contradicts its body.
    pub(crate) mistyped: bool,
}

impl Repeat {
    /// Reads the repeated and mistyped events from the row that the recording statement returns.
    pub(super) fn all(row: &PgRow) -> sqlx::Result<Vec<Self>> {
        let deliveries: Vec<Uuid> = row.try_get("again")?;
        let events: Vec<i32> = row.try_get("again_events")?;
        let firsts: Vec<Uuid> = row.try_get("again_firsts")?;
        let parked: Vec<bool> = row.try_get("again_held")?;
        let mistyped: Vec<bool> = row.try_get("again_mistyped")?;
        let found = deliveries.into_iter().zip(events).zip(firsts).zip(parked.into_iter().zip(mistyped));
        let repeat =
            |(((delivery, event), first), (parked, mistyped))| Self { delivery, event, first, parked, mistyped };
        Ok(found.map(repeat).collect())
    }
}

/// What the check adds to the statement that records deliveries. By default, it adds nothing.
#[derive(Debug, Default)]
pub(super) struct Clauses {
    /// The CTEs that find the repeats, which follow the receipts.
    pub(super) again: &'static str,
    /// More columns of a delivery, and their values.
    pub(super) columns: &'static str,
    pub(super) values: &'static str,
    /// The condition that withholds an event from the handlers.
    pub(super) not_held: &'static str,
    /// The result's columns for [`Repeat::all`].
    pub(super) found: &'static str,
}

/// The SQL of the check.
///
/// Rows of `contents` are locked in key order, after `receipts` and before any lane. If several events in a batch have
/// the same content, the first is the original. If a concurrent transaction recorded the same content, the event counts
/// as a repeat even though the original's row is not visible yet.
pub(super) const CLAUSES: Clauses = Clauses {
    again: "), first as (
    insert into hookgate.contents (source, content, delivery)
    select c.source, c.content, c.delivery
      from unnest($2::int[], $4::uuid[], $5::int[], $6::bytea[], $43::bool[])
           with ordinality as c(source, delivery, event, content, repeatable, ord)
      join receipt using (delivery, event)
     where c.repeatable
     order by c.source, c.content, c.ord
        on conflict do nothing
    returning source, content, delivery
), again as materialized (
    select c.delivery, c.event, c.held or c.mistyped as held, c.mistyped, coalesce(f.delivery, k.delivery, c.delivery) as first
      from unnest($2::int[], $4::uuid[], $5::int[], $6::bytea[], $43::bool[], $44::bool[], $45::bool[])
           as c(source, delivery, event, content, repeatable, held, mistyped)
      join receipt using (delivery, event)
      left join first f on (f.source, f.content) = (c.source, c.content)
      left join lateral (select k.delivery from hookgate.contents k
                          where f.delivery is null and k.source = c.source and k.content = c.content offset 0) k on true
     where (c.repeatable and coalesce(f.delivery, k.delivery) is distinct from c.delivery) or c.mistyped",
    columns: ", repeats, conflict_with",
    values: ", (select a.first from again a where a.delivery = d.id and not a.mistyped order by a.event limit 1),
           (select a.first from again a where a.delivery = d.id and a.held order by a.event limit 1)",
    not_held: "and not exists (select from again a where a.held and a.delivery = j.delivery and a.event = j.event)",
    found: "coalesce((select array_agg(delivery order by delivery, event) from again), '{}') as again,
       coalesce((select array_agg(event order by delivery, event) from again), '{}') as again_events,
       coalesce((select array_agg(first order by delivery, event) from again), '{}') as again_firsts,
       coalesce((select array_agg(mistyped order by delivery, event) from again), '{}') as again_mistyped,
       coalesce((select array_agg(held order by delivery, event) from again), '{}') as again_held,",
};
