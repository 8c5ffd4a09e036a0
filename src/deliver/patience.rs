//! How long a worker waits for the database to answer.

use std::time::Duration;

pub(super) use crate::database::answered;

/// The minimum timeout, so that a very short lease does not make a busy database look dead.
const SHORTEST: Duration = Duration::from_secs(2);

/// The timeout for a worker's queries. It outlasts another settle's lock on a lane, but is well below the usual lease.
pub(super) fn patience(lease: Duration) -> Duration {
    (lease / 2).max(SHORTEST)
}
