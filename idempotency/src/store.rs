//! Contains all SQL statements of the crate. Functions that take a connection never begin or commit: their callers own
//! the transaction.

pub(crate) mod effect;
pub(crate) mod inbox;
pub mod statements;

use std::time::Duration;

use sqlx::{AssertSqlSafe, PgConnection, PgPool};
use uuid::Uuid;

use crate::answer::Kept;
use crate::key::Scope;
use crate::taken::Taken;

const TABLE: &str = "idempotency.keys";

/// The result of an attempt to claim a key.
#[derive(Debug)]
pub(crate) enum Found {
    /// The key was free and now belongs to this attempt.
    Claimed {
        downstream: Uuid,
    },
    /// This attempt has claimed the key, but an earlier attempt may already have taken effect.
    ClaimedAgain {
        downstream: Uuid,
    },
    Taken(Taken),
}

/// A time-limited claim on an idempotency key, for work that runs outside a database transaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lease {
    pub(crate) owner: Uuid,
    pub(crate) length: Duration,
    /// How long the external system remembers a key. For this long after the first attempt, a key whose outcome is
    /// unknown may be claimed again.
    pub(crate) memory: Duration,
}

/// Retention periods for a finished request: `answer` for its response, and `record` for its idempotency key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lifetimes {
    pub(crate) answer: Duration,
    pub(crate) record: Duration,
}

#[derive(sqlx::FromRow)]
struct Row {
    state: String,
    status: Option<i16>,
    answer: Option<Vec<u8>>,
    location: Option<String>,
    downstream: Option<Uuid>,
}

/// Claims the key by inserting its row, or returns the reason why it can't be claimed. Waits at most five milliseconds
/// for a concurrent transaction with the same key, because a waiting request holds a connection of the pool.
///
/// If `lease` is `None`, the caller must call [`finish`] in the same transaction.
pub(crate) async fn claim(
    connection: &mut PgConnection,
    scope: &Scope,
    fingerprint: &[u8; 16],
    lease: Option<Lease>,
) -> sqlx::Result<Found> {
    let row: Row =
        sqlx::query_as("select * from idempotency.claim_keyed($1, $2, $3, $4, $5, $6, $7, $8, $9)")
            .bind(scope.id())
            .bind(fingerprint.as_slice())
            .bind(lease.map(|lease| lease.owner))
            .bind(lease.map(|lease| lease.length.as_secs_f64()))
            .bind(lease.map(|lease| lease.memory.as_secs_f64()))
            .bind(lease.map(|_| &scope.tenant))
            .bind(lease.map(|_| &scope.operation))
            .bind(lease.map(|_| &scope.key))
            // The downstream key is random. A request that reuses an expired key is new work, which the other system
            // could otherwise answer with the old result.
            .bind(lease.map(|_| Uuid::new_v4()))
            .fetch_one(connection)
            .await?;
    let downstream = row.downstream.unwrap_or_else(|| scope.id());
    Ok(match (row.state.as_str(), row.status, row.answer) {
        ("claimed", ..) => Found::Claimed { downstream },
        ("again", ..) => Found::ClaimedAgain { downstream },
        ("finished", Some(status), Some(answer)) => Found::Taken(Taken::kept(status, &answer)),
        ("gone", ..) => Found::Taken(Taken::Gone {
            location: row.location,
        }),
        (state, ..) => Found::Taken(Taken::named(state)),
    })
}

/// Stores the answer. Returns false if the key no longer belongs to this owner.
pub(crate) async fn finish(
    connection: &mut PgConnection,
    id: Uuid,
    owner: Option<Uuid>,
    kept: &Kept,
    lifetimes: Lifetimes,
) -> sqlx::Result<bool> {
    let row = "(values ($1::uuid, $2::uuid, $3::int2, $4::bytea, $5::text))";
    let done = sqlx::query(AssertSqlSafe(statements::finish(TABLE, row)))
        .bind(id)
        .bind(owner)
        .bind(kept.status)
        .bind(kept.answer.as_deref())
        .bind(kept.location.as_deref())
        .bind(lifetimes.answer.as_secs_f64())
        .bind(lifetimes.record.as_secs_f64())
        .execute(connection)
        .await?;
    Ok(done.rows_affected() == 1)
}

/// Deletes expired keys and clears expired responses, in at most `limit` rows. An unfinished key expires with its
/// lease, unless its handler has begun an external call.
pub(crate) async fn purge(pool: &PgPool, limit: i64) -> sqlx::Result<u64> {
    let changed: i64 = sqlx::query_scalar(AssertSqlSafe(statements::purge(TABLE)))
        .bind(limit)
        .fetch_one(pool)
        .await?;
    Ok(changed.unsigned_abs())
}
