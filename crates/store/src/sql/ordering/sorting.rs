//! Sorts the waiting jobs of a lane by their events' versions, with the statement in `sorting.sql`.
//!
//! This happens when the lane is claimed and locked, so that one statement handles all events that have accumulated.
//! Sorting reassigns `seq`, so all other code orders by `seq` alone.

use sqlx::PgConnection;

use crate::object::{MIN_TIMESTAMP, UNKNOWN};
use crate::sql::LaneKey;
use crate::sql::file::sql_file;

/// The maximum number of jobs in a lane that are sorted at a time. Sorting is meant to fix the order of events that
/// arrive close together, so it need not cover a whole backlog.
pub(crate) const MAX_SORTED_JOBS: i64 = 500;

/// Moves the job that creates a record to the front of each of these lanes, unless it follows the record's deletion.
/// Call this before ties are settled and the jobs are sorted.
pub async fn put_creations_first(conn: &mut PgConnection, lanes: &[LaneKey]) -> sqlx::Result<()> {
    if lanes.is_empty() {
        return Ok(());
    }
    let statement = sql_file!(
        "creations.sql",
        sections = [],
        parameters = [lanes = lanes, max_jobs = MAX_SORTED_JOBS],
    );
    statement.run(conn).await
}

/// Reorders the jobs of these lanes by version. Jobs of one object in an unsettled tie stay in order of arrival and are
/// marked as ambiguous. Only jobs that have a version are moved.
///
/// A job that has been attempted is moved only with `order = "object"`. If its attempt may have taken effect, an older
/// job is marked as out of order although it goes first.
pub async fn sort_by_version(conn: &mut PgConnection, lanes: &[LaneKey]) -> sqlx::Result<()> {
    let statement = sql_file!(
        "sorting.sql",
        sections = [],
        parameters = [
            lanes = lanes,
            max_jobs = MAX_SORTED_JOBS,
            unknown_object = UNKNOWN,
            min_timestamp = MIN_TIMESTAMP
        ],
    );
    statement.run(conn).await
}
