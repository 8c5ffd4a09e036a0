//! Lists and dismisses stored refused requests, without reading their payloads.

use chrono::{DateTime, Utc};
use hookgate_store::sql::ordering::ordering_keys;
use hookgate_store::sql::requests::refusals::AWAITING_OPERATOR;
use hookgate_store::sql::{Statement, sql};
use hookgate_store::tenant::KEY_PREFIX;
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use super::api::{QuarantinedRequests, RefusalFilter, RefusalSummary};
use crate::deliveries::Range;

/// Selects the requests in a range that match a filter. The range stands for the filter's `after` and `before`.
const CHOSEN: &str = "from hookgate.refusals r join hookgate.sources s on s.id = r.source
    where r.id >= $1 and r.id < $2 and ($4::text is null or r.reason = $4) and ($5::uuid[] is null or r.id = any($5))
      and ($3::text is null or s.name = $3 or s.template = (select id from hookgate.sources where name = $3))
      and ($6::text is null or s.tenant = $6
           or r.handler_keys -> s.tenant_place::text = jsonb_build_array($7::text))";

/// Leaves out the requests that arrived after a plan, whose time is the eighth parameter.
const WAS_PLANNED: &str = "($8::timestamptz is null or r.received_at <= $8)";

/// Binds the seven parameters of a query that contains [`CHOSEN`].
fn chosen(query: String, range: Range, filter: &RefusalFilter) -> Statement {
    let stored = filter
        .tenant
        .as_ref()
        .map(|tenant| ordering_keys::hash(&format!("{KEY_PREFIX}{tenant}")));
    sql!(
        AssertSqlSafe(query),
        range.from,
        range.below,
        &filter.source,
        &filter.reason,
        &filter.ids,
        &filter.tenant,
        stored
    )
}

/// Returns the newest `limit` matches, newest first. The body size excludes the 40 bytes that encryption adds.
pub(super) async fn list(
    conn: &mut PgConnection,
    range: Range,
    filter: &RefusalFilter,
    limit: i64,
) -> sqlx::Result<Vec<RefusalSummary>> {
    let query = format!(
        "select r.id, r.received_at as at, s.name as source, r.reason, r.peer,
                octet_length(r.body) - case when r.data_key is null then 0 else 40 end as size
           {CHOSEN} order by r.id desc limit $8"
    );
    chosen(query, range, filter).bind(limit).all(conn).await
}

/// The ids of the oldest `limit` requests, oldest first.
pub(super) async fn oldest(
    conn: &mut PgConnection,
    range: Range,
    filter: &RefusalFilter,
    planned_at: Option<DateTime<Utc>>,
    limit: i64,
) -> sqlx::Result<Vec<Uuid>> {
    let query = format!("select r.id {CHOSEN} and {WAS_PLANNED} order by r.id limit $9");
    let statement = chosen(query, range, filter).bind(planned_at).bind(limit);
    statement.values(conn).await
}

/// Counts the matching requests of each source, largest number first.
pub(super) async fn count_by_source(
    conn: &mut PgConnection,
    range: Range,
    filter: &RefusalFilter,
    planned_at: Option<DateTime<Utc>>,
) -> sqlx::Result<Vec<QuarantinedRequests>> {
    let query = format!(
        "select coalesce($3, (select name from hookgate.sources where id = s.template), s.name) as source,
                count(*) as requests
           {CHOSEN} and {WAS_PLANNED} group by 1 order by 2 desc, 1"
    );
    let statement = chosen(query, range, filter).bind(planned_at);
    statement.all(conn).await
}

/// Counts the refused requests in the range that match the filter.
pub(super) async fn count(
    conn: &mut PgConnection,
    range: Range,
    filter: &RefusalFilter,
) -> sqlx::Result<i64> {
    let query = format!("select count(*) {CHOSEN}");
    chosen(query, range, filter).value(conn).await
}

/// The ids of the refused requests to this tenant's sources.
pub(super) async fn ids_for_tenant(
    conn: &mut PgConnection,
    tenant: &str,
) -> sqlx::Result<Vec<Uuid>> {
    let query = "select r.id from hookgate.sources s join hookgate.refusals r on r.source = s.id where s.tenant = $1";
    sql!(query, tenant).values(conn).await
}

/// Dismisses the requests that a source, or a template's endpoints, have rejected so far. Returns how many of those in
/// the quarantine were not dismissed before. Those that awaited an operator get the reason `dismissed`, so they expire.
pub(super) async fn dismiss(conn: &mut PgConnection, source: &str) -> sqlx::Result<i64> {
    let query = "\
         with dismissed as (
             update hookgate.sources set refusals_dismissed_at = now() where name = $1 returning id
         ), requests as (
             select r.id, r.reason = any($2) as awaits_operator,
                    r.received_at > greatest(s.refusals_dismissed_at, t.refusals_dismissed_at, '-infinity') as is_new
               from hookgate.refusals r
               join hookgate.sources s on s.id = r.source
               left join hookgate.sources t on t.id = s.template
              where (select id from dismissed) in (s.id, t.id)
         ), decided as (
             update hookgate.refusals set reason = 'dismissed' where id in (select id from requests where awaits_operator)
         )
         select count(*) from requests where is_new or awaits_operator";
    sql!(query, source, AWAITING_OPERATOR.as_slice())
        .value(conn)
        .await
}
