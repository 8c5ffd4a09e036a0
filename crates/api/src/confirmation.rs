//! Checks the `count` with which an operator confirms the size of a bulk action.
//!
//! Cancelling, moving and retiring check a `count` but never require one, which would break existing scripts. They must
//! name what they act on, one request changes a limited number of jobs, and cancelled jobs can be replayed.

use crate::error::ApiError;

/// The most items that a replay, an erasure or a release from quarantine may affect without the operator confirming
/// their number.
pub const MAX_UNCONFIRMED_ITEMS: i64 = 1_000;

/// Whether the operator's `count` is within 10% of `expected`, the actual number of items. The margin allows for
/// changes since the operator counted.
pub fn is_confirmed(expected: i64, count: Option<i64>) -> bool {
    count.is_some_and(|count| count.abs_diff(expected) <= expected.unsigned_abs() / 10)
}

/// Refuses a bulk action unless the operator's `count` is within 10% of `jobs`, the number of affected jobs.
pub fn confirm_jobs(jobs: i64, count: i64) -> Result<(), ApiError> {
    if is_confirmed(jobs, Some(count)) {
        return Ok(());
    }
    Err(ApiError::Conflict(format!(
        "count: the number of jobs is {jobs}, not {count}, so nothing was changed; confirm it with \"count\": {jobs} \
         (--count {jobs})"
    )))
}

/// The longest reason that is accepted, in characters.
const MAX_REASON_CHARS: usize = 500;

/// Trims an operator's reason, and checks that it is not too long and has no NUL. A blank reason becomes `None`.
pub fn reason(text: Option<&str>) -> Result<Option<&str>, ApiError> {
    match text.map(str::trim).filter(|text| !text.is_empty()) {
        Some(text) if text.chars().count() > MAX_REASON_CHARS || text.contains('\0') => {
            Err(ApiError::Invalid(format!(
                "the reason must be text of at most {MAX_REASON_CHARS} characters"
            )))
        }
        reason => Ok(reason),
    }
}
