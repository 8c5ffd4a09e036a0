//! Queries for scanning *gaps*: periods in which a handler may have missed events, because it had
//! settings that were later rolled back, or is the first handler of a source.
//!
//! The table `selection_gaps` is the queue of these scans. A gateway locks a gap, checks a batch of its
//! deliveries, and moves its cursor. The events that it finds go to the table `missed_jobs`.

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_base::late_work::Cause;
use serde::Deserialize;
use serde_json::Value;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::rollback::MAX_HISTORY_AGE;
use crate::sql::retention::partitions::first_id_at;
use crate::sql::search::like;
use crate::sql::search::scan::{self, Order, Range, matches_event_type};
use crate::sql::sql;

/// How far the time in a delivery's id can be from the time of its recording, unless it was late.
const MAX_ID_SKEW: TimeDelta = TimeDelta::minutes(1);

/// Which events a handler takes.
#[derive(Debug, Clone, Deserialize)]
pub struct HandlerFilter {
    pub from: String,
    pub events: Vec<String>,
    pub when: Option<Value>,
}

/// The time in which some deliveries were recorded. It must not move while it is searched.
#[derive(Debug, Clone, Copy, FromRow)]
pub struct Period {
    pub(super) began_at: DateTime<Utc>,
    pub(super) ended_at: DateTime<Utc>,
}

/// One step of a scan.
#[derive(Debug)]
pub struct ScanBatch {
    /// Deliveries that may have been recorded in the period.
    pub ids: Vec<Uuid>,
    /// `None` if this is the last batch.
    pub next_cursor: Option<Uuid>,
}

impl Period {
    /// Returns up to `limit` deliveries after `cursor`.
    pub(super) async fn next_batch(
        self,
        conn: &mut PgConnection,
        cursor: Uuid,
        limit: i64,
    ) -> sqlx::Result<ScanBatch> {
        let first = first_id_at(self.began_at - MAX_ID_SKEW);
        let last = first_id_at(self.ended_at + MAX_ID_SKEW);

        // A delivery that was recorded late has an id from before the period, so these come first.
        if cursor < first {
            let query = "\
                 select delivery from hookgate.late_deliveries
                  where recorded_at between $1 and $2 and delivery > $3 and delivery <= $4 order by delivery limit $5";
            let ids: Vec<Uuid> = sql!(query, self.began_at, self.ended_at, cursor, first, limit)
                .values(conn)
                .await?;
            let next_cursor = match ids.last() {
                Some(id) if ids.len() as i64 == limit => Some(*id),
                _ => Some(first),
            };
            return Ok(ScanBatch { ids, next_cursor });
        }

        let remaining = Range {
            after: cursor,
            last,
        };
        let next_cursor = scan::nth(conn, remaining, Order::OldestFirst, limit).await?;
        let query = "select id from hookgate.deliveries where id > $1 and id <= $2";
        let ids = sql!(query, cursor, next_cursor.unwrap_or(last))
            .values(conn)
            .await?;
        Ok(ScanBatch { ids, next_cursor })
    }
}

/// A time in which a handler had neither the filter `before` nor `after`.
#[derive(Debug, Clone, FromRow)]
pub struct Gap {
    pub id: i64,
    pub handler_id: i32,
    pub handler: String,
    pub before: Json<HandlerFilter>,
    pub after: Json<HandlerFilter>,
    #[sqlx(flatten)]
    period: Period,
    /// Whether the handler's filter was certainly meant to apply.
    is_rollback: bool,
    #[sqlx(default)]
    is_correction: bool,
    #[sqlx(default)]
    removed_secret_until: Option<DateTime<Utc>>,
    /// Whether event types are extracted again, because the stored ones may be wrong.
    #[sqlx(default)]
    pub ignores_stored_types: bool,
    /// Whether the scan looks only for jobs that [a skip rule](super::skip_rules) has ended.
    #[sqlx(default)]
    pub is_for_skip_rule: bool,
    /// Set for a first handler: limits the scan to these sources.
    #[sqlx(default)]
    sources: Option<Vec<i32>>,
    cursor: Uuid,
}

impl Gap {
    pub fn cause(&self) -> Cause {
        match self {
            Self {
                sources: Some(_), ..
            } => Cause::FirstHandler,
            Self {
                is_rollback: true, ..
            } => Cause::Rollback,
            Self {
                is_correction: true,
                ..
            } => Cause::CorrectedFilter,
            _ => Cause::RestoredFilter,
        }
    }
}

/// Locks the oldest gap that no other gateway is searching. Those come first whose events may run. One for a script
/// waits for the attempts that may still run the other script.
pub async fn lock_next(conn: &mut PgConnection) -> sqlx::Result<Option<Gap>> {
    let query = "\
         select id, handler as handler_id, (select name from hookgate.handlers where id = g.handler) as handler,
                before, after, began_at, ended_at, runs as is_rollback, is_correction, removed_secret_until, cursor,
                aspect is not null as is_for_skip_rule, case when aspect is null then sources end as sources
           from hookgate.selection_gaps g
          where aspect is distinct from 'replacement'
            and case when aspect = 'script' and cursor = $1
                     then (select true from hookgate.jobs j join hookgate.subscriptions u on u.id = j.subscription
                            where u.handler = g.handler and j.state = 'running' and j.started_at < g.ended_at limit 1) end is null
          order by aspect is not null, id limit 1 for update skip locked";
    sql!(query, Uuid::nil()).optional(conn).await
}

/// A gap that is not stored, for each handler of a source, with the filter that the handler has now. It leaves
/// out the time before a handler existed.
pub async fn for_source(
    conn: &mut PgConnection,
    source: &str,
    period: Period,
    is_rollback: bool,
) -> sqlx::Result<Vec<Gap>> {
    let query = "\
         select 0::bigint as id, h.id as handler_id, h.name as handler, x.filter as before, x.filter as after,
                greatest($2, case when not exists (select from hookgate.config_revisions where kind = 'filter' and handler = h.id)
                                  then h.selected_at end) as began_at,
                $3 as ended_at, $4 as is_rollback, true as ignores_stored_types, $5 as cursor
           from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler,
                lateral (select jsonb_build_array(h.sources, h.patterns, h.routing -> 'when') as filter) x
          where u.active and u.source = (select id from hookgate.sources where name = $1) order by h.id";
    sql!(
        query,
        source,
        period.began_at,
        period.ended_at,
        is_rollback,
        Uuid::nil()
    )
    .all(conn)
    .await
}

/// Returns up to `limit` further deliveries that may have been recorded in a gap.
pub async fn next_batch(conn: &mut PgConnection, gap: &Gap, limit: i64) -> sqlx::Result<ScanBatch> {
    gap.period.next_batch(conn, gap.cursor, limit).await
}

/// Moves a gap's cursor past a batch, or deletes the gap after its last batch.
pub async fn advance(conn: &mut PgConnection, gap: &Gap, batch: &ScanBatch) -> sqlx::Result<()> {
    if let Some(cursor) = batch.next_cursor {
        let query = "update hookgate.selection_gaps set cursor = $2 where id = $1";
        return sql!(query, gap.id, cursor).run(conn).await;
    }

    // A dismissed event is remembered for as long as a gap can find it again.
    let query = "\
         with scanned as (delete from hookgate.selection_gaps where id = $1)
         delete from hookgate.missed_jobs where closed_at < now() - $2::interval";
    sql!(query, gap.id, MAX_HISTORY_AGE).run(conn).await
}

/// A delivery that may have missed a gap's handler.
#[derive(Debug, Clone, FromRow)]
pub struct Candidate {
    pub id: Uuid,
    pub received_at: DateTime<Utc>,
    /// The name of its source, or of that source's template.
    pub declared: String,
    /// Whether the handler gets that source's events now.
    pub is_subscribed: bool,
    pub provider: String,
    pub is_sample: bool,
    pub is_conflict: bool,
    pub has_removed_secret: bool,
    /// The subscriptions that sent it to the handler's destination in the handler's place.
    pub substitutes: Vec<i32>,
    /// Whether it went to another handler that may have done this one's work.
    pub went_elsewhere: bool,
    /// Whether the handler has got some of its events. A batch may be sent as a whole.
    pub is_partly_sent: bool,
}

/// Those of these deliveries that were recorded in a gap, and have an event of a type that both filters take. A
/// delivery that is parked as a conflict is left to its own finding.
pub async fn candidates(
    conn: &mut PgConnection,
    gap: &Gap,
    ids: &[Uuid],
) -> sqlx::Result<Vec<Candidate>> {
    let has_type = |patterns| {
        format!(
            "exists (select from unnest({patterns}::text[]) as p(type) where {})",
            matches_event_type("p.type")
        )
    };
    let query = format!(
        "select d.id, d.received_at, t.name as declared, u.active as is_subscribed, t.provider,
                coalesce(d.sender ?| array['test', 'sample'], false) as is_sample, d.conflict_with is not null as is_conflict,
                coalesce(d.received_at <= $9, false) as has_removed_secret,
                coalesce(got.substitutes, '{{}}') as substitutes, got.by_other is true as went_elsewhere,
                got.by_own is true as is_partly_sent
           from hookgate.deliveries d
           join hookgate.sources t on t.id = (select coalesce(template, id) from hookgate.sources where id = d.source)
           join hookgate.subscriptions u on u.source = t.id and u.handler = $2
           join hookgate.handlers own on own.id = $2 and own.replaced_at is null
          cross join lateral (
                select count(*) > 0 as by_any, bool_or(h.id = own.id) as by_own,
                       array_agg(x.subscription) filter (
                           where h.id <> own.id and h.destination = own.destination
                             and (h.selected_at >= $3 and not m.has_missed_too or own.id = any(h.replaced_by))) as substitutes,
                       -- A younger handler may be this one under a new name, and so may one that no worker has any more.
                       -- One that has missed the delivery too did not stand in, nor did one whose filter was set when
                       -- this handler was created.
                       bool_or(h.id <> own.id
                               and (h.selected_at >= $3
                                    or not $7 and h.id > own.id and h.selected_at is distinct from own.created_at
                                    or not exists (select from hookgate.workers w
                                                    where h.name = any(w.handlers)
                                                      and w.heartbeat_at > now() - interval '20 seconds'))
                               and not m.has_missed_too) as by_other
                  from (select subscription from hookgate.jobs where delivery = d.id
                         union
                        select subscription from hookgate.attempts where retention = d.retention and delivery = d.id) x
                  join hookgate.handlers h on h.id = (select handler from hookgate.subscriptions where id = x.subscription),
                       lateral (select exists (select from hookgate.missed_jobs
                                                where delivery = d.id and handler = h.id) as has_missed_too) m
                ) got
          where d.id = any($1) and d.recorded_at between $3 and $4 and d.erased_at is null and d.restored_at is null
            and ($8::int[] is null or t.id = any($8)) and {} and {}
            and (d.events > 1 or got.by_own is not true and (d.conflict_with is null or got.by_any))",
        has_type("$5"),
        has_type("$6"),
    );
    let [before, after] = [&gap.before, &gap.after].map(|it| match gap.ignores_stored_types {
        true => vec![like("*")],
        false => it.events.iter().map(|one| like(one)).collect(),
    });
    let Period { began_at, ended_at } = gap.period;
    sql!(
        AssertSqlSafe(query),
        ids,
        gap.handler_id,
        began_at,
        ended_at,
        before,
        after,
        gap.is_rollback,
        gap.sources.as_deref(),
        gap.removed_secret_until
    )
    .all(conn)
    .await
}

/// The handlers whose gaps have waited for their search for more than a minute.
pub async fn overdue_handlers(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let query = "\
         select distinct h.name from hookgate.selection_gaps g join hookgate.handlers h on h.id = g.handler
          where g.ended_at < now() - interval '1 minute' and g.aspect is distinct from 'replacement' order by 1";
    sql!(query).values(conn).await
}
