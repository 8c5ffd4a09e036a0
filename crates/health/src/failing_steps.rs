//! Queries for the table `failing_steps`, which has the maintenance steps that failed in their last run.

use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection};

/// The steps that find objects in the archive which the catalog lacks: this database's, and those of other databases.
pub const UNADOPTED: &str = "adoption";
pub const UNADOPTED_FOREIGN: &str = "adoption_of_others";
/// The step that tries the archive's bucket. A process that finds it failing says so again every few seconds.
pub const ARCHIVE_BUCKET: &str = "archive_bucket";

/// A maintenance step whose last run failed.
#[derive(Debug, Clone, FromRow)]
pub struct FailingStep {
    pub step: String,
    pub error: String,
    /// Whether the error is a lock or statement timeout, which may pass by itself.
    pub is_timeout: bool,
}

/// Stores the outcome of a run: deletes the rows of the steps in `passed`, and writes those of `failed`.
pub async fn store(
    conn: &mut PgConnection,
    passed: &[&str],
    failed: &[FailingStep],
) -> sqlx::Result<()> {
    let query = "\
         with passed as (delete from hookgate.failing_steps where step = any($1))
         insert into hookgate.failing_steps (step, error, is_timeout)
         select * from unnest($2::text[], $3::text[], $4::boolean[])
             on conflict (step) do update
            set error = excluded.error, is_timeout = excluded.is_timeout, seen_at = excluded.seen_at";
    sql!(query, passed)
        .bind_column(failed, |it| it.step.as_str())
        .bind_column(failed, |it| it.error.as_str())
        .bind_column(failed, |it| it.is_timeout)
        .run(conn)
        .await
}

/// Returns the steps that won't work again by themselves. A timeout counts once it has lasted for an hour. A row that
/// nobody has renewed for an hour is left out, because it is of a step that no running release has. For
/// [`ARCHIVE_BUCKET`] that takes a minute.
pub async fn persistent(conn: &mut PgConnection) -> sqlx::Result<Vec<FailingStep>> {
    let query = "\
         select step, error, is_timeout from hookgate.failing_steps
          where seen_at > clock_timestamp() - interval '1 hour' and (not is_timeout or seen_at - since > interval '1 hour')
            and (step <> $1 or seen_at > clock_timestamp() - interval '1 minute')
          order by step";
    sql!(query, ARCHIVE_BUCKET).all(conn).await
}
