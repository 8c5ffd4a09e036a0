//! Lists lanes for operators. Shows how long a lane has been blocked, whether it has dead jobs, and whether one of
//! those jobs has a newer event than any that the lane has processed.
//!
//! These searches have no extra indexes, which would slow down ingest. Each search scans a limited number of lanes, and
//! the caller resumes from the last scanned key.

use hookgate_base::sealing::DataKeys;
use hookgate_store::sql::admin::lane_actions::DEAD_HEAD;
use hookgate_store::sql::ordering::ordering_keys;
use hookgate_store::sql::queue::blocked_lanes;
use hookgate_store::sql::queue::dead::is_uncertain;
use hookgate_store::sql::requests::tenants;
use hookgate_store::sql::retention::scope::serves;
use hookgate_store::sql::{LaneKey, sql};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, FromRow, PgConnection, Row};
use uuid::Uuid;

use super::api::{Lane, LaneHead};

/// Selects lanes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    pub(crate) state: Option<&'static str>,
    pub(crate) handler: Option<String>,
    pub(crate) source: Option<String>,
    pub(crate) tenant: Option<String>,
    pub(crate) key: Option<String>,
}

/// The states by which lanes can be filtered. `blocked` and `unapplied` are computed by the query rather than stored.
pub const STATES: [&str; 7] = [
    "ready",
    "blocked",
    "claimed",
    "halted",
    "paused",
    "idle",
    "unapplied",
];

/// Returns SQL that selects the keys of up to $2 candidate lanes for the filter's state, in order after the key $1. `tenant`
/// is the parameter with the filter's tenant. The lanes of others do not count, so a cursor tells nothing of them.
///
/// Every past object has an idle lane. So all other lanes are found through their jobs, or through a partial index.
fn examined(filter: &Filter, tenant: &str) -> String {
    let first_keys = |table: &str, condition: &str, tenant_key: &str| {
        format!(
            "(select distinct lane from hookgate.{table} where {condition} and lane > $1 and {} order by lane limit $2)",
            serves(("subscription", tenant_key), tenant)
        )
    };
    let lanes = |condition: &str| first_keys("lanes", condition, "tenant_key");
    let with_jobs = |condition: &str| first_keys("jobs", condition, "tenant_key");
    let stopped = "state in ('halted', 'paused')";

    match filter.state {
        Some(state @ ("halted" | "paused")) => lanes(&format!("{stopped} and state = '{state}'")),
        Some("blocked") => with_jobs("failing_since is not null"),
        Some("ready") => with_jobs("true"),
        Some("claimed") => lanes("worker is not null"),
        Some("unapplied") => first_keys("dead", "true", &tenants::key_sql("dead")),
        Some(_) => lanes("true"),
        None => {
            let tenant_key = "(select l.tenant_key from hookgate.lanes l where l.lane = dead.lane)";
            let candidates = [
                with_jobs("true"),
                lanes("worker is not null"),
                lanes(stopped),
                first_keys(
                    "dead",
                    "dismissed_at is null and redriven_to is null",
                    tenant_key,
                ),
            ];
            format!("{} order by lane limit $2", candidates.join(" union "))
        }
    }
}

/// The SQL select list for a [`Lane`] and its [`LaneHead`]. `l` is the alias of the table `lanes`.
const SELECT: &str = "
    select l.lane, l.label as key, h.name as handler, s.name as source, u.ordering as \"order\", v.state, l.pausing,
           l.pending, l.due, l.version, coalesce(x.delivery, j.delivery) as delivery, coalesce(x.event, j.event) as event,
           coalesce(x.run, j.run) as run, coalesce(x.attempt, j.attempt) as attempt,
           case when x.delivery is null then j.failures else 1 end as failures,
           case when x.delivery is null and j.state not in ('running', 'held')
                then greatest(case when j.waits_since is null or j.quiet_ms is null then j.due end, j.snoozed_until, l.due)
                end as next_try,
           x.delivery is null and j.state = 'running' as running,
           coalesce(x.died_at, j.failing_since) as failing_since,
           extract(epoch from clock_timestamp() - coalesce(x.died_at, j.failing_since))::float8 as blocked_seconds,
           case when x.delivery is not null then x.error
                else (select a.error from hookgate.attempts a
                       where (j.failures > 0 or l.state = 'halted') and a.retention = j.retention
                         and (a.delivery, a.event, a.subscription, a.run) = (j.delivery, j.event, j.subscription, j.run)
                       order by a.attempt desc limit 1) end as error,
           x.reason as dead, x.is_uncertain is true as uncertain,
           (select count(*) from hookgate.dead d where d.lane = l.lane and d.redriven_to is null) as gaps,
           (select count(*) from hookgate.jobs o where o.home = l.lane) as outside,
           n.delivery as unapplied";

const FROM: &str = "
      join hookgate.routes u on u.id = l.subscription
      join hookgate.handlers h on h.id = u.handler
      join hookgate.sources s on s.id = u.source
      left join lateral (
            (select f.* from hookgate.jobs f
              where u.ordering <> 'latest' and f.lane = l.lane
                and (f.snoozed_until is null or f.snoozed_until <= clock_timestamp())
                and f.seq >= coalesce((select seq from hookgate.jobs
                                        where l.state = 'halted' and lane = l.lane and failing_since is not null
                                          and snoozed_until is null order by seq limit 1), 0)
              order by f.seq, f.run limit 1)
             union all
            (select f.* from hookgate.jobs f
              where u.ordering = 'latest' and f.lane = l.lane
              order by f.state = 'running' desc, f.failing_since is null, f.version desc nulls last, f.seq desc limit 1)) j on true
      left join lateral (
            select d.delivery from hookgate.dead d
              -- A job without an object is compared with the whole lane, as the release that made it did.
              left join lateral hookgate.mark_of(d.lane, coalesce(d.object, 0), d.subscription) m on true
             where u.ordering = 'latest' and d.lane = l.lane and d.redriven_to is null
               and (cardinality(d.elements) > 1 or hookgate.is_newer(d.version, d.seq, m.version, m.seq, m.lacks_version)
                    or d.version = m.version
                   and (select bool_or(a.ambiguous) from hookgate.attempts a
                         where (a.delivery, a.subscription, a.seq) = (m.delivery, l.subscription, m.seq)))
             order by d.version desc nulls last, d.seq desc limit 1) n on true
     cross join lateral (
            select case when l.state in ('ready', 'claimed') and j.failing_since is not null
                        then 'blocked' else l.state end as state) v";

fn dead_head() -> String {
    format!(
        "select x.*, {} as is_uncertain from ({DEAD_HEAD}) x",
        is_uncertain("x")
    )
}

/// Scans up to `examine` lanes in key order, starting after the key `after`. Returns up to `limit` matches.
pub(crate) async fn list(
    conn: &mut PgConnection,
    keys: &DataKeys,
    after: &[u8],
    examine: i64,
    filter: &Filter,
    limit: i64,
) -> sqlx::Result<Vec<Lane>> {
    let dead_head = dead_head();
    let query = format!(
        "{SELECT} from ({}) c
          cross join lateral (select * from hookgate.lanes where lane = c.lane offset 0) l
          {FROM} left join lateral ({dead_head}) x on true
          where ($3::text is null or h.name = $3)
            and ($4::text is null or s.name = $4 or s.template = (select id from hookgate.sources where name = $4))
            and ($5::text is null or l.label = $5)
            and case $6::text when 'unapplied' then n.delivery is not null
                              -- If no state is requested, hide idle lanes unless they have a dead job that is not dismissed.
                              else coalesce(v.state = $6, l.state <> 'idle'
                                            or exists (select from hookgate.dead d
                                                        where d.lane = l.lane and d.dismissed_at is null
                                                          and d.redriven_to is null)) end
          order by c.lane limit $7",
        examined(filter, "$8::text")
    );
    ordering_keys::without_jit(&mut *conn).await?;
    let rows = sql!(
        AssertSqlSafe(query),
        after,
        examine,
        &filter.handler,
        &filter.source,
        &filter.key,
        filter.state,
        limit
    )
    .bind(&filter.tenant)
    .rows(conn)
    .await?;
    let mut lanes = Vec::with_capacity(rows.len());
    for row in &rows {
        lanes.push(decode(conn, keys, row).await?);
    }

    Ok(lanes)
}

/// Returns the key at which a scan of `examine` lanes after `after` stops, or `None` if fewer lanes remain.
pub(crate) async fn nth(
    conn: &mut PgConnection,
    after: &[u8],
    examine: i64,
    filter: &Filter,
) -> sqlx::Result<Option<Vec<u8>>> {
    let query = format!(
        "select lane from ({}) c order by lane offset $2 - 1",
        examined(filter, "$3::text")
    );
    sql!(AssertSqlSafe(query), after, examine, &filter.tenant)
        .optional_value(conn)
        .await
}

/// Reads the lane with this key, unless `tenant` is given and the lane is not theirs.
pub(crate) async fn one(
    conn: &mut PgConnection,
    keys: &DataKeys,
    lane: &LaneKey,
    tenant: Option<&str>,
) -> sqlx::Result<Option<Lane>> {
    let dead_head = dead_head();
    let query = format!(
        "{SELECT} from hookgate.lanes l {FROM} left join lateral ({dead_head}) x on true
          where l.lane = $1 and {}",
        serves(("l.subscription", "l.tenant_key"), "$2::text")
    );
    ordering_keys::without_jit(&mut *conn).await?;
    let statement = sql!(AssertSqlSafe(query), lane.as_slice(), tenant);
    let Some(row) = statement.optional_row(conn).await? else {
        return Ok(None);
    };

    let mut lane = decode(conn, keys, &row).await?;
    lane.blocked_by = blocked_lanes::blocking_job(conn, &lane.lane).await?;
    Ok(Some(lane))
}

/// Reads a row of [`SELECT`]. Decrypts the error message of the lane's next job, if the message is encrypted.
async fn decode(conn: &mut PgConnection, keys: &DataKeys, row: &PgRow) -> sqlx::Result<Lane> {
    let mut lane = Lane::from_row(row)?;
    lane.id = hex::encode(&lane.lane);
    if row.try_get::<Option<Uuid>, _>("delivery")?.is_some() {
        let head = lane.head.insert(LaneHead::from_row(row)?);
        crate::deliveries::open_error(conn, keys, head.delivery, &mut head.error).await;
    }
    Ok(lane)
}
