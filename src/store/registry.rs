//! Queries for the registry: the configuration stored in the tables `sources`, `handlers` and `subscriptions`. The
//! table `registry` holds a version number, the generation, which increases with each change.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use sqlx::{FromRow, PgConnection};

use super::statement::sql;

/// The settings of a source that a gateway writes to the table `sources`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceRow {
    pub(crate) name: String,
    pub(crate) provider: String,
    pub(crate) tenant: Option<String>,
    pub(crate) retention: String,
    pub(crate) on_conflict: String,
    pub(crate) weight: i16,
    pub(crate) has_repair: bool,
}

/// The settings of a handler that a worker writes to the table `handlers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HandlerRow {
    pub(crate) name: String,
    pub(crate) kind: &'static str,
    pub(crate) from: String,
    pub(crate) patterns: Vec<String>,
    pub(crate) ordering: &'static str,
    pub(crate) routing: Routing,
}

/// The options that control how a handler's jobs are created. Every option has a default, so that rows written by older
/// releases can be read. Default values are not serialised, so adding an option in a release changes no existing row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Routing {
    /// Where to find the ordering key in a request. If empty, the source's setting applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ordering_key: Vec<String>,
    /// Where to find the version in a request. If empty, the source's setting applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) version: Vec<String>,
    /// How long an idle lane delays a new job, so that events that arrive out of order can be sorted. Also read by SQL.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) reorder_ms: i32,
    /// Whether a failure halts the lane. Crash recovery reads this option in SQL, because the process that marks a
    /// crashed job as dead may not run this handler.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) halts: bool,
    /// The filter conditions that an event must all meet. They are kept as raw JSON, so that an unknown condition from
    /// a newer release does not prevent the other options from being parsed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) when: Option<serde_json::Value>,
    /// Whether the handler's responses are sent to the provider.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) respond: bool,
    /// Whether a forward gets a job for each event of a batch, as other handlers do. Also read by SQL.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) per_event: bool,
}

fn is_zero(ms: &i32) -> bool {
    *ms == 0
}

/// A subscription's settings, which are used to create jobs for new events and to claim those jobs.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub(crate) struct SubscriptionRow {
    pub(crate) id: i32,
    pub(crate) source: i32,
    pub(crate) handler: String,
    pub(crate) patterns: Vec<String>,
    pub(crate) ordering: String,
    pub(crate) routing: Json<Routing>,
    /// The source's relative share of the handler's concurrency.
    pub(crate) weight: i16,
    /// Whether the handler gets one job per request, instead of one per event.
    pub(crate) whole: bool,
    /// Whether the subscription receives new events. Jobs that are already queued run either way.
    pub(crate) active: bool,
}

/// Locks the registry, so that only one transaction at a time changes it. Returns the generation.
///
/// The lock on the table waits for the holders of [`lock_shared`]. Table locks are granted in request order, so this
/// gets its turn on a busy gateway too.
pub(crate) async fn lock(conn: &mut PgConnection) -> sqlx::Result<i64> {
    sql!("lock table hookgate.registry in exclusive mode").run(conn).await?;
    sql!("select generation from hookgate.registry for update").value(conn).await
}

/// Increments the registry's generation. After the commit, recording refuses any batch of deliveries that was prepared
/// for the old generation. The gateway then decides again which jobs to create for that batch.
pub(crate) async fn raise(conn: &mut PgConnection) -> sqlx::Result<()> {
    sql!("update hookgate.registry set generation = generation + 1").run(conn).await
}

/// Inserts or updates a source, unless a newer release wrote the existing row. Returns whether anything changed.
///
/// `repaired_since` outlasts `repair`, so that a rollback of the file changes no downstream key. It is a whole second,
/// as are the times that it is compared with.
pub(crate) async fn upsert_source(conn: &mut PgConnection, source: &SourceRow, release: i64) -> sqlx::Result<bool> {
    let query = "\
         insert into hookgate.sources as s (name, provider, tenant, retention, on_conflict, release, weight, repaired_since)
         values ($1, $2, $3, $4, $5, $6, $7, case when $8 then timestamptz 'epoch' end)
             on conflict (name) do update
            set provider = excluded.provider, tenant = excluded.tenant, retention = excluded.retention,
                on_conflict = excluded.on_conflict, release = excluded.release, weight = excluded.weight,
                repaired_since = coalesce(case when s.provider = excluded.provider then s.repaired_since end,
                                          case when $8 then date_trunc('second', clock_timestamp()) end)
          where s.release <= excluded.release
            and ((s.provider, s.tenant, s.retention, s.on_conflict, s.release, s.weight)
                 is distinct from (excluded.provider, excluded.tenant, excluded.retention, excluded.on_conflict,
                                   excluded.release, excluded.weight)
                 or $8 and s.repaired_since is null)";
    let SourceRow { name, provider, tenant, retention, on_conflict, weight, has_repair } = source;
    Ok(sql!(query, name, provider, tenant, retention, on_conflict, release, weight, has_repair).affected(conn).await?
        == 1)
}

/// Inserts or updates a handler, unless a newer release wrote the existing row. Returns whether anything changed.
pub(crate) async fn upsert_handler(conn: &mut PgConnection, handler: &HandlerRow, release: i64) -> sqlx::Result<bool> {
    let query = "\
         insert into hookgate.handlers as h (name, kind, sources, patterns, ordering, release, routing)
         values ($1, $2, $3, $4, $5, $6, $7)
             on conflict (name) do update
            set kind = excluded.kind, sources = excluded.sources, patterns = excluded.patterns,
                ordering = excluded.ordering, release = excluded.release, routing = excluded.routing,
                retired_at = null
          where h.release <= excluded.release
            and ((h.kind, h.sources, h.patterns, h.ordering, h.release, h.routing)
                 is distinct from (excluded.kind, excluded.sources, excluded.patterns, excluded.ordering,
                                   excluded.release, excluded.routing)
                 or h.retired_at is not null)";
    let HandlerRow { name, kind, from, patterns, ordering, routing } = handler;
    Ok(sql!(query, name, kind, from, patterns, ordering, release, Json(routing)).affected(conn).await? == 1)
}

/// A candidate subscription. The caller checks whether `source_name` matches the handler's glob pattern `sources`.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct Pair {
    pub(crate) source: i32,
    pub(crate) source_name: String,
    pub(crate) provider: String,
    pub(crate) tenant: Option<String>,
    pub(crate) handler: i32,
    pub(crate) handler_name: String,
    pub(crate) sources: String,
    /// The release that declared the handler.
    pub(crate) release: i64,
    pub(crate) is_subscribed: bool,
    /// Whether the source or the subscription has a pause of its own.
    pub(crate) is_paused: bool,
}

/// Every combination of a source and a handler that is not retired, whichever gateway declared them.
pub(crate) async fn pairs(conn: &mut PgConnection) -> sqlx::Result<Vec<Pair>> {
    let query = "\
         select s.id as source, s.name as source_name, s.provider, s.tenant, h.id as handler, h.name as handler_name,
                h.sources, h.release, coalesce(u.active, false) as is_subscribed,
                coalesce(s.paused_at, u.paused_at) is not null as is_paused
           from hookgate.sources s cross join hookgate.handlers h
           left join hookgate.subscriptions u on u.source = s.id and u.handler = h.id
          where h.retired_at is null
          order by s.id, h.id";
    sql!(query).all(conn).await
}

/// The `from` patterns of the handlers that get a source's events.
pub(crate) async fn patterns_on(conn: &mut PgConnection, source: &str) -> sqlx::Result<Vec<String>> {
    let query = "\
         select distinct h.sources from hookgate.sources s
           join hookgate.subscriptions u on u.source = s.id
           join hookgate.handlers h on h.id = u.handler
          where s.name = $1 and u.active and h.retired_at is null";
    sql!(query, source).values(conn).await
}

/// Creates or updates a subscription for each pair of `sources[i]` and `handlers[i]`, and deactivates all other
/// subscriptions. Deactivated rows are kept, because jobs and history refer to them. Returns whether anything changed.
///
/// When a handler's own ordering key is replaced, the subscription's `routing` keeps the old locations and the time in
/// `former_keys`. Requests whose keys have not been read yet can then still be selected by the old key.
pub(crate) async fn subscribe(conn: &mut PgConnection, sources: &[i32], handlers: &[i32]) -> sqlx::Result<bool> {
    keep_queued_order(&mut *conn).await?;
    let query = "\
         insert into hookgate.subscriptions as u (source, handler, patterns, ordering, routing)
         select w.source, w.handler, h.patterns, h.ordering, h.routing
           from unnest($1::int[], $2::int[]) as w(source, handler) join hookgate.handlers h on h.id = w.handler
             on conflict (source, handler) do update
            set patterns = excluded.patterns, ordering = excluded.ordering, active = true,
                routing = excluded.routing || jsonb_strip_nulls(jsonb_build_object('former_keys',
                    case when u.routing ? 'ordering_key'
                          and u.routing -> 'ordering_key' is distinct from excluded.routing -> 'ordering_key'
                         then coalesce(u.routing -> 'former_keys', '{}')
                              || jsonb_build_object(u.routing ->> 'ordering_key', clock_timestamp())
                         else u.routing -> 'former_keys' end))
          where (u.patterns, u.ordering, u.routing - 'former_keys', u.active)
                is distinct from (excluded.patterns, excluded.ordering, excluded.routing, true)";
    let upserted = sql!(query, sources, handlers).affected(conn).await?;
    let query = "\
         update hookgate.subscriptions u set active = false
          where u.active and not exists (
                select from unnest($1::int[], $2::int[]) as w(source, handler)
                 where w.source = u.source and w.handler = u.handler)";
    let switched_off = sql!(query, sources, handlers).affected(conn).await?;
    Ok(upserted + switched_off > 0)
}

/// Gives a handler a subscription to each of these sources that can hold jobs, but receives no events. The caller must
/// lock the registry first, and increment the generation afterwards.
pub(crate) async fn subscribe_inactive(conn: &mut PgConnection, sources: &[i32], handler: &str) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.subscriptions (source, handler, patterns, ordering, routing, active)
         select source, h.id, h.patterns, h.ordering, h.routing, false
           from unnest($1::int[]) as source, hookgate.handlers h where h.name = $2 and h.retired_at is null
             on conflict (source, handler) do nothing";
    sql!(query, sources, handler).run(conn).await
}

/// Ensures that already queued jobs all run when a handler changes from `order = "lane"` to `order = "latest"`. Those
/// jobs were queued when the handler still needed every event. The caller must have locked the registry, so that no job
/// is queued meanwhile.
async fn keep_queued_order(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         update hookgate.lanes l set in_order_to = l.next_seq - 1
           from (select c.lane
                   from hookgate.subscriptions u
                   join hookgate.handlers h on h.id = u.handler
                   join hookgate.lanes c on c.subscription = u.id
                  where u.ordering = 'lane' and h.ordering = 'latest' and c.pending > 0
                  order by c.lane for no key update of c) w
          where l.lane = w.lane";
    sql!(query).run(conn).await
}

/// A source's name, id, retention class and conflict policy, and since when it has had `repair`.
pub(crate) type SourceInSnapshot = (String, i32, String, String, Option<DateTime<Utc>>);

/// A consistent copy of the sources and subscriptions at one version (generation) of the registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) generation: i64,
    pub(crate) sources: Vec<SourceInSnapshot>,
    pub(crate) subscriptions: Vec<SubscriptionRow>,
}

/// Reads a consistent snapshot of the registry. Retries if the generation changes during the read.
pub(crate) async fn snapshot(conn: &mut PgConnection) -> sqlx::Result<Snapshot> {
    loop {
        let generation = generation(conn).await?;
        let query = "select name, id, retention, on_conflict, repaired_since from hookgate.sources order by id";
        let sources = sql!(query).all(conn).await?;
        let subscriptions = subscriptions(&mut *conn, false).await?;
        if self::generation(conn).await? == generation {
            return Ok(Snapshot { generation, sources, subscriptions });
        }
    }
}

/// Returns the subscriptions. Includes those of retired handlers only if `retired` is true.
pub(crate) async fn subscriptions(conn: &mut PgConnection, retired: bool) -> sqlx::Result<Vec<SubscriptionRow>> {
    let query = "\
         select u.id, u.source, h.name as handler, u.patterns, u.ordering, u.routing, u.active, s.weight,
                h.kind = 'forward' and not (u.routing ? 'per_event') as whole
           from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler
           join hookgate.sources s on s.id = u.source
          where $1 or h.retired_at is null
          order by u.id";
    sql!(query, retired).all(conn).await
}

/// Blocks registry changes until this transaction ends, with the same lock that recording takes. A concurrent command
/// to retire a handler therefore waits, and then sees the jobs that this transaction queued.
///
/// Only the table is locked. For a row that several transactions lock at once, Postgres stores a multixact, and a busy
/// gateway would use these up: <https://www.postgresql.org/docs/current/routine-vacuuming.html#VACUUM-FOR-MULTIXACT-WRAPAROUND>
pub(crate) async fn lock_shared(conn: &mut PgConnection) -> sqlx::Result<()> {
    sql!("lock table hookgate.registry in row share mode").run(conn).await
}

/// Whether a handler is retired. The caller must have locked the registry, so that the result can't become outdated.
pub(crate) async fn is_retired(conn: &mut PgConnection, handler: &str) -> sqlx::Result<bool> {
    let query = "select exists (select from hookgate.handlers where name = $1 and retired_at is not null)";
    sql!(query, handler).value(conn).await
}

/// Retires a handler, so that it gets no new events. Returns `false` if the handler is already retired or does not
/// exist. The caller must lock the registry first, and increment the generation afterwards.
pub(crate) async fn retire(conn: &mut PgConnection, handler: &str) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.handlers set retired_at = clock_timestamp(), unserved_since = null
          where name = $1 and retired_at is null";
    Ok(sql!(query, handler).affected(conn).await? == 1)
}

/// The ids of a subscription and its source, with the source's name. The subscription may be inactive.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub(crate) struct SubscriptionIds {
    pub(crate) subscription: i32,
    pub(crate) source: i32,
    pub(crate) source_name: String,
}

/// The subscriptions of a handler, of a source, or of one handler on one source. Inactive ones are included.
pub(crate) async fn places(
    conn: &mut PgConnection,
    handler: Option<&str>,
    source: Option<&str>,
) -> sqlx::Result<Vec<SubscriptionIds>> {
    let query = "\
         select u.id as subscription, u.source, s.name as source_name
           from hookgate.subscriptions u
           join hookgate.handlers h on h.id = u.handler
           join hookgate.sources s on s.id = u.source
          where ($1::text is null or h.name = $1) and ($2::text is null or s.name = $2)
          order by u.id";
    sql!(query, handler, source).all(conn).await
}

/// Whether a handler and a source with these names exist.
pub(crate) async fn known(conn: &mut PgConnection, handler: &str, source: &str) -> sqlx::Result<(bool, bool)> {
    let query = "\
         select exists (select from hookgate.handlers where name = $1),
                exists (select from hookgate.sources where name = $2)";
    sql!(query, handler, source).one(conn).await
}

/// The registry's generation.
pub(crate) async fn generation(conn: &mut PgConnection) -> sqlx::Result<i64> {
    sql!("select generation from hookgate.registry").value(conn).await
}

/// The names of all sources and handlers, or none if the database was never migrated.
pub(crate) async fn names(conn: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    let there: bool = sql!("select to_regclass('hookgate.handlers') is not null").value(conn).await?;
    if !there {
        return Ok(Vec::new());
    }
    sql!("select name from hookgate.sources union all select name from hookgate.handlers").values(conn).await
}
