//! Deletes the expired rows of one table in batches, fast enough to keep up with a busy gateway.
//!
//! The batch size adapts to how long the last batch took, so that it stays far below the statement timeout on any disk.
//! A run's time limit grows with the number of rows that it deletes, so a run with little to do ends early.

use std::ops::Range;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use hookgate_base::sqlstate::ErrorClass;
use hookgate_store::database::{query, single};
use hookgate_store::sql::retention::pages;
use sqlx::{PgConnection, PgPool};

/// How long a step should take. A request for a lane that a step has locked waits for as long.
const TARGET_STEP_TIME: Duration = Duration::from_millis(250);
/// The fewest and the most rows that a step may delete.
const MIN_ROWS: i64 = 100;
const MAX_ROWS: i64 = 10_000;
/// How long a run may search without finding anything.
const BASE_RUN_TIME: Duration = Duration::from_secs(2);
/// The time that each deleted row adds to a run.
const TIME_PER_ROW: Duration = Duration::from_millis(1);
/// The longest run, which leaves a margin to the time limit of a maintenance task.
const MAX_RUN_TIME: Duration = Duration::from_secs(45);

/// A running statement that deletes expired rows, and returns how many.
type Purging<'c> = BoxFuture<'c, sqlx::Result<u64>>;

/// What the sweep of a table remembers between its runs.
#[derive(Debug)]
pub(super) struct Sweep {
    /// The most rows that the next step deletes.
    rows: i64,
    max_time: Duration,
    /// The page at which the next step begins, modulo the size of the table. It is random at first, so that gateways
    /// work on different pages, and get to the end of a large table however often they restart.
    page: i64,
}

impl Sweep {
    /// Creates a sweep for one table. `tables` is the number of tables that share the maintenance task's time limit.
    pub(super) fn shared_among(tables: u32) -> Self {
        Self {
            rows: 10 * MIN_ROWS,
            max_time: MAX_RUN_TIME / tables,
            page: rand::random::<u32>().into(),
        }
    }

    /// Sweeps a table in which an index finds the expired rows. `purge` deletes up to the given number, and returns how
    /// many. Transaction: one for each step.
    pub(super) async fn by_index(
        &mut self,
        pool: &PgPool,
        purge: impl for<'c> Fn(&'c mut PgConnection, i64) -> Purging<'c>,
    ) -> sqlx::Result<()> {
        let mut run = Run::new(self.max_time);
        while run.has_time() && !self.step(pool, &mut run, &purge, self.rows).await? {}
        Ok(())
    }

    /// Sweeps a table without such an index, which would slow down recording. A run goes on where the last one stopped,
    /// and at most once around. `purge` also gets the pages to search. Transaction: one for each step.
    pub(super) async fn by_pages(
        &mut self,
        pool: &PgPool,
        table: &str,
        purge: impl for<'c> Fn(&'c mut PgConnection, (Range<i64>, i64)) -> Purging<'c>,
    ) -> sqlx::Result<()> {
        let all = pages::count(&mut *single(pool).await?, table).await?;
        let mut run = Run::new(self.max_time);
        let mut left = all;
        while left > 0 && run.has_time() {
            let first = self.page % all;

            // The pages are limited too, because a step that finds no rows must not take too long either.
            let end = all.min(first + left.min(self.rows / 2));
            self.page = first;
            if self
                .step(pool, &mut run, &purge, (first..end, self.rows))
                .await?
            {
                (self.page, left) = (end, left - (end - first));
            }
        }
        Ok(())
    }

    /// Runs one step, and sizes the next. Returns whether it left nothing behind. A step that times out is repeated
    /// smaller, unless it can't be.
    async fn step<P>(
        &mut self,
        pool: &PgPool,
        run: &mut Run,
        purge: &impl for<'c> Fn(&'c mut PgConnection, P) -> Purging<'c>,
        part: P,
    ) -> sqlx::Result<bool> {
        let limit = self.rows;
        let began = Instant::now();
        let purged = query(pool, async move |conn| purge(conn, part).await).await;
        self.rows = resized(limit, began.elapsed());
        match purged {
            Ok(deleted) => {
                let is_full = deleted >= limit.unsigned_abs();
                run.deleted += deleted;
                if is_full {
                    run.busy += began.elapsed();
                }
                Ok(!is_full)
            }
            Err(error)
                if ErrorClass::from_error(&error) == Some(ErrorClass::Canceled)
                    && self.rows < limit =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

/// Scales the batch size so that the next step takes about `TARGET_STEP_TIME`. For example, if 1,000 rows took 500 ms,
/// the next step deletes 500. The size at most doubles.
fn resized(rows: i64, took: Duration) -> i64 {
    ((rows as f64 * TARGET_STEP_TIME.div_duration_f64(took).min(2.0)) as i64)
        .clamp(MIN_ROWS, MAX_ROWS)
}

struct Run {
    began: Instant,
    max_time: Duration,
    deleted: u64,
    /// The time of the steps that reached their limit. It does not count against the run,
    /// so that a slow database gets through its backlog too.
    busy: Duration,
}

impl Run {
    fn new(max_time: Duration) -> Self {
        Self {
            began: Instant::now(),
            max_time,
            deleted: 0,
            busy: Duration::ZERO,
        }
    }

    fn allowed(&self) -> Duration {
        (BASE_RUN_TIME + self.busy + TIME_PER_ROW.mul_f64(self.deleted as f64)).min(self.max_time)
    }

    fn has_time(&self) -> bool {
        self.began.elapsed() < self.allowed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweep_batch_size_adapts_to_the_duration_of_the_last_batch() {
        let after = |rows, ms| resized(rows, Duration::from_millis(ms));
        assert_eq!(
            [after(1000, 0), after(1000, 200), after(1000, 500)],
            [2000, 1250, 500]
        );
        assert_eq!(
            [after(8000, 10), after(10_000, 5000), after(150, 5000)],
            [10_000, 500, 100]
        );
    }

    #[test]
    fn sweep_time_budget_grows_with_the_rows_deleted() {
        let seconds = |deleted| {
            Run {
                deleted,
                ..Run::new(MAX_RUN_TIME)
            }
            .allowed()
            .as_secs()
        };
        assert_eq!(
            [seconds(0), seconds(10_500), seconds(1_000_000)],
            [2, 12, 45]
        );
        assert_eq!(
            Run {
                busy: Duration::from_secs(30),
                ..Run::new(MAX_RUN_TIME)
            }
            .allowed()
            .as_secs(),
            32
        );
    }
}
