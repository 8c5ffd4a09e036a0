//! Creates the database connection pools and applies migrations.
//!
//! Receiving webhooks uses a separate pool, so that workers and dashboard queries can't delay an acknowledgement.
//!
//! The worker's own queries have a pool too, because running handlers may hold all connections of the handlers' pool.
//! The worker's connections are not reset after use, which would take more round trips than their statements.

mod client_timeouts;
mod connections;
mod continuity;
mod error_text;
mod handlers_pool;
mod migrations;
pub mod ownership;
pub mod partition_creation;
mod replication;
mod route;
mod sizing;
mod unchecked;

use std::sync::Arc;
use std::time::Duration;

use hookgate_config as config;
use sqlx::postgres::{PgPool, PgPoolOptions};
use tokio_util::task::TaskTracker;

use crate::sql::system::session::reset;

pub use client_timeouts::{
    breaks_connection, is_connection_usable, with_poll_timeout, with_timeout,
};
pub use connections::{
    KeptConnection, Single, acquire, begin, begin_on, begin_snapshot, begin_with,
    engine_session_names, is_pooled, query, read_row, single, single_on,
};
pub use continuity::{Continuity, Loss};
pub use error_text::without_rows;
pub use handlers_pool::{CommitOutcome, HandlersPool};
pub(crate) use migrations::schema_version;
pub use migrations::{
    is_migrated_sql, migrate, pending, pending_on, require_current_schema, require_writable,
};
pub use replication::{Replication, Unreplicated};
pub use route::Route;
pub use route::{Addresses, relay_error_text};
pub use sizing::resize_pools;
pub(crate) use unchecked::PollConnection;
pub use unchecked::{release_unchecked, without_release_checks};

/// A connection that was idle for longer than this is checked before use.
const CHECK_AFTER_IDLE: Duration = Duration::from_secs(1);
/// A connection that does not answer a health check within this time is closed. The limit allows for a connection that
/// returns to its pool while still running a query, because the query's caller was cancelled.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the health check of an idle connection. It is shorter than `HEALTH_CHECK_TIMEOUT`, because an idle connection has
/// no query to finish first.
const IDLE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long closed connections get to tell their server so.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_millis(100);

/// The size of the `engine` pool, which runs the worker's own queries. Under load, two connections store job results.
/// The third claims jobs, reads large payloads and waits for locked lanes.
pub const ENGINE_POOL_SIZE: u32 = 3;

/// The size of the `proxy` pool: two connections claim keys, two store responses, and one does the rest.
pub const PROXY_POOL_SIZE: u32 = 5;

/// A separate pool for each purpose.
#[derive(Debug, Clone)]
pub struct Pools {
    pub ingest: PgPool,
    /// For claiming jobs, storing results and reading payloads. Handlers never use this pool.
    pub engine: PgPool,
    /// For the transactions in which handlers run their own SQL. Its size is `database.worker_connections`.
    pub handlers: PgPool,
    pub operator: PgPool,
    /// For the keys of proxied requests. Without a proxy, it never connects.
    pub proxy: PgPool,
    /// The tasks that carry the pools' connections, if a relay does.
    pub sessions: TaskTracker,
    pub replication: Replication,
    /// Keeps all these pools from a database that was replaced.
    pub continuity: Arc<Continuity>,
    /// See [`Route::addresses`].
    pub addresses: Vec<String>,
}

impl Pools {
    pub fn new(route: impl Into<Route>, settings: &config::DatabaseSettings) -> Self {
        Self::on(&route.into(), settings)
    }

    /// Creates the pools. They connect at their first use.
    pub fn on(route: &Route, settings: &config::DatabaseSettings) -> Self {
        let to = |limits: &connections::SessionLimits| {
            limits.connect_options(route.options(), settings.pooler)
        };
        let continuity = Arc::<Continuity>::default();
        let pool = |connections, time_limit| {
            pool(
                route,
                &continuity,
                connections,
                Duration::from_secs(time_limit),
            )
        };
        // Connections for hookgate's own queries have no time limit, because a server at its connection limit might refuse
        // to open new ones. `resize_pools` closes those that are not needed.
        let kept = |connections, time_limit| {
            pool(connections, time_limit)
                .idle_timeout(None)
                .max_lifetime(None)
        };
        // This is the pool for handlers. A handler's own timeout already limits its wait for a connection. So the pool
        // needs no real acquire timeout, and that timeout is set to a whole day.
        let mut lent = pool(settings.worker_connections, 24 * 3600);
        if !settings.pooler {
            // Reset each connection when it returns to the pool. Otherwise a handler's SET command would affect the
            // next handler, and hookgate's own statements on that connection.
            let continuity = Arc::clone(&continuity);
            lent = lent.after_release(move |connection, _| {
                let is_broken = continuity.is_broken();
                Box::pin(async move {
                    Ok(!is_broken
                        && with_timeout(HEALTH_CHECK_TIMEOUT, reset(connection))
                            .await
                            .unwrap_or(false))
                })
            });
        }
        Self {
            ingest: kept(settings.ingest_connections, 2)
                .connect_lazy_with(to(&connections::INGEST)),
            engine: kept(ENGINE_POOL_SIZE, 30).connect_lazy_with(to(&connections::ENGINE)),
            handlers: lent.connect_lazy_with(to(&connections::HANDLERS)),
            operator: kept(settings.operator_connections, 3)
                .connect_lazy_with(to(&connections::OPERATOR)),
            proxy: kept(PROXY_POOL_SIZE, 2).connect_lazy_with(to(&connections::INGEST)),
            sessions: route.sessions(),
            replication: Replication::new(settings.replicated),
            addresses: route.addresses.clone(),
            continuity,
        }
    }

    /// A pool that [`Self::continuity`] does not stop, with which a process puts back what a database has lost.
    pub fn unguarded(route: &Route, settings: &config::DatabaseSettings) -> PgPool {
        let options = connections::OPERATOR.connect_options(route.options(), settings.pooler);
        pool(route, &Arc::default(), 2, Duration::from_secs(3)).connect_lazy_with(options)
    }

    fn all(&self) -> [&PgPool; 5] {
        [
            &self.ingest,
            &self.engine,
            &self.handlers,
            &self.operator,
            &self.proxy,
        ]
    }

    /// Closes the idle connections. Some callers take one without a check.
    pub fn close_idle(&self) {
        for pool in self.all() {
            while let Some(idle) = pool.try_acquire() {
                drop(idle.detach());
            }
        }
    }

    /// Closes all connections, waiting up to `within` for those in use. A connection may never be returned if the
    /// database stopped responding or a handler blocks its thread. Such a connection closes when the process exits.
    pub async fn close(&self, within: Duration) {
        let closed = futures_util::future::join_all(self.all().map(PgPool::close));
        if tokio::time::timeout(within, closed).await.is_err() {
            tracing::warn!(
                "database.grace_over: some connections were still in use and are closed with the process"
            );
        }
        // If the process ended before the relay passed the last messages on, Postgres would log broken connections.
        self.sessions.close();
        let _ = tokio::time::timeout(CLOSE_GRACE_PERIOD, self.sessions.wait()).await;
    }
}

fn pool(
    route: &Route,
    continuity: &Arc<Continuity>,
    connections: u32,
    time_limit: Duration,
) -> PgPoolOptions {
    let [when_new, when_taken, when_returned] = [(); 3].map(|()| Arc::clone(continuity));
    // The route must stay open as long as the pool lives. A hook is the only place where a pool holds something of ours.
    let kept = route.kept_open();
    PgPoolOptions::new()
        .after_connect(move |connection, _| {
            let _kept = &kept;
            let continuity = Arc::clone(&when_new);
            Box::pin(async move {
                continuity.admit(connection).await;
                Ok(())
            })
        })
        .max_connections(connections)
        .acquire_timeout(time_limit)
        // No warnings about slow acquires: a caller that gets no connection in time reports the error itself.
        .acquire_slow_threshold(time_limit)
        // A health check on every use would cost a round trip, so a connection is checked only if it was idle for
        // longer than `CHECK_AFTER_IDLE`. While idle, a connection may have broken, or its server may have become a standby. A
        // recently used connection may also be broken, so callers that must not fail have their own retries.
        .test_before_acquire(false)
        .before_acquire(move |connection, resting| {
            let continuity = Arc::clone(&when_taken);
            Box::pin(async move {
                Ok(
                    resting.idle_for <= CHECK_AFTER_IDLE && !continuity.is_broken()
                        || with_timeout(IDLE_CHECK_TIMEOUT, continuity.is_usable(connection))
                            .await
                            .unwrap_or(false),
                )
            })
        })
        // After this hook, sqlx pings the returned connection without a timeout. If the database host vanished, these
        // pings would hang and exhaust the pool. The hook prevents that: its check has a timeout, and a connection that
        // fails the check is closed. The hook also closes connections to a server that became a standby, even if they
        // are never idle long enough for `before_acquire` to check them.
        .after_release(move |connection, _| {
            let continuity = Arc::clone(&when_returned);
            Box::pin(async move {
                Ok(
                    unchecked::is_releasing_unchecked() && !continuity.is_broken()
                        || with_timeout(HEALTH_CHECK_TIMEOUT, continuity.is_usable(connection))
                            .await
                            .unwrap_or(false),
                )
            })
        })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::sql::system::session::may_write;
    use hookgate_config::{Mode, Settings};
    use hookgate_testkit::postgres::database;

    #[tokio::test]
    async fn the_engine_plans_by_index_and_nothing_of_its_is_compiled() {
        let database = database().await;
        for pooler in [false, true] {
            let toml = format!("[database]\nurl = {:?}\npooler = {pooler}", database.url());
            let settings = Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev)
                .unwrap()
                .database;
            let mut tx = begin(&Pools::new(&database.options(), &settings).engine)
                .await
                .unwrap();
            for setting in ["enable_seqscan", "jit"] {
                let show = sqlx::AssertSqlSafe(format!("show {setting}"));
                let value: String = sqlx::query_scalar(show).fetch_one(&mut *tx).await.unwrap();
                assert_eq!(value, "off", "{setting}, pooler: {pooler}");
            }
        }
    }

    #[tokio::test]
    #[ignore = "system: waits for real timeouts"]
    async fn a_cancelled_begin_keeps_neither_its_connection_nor_its_transaction() {
        let database = database().await;
        let toml = format!(
            "[database]\nurl = {:?}\nworker_connections = 1\noperator_connections = 1",
            database.url()
        );
        let settings = Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev)
            .unwrap()
            .database;
        let pools = Pools::new(&database.options(), &settings);
        let other = database.pool().await;
        let waiting = "select exists (select from pg_stat_activity
                                       where datname = current_database() and wait_event = 'advisory')";
        for (pool, is_answered) in [
            (&pools.operator, true),
            (&pools.handlers, true),
            (&pools.handlers, false),
        ] {
            let mut lock = Some(
                begin_with(&other, "select pg_advisory_xact_lock(1)")
                    .await
                    .unwrap(),
            );
            let blocked = async {
                while !sqlx::query_scalar::<_, bool>(waiting)
                    .fetch_one(&other)
                    .await
                    .unwrap()
                {}
            };
            tokio::select! {
                _ = begin_with(pool, "set local work_mem = '123kB'; select pg_advisory_xact_lock(1)") => panic!("not blocked"),
                () = blocked => drop(lock.take_if(|_| is_answered)),
            }
            let mut conn = with_timeout(4 * HEALTH_CHECK_TIMEOUT, acquire(pool))
                .await
                .unwrap();
            let value: String = sqlx::query_scalar("show work_mem")
                .fetch_one(&mut *conn)
                .await
                .unwrap();
            assert_ne!(value, "123kB");
        }
    }

    /// A connection in constant use is never idle long enough for the check before use. So it must be checked when it
    /// returns to the pool. Otherwise it would stay connected to a read-only server after a failover.
    #[tokio::test]
    async fn a_connection_that_leads_to_a_standby_is_used_once() {
        let database = database().await;
        let alter = async |change: &str| {
            let sql = format!(
                "begin read write; alter database {} {change}; commit",
                database.name()
            );
            sqlx::raw_sql(sqlx::AssertSqlSafe(sql))
                .execute(&database.pool().await)
                .await
                .unwrap();
        };
        let toml = format!(
            "[database]\nurl = {:?}\ningest_connections = 1\nworker_connections = 1\noperator_connections = 1",
            database.url()
        );
        let settings = Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev)
            .unwrap()
            .database;
        let pools = Pools::new(&database.options(), &settings);
        alter("set default_transaction_read_only = on").await;
        for pool in [&pools.ingest, &pools.handlers, &pools.operator] {
            assert!(!may_write(&mut pool.acquire().await.unwrap()).await.unwrap());
        }
        alter("reset default_transaction_read_only").await;
        // Our sessions must also ignore a default isolation level that was set for another program.
        alter("set default_transaction_isolation = 'repeatable read'").await;
        for pool in [&pools.ingest, &pools.handlers, &pools.operator] {
            // The pool's only connection was read-only, so it was closed on release. This call opens a new connection.
            let mut connection = pool.acquire().await.unwrap();
            assert!(may_write(&mut connection).await.unwrap(), "{pool:?}");
            let isolation: String = sqlx::query_scalar("show transaction_isolation")
                .fetch_one(&mut *connection)
                .await
                .unwrap();
            assert_eq!(isolation, "read committed");
        }
    }
}
