//! Writes a file's sources, handlers and subscriptions, with a fixed number of statements. Callers must have locked the
//! registry.

use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use super::{HandlerRow, SourceRow};
use crate::sql::config::sources::is_among;
use crate::sql::sql;

/// Inserts or updates sources, except where a newer release wrote the existing row. Their names must differ. Returns
/// whether anything changed.
///
/// `repaired_since` outlasts `repair`, so that a rollback of the file changes no downstream key. It is a whole second,
/// as are the times that it is compared with.
pub(crate) async fn upsert_sources(
    conn: &mut PgConnection,
    sources: &[&SourceRow],
    release: i64,
) -> sqlx::Result<bool> {
    let query = "\
         with written as (
             insert into hookgate.sources as s
                    (name, provider, tenant, retention, on_conflict, weight, is_template, repaired_since, release,
                     tenant_place, reads_tenants)
             select name, provider, tenant, retention, on_conflict, weight, is_template,
                    case when has_repair then timestamptz 'epoch' end, $1,
                    '[\"tenant\"]' || nullif(tenant_from, '[]'), tenant_from <> '[]'
               from unnest($2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::smallint[], $8::bool[], $9::bool[],
                           $10::jsonb[])
                    as w(name, provider, tenant, retention, on_conflict, weight, is_template, has_repair, tenant_from)
                 on conflict (name) do update
                set provider = excluded.provider, tenant = excluded.tenant, retention = excluded.retention,
                    on_conflict = excluded.on_conflict, release = excluded.release, weight = excluded.weight,
                    is_template = excluded.is_template,
                    tenant_place = coalesce(excluded.tenant_place, s.tenant_place), reads_tenants = excluded.reads_tenants,
                    tenants_changed_at = case when excluded.tenant_place is distinct from
                                                   case when s.reads_tenants then s.tenant_place end
                                              then clock_timestamp() else s.tenants_changed_at end,
                    former_tenants = array(select distinct t from unnest(s.former_tenants || s.tenant) t
                                            where t is not null and t is distinct from excluded.tenant),
                    repaired_since = coalesce(case when s.provider = excluded.provider then s.repaired_since end,
                                              case when excluded.repaired_since is not null
                                                   then date_trunc('second', clock_timestamp()) end)
              where s.release <= excluded.release
                and ((s.provider, s.tenant, s.retention, s.on_conflict, s.release, s.weight, s.is_template)
                     is distinct from (excluded.provider, excluded.tenant, excluded.retention, excluded.on_conflict,
                                       excluded.release, excluded.weight, excluded.is_template)
                     or excluded.tenant_place is distinct from case when s.reads_tenants then s.tenant_place end
                     or excluded.repaired_since is not null and s.repaired_since is null)
             returning id, provider, is_template)
         -- The subquery sees the row as it was before.
         select case when w.is_template and w.provider <> (select provider from hookgate.sources where id = w.id)
                     then w.id end
           from written w";
    let written: Vec<Option<i32>> = sql!(query, release)
        .bind_column(sources, |source| source.name.as_str())
        .bind_column(sources, |source| source.provider.as_str())
        .bind_column(sources, |source| source.tenant.as_deref())
        .bind_column(sources, |source| source.retention.as_str())
        .bind_column(sources, |source| source.on_conflict.as_str())
        .bind_column(sources, |source| source.weight)
        .bind_column(sources, |source| source.is_template)
        .bind_column(sources, |source| source.has_repair)
        .bind_column(sources, |source| Json(&source.tenant_from))
        .values(&mut *conn)
        .await?;
    // The provider is the one setting of which endpoints' rows have a copy that is read.
    for &template in written.iter().flatten() {
        let query = "\
             update hookgate.sources set provider = (select provider from hookgate.sources where id = $1)
              where template = $1";
        sql!(query, template).run(&mut *conn).await?;
    }
    Ok(!written.is_empty())
}

/// Inserts or updates handlers, except where a newer release wrote the existing row. Their names must differ. Returns
/// whether anything changed.
pub(crate) async fn upsert_handlers(
    conn: &mut PgConnection,
    handlers: &[HandlerRow],
    release: i64,
) -> sqlx::Result<bool> {
    let query = "\
         insert into hookgate.handlers as h (name, kind, sources, patterns, ordering, release, routing)
         select name, kind, sources, array(select jsonb_array_elements_text(patterns)), ordering, $1, routing
           from unnest($2::text[], $3::text[], $4::text[], $5::jsonb[], $6::text[], $7::jsonb[])
                as w(name, kind, sources, patterns, ordering, routing)
             on conflict (name) do update
            set kind = excluded.kind, sources = excluded.sources, patterns = excluded.patterns,
                ordering = excluded.ordering, release = excluded.release, routing = excluded.routing,
                retired_at = null, replaced_at = null, replaced_by = '{}'
          where h.release <= excluded.release
            and ((h.kind, h.sources, h.patterns, h.ordering, h.release, h.routing)
                 is distinct from (excluded.kind, excluded.sources, excluded.patterns, excluded.ordering,
                                   excluded.release, excluded.routing)
                 or h.retired_at is not null or h.replaced_by <> '{}')";
    let statement = sql!(query, release)
        .bind_column(handlers, |handler| handler.name.as_str())
        .bind_column(handlers, |handler| handler.kind)
        .bind_column(handlers, |handler| handler.from.as_str())
        .bind_column(handlers, |handler| Json(&handler.patterns))
        .bind_column(handlers, |handler| handler.ordering)
        .bind_column(handlers, |handler| Json(&handler.routing));
    Ok(statement.affected(conn).await? > 0)
}

/// What decides the subscriptions, whichever gateway declared it.
#[derive(Debug)]
pub(crate) struct Candidates {
    pub(crate) sources: Vec<CandidateSource>,
    /// The handlers that are neither retired nor replaced.
    pub(crate) handlers: Vec<CandidateHandler>,
    /// The active subscriptions.
    pub(crate) links: Vec<Link>,
}

#[derive(Debug, FromRow)]
pub(crate) struct CandidateSource {
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) provider: String,
    pub(crate) tenant: Option<String>,
    pub(crate) is_template: bool,
    /// Whether a file had it until recently, and no reload has given it up.
    pub(crate) is_in_use: bool,
    /// The id of its first name.
    pub(crate) first: i32,
}

#[derive(Debug, FromRow)]
pub(crate) struct CandidateHandler {
    pub(crate) id: i32,
    pub(crate) name: String,
    /// The handler's `from`.
    pub(crate) sources: String,
    /// The release that declared the handler.
    pub(crate) release: i64,
}

/// An active subscription.
#[derive(Debug, FromRow)]
pub(crate) struct Link {
    pub(crate) id: i32,
    pub(crate) source: i32,
    pub(crate) handler: i32,
    /// Whether the source or the subscription has a pause of its own.
    pub(crate) is_paused: bool,
}

pub(crate) async fn candidates(conn: &mut PgConnection) -> sqlx::Result<Candidates> {
    let sources = "\
         select id, name, provider, tenant, is_template,
                removed_at is null
                and exists (select from hookgate.setting_digests d where d.kind = 'source' and d.name = s.name) as is_in_use,
                case when aliases = '{}' then id
                     else (select min(a.id) from hookgate.sources a where a.id = any(s.aliases || s.id)) end as first
           from hookgate.sources s where template is null";
    let handlers = "select id, name, sources, release from hookgate.handlers where retired_at is null and replaced_at is null";
    let links = "\
         select u.id, u.source, u.handler,
                coalesce(u.paused_at, (select paused_at from hookgate.sources where id = u.source)) is not null as is_paused
           from hookgate.subscriptions u where u.parent is null and u.active
          order by u.handler, u.id";
    Ok(Candidates {
        sources: sql!(sources).all(&mut *conn).await?,
        handlers: sql!(handlers).all(&mut *conn).await?,
        links: sql!(links).all(conn).await?,
    })
}

/// Creates or updates a subscription for each pair of `sources[i]` and `handlers[i]`, and deactivates the subscriptions
/// `dropped`. Deactivated rows are kept, because jobs and history refer to them. Returns whether anything changed.
///
/// When a handler's own ordering key is replaced, the subscription's `routing` keeps the old locations and the time in
/// `former_keys`. Requests whose keys have not been read yet can then still be selected by the old key.
pub(crate) async fn subscribe(
    conn: &mut PgConnection,
    sources: &[i32],
    handlers: &[i32],
    dropped: &[i32],
) -> sqlx::Result<bool> {
    keep_queued_order(&mut *conn).await?;
    crate::sql::queue::last_values::forget_unused(&mut *conn, sources, handlers).await?;
    // An operator's session forces custom plans, so it would plan the checks of foreign keys anew for each new row.
    sql!("set local plan_cache_mode = auto")
        .run(&mut *conn)
        .await?;
    let query = "\
         insert into hookgate.subscriptions as u (source, handler, patterns, ordering, routing)
         select w.source, w.handler, h.patterns, h.ordering, h.routing
           from unnest($1::int[], $2::int[]) as w(source, handler)
          cross join lateral (select patterns, ordering, routing from hookgate.handlers where id = w.handler offset 0) h
             on conflict (source, handler) do update
            set patterns = excluded.patterns, ordering = excluded.ordering, active = true,
                routing = excluded.routing || jsonb_strip_nulls(jsonb_build_object('former_keys',
                    case when u.routing ? 'ordering_key'
                          and u.routing -> 'ordering_key' is distinct from excluded.routing -> 'ordering_key'
                         then coalesce(u.routing -> 'former_keys', '{}')
                              || jsonb_build_object(u.routing ->> 'ordering_key', clock_timestamp())
                         else u.routing -> 'former_keys' end)),
                placed_since = case when (u.routing -> 'ordering_key', u.routing -> 'version')
                                         is distinct from (excluded.routing -> 'ordering_key', excluded.routing -> 'version')
                                    then (extract(epoch from clock_timestamp()) * 1000000)::bigint else u.placed_since end,
                versioned_since = case when u.routing -> 'version' is distinct from excluded.routing -> 'version'
                                       then (extract(epoch from clock_timestamp()) * 1000000)::bigint
                                       else u.versioned_since end
          where (u.patterns, u.ordering, u.routing - 'former_keys', u.active)
                is distinct from (excluded.patterns, excluded.ordering, excluded.routing, true)";
    let upserted = sql!(query, sources, handlers).affected(conn).await?;
    let query = "update hookgate.subscriptions set active = false where id = any($1)";
    let switched_off = sql!(query, dropped).affected(conn).await?;
    Ok(upserted + switched_off > 0)
}

/// Gives a handler a subscription to each of these sources that can hold jobs, but receives no events. The caller must
/// lock the registry first, and increment the generation afterwards.
pub async fn subscribe_inactive(
    conn: &mut PgConnection,
    sources: &[i32],
    handler: &str,
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.subscriptions (source, handler, patterns, ordering, routing, active)
         select source, h.id, h.patterns, h.ordering, h.routing, false
           from unnest($1::int[]) as source, hookgate.handlers h where h.name = $2 and h.retired_at is null
             on conflict (source, handler) do nothing";
    sql!(query, sources, handler).run(conn).await
}

/// Ensures that already queued jobs all run when a handler changes from another order to `order = "latest"`. Those
/// jobs were queued when the handler still needed every event. The caller must have locked the registry, so that no job
/// is queued meanwhile.
async fn keep_queued_order(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         select u.id from hookgate.subscriptions u
          where u.parent is null and u.ordering in ('object', 'lane')
            and (select ordering from hookgate.handlers where id = u.handler) = 'latest'";
    let changing: Vec<i32> = sql!(query).values(&mut *conn).await?;
    if changing.is_empty() {
        return Ok(());
    }
    let query = format!(
        "update hookgate.lanes l set in_order_to = l.next_seq - 1
           from (select c.lane from hookgate.lanes c where c.pending > 0 and {}
                  order by c.lane for no key update of c) w
          where l.lane = w.lane",
        is_among("c.subscription", "$1")
    );
    sql!(AssertSqlSafe(query), changing).run(conn).await
}
