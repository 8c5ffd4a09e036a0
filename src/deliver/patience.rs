//! How long a worker waits for the database to answer.

use std::time::Duration;

pub(super) use crate::database::answered;

/// The minimum timeout, so that a very short lease does not make a busy database look dead.
const SHORTEST: Duration = Duration::from_secs(2);

/// The timeout for a worker's queries. It is long enough to wait for a lane that another transaction has locked to
/// store a result, but well below the usual lease.
pub(super) fn patience(lease: Duration) -> Duration {
    (lease / 2).max(SHORTEST)
}
