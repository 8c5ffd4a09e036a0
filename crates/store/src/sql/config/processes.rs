//! Queries for the table `processes`, which lists the running processes of every role, and says whether their files
//! are active.

use std::time::Duration;

use hookgate_base::intervals::scaled;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::search::Stamp;
use crate::sql::{Piggyback, sql};

/// SQL condition: the process is running. A process reports every five seconds.
pub const RUNNING: &str = "seen_at > clock_timestamp() - interval '20 seconds'";
/// SQL condition: the process is running, or may only be cut off from the database.
pub const RECENT: &str = "seen_at > now() - interval '1 day'";

/// SQL condition: a running process that meets a condition has this hash. With `is true`, Postgres hashes the hashes once,
/// and only if a row asks. A join may read them all for each row.
pub(crate) fn has_config_hash(processes: &str, config_hash: &str) -> String {
    format!(
        "(({config_hash} in (select unnest(marks) from hookgate.processes where {RUNNING} and {processes})) is true)"
    )
}

/// A running process.
#[derive(Debug, Clone, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "Process")]
pub struct ProcessRow {
    pub id: Uuid,
    pub host: String,
    pub pid: i64,
    /// The address of its operator listener, or else of its ingest listener.
    pub address: Option<String>,
    pub roles: Vec<String>,
    /// The `registry.release` of its configuration.
    pub release: i64,
    /// The fingerprint of its configuration, as `hookgate check` prints it.
    pub fingerprint: String,
    /// How its configuration differs from the active one, apart from a pending shorter retention.
    pub differences: Vec<String>,
    /// Whether its configuration requests the pending shorter retention.
    pub asks_for_less: bool,
    /// How to activate its configuration, if there are differences.
    pub step: String,
    pub seen_at: Stamp,
}

/// Stores a process with the sources that it receives, the lower limits that it asks for, and its `intake.log` with
/// whether that holds requests, and the ids of its secrets with its own hashes. Deletes
/// the rows of processes that have ended: those that have long been silent, and the one that had this address before.
pub async fn upsert(
    conn: &mut PgConnection,
    process: &ProcessRow,
    sources: &[&str],
    asks_for: &[String],
    (intake_log, holds_requests): (&str, bool),
    (secret_usage_ids, config_hashes): (&[i32], &[i64]),
) -> sqlx::Result<()> {
    let query = "\
         with ended as (
             delete from hookgate.processes
              where id in (select id from hookgate.processes
                            where id <> $1
                              and (seen_at < clock_timestamp() - interval '1 hour' or (host = $2 and address = $4))
                              for update skip locked)
         )
         insert into hookgate.processes as p
                (id, host, pid, address, roles, release, fingerprint, differences, step, sources, asks_for, intake_log,
                 holds_requests, secret_marks, marks, schema_version)
         values ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16)
             on conflict (id) do update
            set release = excluded.release, fingerprint = excluded.fingerprint, differences = excluded.differences,
                step = excluded.step, sources = excluded.sources, asks_for = excluded.asks_for,
                holds_requests = excluded.holds_requests, secret_marks = excluded.secret_marks,
                marks = excluded.marks, seen_at = clock_timestamp(),
                file_since = case when p.fingerprint = excluded.fingerprint then p.file_since else clock_timestamp() end";
    let ProcessRow {
        id,
        host,
        pid,
        address,
        roles,
        release,
        fingerprint,
        differences,
        step,
        ..
    } = process;
    sql!(
        query,
        id,
        host,
        pid,
        address,
        roles,
        release,
        fingerprint,
        differences,
        step,
        sources,
        asks_for,
        intake_log,
        holds_requests,
        secret_usage_ids,
        config_hashes,
        crate::database::schema_version()
    )
    .run(conn)
    .await
}

/// Notes that a process still runs, and the state of its intake log. Returns whether it [was overruled](overrule), or
/// no row if it has none or no longer counts as running. A late heartbeat would hide the [gap](super::source_gaps) before
/// it, so such a process must report that and [`upsert`] its row.
pub fn heartbeat_statement(
    id: Uuid,
    holds_requests: bool,
    intake_fault: Option<String>,
) -> Piggyback {
    let query = format!(
        "update hookgate.processes set seen_at = clock_timestamp(), holds_requests = $2, intake_fault = $3
          where id = $1 and {RUNNING} returning is_overruled"
    );
    Piggyback::new("process_heartbeat", query)
        .bind(id)
        .bind(holds_requests)
        .bind(intake_fault)
}

/// For each host with a running process whose intake log fails: its name, whether that is the bucket log, and the fault.
pub async fn intake_faults(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, bool, String)>> {
    let query = format!(
        "select host, intake_log is not distinct from 's3', min(intake_fault) from hookgate.processes
          where {RUNNING} and intake_fault is not null group by 1, 2 order by 1, 2 limit 100"
    );
    sql!(AssertSqlSafe(query)).all(conn).await
}

/// Returns each hash `settings[i]` that no running process has, unless one that ranks above the process `id` has the hash
/// `names[i]`.
///
/// Returns none while a process may run whose hashes are unknown: one that has just
/// declared its file and not stored its row yet.
pub async fn unclaimed(
    conn: &mut PgConnection,
    id: Uuid,
    settings: &[i64],
    names: &[i64],
) -> sqlx::Result<Vec<i64>> {
    let query = format!(
        "with running as materialized (select id, release, file_since, fingerprint, marks from hookgate.processes where {RUNNING}),
         own as (select * from running where id = $1),
         claimed as materialized (
             select unnest(p.marks) as mark, (p.release, p.file_since, p.id) > (own.release, own.file_since, own.id) as is_above
               from running p, own
         )
         select w.setting from unnest($2::bigint[], $3::bigint[]) as w(setting, name), own
          where not exists (select from claimed where mark = w.setting)
            and not exists (select from claimed where mark = w.name and is_above)
            and not exists (select from hookgate.configuration
                             where declared_at > clock_timestamp() - $4 * interval '1 second'
                               and declared not in (select fingerprint from running))"
    );
    let startup_seconds = scaled(Duration::from_secs(15)).as_secs_f64();
    sql!(AssertSqlSafe(query), id, settings, names, startup_seconds)
        .values(conn)
        .await
}

/// Notes in the rows of silent processes that settings with these hashes are taken from them. They may only be cut off.
pub async fn overrule(conn: &mut PgConnection, config_hashes: &[i64]) -> sqlx::Result<()> {
    let query = "\
         update hookgate.processes set is_overruled = true
          where id in (select id from (select id, unnest(marks) as mark from hookgate.processes) p
                        where mark in (select unnest($1::bigint[])))";
    sql!(query, config_hashes).run(conn).await
}

pub async fn end_overruling(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<()> {
    sql!(
        "update hookgate.processes set is_overruled = false where id = $1",
        id
    )
    .run(conn)
    .await
}

pub async fn leave(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<()> {
    sql!("delete from hookgate.processes where id = $1", id)
        .run(conn)
        .await
}

/// Lists up to 1,000 running processes.
pub async fn running(conn: &mut PgConnection) -> sqlx::Result<Vec<ProcessRow>> {
    let query = format!(
        "select id, host, pid, address, roles, release, fingerprint, differences, step, seen_at,
                cardinality(asks_for) > 0 as asks_for_less
           from hookgate.processes where {RUNNING} order by id limit 1000"
    );
    sql!(AssertSqlSafe(query)).all(conn).await
}

/// Whether a running process has the bucket log.
pub async fn any_has_bucket_log(conn: &mut PgConnection) -> sqlx::Result<bool> {
    let query = format!(
        "select exists (select from hookgate.processes where {RUNNING} and intake_log = 's3')"
    );
    sql!(AssertSqlSafe(query)).value(conn).await
}

/// The number of running processes that receive webhooks, if their intake logs can't keep the order that a handler asks
/// for. That takes the bucket log on all of them, or no log on any.
pub async fn without_common_order(conn: &mut PgConnection) -> sqlx::Result<Option<i64>> {
    counting_without_common_order()
        .into_statement()
        .optional_value(conn)
        .await
}

/// The statement of [`without_common_order`].
pub fn counting_without_common_order() -> Piggyback {
    let query = format!(
        "select count(*) from hookgate.processes where {RUNNING} and 'ingest' = any(roles)
         having count(*) > 1 and (bool_or(intake_log = 'local') or count(distinct intake_log) > 1)
            and exists (select from hookgate.subscriptions where parent is null and ordering in ('lane', 'latest') and active
                           and handler not in (select id from hookgate.handlers where sources = '{alerts}'))",
        alerts = hookgate_config::builtin_source::SOURCE
    );
    Piggyback::new("without_common_order", query)
}

/// The sources that no running process receives, although some process receives webhooks. With `by_accident`, leaves
/// out those that were removed on purpose: by a reload, or by a file of a higher release.
pub async fn unreceived(conn: &mut PgConnection, by_accident: bool) -> sqlx::Result<Vec<String>> {
    let query = format!(
        "with receiving as (select release, sources from hookgate.processes where {RUNNING} and 'ingest' = any(roles))
         select s.name from hookgate.sources s
          where s.template is null and s.name not in ('@outbox', 'hookgate') and exists (select from receiving)
            and (not $1 or s.release >= (select max(release) from receiving)
                           and exists (select from hookgate.setting_digests d
                                        where d.kind = 'source' and d.name = s.name))
         except select unnest(sources) from receiving"
    );
    sql!(AssertSqlSafe(query), by_accident).values(conn).await
}

/// Whether sources are active, although no running process receives webhooks.
pub async fn none_receives(conn: &mut PgConnection) -> sqlx::Result<bool> {
    let query = format!(
        "select exists (select from hookgate.setting_digests where kind = 'source' and name not in ('@outbox', 'hookgate'))
            and not exists (select from hookgate.processes where {RUNNING} and 'ingest' = any(roles))"
    );
    sql!(AssertSqlSafe(query)).value(conn).await
}
