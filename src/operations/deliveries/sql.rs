//! Lists deliveries by filter, newest first, and shows one in full.
//!
//! To keep ingest fast, the only index on `deliveries` is the primary key (retention, id). A search therefore scans a
//! limited number of rows in descending id order. The caller resumes from the last scanned id.

use chrono::{DateTime, Utc};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::Range;
use super::api::{DeliverySummary, Duplicate};
use crate::config::OUTBOX;
use crate::store::ordering_keys::has_key;
use crate::store::partitions::CLASSES;
use crate::store::restored::UNGUARDED;
use crate::store::search::{STATE, like};
use crate::store::statement::sql;

/// Selects the deliveries to list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) source: Option<String>,
    /// A LIKE pattern for the event type.
    pub(super) event: Option<String>,
    pub(super) state: Option<&'static str>,
    pub(super) provider_id: Option<String>,
    /// An ordering key in its stored form.
    pub(super) key: Option<String>,
    /// Text to search for. It can match the provider's event id, the ordering key, part of the event type, or part of
    /// the body.
    pub(super) search: Option<String>,
    /// Selects deliveries that may have this operation id. The filter lets all outbox messages through: their operation
    /// id is in their headers, which may be encrypted, so SQL can't check it.
    pub(super) operation: Option<String>,
    pub(super) conflicts_only: bool,
    pub(super) retrying: Option<bool>,
    pub(super) held: Option<bool>,
}

impl Filter {
    /// Whether no filter is set. A search scans a limited number of deliveries, so with a filter, any page may have
    /// fewer results than requested. Without a filter, this happens only on the last page.
    pub(super) fn is_open(&self) -> bool {
        *self == Self::default()
    }
}

/// SQL condition: a job of the delivery `d` has failed and will be retried.
const RETRYING: &str = "exists (select from hookgate.jobs x where x.delivery = d.id and x.failures > 0)";

/// SQL condition: a job of the delivery `d` awaits approval.
const HELD: &str = "exists (select from hookgate.jobs x where x.delivery = d.id and x.state = 'held')";

/// SQL condition: an event type of the delivery `d` matches the pattern $5. `event_type` holds only the first event's
/// type, so `batch` is searched too.
const EVENT_LIKE: &str = "(d.event_type like $5
    or exists (select from jsonb_array_elements(d.batch) e where e ->> 'type' like $5))";

/// SQL condition for free-text search. `$11` is the search text, and `$12` is that text as a lower-case LIKE pattern.
/// Bodies are checked last, because searching them is the most expensive.
const SEARCHED: &str = "($11 = d.provider_id or lower(d.event_type) like $12
    or exists (select from jsonb_array_elements(d.batch) e
                where $11 = e ->> 'id' or lower(e ->> 'type') like $12)
    or (d.data_key is null and octet_length(d.body) <= 65536 and position(convert_to($11, 'UTF8') in d.body) > 0))";

/// The SQL columns of a `DeliverySummary`. The body size is cheap to get, because `octet_length` reads it from the TOAST
/// pointer. An encrypted body is stored with 40 extra bytes, for the nonce and tag.
const SUMMARY: &str =
    "d.id, s.name as source, s.provider, s.tenant, v.state, v.retrying, v.held, d.received_at, d.recorded_at, d.event_type,
    d.provider_id, d.ordering_key, d.version, d.events,
    (select count(*) from hookgate.copies c where c.retention = d.retention and c.delivery = d.id) as copies,
    (select min((select l.state from hookgate.lanes l where l.lane = x.lane and l.state in ('halted', 'paused')))
       from hookgate.jobs x where x.delivery = d.id) as stopped,
    octet_length(d.body) - case when d.data_key is null then 0 else 40 end as body_size, d.content_type, d.retention, d.conflict_with,
    d.repeats, d.erased_at, d.restored_at, coalesce(d.sender ? 'fetched', false) as fetched";

/// Selects rows with ids $1 ≤ id < $2, newest first, at most $3.
///
/// The query is a union with one subquery per retention class, because the primary key yields ids in order only for a
/// fixed `retention`. Postgres can then merge backward index scans and stop early, however many partitions there are.
fn newest_first(columns: &str) -> String {
    let arms: Vec<String> = CLASSES
        .iter()
        .map(|class| {
            format!(
                "(select {columns} from hookgate.deliveries
                   where retention = '{class}' and id >= $1 and id < $2 order by id desc limit $3)"
            )
        })
        .collect();
    format!("{} order by id desc limit $3", arms.join(" union all "))
}

/// The id of the `rows`-th newest delivery of the range, or `None` if there are fewer.
pub(crate) async fn nth_newest(conn: &mut PgConnection, range: Range, rows: i64) -> sqlx::Result<Option<Uuid>> {
    let query = format!("select id from ({}) w offset $3 - 1", newest_first("id"));
    sql!(AssertSqlSafe(query), range.from, range.below, rows).optional_value(conn).await
}

/// Scans the newest `examined` deliveries in the range, and returns up to `limit` that match the filter, newest first.
pub(super) async fn list(
    conn: &mut PgConnection,
    range: Range,
    examined: i64,
    filter: &Filter,
    limit: i64,
) -> sqlx::Result<Vec<DeliverySummary>> {
    let query = format!(
        "select {SUMMARY}
           from ({}) d
           join hookgate.sources s on s.id = d.source
          cross join lateral (select {STATE} as state, {RETRYING} as retrying, {HELD} as held) v
          where ($4::text is null or s.name = $4)
            and ($5::text is null or {EVENT_LIKE})
            and ($6::text is null or d.provider_id = $6
                 or d.batch @> jsonb_build_array(jsonb_build_object('id', $6)))
            and (not $7 or d.conflict_with is not null)
            and ($8::text is null or v.state = $8)
            and ($10::bool is null or v.retrying = $10)
            and ($11::text is null or {} or {SEARCHED})
            and ($15::text is null or {})
            and ($13::bool is null or v.held = $13)
            and ($14::text is null or s.name = '{OUTBOX}' or $14 in (d.id::text, d.provider_id))
          order by d.id desc
          limit $9",
        newest_first("*"),
        has_key("$11"),
        has_key("$15")
    );
    sql!(
        AssertSqlSafe(query),
        range.from,
        range.below,
        examined,
        &filter.source,
        &filter.event,
        &filter.provider_id,
        filter.conflicts_only,
        filter.state,
        limit,
        filter.retrying,
        &filter.search,
        filter.search.as_ref().map(|text| format!("%{}%", like(&text.to_lowercase()))),
        filter.held,
        &filter.operation,
        &filter.key
    )
    .all(conn)
    .await
}

/// Returns the deliveries in `ids` that match the filter, newest first.
pub(super) async fn among(
    conn: &mut PgConnection,
    ids: &[Uuid],
    range: Range,
    filter: &Filter,
    limit: i64,
) -> sqlx::Result<Vec<DeliverySummary>> {
    let query = format!(
        "select {SUMMARY}
           from hookgate.deliveries d
           join hookgate.sources s on s.id = d.source
          cross join lateral (select {STATE} as state, {RETRYING} as retrying, {HELD} as held) v
          where d.id = any($1) and d.id >= $2 and d.id < $3
            and ($4::text is null or s.name = $4)
            and ($5::text is null or {EVENT_LIKE})
            and (not $6 or d.conflict_with is not null)
            and ($7::text is null or v.state = $7)
            and ($9::bool is null or v.retrying = $9)
            and ($10::bool is null or v.held = $10)
          order by d.id desc
          limit $8"
    );
    let Filter { source, event, state, conflicts_only, retrying, held, .. } = filter;
    let Range { from, below } = range;
    sql!(AssertSqlSafe(query), ids, from, below, source, event, conflicts_only, state, limit, retrying, held)
        .all(conn)
        .await
}

/// Finds deliveries by an id that may be either a hookgate delivery id or a provider's event id. `own` is the id parsed
/// as a delivery id. `key` is the id hashed as a dedup key. Each source's receipts and conflicts are searched for that
/// hash, using their primary key indexes, and so are the restored events.
pub(super) async fn meant_by(conn: &mut PgConnection, own: Option<Uuid>, key: &[u8; 16]) -> sqlx::Result<Vec<Uuid>> {
    let query = "\
         select id from hookgate.deliveries where id = $1
          union
         select r.delivery from hookgate.sources s
           join hookgate.receipts r on r.source = s.id and r.key = $2
          union
         select c.delivery from hookgate.sources s
           join hookgate.conflicts c on c.source = s.id and c.key = $2
          union
         select delivery from hookgate.restored_events where key = $2";
    sql!(query, own, key.as_slice()).values(conn).await
}

/// A delivery's data without its payload.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub(super) struct Detail {
    #[sqlx(flatten)]
    pub(super) summary: DeliverySummary,
    pub(super) method: String,
    pub(super) secret: i16,
    pub(super) deduplicated: bool,
    pub(super) unguarded: bool,
}

/// Returns a delivery's metadata, or `None` if the delivery is unknown or was purged.
pub(super) async fn detail(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<Option<Detail>> {
    let query = format!(
        "select {SUMMARY}, d.method, d.secret, not d.no_dedup as deduplicated, {UNGUARDED} as unguarded
           from hookgate.deliveries d
           join hookgate.sources s on s.id = d.source
          cross join lateral (select {STATE} as state, {RETRYING} as retrying, {HELD} as held) v
          where d.id = $1"
    );
    sql!(AssertSqlSafe(query), id).optional(conn).await
}

/// Whether the delivery is stored.
pub(super) async fn exists(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<bool> {
    sql!("select exists (select from hookgate.deliveries where id = $1)", id).value(conn).await
}

/// Returns the newest `limit` duplicates of this delivery's events.
pub(super) async fn copies(conn: &mut PgConnection, id: Uuid, limit: i64) -> sqlx::Result<Vec<Duplicate>> {
    let query = "\
         select event, received_at, act, gateway from hookgate.copies
          where delivery = $1 order by received_at desc limit $2";
    sql!(query, id, limit).all(conn).await
}

/// Returns the deliveries that have the same provider id as the delivery `id`, but a different body. `key` is that
/// delivery's dedup key. Costs two primary key lookups.
pub(super) async fn conflicts(conn: &mut PgConnection, id: Uuid, key: &[u8; 16]) -> sqlx::Result<Vec<Uuid>> {
    let query = "\
         select distinct c.delivery
           from hookgate.deliveries d
           join hookgate.receipts r on r.source = d.source and r.key = $2 and r.delivery = d.id
           join hookgate.conflicts c on c.source = r.source and c.key = r.key
          where d.id = $1 and c.delivery <> d.id
          order by c.delivery
          limit 100";
    sql!(query, id, key.as_slice()).values(conn).await
}

/// Returns up to `limit` ids of late deliveries that were recorded at or after `from`. The ids are lower than `below`,
/// and the highest comes first.
pub(super) async fn late(
    conn: &mut PgConnection,
    from: DateTime<Utc>,
    below: Uuid,
    limit: i64,
) -> sqlx::Result<Vec<Uuid>> {
    let query = "\
         select delivery from hookgate.late_deliveries
          where recorded_at >= $1 and delivery < $2 order by delivery desc limit $3";
    sql!(query, from, below, limit).values(conn).await
}
