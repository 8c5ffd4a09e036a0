//! Queries for the active configuration: the tables `configuration`, `limits`, `announced_limits` and
//! `setting_digests`. Callers that write must have locked the registry.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_config::Retention;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::processes::RUNNING;
use super::registry::Routing;
use crate::sql::search::Stamp;
use crate::sql::sql;

pub const RECEIPTS: &str = "retention.receipts";
pub const SHORT: &str = "retention.short";
pub const STANDARD: &str = "retention.standard";
pub const LONG: &str = "retention.long";
pub const REQUESTS: &str = "quarantine.requests";
pub const SIZE: &str = "quarantine.size";
/// 1 if days go to an archive before they are dropped. So giving the archive up is lowering a limit.
pub const ARCHIVE: &str = "archive.url";
pub const KEEP: &str = "archive.keep";

/// The retention while none is active: a thousand years, which is the most that a file may ask for.
pub const FOR_EVER: Duration = Duration::from_secs(365_000 * 86_400);

/// How long and how much is kept, by setting. The values are milliseconds, requests or bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits(pub BTreeMap<String, i64>);

impl Limits {
    /// Whether a file has set the limits yet. Until then, nothing is deleted.
    pub fn are_set(&self) -> bool {
        !self.0.is_empty()
    }

    /// The active value. Without an archive there is no row for it.
    pub fn get(&self, setting: &str) -> Option<i64> {
        self.0
            .get(setting)
            .copied()
            .or((setting == ARCHIVE).then_some(0))
    }

    /// Whether a day must be archived before it is dropped.
    pub fn archives(&self) -> bool {
        self.get(ARCHIVE) != Some(0)
    }

    /// How long the archive keeps a day, unless that is for ever.
    pub fn archive_keep(&self) -> Option<Duration> {
        let keep = Duration::from_millis(self.get(KEEP)?.unsigned_abs());
        (self.archives() && keep < FOR_EVER).then_some(keep)
    }

    /// The rows that store the limits.
    fn into_rows(mut self) -> BTreeMap<String, i64> {
        if !self.archives() {
            self.0.remove(ARCHIVE);
        }
        self.0
    }

    pub fn retention(&self) -> Retention {
        let of = |setting| {
            self.0
                .get(setting)
                .map_or(FOR_EVER, |ms| Duration::from_millis(ms.unsigned_abs()))
        };
        let (short, standard, long) = (of(SHORT), of(STANDARD), of(LONG));
        // Limits are lowered one by one, and receipts must outlive the payloads at every moment.
        Retention {
            receipts: of(RECEIPTS).max(short).max(standard).max(long),
            short,
            standard,
            long,
        }
    }

    /// The most requests and bytes that the quarantine keeps of one source.
    pub fn quarantine(&self) -> (i64, i64) {
        let of = |setting| self.0.get(setting).copied().unwrap_or(i64::MAX);
        (of(REQUESTS), of(SIZE))
    }
}

/// The active limits.
pub async fn limits(conn: &mut PgConnection) -> sqlx::Result<Limits> {
    let rows: Vec<(String, i64)> = sql!("select setting, value from hookgate.limits")
        .all(conn)
        .await?;
    Ok(Limits(rows.into_iter().collect()))
}

/// Activates limits, and leaves the others. Returns whether anything changed.
pub async fn set_limits(conn: &mut PgConnection, new: &Limits) -> sqlx::Result<bool> {
    let mut all = limits(conn).await?;
    all.0.extend(new.0.clone());
    let (settings, values): (Vec<String>, Vec<i64>) = all.into_rows().into_iter().unzip();
    let removed = sql!(
        "delete from hookgate.limits where setting <> all($1)",
        &settings
    )
    .affected(conn)
    .await?;
    let query = "\
         insert into hookgate.limits as l (setting, value) select * from unnest($1::text[], $2::bigint[])
             on conflict (setting) do update set value = excluded.value where l.value <> excluded.value";
    Ok(removed + sql!(query, settings, values).affected(conn).await? > 0)
}

/// Sets the retention classes of sources.
pub async fn set_classes(
    conn: &mut PgConnection,
    sources: &[&str],
    classes: &[&str],
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.sources s set retention = w.class from unnest($1::text[], $2::text[]) as w(name, class)
          where s.name = w.name";
    sql!(query, sources, classes).run(conn).await
}

/// The file that last set the limits.
#[derive(Debug, Clone, FromRow)]
pub struct Leading {
    pub release: Option<i64>,
    pub fingerprint: Option<String>,
    pub since: Option<Stamp>,
}

pub async fn leading(conn: &mut PgConnection) -> sqlx::Result<Leading> {
    sql!("select release, fingerprint, since from hookgate.configuration")
        .one(conn)
        .await
}

pub async fn lead(conn: &mut PgConnection, release: i64, fingerprint: &str) -> sqlx::Result<()> {
    let query = "\
         update hookgate.configuration set release = $1, fingerprint = $2, since = clock_timestamp()
          where (release, fingerprint) is distinct from ($1, $2)";
    sql!(query, release, fingerprint).run(conn).await
}

/// Notes which file is being declared.
pub async fn record_declared(conn: &mut PgConnection, fingerprint: &str) -> sqlx::Result<()> {
    let query = "\
         update hookgate.configuration
            set declared = $1, declared_at = clock_timestamp(), put_back_at = case when declared = $1 then put_back_at end";
    sql!(query, fingerprint).run(conn).await
}

/// Lowers the release of these sources and handlers, so that a file of that release can overwrite them.
pub async fn lower_release(
    conn: &mut PgConnection,
    sources: &[&str],
    handlers: &[&str],
    release: i64,
) -> sqlx::Result<()> {
    let query = "\
         with sources as (update hookgate.sources set release = $3 where name = any($1) and release > $3)
         update hookgate.handlers set release = $3 where name = any($2) and release > $3";
    sql!(query, sources, handlers, release).run(conn).await
}

/// A source as it is active.
#[derive(Debug, Clone, FromRow)]
pub struct StoredSource {
    pub name: String,
    pub provider: String,
    pub tenant: Option<String>,
    #[sqlx(json)]
    pub tenant_from: Vec<String>,
    pub retention: String,
    pub on_conflict: String,
    pub weight: i16,
    pub is_template: bool,
    pub release: i64,
    pub digest: Option<String>,
}

pub async fn sources(conn: &mut PgConnection) -> sqlx::Result<BTreeMap<String, StoredSource>> {
    let query = "\
         select s.name, s.provider, s.tenant, s.retention, s.on_conflict, s.weight, s.is_template, s.release,
                case when s.reads_tenants then s.tenant_place - 0 else '[]' end as tenant_from,
                (select digest from hookgate.setting_digests d where d.kind = 'source' and d.name = s.name)
           from hookgate.sources s where s.template is null";
    let rows: Vec<StoredSource> = sql!(query).all(conn).await?;
    Ok(rows
        .into_iter()
        .map(|row| (row.name.clone(), row))
        .collect())
}

/// A handler as it is active.
#[derive(Debug, Clone, FromRow)]
pub struct StoredHandler {
    pub name: String,
    pub former_names: Vec<String>,
    pub kind: String,
    pub sources: String,
    pub patterns: Vec<String>,
    pub ordering: String,
    pub routing: Json<Routing>,
    pub is_retired: bool,
    /// The newest of the forwards that have replaced this one.
    pub replaced_by: Option<String>,
    pub release: i64,
    pub digest: Option<String>,
}

pub async fn handlers(conn: &mut PgConnection) -> sqlx::Result<BTreeMap<String, StoredHandler>> {
    let query = "\
         select h.name, h.former_names, h.kind, h.sources, h.patterns, h.ordering, h.routing, h.release,
                h.retired_at is not null as is_retired,
                (select name from hookgate.handlers
                  where id = h.replaced_by[cardinality(h.replaced_by)] and h.replaced_at is not null) as replaced_by,
                (select digest from hookgate.setting_digests d where d.kind = 'handler' and d.name = h.name)
           from hookgate.handlers h";
    let rows: Vec<StoredHandler> = sql!(query).all(conn).await?;
    Ok(rows
        .into_iter()
        .map(|row| (row.name.clone(), row))
        .collect())
}

/// Stores the digests of those sources or handlers (`kind`) whose rows have this release. Returns whether anything
/// changed.
pub async fn set_digests(
    conn: &mut PgConnection,
    kind: &str,
    digests: &BTreeMap<String, String>,
    release: i64,
) -> sqlx::Result<bool> {
    let (names, digests): (Vec<&str>, Vec<&str>) = digests
        .iter()
        .map(|(name, digest)| (&**name, &**digest))
        .unzip();
    let query = "\
         insert into hookgate.setting_digests as d (kind, name, digest)
         select $1, w.name, w.digest from unnest($2::text[], $3::text[]) as w(name, digest)
          where $4 = case $1 when 'source' then (select release from hookgate.sources where name = w.name)
                             else (select release from hookgate.handlers where name = w.name) end
             on conflict (kind, name) do update set digest = excluded.digest where d.digest <> excluded.digest";
    Ok(sql!(query, kind, names, digests, release)
        .affected(conn)
        .await?
        > 0)
}

/// Notes that these sources were removed on purpose. Their rows in `sources` stay, because deliveries refer to them.
pub async fn mark_removed(conn: &mut PgConnection, sources: &[String]) -> sqlx::Result<()> {
    let query = "delete from hookgate.setting_digests where kind = 'source' and name = any($1)";
    sql!(query, sources).run(conn).await
}

/// Those of these sources that have received an event which is still remembered, or are templates with endpoints.
pub async fn used(conn: &mut PgConnection, sources: &[String]) -> sqlx::Result<Vec<String>> {
    let query = format!(
        "select s.name from hookgate.sources s
          where s.name = any($1)
            and ((select true from hookgate.receipts r where r.source = s.id order by r.key limit 1)
                 or (select true from hookgate.sources e
                      where (select state from hookgate.endpoints where source = e.id) <> 'deleted' and {} limit 1))
          order by s.name",
        super::sources::under("e.template", "s.id")
    );
    sql!(AssertSqlSafe(query), sources).values(conn).await
}

/// Whether this retention class has a delivery before the id `end`, or a request that was refused more than a day before
/// `refused_end`. Refused requests expire all the time, so a few have always outlived their limit.
pub async fn has_payloads_before(
    conn: &mut PgConnection,
    class: &str,
    end: Uuid,
    refused_end: DateTime<Utc>,
) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.deliveries where retention = $1 and id < $2)
             or exists (select from hookgate.refusals r join hookgate.sources s on s.id = r.source
                          join hookgate.sources t on t.id = coalesce(s.template, s.id)
                         where t.retention = $1 and r.received_at + interval '1 day' < $3)";
    sql!(query, class, end, refused_end).value(conn).await
}

/// Whether there seem to be receipts of deliveries before the id `end`. Receipts have no index by time. Their keys are
/// hashes, so the first ones of each source are a random sample.
pub async fn has_receipts_before(conn: &mut PgConnection, end: Uuid) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from (select r.delivery from hookgate.sources s
                                      cross join lateral (select delivery from hookgate.receipts
                                                           where source = s.id order by key limit 500) r
                                      limit 20000) sample
                         where delivery < $1)";
    sql!(query, end).value(conn).await
}

/// Whether the quarantine holds more requests or bytes of any source than this.
pub async fn quarantine_exceeds(
    conn: &mut PgConnection,
    (requests, bytes): (i64, i64),
) -> sqlx::Result<bool> {
    let query = "select exists (select from hookgate.refusals group by source having count(*) > $1 or sum(bytes) > $2)";
    sql!(query, requests, bytes).value(conn).await
}

/// Announces lower limits. With `wait`, they become due after that time. A limit that is announced already keeps its
/// time. Returns whether anything changed.
pub async fn announce(
    conn: &mut PgConnection,
    lower: &BTreeMap<String, i64>,
    release: i64,
    wait: Option<Duration>,
) -> sqlx::Result<bool> {
    let (settings, values): (Vec<&str>, Vec<i64>) =
        lower.iter().map(|(name, value)| (&**name, *value)).unzip();
    let query = "\
         insert into hookgate.announced_limits as a (setting, value, release, due_at)
         select setting, value, $3, clock_timestamp() + make_interval(secs => $4)
           from unnest($1::text[], $2::bigint[]) as w(setting, value)
             on conflict (setting) do update
            set value = excluded.value, release = excluded.release,
                due_at = coalesce(case when a.value = excluded.value then a.due_at end, excluded.due_at)
          where (a.value, a.release) <> (excluded.value, excluded.release)";
    Ok(sql!(
        query,
        settings,
        values,
        release,
        wait.map(|wait| wait.as_secs_f64())
    )
    .affected(conn)
    .await?
        > 0)
}

/// Ends the announcements of these settings. Returns whether there was any.
pub async fn withdraw(conn: &mut PgConnection, settings: &[String]) -> sqlx::Result<bool> {
    let query = "delete from hookgate.announced_limits where setting = any($1)";
    Ok(sql!(query, settings).affected(conn).await? > 0)
}

/// A lower limit that is not active yet.
#[derive(Debug, Clone, FromRow)]
pub struct Announced {
    pub setting: String,
    pub value: i64,
    /// The active class, if the setting is the retention class of a source.
    pub class: Option<String>,
    pub due_at: Option<Stamp>,
    /// Whether the file of a running process still asks for it.
    pub is_wanted: bool,
    /// Whether its time has come, and no process with a lower `registry.release` still receives webhooks.
    pub is_due: bool,
}

pub async fn announced(conn: &mut PgConnection) -> sqlx::Result<Vec<Announced>> {
    let query = format!(
        "select a.setting, a.value, s.retention as class, a.due_at,
                a.setting || '=' || a.value in (select unnest(asks_for) from hookgate.processes where {RUNNING})
                  as is_wanted,
                coalesce(a.due_at <= clock_timestamp(), false)
                  and not exists (select from hookgate.processes p
                                   where {RUNNING} and 'ingest' = any(roles) and p.release < a.release) as is_due
           from hookgate.announced_limits a
           left join hookgate.sources s on a.setting like 'source.%' and s.name = split_part(a.setting, '.', 2)
          order by a.setting"
    );
    sql!(AssertSqlSafe(query)).all(conn).await
}
