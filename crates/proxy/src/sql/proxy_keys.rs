//! Queries for the table `proxy_keys`, which is the table of `hookgate-idempotency` in the gateway's schema. That crate
//! writes the statements which end an attempt and purge keys.
//!
//! Statements on several keys lock them in the order given, so callers sort them by id.
//!
//! An attempt may end after its lease, when a person has decided on it and `began_at` is null. Only proof then changes
//! the key: a response, or that a first attempt had no effect.

use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_config::Retention;
use hookgate_idempotency::contract::{Kept, statements};
use hookgate_store::sql::{Statement, sql};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

const TABLE: &str = "hookgate.proxy_keys";

/// One attempt at a key. Only the attempt that owns the key can end it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, FromRow)]
pub struct Attempt {
    pub key: Uuid,
    #[sqlx(rename = "attempt")]
    pub owner: Uuid,
}

/// The arguments of the SQL function `claim_proxied`. Times are in seconds.
pub(crate) struct Claim {
    pub(crate) attempt: Attempt,
    pub(crate) fingerprint: [u8; 16],
    pub(crate) lease: f64,
    pub(crate) memory: f64,
    pub(crate) proxy: String,
    pub(crate) route: Option<String>,
    pub(crate) request: String,
    pub(crate) downstream: Uuid,
    pub(crate) twin: Option<Uuid>,
    pub(crate) looks_up: bool,
    pub(crate) hold_for: Option<f64>,
    pub(crate) body: Option<Vec<u8>>,
    pub(crate) is_derived: bool,
}

/// The result of `claim_proxied`. `Debug` is not implemented, because it may hold a response.
#[derive(FromRow)]
pub(crate) struct ClaimRow {
    pub(crate) state: String,
    pub(crate) status: Option<i16>,
    pub(crate) answer: Option<Vec<u8>>,
    pub(crate) location: Option<String>,
    pub(crate) downstream: Option<Uuid>,
    pub(crate) hold: Option<i64>,
    pub(crate) was_owner: Option<Uuid>,
    pub(crate) was_until: Option<DateTime<Utc>>,
    pub(crate) ago: Option<f64>,
}

/// Claims keys and begins their attempts. Returns one outcome for each, in their order.
pub(crate) async fn claim(conn: &mut PgConnection, claims: &[&Claim]) -> sqlx::Result<Vec<ClaimRow>> {
    let query = "\
         select c.* from unnest($1::uuid[], $2::bytea[], $3::uuid[], $4::float8[], $5::float8[], $6::text[], $7::text[],
                                $8::text[], $9::uuid[], $10::uuid[], $11::bool[], $12::float8[], $13::bytea[],
                                $14::bool[])
                with ordinality as a(id, print, owner, lease, memory, proxy, route, request, downstream, twin, looks_up,
                                     hold_for, body, is_derived, n),
                lateral hookgate.claim_proxied(a.id, a.print, a.owner, a.lease, a.memory, a.proxy, a.route, a.request,
                                               a.downstream, a.twin, a.looks_up, a.hold_for, a.body, a.is_derived) c
          order by a.n";
    let statement = Statement::new(query)
        .bind_column(claims, |claim| claim.attempt.key)
        .bind_column(claims, |claim| claim.fingerprint.as_slice())
        .bind_column(claims, |claim| claim.attempt.owner)
        .bind_column(claims, |claim| claim.lease)
        .bind_column(claims, |claim| claim.memory)
        .bind_column(claims, |claim| claim.proxy.as_str())
        .bind_column(claims, |claim| claim.route.as_deref())
        .bind_column(claims, |claim| claim.request.as_str())
        .bind_column(claims, |claim| claim.downstream)
        .bind_column(claims, |claim| claim.twin)
        .bind_column(claims, |claim| claim.looks_up)
        .bind_column(claims, |claim| claim.hold_for)
        .bind_column(claims, |claim| claim.body.as_deref())
        .bind_column(claims, |claim| claim.is_derived);
    statement.all(conn).await
}

/// Stores responses for `retention.short`, and keeps their keys for `retention.receipts`. Returns the attempts that
/// still owned their keys.
pub async fn finish(
    conn: &mut PgConnection,
    ends: &[&(Attempt, Kept)],
    retention: &Retention,
) -> sqlx::Result<Vec<Uuid>> {
    let rows = "unnest($1::uuid[], $2::uuid[], $3::int2[], $4::bytea[], $5::text[])";
    // The last condition keeps a plan that was made for an empty table on the primary key.
    let query = format!("{} and k.id = any($1) returning f.owner", statements::finish(TABLE, rows));
    let statement = Statement::new(AssertSqlSafe(query))
        .bind_column(ends, |(attempt, _)| attempt.key)
        .bind_column(ends, |(attempt, _)| attempt.owner)
        .bind_column(ends, |(_, kept)| kept.status)
        .bind_column(ends, |(_, kept)| kept.answer.as_deref())
        .bind_column(ends, |(_, kept)| kept.location.as_deref())
        .bind(seconds(retention.short))
        .bind(seconds(retention.receipts));
    statement.values(conn).await
}

/// Ends the lease of an attempt that may have taken effect, so that its key is uncertain.
pub(crate) async fn give_back(conn: &mut PgConnection, attempt: Attempt) -> sqlx::Result<()> {
    let query = format!("{} and began_at is not null", statements::give_back(TABLE));
    sql!(AssertSqlSafe(query), attempt.key, attempt.owner).run(conn).await
}

/// Deletes the key of a first attempt that had no effect.
pub(crate) async fn delete(conn: &mut PgConnection, attempt: Attempt) -> sqlx::Result<()> {
    let query = "delete from hookgate.proxy_keys where id = $1 and owner = $2 and status is null";
    sql!(query, attempt.key, attempt.owner).run(conn).await
}

/// Deletes the key of a claim whose outcome never arrived, if the claim made it. `lease` is the claim's, in seconds. A
/// key that was uncertain or approved before stays, and is uncertain when the lease ends.
pub(crate) async fn delete_if_new(conn: &mut PgConnection, attempt: Attempt, lease: f64) -> sqlx::Result<()> {
    let query = "\
         delete from hookgate.proxy_keys k
          where id = $1 and owner = $2 and status is null and lease_until = began_at + make_interval(secs => $3)
            and not exists (select from hookgate.proxy_holds h where h.key = k.id and h.decision = 'approved')";
    sql!(query, attempt.key, attempt.owner, lease).run(conn).await
}

/// Gives a key back to the uncertain attempt `earlier`, which ended at `ended`.
pub(crate) async fn restore_doubt(
    conn: &mut PgConnection,
    attempt: Attempt,
    earlier: Uuid,
    ended: DateTime<Utc>,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.proxy_keys set owner = $3, lease_until = $4
          where id = $1 and owner = $2 and status is null and began_at is not null";
    sql!(query, attempt.key, attempt.owner, earlier, ended).run(conn).await
}

/// Parks a key under the hold of `held` until `until`, and then it is free. Unless it `may_have_happened`, another
/// caller may send the same request.
pub async fn park(
    conn: &mut PgConnection,
    attempt: Attempt,
    held: Uuid,
    until: DateTime<Utc>,
    may_have_happened: bool,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.proxy_keys
            set owner = $3, lease_until = 'infinity', began_at = null, due_at = $4, expires_at = $4,
                twin = case when $5 then twin end
          where id = $1 and owner = $2 and status is null and (owner = $3 or began_at is not null)";
    sql!(query, attempt.key, attempt.owner, held, until, may_have_happened).run(conn).await
}

/// Deletes expired keys and clears expired responses, in at most `limit` rows. Returns how many it changed.
pub async fn purge(conn: &mut PgConnection, limit: i64) -> sqlx::Result<i64> {
    sql!(AssertSqlSafe(statements::purge(TABLE)), limit).value(conn).await
}

/// Whether any key or held request is stored.
pub async fn any(conn: &mut PgConnection) -> sqlx::Result<bool> {
    sql!("select exists (select from hookgate.proxy_keys) or exists (select from hookgate.proxy_holds)")
        .value(conn)
        .await
}

/// A time in seconds, cut to what Postgres can add to a date.
pub fn seconds(time: Duration) -> f64 {
    time.min(Duration::from_secs(1000 * 366 * 24 * 3600)).as_secs_f64()
}

#[cfg(test)]
mod tests {
    #[test]
    fn keys_are_claimed_by_the_function_of_the_crate() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../idempotency/migrations");
        let mut files: Vec<_> = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
        files.sort();
        let all: String = files.iter().map(|file| std::fs::read_to_string(file).unwrap()).collect();
        let (_, newest) = all.rsplit_once("function idempotency.claim_keyed(").unwrap();
        let (function, _) = newest.split_once("\n$$;").unwrap();
        let ours = function.replace("idempotency.keys", super::TABLE).replace("set lock_timeout = '5ms'\n", "");
        assert!(
            include_str!("../../../../migrations/0054_proxy_keys.sql").contains(&ours),
            "add a migration with:\n{ours}"
        );
    }
}
