//! The interface for eager claims: the statement that records a job also claims it for this process's worker, which
//! saves a transaction.
//!
//! The crates `receive` and `deliver` don't depend on each other, so these traits connect them. Before the recorder
//! writes a batch, it asks the worker to reserve slots. After the commit, the reservation starts the claimed jobs.
//! `deliver/claim/eager.rs` implements both traits.

use std::sync::Arc;
use std::time::Duration;

use crate::registry::RoutingTable;
use crate::sql::record::{NewRows, Offer, RecordedRows};

/// Unlike a search, a recording waits for locks. After this long, it may have missed a pause or an open breaker, so its jobs
/// return to the queue.
pub const MAX_RECORDING_TIME: Duration = Duration::from_millis(200);

/// A worker that takes jobs as they are recorded.
pub trait EagerClaimer: Send + Sync {
    /// Reserves slots for those of the jobs that could start now. Returns `None` if there are none.
    fn reserve(
        self: Arc<Self>,
        rows: &NewRows<'_>,
        table: &RoutingTable,
    ) -> Option<Box<dyn Reservation>>;
}

/// Slots for the jobs of one statement. Dropping it says that the statement's result is unknown.
pub trait Reservation: Send + Sync {
    fn offer(&self) -> &Offer;

    /// Starts the jobs that were claimed, and frees the other slots. Call this once the commit is confirmed.
    fn start(self: Box<Self>, rows: &NewRows<'_>, table: &RoutingTable, written: &RecordedRows);
}
