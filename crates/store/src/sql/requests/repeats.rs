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
pub enum Guard {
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
pub struct Repeat {
    pub delivery: Uuid,
    pub event: i32,
    /// The first delivery with this content. If a concurrent transaction recorded that delivery, its id is not visible
    /// yet, and this field equals `delivery`.
    pub first: Uuid,
    /// Whether the event is withheld from all handlers.
    pub parked: bool,
    /// Whether the event's type contradicts its body.
    pub mistyped: bool,
}

impl Repeat {
    /// Reads the repeated and mistyped events from the row that the recording statement returns.
    pub(crate) fn all(row: &PgRow) -> sqlx::Result<Vec<Self>> {
        let deliveries: Vec<Uuid> = row.try_get("again")?;
        let events: Vec<i32> = row.try_get("again_events")?;
        let firsts: Vec<Uuid> = row.try_get("again_firsts")?;
        let parked: Vec<bool> = row.try_get("again_held")?;
        let mistyped: Vec<bool> = row.try_get("again_mistyped")?;
        let found = deliveries
            .into_iter()
            .zip(events)
            .zip(firsts)
            .zip(parked.into_iter().zip(mistyped));
        let repeat = |(((delivery, event), first), (parked, mistyped))| Self {
            delivery,
            event,
            first,
            parked,
            mistyped,
        };
        Ok(found.map(repeat).collect())
    }
}

/// What the check adds to the statement that records deliveries. By default, it adds nothing.
#[derive(Debug, Default)]
pub(crate) struct Clauses {
    /// The CTEs that find the repeats, which follow the receipts.
    pub(crate) again: &'static str,
    /// More columns of a delivery, and their values.
    pub(crate) columns: &'static str,
    pub(crate) values: &'static str,
    /// The condition that withholds an event from the handlers.
    pub(crate) not_held: &'static str,
    /// The result's columns for [`Repeat::all`].
    pub(crate) found: &'static str,
}

/// The SQL of the check.
///
/// Rows of `contents` are locked in key order, after `receipts` and before any lane. If several events in a batch have
/// the same content, the first is the original. If a concurrent transaction recorded the same content, the event counts
/// as a repeat even though the original's row is not visible yet.
///
/// The planner expects a row or two in each CTE, and would compare every event with every other. A full join can't be a
/// nested loop, and `offset 0` keeps the condition after it from making it a left join.
pub(crate) const CLAUSES: Clauses = Clauses {
    again: "), checked as materialized (
    select c.*
      from unnest((select $2::int[]), $4::uuid[], $5::int[], $6::bytea[], $44::bool[], $45::bool[], $46::bool[])
           with ordinality as c(source, delivery, event, content, repeatable, held, mistyped, ord)
      join receipt using (delivery, event)
), first as (
    insert into hookgate.contents (source, content, delivery)
    select source, content, delivery from checked
     where repeatable
     order by source, content, ord
        on conflict do nothing
    returning source, content, delivery
), again as (
    select delivery, event, held or mistyped as held, mistyped, coalesce(first, delivery) as first
      from (select c.*, coalesce(f.delivery, (select k.delivery from hookgate.contents k
                                               where k.source = c.source and k.content = c.content)) as first
              from checked c full join first f using (source, content) offset 0) c
     where (repeatable and first is distinct from delivery) or mistyped
     order by delivery, event
), repeated as materialized (
    -- Arrays, because a subquery on `again` would scan and sort it anew for each delivery.
    select array_agg(delivery) as deliveries, array_agg(event) as events, array_agg(first) as firsts,
           array_agg(held) as held, array_agg(mistyped) as mistyped,
           array_agg(delivery) filter (where not mistyped) as linked,
           array_agg(first) filter (where not mistyped) as linked_to,
           array_agg(delivery) filter (where held) as parked,
           array_agg(first) filter (where held) as parked_for
      from again",
    columns: ", repeats, conflict_with",
    values: ", (select linked_to from repeated)[array_position((select linked from repeated), d.id)],
           (select parked_for from repeated)[array_position((select parked from repeated), d.id)]",
    not_held: "and (j.delivery, j.event) not in (select delivery, event from again where held)",
    found: "coalesce((select deliveries from repeated), '{}') as again,
       coalesce((select events from repeated), '{}') as again_events,
       coalesce((select firsts from repeated), '{}') as again_firsts,
       coalesce((select mistyped from repeated), '{}') as again_mistyped,
       coalesce((select held from repeated), '{}') as again_held,",
};
