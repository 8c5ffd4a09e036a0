//! Spares a gateway the pools' checks, each of which is a transaction too.
//!
//! The lookout borrows a connection of the operator pool without them, because a look finds out the same. A pool hands
//! out its idle connections in turn, so the looks keep all of them checked. Maintenance relies on that.

use sqlx::pool::PoolConnection;
use sqlx::{AssertSqlSafe, Connection as _, PgPool, Postgres, Transaction};

use super::SILENT;
use super::connections::{acquire, beginning_of_look};

tokio::task_local! {
    /// Set while a connection returns to its pool unchecked.
    static VOUCHED_FOR: ();
    static SPARING: ();
}

/// Whether the connection that is returning to its pool needs no check. For the pool's `after_release`.
pub(super) fn is_vouched_for() -> bool {
    VOUCHED_FOR.try_with(|()| ()).is_ok()
}

/// The connection of one look. If it is dropped, its pool checks it as usual.
#[derive(Debug)]
pub(crate) struct LookConnection {
    conn: PoolConnection<Postgres>,
    beginning: String,
}

impl LookConnection {
    /// Takes an idle connection as it is, unless `in_doubt`.
    pub(crate) async fn take(pool: &PgPool, in_doubt: bool) -> sqlx::Result<Self> {
        let idle = if in_doubt { None } else { pool.try_acquire() };
        let conn = match idle {
            Some(conn) => conn,
            None => acquire(pool).await?,
        };
        Ok(Self {
            conn,
            beginning: beginning_of_look(pool),
        })
    }

    pub(crate) async fn begin(&mut self) -> sqlx::Result<Transaction<'_, Postgres>> {
        self.conn
            .begin_with(AssertSqlSafe(self.beginning.clone()))
            .await
    }

    /// Returns the connection without a check. The caller has committed, and has seen that the server takes writes.
    pub(crate) fn vouch(mut self) {
        give_back(&mut self.conn);
    }
}

/// Returns a connection without a check, because a write has just committed on it. The check is not prepared, and would keep the
/// connection from the next batch.
pub fn vouch(mut conn: PoolConnection<Postgres>) {
    give_back(&mut conn);
}

/// Within `work`, the connections of [`super::single`] return to their pool unchecked. `work` must use only the operator
/// pool, and must begin no transaction on such a connection.
pub fn sparing<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    SPARING.scope((), work)
}

pub(super) fn is_sparing() -> bool {
    SPARING.try_with(|()| ()).is_ok()
}

/// A connection that was acquired within [`sparing`].
#[derive(Debug)]
pub struct Spared(pub(super) PoolConnection<Postgres>);

impl Drop for Spared {
    fn drop(&mut self) {
        give_back(&mut self.0);
    }
}

/// `conn` can only be dropped afterwards.
fn give_back(conn: &mut PoolConnection<Postgres>) {
    // This is what dropping spawns. It ends with a ping, which has no time limit of its own.
    // <https://docs.rs/sqlx-core/0.9.0/src/sqlx_core/pool/connection.rs.html>
    let returning = VOUCHED_FOR.scope((), conn.return_to_pool());
    tokio::spawn(tokio::time::timeout(SILENT, returning));
}
