//! Queries for the table `workers`, which lists the processes that run handlers, with their heartbeats. Each claim by
//! an external (pull) worker also gets a row, which has a lease deadline instead of heartbeats.

use std::time::Duration;

use chrono::{DateTime, Utc};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::sql::{ClaimTarget, JobKey, Piggyback, Token, sql};

/// The data with which a worker registers.
#[derive(Debug, Clone)]
pub struct Registration {
    pub id: Uuid,
    pub host: String,
    pub release: i64,
    pub config_hash: String,
    pub handlers: Vec<String>,
}

/// Registers this process as a worker. A process registers again if its handlers change, or if maintenance considered
/// the process dead and deleted its row.
pub async fn register(conn: &mut PgConnection, worker: &Registration) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.workers (id, host, release, config_hash, handlers, schema_version)
         values ($1, $2, $3, $4, $5, $6)
             on conflict (id) do update
            set heartbeat_at = clock_timestamp(), release = excluded.release, config_hash = excluded.config_hash,
                handlers = excluded.handlers";
    sql!(
        query,
        worker.id,
        &worker.host,
        worker.release,
        &worker.config_hash,
        &worker.handlers,
        crate::database::schema_version()
    )
    .run(conn)
    .await
}

const HEARTBEAT: &str =
    "update hookgate.workers set heartbeat_at = clock_timestamp(), handlers = $2 where id = $1";

/// Updates the worker's heartbeat and handler list. Returns `false` if the row was deleted, in which case the worker
/// must register again. Reads no other table, so that a lock on the queues can't make a worker appear dead.
pub async fn heartbeat(
    conn: &mut PgConnection,
    id: Uuid,
    handlers: &[String],
) -> sqlx::Result<bool> {
    Ok(sql!(HEARTBEAT, id, handlers).affected(conn).await? == 1)
}

/// Like [`heartbeat`], for the poller. Its row, if there is one, says whether the worker has any claim.
///
/// The statement waits for the next poll, and a reload may change the handlers meanwhile. So it returns no row if the
/// stored list differs, instead of overwriting that list with an outdated one.
pub fn heartbeat_statement(id: Uuid, handlers: &[String]) -> Piggyback {
    let query = format!(
        "{HEARTBEAT} and handlers @> $2 and handlers <@ $2 returning hookgate.has_claims($1)"
    );
    Piggyback::new("worker_heartbeat", query)
        .bind(id)
        .bind(handlers.to_vec())
}

/// Deletes the row of a worker that is shutting down. If the worker still has claims, the row is kept so that crash
/// recovery can find them.
pub async fn deregister(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<()> {
    let query = "\
         delete from hookgate.workers w
          where w.id = $1
            and not exists (select from hookgate.lanes where worker = w.id)
            and not exists (select from hookgate.jobs where worker = w.id)";
    sql!(query, id).run(conn).await
}

/// A claim by an external (pull) worker.
#[derive(Debug, Clone)]
pub struct Lease {
    /// The claim's token. Its `worker` id is derived from the `handler` and `claim` fields below.
    pub token: Token,
    /// The claim's id, as chosen by the external worker.
    pub claim: String,
    pub handler: String,
    pub length: Duration,
}

/// Stores a lease. Returns `false` if the claim already has a lease. If another transaction is inserting the same
/// lease, waits for that transaction to end.
pub async fn insert_lease(conn: &mut PgConnection, lease: &Lease) -> sqlx::Result<bool> {
    let query = "\
         insert into hookgate.workers (id, host, release, config_hash, handlers, leased_until)
         values ($1, $2, 0, '', array[$3], clock_timestamp() + $4 * interval '1 millisecond') on conflict (id) do nothing";
    let Lease {
        token,
        claim,
        handler,
        length,
    } = lease;
    Ok(sql!(
        query,
        token.worker,
        claim,
        handler,
        length.as_millis() as f64
    )
    .affected(conn)
    .await?
        == 1)
}

/// Returns when an external worker's lease expires, or `None` if there is no such lease.
pub async fn leased_until(
    conn: &mut PgConnection,
    id: Uuid,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    Ok(sql!(
        "select leased_until from hookgate.workers where id = $1",
        id
    )
    .optional_value(conn)
    .await?
    .flatten())
}

/// Sets the lease to expire `length` from now, and returns the new deadline. Returns `None` if the lease has already
/// expired or has no jobs left.
pub async fn extend(
    conn: &mut PgConnection,
    id: Uuid,
    length: Duration,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    let query = "\
         update hookgate.workers w
            set heartbeat_at = clock_timestamp(), leased_until = clock_timestamp() + $2 * interval '1 millisecond'
          where w.id = $1 and w.leased_until > clock_timestamp()
            and (exists (select from hookgate.lanes where worker = w.id)
                 or exists (select from hookgate.jobs where worker = w.id))
         returning leased_until";
    sql!(query, id, length.as_millis() as f64)
        .optional_value(conn)
        .await
}

/// Deletes expired leases that have no jobs left. A lease with jobs is kept, so that crash recovery can find the jobs.
pub async fn delete_expired_leases(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         delete from hookgate.workers w
          where w.leased_until < clock_timestamp()
            and not exists (select from hookgate.lanes where worker = w.id)
            and not exists (select from hookgate.jobs where worker = w.id)";
    sql!(query).run(conn).await
}

/// Returns the workers whose last heartbeat is older than their lease. Uses the database's clock, so that clock skew on
/// a gateway can't shorten a lease.
///
/// Also returns workers that hold a claim but have no row, since nothing else would find their claims. This happens if
/// a worker freezes, has its row deleted, and then resumes and claims a job. External (pull) workers are included if
/// `leased` is true.
pub async fn expired(
    conn: &mut PgConnection,
    lease: Duration,
    leased: bool,
) -> sqlx::Result<Vec<Uuid>> {
    let query = "\
         (select id from hookgate.workers
           where coalesce(leased_until, heartbeat_at + $1 * interval '1 millisecond') < clock_timestamp()
             and ($2 or leased_until is null)
           order by heartbeat_at limit 100)
         union
         select worker from hookgate.lanes l
          where worker is not null and not exists (select from hookgate.workers where id = l.worker)
         union
         select worker from hookgate.jobs j
          where worker is not null and not exists (select from hookgate.workers where id = j.worker)";
    sql!(query, lease.as_millis() as f64, leased)
        .values(conn)
        .await
}

/// Whether the worker is registered and its lease has not expired.
pub async fn has_valid_lease(
    conn: &mut PgConnection,
    id: Uuid,
    lease: Duration,
) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.workers
                         where id = $1
                           and coalesce(leased_until, heartbeat_at + $2 * interval '1 millisecond') >= clock_timestamp())";
    sql!(query, id, lease.as_millis() as f64).value(conn).await
}

/// Deletes the row of a worker whose lease has expired. If the worker still has claims, the row is kept until crash
/// recovery has released them.
pub async fn remove_expired(
    conn: &mut PgConnection,
    id: Uuid,
    lease: Duration,
) -> sqlx::Result<()> {
    let query = "\
         delete from hookgate.workers w
          where w.id = $1
            and coalesce(w.leased_until, w.heartbeat_at + $2 * interval '1 millisecond') < clock_timestamp()
            and not exists (select from hookgate.lanes where worker = w.id)
            and not exists (select from hookgate.jobs where worker = w.id)";
    sql!(query, id, lease.as_millis() as f64).run(conn).await
}

/// The number of gateways with a heartbeat within their lease, for the readiness check.
pub async fn alive(conn: &mut PgConnection, lease: Duration) -> sqlx::Result<i64> {
    let query = sqlx::AssertSqlSafe(count_alive_sql("$1"));
    sql!(query, lease.as_millis() as f64).value(conn).await
}

/// The query of [`alive`]. `lease_ms` is an SQL expression.
pub fn count_alive_sql(lease_ms: &str) -> String {
    format!(
        "select count(*) from hookgate.workers
          where heartbeat_at >= clock_timestamp() - {lease_ms} * interval '1 millisecond' and leased_until is null"
    )
}

/// Whether the lane or job is still claimed with this token.
pub async fn holds(
    conn: &mut PgConnection,
    target: ClaimTarget,
    token: Token,
) -> sqlx::Result<bool> {
    match target {
        ClaimTarget::Lane(lane) => {
            let query = "select exists (select from hookgate.lanes where lane = $1 and worker = $2 and claim = $3)";
            sql!(query, lane.as_slice(), token.worker, token.n)
                .value(conn)
                .await
        }
        ClaimTarget::Job(key) => {
            let query = "\
                 select exists (select from hookgate.jobs
                                 where (delivery, event, subscription, run) = ($1, $2, $3, $4)
                                   and (worker, claim) is not distinct from ($5, $6))";
            sql!(query, key, token.worker, token.n).value(conn).await
        }
    }
}

/// Returns the lanes and jobs that `worker` has claimed, each with its claim number.
pub async fn held_by(
    conn: &mut PgConnection,
    worker: Uuid,
) -> sqlx::Result<Vec<(ClaimTarget, i64)>> {
    let query = "select lane, claim from hookgate.lanes where worker = $1";
    let lanes: Vec<(Vec<u8>, i64)> = sql!(query, worker).all(conn).await?;
    let query =
        "select delivery, event, subscription, run, claim from hookgate.jobs where worker = $1";
    let jobs: Vec<(Uuid, i32, i32, i32, i64)> = sql!(query, worker).all(conn).await?;
    let lanes = lanes
        .into_iter()
        .filter_map(|(lane, n)| Some((ClaimTarget::Lane(lane.try_into().ok()?), n)));
    let jobs = jobs
        .into_iter()
        .map(|(delivery, event, subscription, run, n)| {
            (
                ClaimTarget::Job(JobKey {
                    delivery,
                    event,
                    subscription,
                    run,
                }),
                n,
            )
        });
    Ok(lanes.chain(jobs).collect())
}
