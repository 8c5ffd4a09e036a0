//! Gives the API read-only access to the database. Every such query goes through [`Operator::read`](crate::Operator::read).

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use hookgate_base::sqlstate::ErrorClass;
use hookgate_store::database;
use hookgate_store::sql::system::session;
use sqlx::{PgConnection, PgPool, Postgres, Transaction};
use tokio::sync::{Semaphore, SemaphorePermit};

/// How long a read may wait for a connection. An error is better than a dashboard that hangs.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one statement of a read may take.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Limits concurrent reads to half of the pool. The other half stays free for worker heartbeats, maintenance and
/// readiness checks, so that dashboards can't delay these tasks.
#[derive(Debug)]
pub struct ReadLimiter(Semaphore);

impl ReadLimiter {
    /// Allows half as many reads as the pool has connections.
    pub fn in_half_of(pool: &PgPool) -> Self {
        let connections = pool.options().get_max_connections() as usize;
        Self(Semaphore::new((connections / 2).max(1)))
    }

    /// Begins a read-only snapshot with a statement timeout of 5 s. Dropping the snapshot ends its transaction.
    ///
    /// The transaction is read-only, so Postgres itself refuses any write. The timeout and read-only mode are set per
    /// transaction, because a connection pooler may not keep the settings of a session.
    pub(crate) async fn read(&self, pool: &PgPool) -> sqlx::Result<ReadTransaction<'_>> {
        let reading = async {
            let place = self
                .0
                .acquire()
                .await
                .map_err(|_| sqlx::Error::PoolClosed)?;
            Ok(ReadTransaction {
                snapshot: begin(pool).await?,
                _place: place,
            })
        };
        tokio::time::timeout(CONNECTION_TIMEOUT, reading)
            .await
            .unwrap_or(Err(sqlx::Error::PoolTimedOut))
    }
}

/// A read-only transaction. While it exists, it counts towards the limit on concurrent reads ([`ReadLimiter`]).
#[derive(Debug)]
pub struct ReadTransaction<'o> {
    snapshot: Transaction<'static, Postgres>,
    _place: SemaphorePermit<'o>,
}

impl Deref for ReadTransaction<'_> {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.snapshot
    }
}

impl DerefMut for ReadTransaction<'_> {
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.snapshot
    }
}

/// Begins a snapshot, and retries if the connection is dead. The pool does not test its connections, so after a
/// database restart all of them may be dead. A dead connection fails here and is discarded. Retrying on another
/// connection is safe, because nothing has been read yet.
pub(crate) async fn begin(pool: &PgPool) -> sqlx::Result<Transaction<'static, Postgres>> {
    let mut dead_at_most = pool.size();
    loop {
        match database::begin_snapshot(pool).await {
            Ok(mut reading) => {
                session::set_statement_timeout(&mut reading, STATEMENT_TIMEOUT).await?;
                return Ok(reading);
            }
            Err(error) if dead_at_most > 0 && is_connection_error(&error) => dead_at_most -= 1,
            Err(error) => return Err(error),
        }
    }
}

fn is_connection_error(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(_))
        || ErrorClass::from_error(error) == Some(ErrorClass::Restarting)
}
