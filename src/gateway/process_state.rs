//! The state that all roles of a process share.

use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::admin;
use crate::answers::Answers;
use crate::config::{Config, Retention};
use crate::database::Pools;
use crate::receive::endpoints::Endpoints;
use crate::sealing::DataKeys;
use crate::telemetry::traces::Tracer;
use crate::wake::Wake;

/// The values that a reload replaces while the roles use them.
#[derive(Debug, Clone)]
pub(super) struct Reloadable {
    pub(super) retention: Arc<ArcSwap<Retention>>,
    pub(super) settings: Arc<ArcSwap<admin::Settings>>,
    /// Used only if this process has the ingest role.
    pub(super) endpoints: Arc<Endpoints>,
}

/// The configuration, the connections, and everything by which roles notify each other.
#[derive(Debug)]
pub(super) struct ProcessState {
    pub(super) config: Config,
    pub(super) pools: Pools,
    /// Notified when jobs are created. It wakes the worker of this process, and workers of other processes through LISTEN.
    pub(super) wake: Arc<Wake>,
    pub(super) answers: Arc<Answers>,
    pub(super) data_keys: Arc<DataKeys>,
    pub(super) reloadable: Reloadable,
    /// `None`: nothing is traced.
    pub(super) tracer: Option<Tracer>,
}
