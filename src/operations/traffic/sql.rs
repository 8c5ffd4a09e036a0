//! Counts deliveries and attempts per time interval.
//!
//! The counts are not stored, because updating them would slow down ingest. Each query computes them over a range of
//! delivery ids, which the caller keeps small.

use schemars::JsonSchema;
use serde::Serialize;
use sqlx::{FromRow, PgConnection};

use crate::operations::deliveries::sql::Range;
use crate::store::search::Stamp;

/// The traffic that a source received in one time interval.
#[derive(Debug, Clone, PartialEq, Serialize, FromRow, JsonSchema)]
#[schemars(rename = "Received")]
pub(crate) struct ReceivedRow {
    /// The start of the interval.
    pub(crate) at: Stamp,
    pub(crate) source: String,
    pub(crate) deliveries: i64,
    /// The number of duplicates received for this interval's deliveries.
    pub(crate) copies: i64,
    pub(crate) newest: Stamp,
}

/// Counts the deliveries in the range, grouped by source and by time intervals that are `seconds` long.
pub(crate) async fn received(conn: &mut PgConnection, range: Range, seconds: f64) -> sqlx::Result<Vec<ReceivedRow>> {
    sqlx::query_as(
        "select date_bin($3 * interval '1 second', d.received_at, timestamptz 'epoch') as at, s.name as source,
                count(*) as deliveries, coalesce(sum(c.copies), 0)::bigint as copies, max(d.received_at) as newest
           from hookgate.deliveries d
           join hookgate.sources s on s.id = d.source
           left join (select delivery, count(*) as copies from hookgate.copies
                       where delivery >= $1 and delivery < $2 group by delivery) c on c.delivery = d.id
          where d.id >= $1 and d.id < $2
          group by 1, 2
          order by 1, 2",
    )
    .bind(range.from)
    .bind(range.below)
    .bind(seconds)
    .fetch_all(conn)
    .await
}

/// The number of attempts that a handler made in one time interval.
#[derive(Debug, Clone, PartialEq, Serialize, FromRow, JsonSchema)]
#[schemars(rename = "Handled")]
pub(crate) struct HandledRow {
    /// The start of the interval.
    pub(crate) at: Stamp,
    pub(crate) handler: String,
    /// Attempts that succeeded.
    pub(crate) done: i64,
    /// Attempts that failed, timed out or panicked.
    pub(crate) failed: i64,
}

/// Counts the attempts for the deliveries in the range, grouped by handler and by the interval in which each ended.
pub(crate) async fn handled(conn: &mut PgConnection, range: Range, seconds: f64) -> sqlx::Result<Vec<HandledRow>> {
    sqlx::query_as(
        "select date_bin($3 * interval '1 second', a.ended_at, timestamptz 'epoch') as at, h.name as handler,
                count(*) filter (where a.outcome = 'ok') as done,
                count(*) filter (where a.outcome in ('failed', 'timeout', 'panic')) as failed
           from hookgate.attempts a
           join hookgate.subscriptions u on u.id = a.subscription
           join hookgate.handlers h on h.id = u.handler
          where a.delivery >= $1 and a.delivery < $2
          group by 1, 2
          order by 1, 2",
    )
    .bind(range.from)
    .bind(range.below)
    .bind(seconds)
    .fetch_all(conn)
    .await
}
