//! Defines the state that all roles of a process share.

use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::admin;
use crate::answers::Answers;
use crate::config::{Retention, Settings};
use crate::database::Pools;
use crate::receive::endpoints::Endpoints;
use crate::sealing::DataKeys;
use crate::telemetry::traces::Tracer;
use crate::wake::Wake;

/// Shared settings that a configuration reload replaces while the gateway is running.
#[derive(Debug, Clone)]
pub(super) struct Reloadable {
    /// The retention in force. It follows the database, not the file.
    pub(super) retention: Arc<ArcSwap<Retention>>,
    pub(super) settings: Arc<ArcSwap<admin::Settings>>,
    /// The sources' webhook endpoints. Used only if this process has the ingest role.
    pub(super) endpoints: Arc<Endpoints>,
}

/// State shared by all roles in a process: the configuration, connection pools and notification channels.
#[derive(Debug)]
pub(super) struct ProcessState {
    pub(super) config: Settings,
    pub(super) pools: Pools,
    /// Wakes workers when jobs are created: this process's worker directly, and other processes through LISTEN/NOTIFY.
    pub(super) wake: Arc<Wake>,
    pub(super) answers: Arc<Answers>,
    pub(super) data_keys: Arc<DataKeys>,
    pub(super) reloadable: Reloadable,
    /// The OpenTelemetry tracer, or `None` if tracing is disabled.
    pub(super) tracer: Option<Tracer>,
}
