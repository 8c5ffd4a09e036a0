//! Decides how to react to a database error. This module does no I/O.

use crate::sqlstate::Refusal;

/// The kind of an error, which decides the next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// A row can't be stored: find it, and store the others.
    BadData,
    /// The partition for this day is missing: create it.
    NoPartition,
    /// A lock timeout, a deadlock or a serialization failure: try again.
    Contention,
    /// The connection, the server or its resources failed: try again with the same ids.
    Unreachable,
}

/// Classifies an error. An unknown error counts as a server failure, so the batch is not split to search for a bad row.
pub(crate) fn trouble(error: &sqlx::Error) -> Trouble {
    match Refusal::of(error) {
        Some(Refusal::NoPartition) => Trouble::NoPartition,
        Some(Refusal::Conflict | Refusal::Locked) => Trouble::Contention,
        Some(refusal) if refusal.is_of_the_value() => Trouble::BadData,
        _ => Trouble::Unreachable,
    }
}
