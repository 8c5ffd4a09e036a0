//! The `count` with which an operator confirms the size of a bulk action.

use super::error::ApiError;

/// A larger replay, erasure or release must be confirmed.
pub(super) const UNCONFIRMED: i64 = 1_000;

/// Whether `count` confirms an action on `expected` rows. It may be off by a tenth, because the gateway keeps working.
pub(super) fn is_confirmed(expected: i64, count: Option<i64>) -> bool {
    count.is_some_and(|count| count.abs_diff(expected) <= expected.unsigned_abs() / 10)
}

/// Refuses an action on `jobs` jobs if the operator expects a different number.
pub(super) fn confirm_jobs(jobs: i64, count: i64) -> Result<(), ApiError> {
    if is_confirmed(jobs, Some(count)) {
        return Ok(());
    }
    Err(ApiError::Conflict(format!(
        "count: the number of jobs is {jobs}, not {count}, so nothing was changed; confirm it with \"count\": {jobs} \
         (--count {jobs})"
    )))
}
