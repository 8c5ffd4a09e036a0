//! Finds and counts the deliveries that a bulk replay selects, oldest first.
//!
//! The only index on `deliveries` is the primary key, so each search scans a limited number of rows. The caller resumes
//! from the last scanned id.

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::Stamp;
use crate::store::key_queries::has_key;
use crate::store::partitions::CLASSES;
use crate::store::replays::ORPHANED_CALL;

/// The criteria by which a bulk replay selects deliveries and jobs, with names resolved to ids.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chosen {
    pub(crate) source: Option<i32>,
    /// A LIKE pattern for the event type.
    pub(crate) event: Option<String>,
    pub(crate) ordering_key: Option<String>,
    pub(crate) ids: Option<Vec<Uuid>>,
    pub(crate) states: Option<Vec<&'static str>>,
    /// If set, only these subscriptions' jobs are considered when a delivery's state is compared with `states`.
    pub(crate) of: Option<Vec<i32>>,
    /// The event types that the replay's handlers subscribe to, as tuples of (subscription id, source id, LIKE
    /// pattern).
    pub(crate) takes: Vec<(i32, i32, String)>,
    /// The job states to replay. A delivery is replayed to a handler if that handler's job has one of these states.
    pub(crate) replayed: Vec<&'static str>,
}

/// A range of delivery ids, from `after` (exclusive) to `last` (inclusive).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) after: Uuid,
    pub(crate) last: Uuid,
}

/// Selects up to $3 rows of a [`Range`] ($1, $2), oldest first. Uses one subquery per retention class, as in
/// [`crate::operations::deliveries::sql`].
pub(in crate::store) fn oldest_first(columns: &str) -> String {
    let arms: Vec<String> = CLASSES
        .iter()
        .map(|class| {
            format!(
                "(select {columns} from hookgate.deliveries
                   where retention = '{class}' and id > $1 and id <= $2 order by id limit $3)"
            )
        })
        .collect();
    format!("{} order by id limit $3", arms.join(" union all "))
}

/// SQL condition: the LIKE pattern matches the type of any event in the delivery `d`. A missing type is treated as the
/// empty string.
pub(in crate::store) fn takes(pattern: &str) -> String {
    format!(
        "case when d.batch is null then coalesce(d.event_type, '') like {pattern}
              else exists (select from jsonb_array_elements(d.batch) e
                            where coalesce(e ->> 'type', '') like {pattern}) end"
    )
}

/// Returns SQL that filters the deliveries in `rows` (alias `d`). Each delivery is joined with one row (alias `w`) per
/// subscribed handler, which holds the state of that handler's job.
fn chosen(rows: &str) -> String {
    format!(
        "from ({rows}) d
         cross join lateral (
               select t.subscription,
                      case when exists (select from hookgate.dead x
                                         where x.delivery = d.id and x.subscription = t.subscription
                                           and x.redriven_to is null) then 'dead'
                           when exists (select from hookgate.jobs x
                                         where x.delivery = d.id and x.subscription = t.subscription
                                           and x.state = 'waiting') then 'waiting'
                           when exists (select from hookgate.jobs x
                                         where x.delivery = d.id and x.subscription = t.subscription) then 'queued'
                           when exists (select from hookgate.attempts x
                                         where x.retention = d.retention and x.delivery = d.id
                                           and x.subscription = t.subscription)
                             or exists (select from hookgate.dead x
                                         where x.delivery = d.id and x.subscription = t.subscription) then 'done'
                           -- The delivery is held back as a conflict, and no operator has released it.
                           when d.conflict_with is not null
                            and not exists (select from hookgate.jobs x where x.delivery = d.id)
                            and not exists (select from hookgate.dead x where x.delivery = d.id)
                            and not exists (select from hookgate.attempts x
                                             where x.retention = d.retention and x.delivery = d.id) then 'conflict'
                           when t.subscription = any(d.filtered) then 'filtered'
                           -- The delivery is a command (a request to an `api` source) that another handler has already
                           -- received.
                           when d.source in (select id from hookgate.sources where provider = 'api')
                            and (exists (select from hookgate.jobs x where x.delivery = d.id)
                                 or exists (select from hookgate.attempts x
                                             where x.retention = d.retention and x.delivery = d.id)) then 'taken'
                           when {ORPHANED_CALL} then 'taken'
                           else 'unhandled' end as state
                 from unnest($10::int[], $11::int[], $12::text[]) as t(subscription, source, pattern)
                where t.source = d.source and {}
                group by t.subscription) w
         where d.erased_at is null
           -- A handler that has left a source keeps only the deliveries that it got.
           and (w.state in ('dead', 'waiting', 'queued', 'done')
                or w.subscription in (select id from hookgate.subscriptions where active))
           and ($4::int is null or d.source = $4)
           and ($5::text is null or {})
           and ($6::text is null or {})
           and ($7::uuid[] is null or d.id = any($7))
           and ($8::text[] is null or
                case when exists (select from hookgate.dead x
                                   where x.delivery = d.id and x.redriven_to is null
                                     and ($9::int[] is null or x.subscription = any($9))) then 'dead'
                     when exists (select from hookgate.jobs x
                                   where x.delivery = d.id
                                     and ($9::int[] is null or x.subscription = any($9))) then 'pending'
                     when exists (select from hookgate.attempts x
                                   where x.retention = d.retention and x.delivery = d.id
                                     and ($9::int[] is null or x.subscription = any($9))) then 'done'
                     when d.conflict_with is not null then 'conflict'
                     when d.filtered is not null and ($9::int[] is null or d.filtered && $9) then 'filtered'
                     else 'unhandled' end = any($8))",
        takes("t.pattern"),
        takes("$5"),
        has_key("$6")
    )
}

/// Binds the parameters of [`chosen`] in their order.
macro_rules! bound {
    ($query:expr, $range:expr, $examined:expr, $chosen:expr) => {{
        let (mut subscriptions, mut sources, mut patterns) = (Vec::new(), Vec::new(), Vec::new());
        for (subscription, source, pattern) in &$chosen.takes {
            subscriptions.push(*subscription);
            sources.push(*source);
            patterns.push(pattern.as_str());
        }
        $query
            .bind($range.after)
            .bind($range.last)
            .bind($examined)
            .bind($chosen.source)
            .bind(&$chosen.event)
            .bind(&$chosen.ordering_key)
            .bind(&$chosen.ids)
            .bind(&$chosen.states)
            .bind(&$chosen.of)
            .bind(subscriptions)
            .bind(sources)
            .bind(patterns)
            .bind(&$chosen.replayed)
    }};
}

/// Returns the id at which a scan of `examined` deliveries stops, or `None` if the range has fewer deliveries.
pub(crate) async fn nth(conn: &mut PgConnection, range: Range, examined: i64) -> sqlx::Result<Option<Uuid>> {
    let sql = format!("select id from ({}) w offset $3 - 1", oldest_first("id"));
    sqlx::query_scalar(AssertSqlSafe(sql)).bind(range.after).bind(range.last).bind(examined).fetch_optional(conn).await
}

/// Scans the first `examined` deliveries of the range. Returns up to `limit` deliveries that need a replay, oldest
/// first, each as its id and its number of events.
pub(crate) async fn next(
    conn: &mut PgConnection,
    range: Range,
    examined: i64,
    chosen: &Chosen,
    limit: i64,
) -> sqlx::Result<Vec<(Uuid, i32)>> {
    let sql = format!(
        "select distinct on (d.id) d.id, d.events {} and w.state = any($13::text[]) order by d.id limit $14",
        self::chosen(&oldest_first(COLUMNS))
    );
    bound!(sqlx::query_as(AssertSqlSafe(sql)), range, examined, chosen).bind(limit).fetch_all(conn).await
}

/// The columns of `deliveries` that the search reads. Headers and bodies are left out.
const COLUMNS: &str =
    "id, retention, source, received_at, event_type, ordering_key, events, batch, filtered, conflict_with, erased_at,
     handler_keys";

/// A row of the result of `count`. It covers either one subscription and state, or the total.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub(crate) struct Count {
    /// The subscription that this row counts, or `None` if the row is the total for all handlers.
    pub(crate) subscription: Option<i32>,
    pub(crate) state: Option<String>,
    /// The number of matching deliveries.
    pub(crate) deliveries: i64,
    /// How many of the matching deliveries would be replayed.
    pub(crate) replayed: i64,
    pub(crate) oldest: Option<Stamp>,
    pub(crate) newest: Option<Stamp>,
}

/// Scans the first `examined` deliveries of the range and counts the matches. Returns one row per subscription and job
/// state, plus a total. `oldest` and `newest` cover only the deliveries that would be replayed.
pub(crate) async fn count(
    conn: &mut PgConnection,
    range: Range,
    examined: i64,
    chosen: &Chosen,
) -> sqlx::Result<Vec<Count>> {
    let sql = format!(
        "select subscription, state, count(distinct id) as deliveries,
                count(distinct id) filter (where runs) as replayed,
                min(received_at) filter (where runs) as oldest, max(received_at) filter (where runs) as newest
           from (select d.id, d.received_at, w.subscription, w.state, w.state = any($13::text[]) as runs {}) f
          group by grouping sets ((subscription, state), ())",
        self::chosen(&oldest_first(COLUMNS))
    );
    bound!(sqlx::query_as(AssertSqlSafe(sql)), range, examined, chosen).fetch_all(conn).await
}
