//! Lets one gateway at a time archive and drop days. A row holds the lease, because a pass outlasts any transaction, and
//! a pooler lends no session.
//!
//! The time only decides when another gateway may take over. Safety comes from the token: each transaction of a pass
//! checks it, so a pass that was frozen changes nothing when it wakes.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use sqlx::{PgConnection, PgPool, Postgres, Transaction};
use uuid::Uuid;

use crate::archive::catalog;
use hookgate_base::lock::locked;
use hookgate_store::database::{begin_with, query, with_timeout};
use hookgate_store::sql::statement::sql;

/// A pass that has made no step for this long waits on a dead connection. It is given up.
const STUCK: Duration = Duration::from_secs(600);

/// The right to archive and drop days.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) token: Uuid,
    time: Duration,
    /// Whether this process has `[archive]` in its file.
    is_equipped: bool,
    stepped: Mutex<Instant>,
}

impl Lease {
    /// Takes the lease if it is free. A process without the archive leaves it to those that have one, while there are any.
    pub(super) async fn take(pool: &PgPool, time: Duration, is_equipped: bool) -> sqlx::Result<Option<Self>> {
        let lease = Self { token: Uuid::now_v7(), time, is_equipped, stepped: Mutex::new(Instant::now()) };
        let free = "(token is null or leased_until < clock_timestamp())
            and ($3 or equipped_at is null or equipped_at < clock_timestamp() - interval '5 minutes')";
        query(pool, async |conn| catalog::deployment(conn).await).await?;
        let is_taken = query(pool, async |conn| lease.extend(conn, free).await).await?;
        Ok(is_taken.then_some(lease))
    }

    async fn extend(&self, conn: &mut PgConnection, condition: &str) -> sqlx::Result<bool> {
        let query = format!(
            "update hookgate.archive_writer
                set token = $1, leased_until = clock_timestamp() + make_interval(secs => $2),
                    equipped_at = case when $3 then clock_timestamp() else equipped_at end
              where {condition}"
        );
        let extend = sql!(sqlx::AssertSqlSafe(query), self.token, self.time.as_secs_f64(), self.is_equipped);
        Ok(extend.affected(conn).await? == 1)
    }

    /// Renews the lease. Returns when another gateway has taken it, or the pass is stuck.
    pub(super) async fn keep(&self, pool: &PgPool) {
        loop {
            tokio::time::sleep(self.time / 4).await;
            let renewal = query(pool, async |conn| self.extend(conn, "token = $1").await);
            // A failed renewal does no harm by itself, and the pass's own statements report the cause.
            let is_lost = matches!(with_timeout(self.time, renewal).await, Ok(false));
            if is_lost || locked(&self.stepped).elapsed() > STUCK {
                return;
            }
        }
    }

    /// Notes that the pass is getting on.
    pub(super) fn step(&self) {
        *locked(&self.stepped) = Instant::now();
    }

    /// Fails if the lease is lost. Otherwise nobody can take it until this transaction ends.
    pub(super) async fn check(&self, tx: &mut PgConnection) -> sqlx::Result<()> {
        self.step();
        sql!("select from hookgate.archive_writer where token = $1 for share", self.token).row(tx).await.map(drop)
    }

    /// Begins a transaction that has checked the lease. The planner would spend longer on compiling its statements than on
    /// running them.
    pub(super) async fn begin(&self, pool: &PgPool) -> sqlx::Result<Transaction<'static, Postgres>> {
        let mut tx = begin_with(pool, "set local jit = off").await?;
        self.check(&mut tx).await?;
        Ok(tx)
    }

    /// Frees the lease. Returns `false` if it was lost.
    pub(super) async fn release(&self, pool: &PgPool) -> sqlx::Result<bool> {
        let free = "update hookgate.archive_writer set token = null, leased_until = null where token = $1";
        Ok(query(pool, async |conn| sql!(free, self.token).affected(conn).await).await? == 1)
    }
}
