//! Defines the state that all routes share.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use hookgate_base::Error;
use hookgate_base::sealing::DataKeys;
use hookgate_deliver::Pulls;
use hookgate_receive::intake::Occupancy;
use hookgate_receive::record::readiness::Recording;
use hookgate_receive::rejected::log::Refusals;
use hookgate_receive::rejected::release::Receiving;
use metrics_exporter_prometheus::PrometheusHandle;
use sqlx::PgPool;

use crate::reading::{ReadLimiter, ReadTransaction};
use crate::settings::Settings;

/// Everything that the operator listener needs.
pub struct Operator {
    /// The database pool that the operator listener shares with background tasks, such as heartbeats and maintenance.
    /// Ingest has a separate pool, so the dashboard and ingest never wait for each other's connections.
    pub pool: PgPool,
    /// Limits how many read requests can use the connection pool at once.
    pub searches: ReadLimiter,
    /// The accepted tokens, and the sources and forwards that this process is configured with.
    pub settings: Arc<ArcSwap<Settings>>,
    /// Renders `/metrics`.
    pub metrics: PrometheusHandle,
    /// The requests that this process refused.
    pub refusals: Arc<Refusals>,
    /// Gives access to the part of this process that verifies and stores webhooks.
    pub receiving: Receiving,
    /// This process's intake log, if it has one.
    pub intake: Option<Arc<Occupancy>>,
    /// Tracks whether this process is failing to store the requests that it receives.
    pub recording: Arc<Recording>,
    /// How long a worker may go without a heartbeat.
    pub lease: Duration,
    /// Whether `/readyz` should fail if no worker is alive.
    pub expects_worker: bool,
    /// The keys that decrypt stored payloads.
    pub data_keys: Arc<DataKeys>,
    /// Wakes the workers after an operator has queued, paused or unblocked jobs, so that the change takes effect before
    /// their next poll.
    pub work_queued: Box<dyn Fn() + Send + Sync>,
    /// This process's worker, which claims jobs on behalf of external (pull) workers.
    pub pulls: Pulls,
    /// Reads this process's configuration again and applies it.
    pub reload: Reload,
}

impl Operator {
    /// A snapshot of the current settings. A request keeps its snapshot even if a reload replaces the settings
    /// meanwhile.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.load_full()
    }

    /// Begins a read-only snapshot with a statement timeout. Dropping the snapshot ends its transaction.
    pub async fn read(&self) -> sqlx::Result<ReadTransaction<'_>> {
        self.searches.read(&self.pool).await
    }
}

/// `Debug` is written by hand, so that its output contains neither tokens nor the pool's internals.
impl std::fmt::Debug for Operator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Operator")
            .field("tokens", &self.settings().tokens.len())
            .finish_non_exhaustive()
    }
}

/// A callback that reloads the configuration. It takes the caller's name and returns a line for each change.
pub type Reload =
    Box<dyn Fn(String) -> BoxFuture<'static, Result<Vec<String>, Error>> + Send + Sync>;
