//! Closes the connections that a gateway does not need, and leaves some free on a server that is nearly full.
//!
//! A sqlx pool opens a connection whenever none is idle, and its maximum size is fixed. Its idle timeout does not shrink a
//! pool that is polled, because connections are used in turn. So [`resize_pools`] closes connections, and
//! [`super::acquire`] waits for a busy connection before it opens another. It waits only in two cases:
//!
//! - The operator pool is quiet. Otherwise two timers that fire together would reopen what was just closed.
//! - The server is nearly full. The remaining connections are for pools that have none, and for `hookgate migrate`.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use hookgate_base::locked;
use sqlx::pool::PoolConnection;
use sqlx::{PgPool, Postgres, Row as _};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::connections::acquire_now;
use super::{Pools, acquire, is_pooled, read_row, release_unchecked, with_poll_timeout};
use crate::sql::system::session;

const TICK: Duration = Duration::from_secs(1);
/// A pool shrinks after it has been quiet for this many ticks.
const QUIET_TICKS: u32 = 30;
/// Background tasks always use the operator pool. It is quiet if it has at most this many uses in [`QUIET_TICKS`].
const MAX_QUIET_OPERATOR_USES: u32 = 400;
/// An idle gateway uses the ingest pool once a minute, to read the database's clock.
const MAX_QUIET_INGEST_USES: u32 = 1;
/// How long a task waits for the operator pool's only connection. The poller treats 250 ms as a slow database.
const SHORT_WAIT: Duration = Duration::from_millis(150);
/// Under load, the operator pool needs one connection for slow queries, and another for polls and heartbeats.
const MIN_BUSY_OPERATOR_SIZE: u32 = 2;
/// How often the first waiting task checks for an idle connection. sqlx has no notification for that.
const WAIT_INTERVAL: Duration = Duration::from_millis(1);

/// The pools stop growing when the server has only this many free connections.
const RESERVED_CONNECTIONS: u32 = 4;
/// With fewer free connections, the pools shrink. The gap to [`RESERVED_CONNECTIONS`] prevents constant reconnecting.
const MIN_FREE_CONNECTIONS: u32 = 2;
/// A busy gateway counts the free connections once in this many ticks, or at every tick if the server is nearly full.
const COUNT_TICKS: u32 = 5;

/// One entry for each gateway in this process. It is global because a sqlx pool has no field for custom data.
static SIZERS: Mutex<Vec<Weak<Sizer>>> = Mutex::new(Vec::new());

/// Controls the size of one gateway's pools.
struct Sizer {
    ingest: SizedPool,
    engine: SizedPool,
    handlers: SizedPool,
    operator: SizedPool,
    proxy: SizedPool,
    /// How many connections the server has room for, in all these pools together.
    max_total: AtomicU32,
    is_operator_quiet: AtomicBool,
}

struct SizedPool {
    pool: PgPool,
    /// How often a connection was requested since the last [`Sizer::shrink_quiet_pools`].
    uses: AtomicU32,
    /// Serves the waiting tasks in order.
    queue: tokio::sync::Mutex<()>,
}

/// Adjusts the size of the pools until the future is dropped.
pub async fn resize_pools(pools: Pools) {
    let sizer = Sizer::register(&pools);
    // Behind a pooler, our connections are not the server's.
    let is_direct = !is_pooled(&pools.operator);

    loop {
        for tick in 0..QUIET_TICKS {
            let is_due = tick.is_multiple_of(COUNT_TICKS) || sizer.is_at_limit();
            if is_direct && is_due && sizer.is_busy() {
                // The previous limit stays after an error. Other tasks report the outage.
                let _ = with_poll_timeout(sizer.fit_to_server()).await;
            }
            sleep(TICK).await;
        }
        sizer.shrink_quiet_pools().await;
    }
}

/// Gets a connection. If the pool should not grow, first waits for one of its connections to be returned.
pub(super) async fn acquire_within_limit(pool: &PgPool) -> sqlx::Result<PoolConnection<Postgres>> {
    let sizer = Sizer::for_pool(pool);
    let _turn = match &sizer {
        Some(sizer) => sizer.wait_for_turn(pool).await,
        None => None,
    };
    acquire_now(pool).await
}

impl Sizer {
    fn register(pools: &Pools) -> Arc<Self> {
        let sizer = Arc::new(Self {
            ingest: SizedPool::new(&pools.ingest),
            engine: SizedPool::new(&pools.engine),
            handlers: SizedPool::new(&pools.handlers),
            operator: SizedPool::new(&pools.operator),
            proxy: SizedPool::new(&pools.proxy),
            max_total: AtomicU32::new(u32::MAX),
            is_operator_quiet: AtomicBool::new(false),
        });

        let mut sizers = locked(&SIZERS);
        sizers.retain(|other| other.strong_count() > 0);
        sizers.push(Arc::downgrade(&sizer));
        sizer
    }

    fn for_pool(pool: &PgPool) -> Option<Arc<Self>> {
        locked(&SIZERS)
            .iter()
            .filter_map(Weak::upgrade)
            .find(|sizer| sizer.all().iter().any(|sized| sized.is(pool)))
    }

    /// Among pools of equal size, the last in this list gives up a connection first.
    fn all(&self) -> [&SizedPool; 5] {
        [
            &self.operator,
            &self.ingest,
            &self.proxy,
            &self.engine,
            &self.handlers,
        ]
    }

    fn total(&self) -> u32 {
        self.all().iter().map(|sized| sized.pool.size()).sum()
    }

    fn is_at_limit(&self) -> bool {
        self.total() >= self.max_total.load(Relaxed)
    }

    /// An idle gateway keeps only two pooled connections, and hardly uses the one for ingest.
    fn is_busy(&self) -> bool {
        self.total() > 2 || self.ingest.uses.load(Relaxed) > MAX_QUIET_INGEST_USES
    }

    /// How long a task should wait for a busy connection before it opens another. The wait is limited, so that a slow
    /// query can't block heartbeats or acknowledgements.
    fn max_wait(&self, pool: &PgPool) -> Option<Duration> {
        let is_operator = self.operator.is(pool);
        if self.is_at_limit() {
            return Some(if is_operator && pool.size() < MIN_BUSY_OPERATOR_SIZE {
                SHORT_WAIT
            } else {
                pool.options().get_acquire_timeout() / 2
            });
        }

        let is_quiet = is_operator
            && self.is_operator_quiet.load(Relaxed)
            && self.operator.uses.load(Relaxed) <= MAX_QUIET_OPERATOR_USES;
        is_quiet.then_some(SHORT_WAIT)
    }

    /// The caller holds the returned guard until it has its connection, so that no other task counts on the same one.
    async fn wait_for_turn(&self, pool: &PgPool) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        let sized = self.all().into_iter().find(|sized| sized.is(pool))?;
        sized.uses.fetch_add(1, Relaxed);

        let deadline = Instant::now() + self.max_wait(pool)?;
        let turn = timeout_at(deadline, sized.queue.lock()).await.ok()?;
        while sized.would_grow() && self.max_wait(pool).is_some() && Instant::now() < deadline {
            sleep(WAIT_INTERVAL).await;
        }
        Some(turn)
    }

    /// Updates the limit, and closes one connection if the server has too few left.
    async fn fit_to_server(&self) -> sqlx::Result<()> {
        let row = read_row(&self.operator.pool, session::free_connections()).await?;
        let free = u32::try_from(row.try_get::<i64, _>(0)?).unwrap_or(0);

        // A pool's size includes attempts to connect. Until the limit has stopped those, a pool that seems to have
        // several connections may have only one.
        let was_at_limit = self.is_at_limit();
        let max_total = (self.total() + free).saturating_sub(RESERVED_CONNECTIONS);
        self.max_total.store(max_total, Relaxed);

        if was_at_limit && free < MIN_FREE_CONNECTIONS {
            self.close_one_connection().await;
        }
        Ok(())
    }

    /// Closes a connection of the largest pool that can spare one, preferring a pool with an idle connection.
    async fn close_one_connection(&self) {
        let is_spare =
            |pool: &PgPool| !self.operator.is(pool) || pool.size() > MIN_BUSY_OPERATOR_SIZE;
        let largest = self
            .all()
            .into_iter()
            .map(|sized| &sized.pool)
            .filter(|pool| pool.size() > 1)
            .max_by_key(|pool| (is_spare(pool), pool.num_idle() > 0, pool.size()));

        if let Some(pool) = largest
            && let Ok(Ok(conn)) = timeout(TICK, acquire(pool)).await
            && pool.size() > 1
        {
            close(conn).await;
        }
    }

    async fn shrink_quiet_pools(&self) {
        let is_operator_quiet = self.operator.take_uses() <= MAX_QUIET_OPERATOR_USES;
        self.is_operator_quiet.store(is_operator_quiet, Relaxed);
        if is_operator_quiet {
            self.operator.shrink_to(1).await;
        }

        for sized in [&self.engine, &self.handlers] {
            if sized.take_uses() == 0 {
                sized.shrink_to(0).await;
            }
        }

        // Senders wait for these pools, so each keeps a connection. Returning it sends a ping, which detects a broken
        // connection, and keeps a firewall from dropping it.
        for sized in [&self.ingest, &self.proxy] {
            if sized.take_uses() <= MAX_QUIET_INGEST_USES {
                sized.shrink_to(1).await;
                if let Some(conn) = sized.pool.try_acquire() {
                    release_unchecked(conn);
                }
            }
        }
    }
}

impl SizedPool {
    fn new(pool: &PgPool) -> Self {
        Self {
            pool: pool.clone(),
            uses: AtomicU32::new(0),
            queue: tokio::sync::Mutex::new(()),
        }
    }

    /// The clones of a pool share its options, so their address identifies it.
    fn is(&self, pool: &PgPool) -> bool {
        std::ptr::eq(self.pool.options(), pool.options())
    }

    fn take_uses(&self) -> u32 {
        self.uses.swap(0, Relaxed)
    }

    /// Whether sqlx would open a connection although the pool already has one.
    fn would_grow(&self) -> bool {
        let max_size = self.pool.options().get_max_connections();
        self.pool.num_idle() == 0 && (1..max_size).contains(&self.pool.size())
    }

    async fn shrink_to(&self, size: u32) {
        while self.pool.size() > size
            && let Some(conn) = self.pool.try_acquire()
        {
            close(conn).await;
        }
    }
}

async fn close(conn: PoolConnection<Postgres>) {
    // The socket is closed even if this fails.
    let _ = timeout(TICK, conn.close()).await;
}

#[cfg(test)]
mod tests;
