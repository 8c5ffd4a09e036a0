//! Queries for sources with `tenant_from`, where one URL receives the events of many tenants and each request names its
//! own. They find a delivery's tenant and a tenant's lanes, and keep events in order when the option changes.
//! `store/tenant.rs` explains how tenants are stored.

use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use crate::hashes::NO_KEY;
use crate::sql::queue::lanes::ClaimedLane;
use crate::sql::search::lookup::{self, Prefilter, SearchHint};
use crate::sql::search::scan::{Order, Range};
use crate::sql::{LaneKey, sql};
use crate::tenant::{self, NO_TENANT, TenantKey};

/// SQL for the tenant of the delivery `d`, whose source is `s`.
pub const DELIVERY_TENANT: &str =
    "coalesce(s.tenant, hookgate.tenant_of(d.handler_keys -> s.tenant_place::text))";

/// SQL for the ids of the sources that have or had `tenant_from`.
pub const SOURCES: &str = "array(select id from hookgate.sources where tenant_place is not null)";

/// SQL for the key of the tenant that was read from the delivery of `row`, which has a job's columns. It is null if the source
/// never had `tenant_from`.
pub fn key_sql(row: &str) -> String {
    format!(
        "(case when {row}.subscription = any(array(select id from hookgate.subscriptions where source = any({SOURCES})))
               then coalesce((select hookgate.tenant_key(hookgate.tenant_of(y.handler_keys -> z.tenant_place::text))
                                from hookgate.deliveries y join hookgate.sources z on z.id = y.source
                               where y.id = {row}.delivery limit 1), {NO_TENANT}) end)"
    )
}

/// Whether any source has or had `tenant_from`.
pub async fn are_read(conn: &mut PgConnection) -> sqlx::Result<bool> {
    sql!("select exists (select from hookgate.sources where tenant_place is not null)")
        .value(conn)
        .await
}

/// When a source's `tenant_from` last changed.
pub async fn changed_at(
    conn: &mut PgConnection,
) -> sqlx::Result<Option<chrono::DateTime<chrono::Utc>>> {
    sql!("select max(tenants_changed_at) from hookgate.sources where tenant_place is not null")
        .value(conn)
        .await
}

/// The keys that new jobs of these deliveries get. Leaves out those that get none.
pub async fn keys(conn: &mut PgConnection, ids: &[Uuid]) -> sqlx::Result<Vec<(Uuid, TenantKey)>> {
    let query = "\
         select d.id, coalesce(case when s.reads_tenants
                                    then hookgate.tenant_key(hookgate.tenant_of(d.handler_keys -> s.tenant_place::text)) end, $2)
           from hookgate.deliveries d join hookgate.sources s on s.id = d.source
          where d.id = any($1) and s.tenant_place is not null";
    sql!(query, ids, NO_TENANT).all(conn).await
}

/// Those of these deliveries that belong to the tenant.
pub async fn filter_deliveries(
    conn: &mut PgConnection,
    ids: &[Uuid],
    tenant: &str,
) -> sqlx::Result<Vec<Uuid>> {
    let query = format!(
        "select d.id from hookgate.deliveries d join hookgate.sources s on s.id = d.source
          where d.id = any($1) and {DELIVERY_TENANT} = $2 order by d.id desc"
    );
    sql!(AssertSqlSafe(query), ids, tenant).values(conn).await
}

/// Whether a source or a recent delivery has this tenant.
pub async fn is_known(conn: &mut PgConnection, tenant: &str) -> sqlx::Result<bool> {
    if lookup::sources(conn, None, Some(tenant))
        .await?
        .is_some_and(|own| !own.is_empty())
    {
        return Ok(true);
    }
    let prefilter = Prefilter::new(conn, SearchHint::None, None, Some(tenant)).await?;
    let all = Range {
        after: Uuid::nil(),
        last: Uuid::max(),
    };
    let candidates = lookup::window(conn, &prefilter, (all, Order::NewestFirst), 10)
        .await?
        .ids
        .unwrap_or_default();
    Ok(!filter_deliveries(conn, &candidates, tenant)
        .await?
        .is_empty())
}

/// The range of all tenants' lanes for one ordering key. Their keys share the first eight bytes.
fn lane_key_range(lane: LaneKey) -> [LaneKey; 2] {
    let (lane, half) = (u128::from_be_bytes(lane), u128::from(u64::MAX));
    [lane & !half, lane | half].map(u128::to_be_bytes)
}

/// The tenants' forms of these lanes that exist.
pub async fn lanes(conn: &mut PgConnection, lanes: &[LaneKey]) -> sqlx::Result<Vec<LaneKey>> {
    let query = "\
         select l.lane from unnest($1::bytea[], $2::bytea[]) as f(first, last)
          cross join lateral (select lane from hookgate.lanes where lane between f.first and f.last and tenant_key < 0 offset 0) l";
    sql!(query)
        .bind_column(lanes, |it| lane_key_range(*it)[0])
        .bind_column(lanes, |it| lane_key_range(*it)[1])
        .values(conn)
        .await
}

/// Keeps events in order when one ordering key is spread over several lanes. That happens after `tenant_from` changes,
/// or if some events get no tenant.
///
/// Marks a job of these claimed lanes `out_of_order` if a related lane has already handled a newer event. It is never
/// skipped as stale, because that event may be another tenant's. Returns the lanes that must wait: a related lane still
/// has jobs from before the change, or the first job's tenant is paused.
pub async fn follow_change(
    conn: &mut PgConnection,
    lanes: &[&ClaimedLane],
) -> sqlx::Result<Vec<LaneKey>> {
    if lanes.is_empty() {
        return Ok(Vec::new());
    }
    let query = "\
         with other as materialized (
             select c.lane as own, c.since, o.*, greatest(o.mark_seq, o.done_seq) as done,
                    c.plain in (c.lane, o.lane) and o.label <> $6 as may_share_object
               from unnest($1::bytea[], $2::bytea[], $3::bytea[], $4::bytea[], $5::bigint[]) as c(lane, plain, first, last, since)
              cross join lateral (select * from hookgate.lanes where lane = c.plain
                                   union all
                                  (select * from hookgate.lanes
                                    where lane between c.first and c.last and (c.since > 0 or c.plain = c.lane) limit 20) offset 0) o
              where o.lane <> c.lane
         ), marked as (
             update hookgate.jobs set out_of_order = true
              where ctid = any(array(
                    select j.ctid from other o
                     cross join lateral (select ctid, * from hookgate.jobs where lane = o.own order by seq limit 1000) j
                     where not j.out_of_order and (o.may_share_object or least(j.seq, o.done) < o.since)
                       and coalesce(j.version <= o.version, j.seq < o.done)))
         )
         -- A lane from before the option has no tenant, but a job that was replayed into it has.
         select lane from unnest($1) as c(lane)
          where hookgate.is_paused((select tenant_key from hookgate.jobs where lane = c.lane order by seq limit 1))
          union all
         select own from other o
          where (select seq from hookgate.jobs where lane = o.own order by seq limit 1) >= o.since
            and hookgate.is_paused(o.tenant_key) is not true
            and ((select seq < o.since and not (o.eager and failures > 0) and snoozed_until is null
                    from hookgate.jobs where lane = o.lane order by seq limit 1)
                 or o.state in ('halted', 'paused') and o.done < o.since
                    and (select s.reads_tenants <> ((o.tenant_key < 0) is true) from hookgate.sources s
                          where s.id = (select source from hookgate.subscriptions where id = o.subscription)))";
    let statement = sql!(query)
        .bind_column(lanes, |it| it.lane)
        .bind_column(lanes, |it| tenant::lane(it.lane, it.tenant_key))
        .bind_column(lanes, |it| lane_key_range(it.lane)[0])
        .bind_column(lanes, |it| lane_key_range(it.lane)[1])
        .bind_column(lanes, |it| it.tenants_since)
        .bind(NO_KEY);
    statement.values(conn).await
}
