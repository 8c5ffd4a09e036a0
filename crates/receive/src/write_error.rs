//! Decides how to react to a database error. This module does no I/O.

use hookgate_base::sqlstate::ErrorClass;

/// The category of a database error, which determines how a failed write is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteError {
    /// The database rejected a row. The writer isolates that row and stores the rest of the batch.
    BadData,
    /// The partition for this day is missing: create it.
    NoPartition,
    /// A lock timeout, a deadlock or a serialization failure: try again.
    Contention,
    /// The connection failed, or the server is down or out of resources. The write is retried with the same delivery
    /// ids.
    Unreachable,
}

/// Classifies an error. An unknown error counts as a server failure, so the batch is not split to search for a bad row.
pub(crate) fn classify(error: &sqlx::Error) -> WriteError {
    match ErrorClass::of(error) {
        Some(ErrorClass::NoPartition) => WriteError::NoPartition,
        Some(ErrorClass::Conflict | ErrorClass::Locked) => WriteError::Contention,
        Some(refusal) if refusal.is_of_the_value() => WriteError::BadData,
        _ => WriteError::Unreachable,
    }
}
