//! Watches the database's clock. If it was set back, corrects the rows that were written with the wrong time.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_store::database::{partition_creation, query, single};
use hookgate_store::poller::CompletedPoll;
use hookgate_store::sql::retention::partitions as days;
use hookgate_store::sql::system::clock_corrections;
use sqlx::PgPool;

/// Clock jumps up to this size are ignored, because they delay jobs only briefly.
const MAX_IGNORED_JUMP: Duration = Duration::from_secs(5);

const MAX_QUERY_TIME: Duration = Duration::from_secs(1);

/// The last reading of the database's clock, and the monotonic time at which it was taken.
#[derive(Debug, Default)]
pub(super) struct ClockTracker(Option<(DateTime<Utc>, Instant)>);

/// Whether the clock has jumped since the last check, and in which direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Jump {
    None,
    Back,
    Forward,
}

impl ClockTracker {
    /// Detects a clock jump. If there is no earlier reading to compare with, returns `Back`, because the clock may have
    /// been set back while no gateway was running.
    fn detect_jump(&self, now: DateTime<Utc>, at: Instant) -> Jump {
        let Some((then, queried_at)) = self.0 else {
            return Jump::Back;
        };
        let expected = then + (at - queried_at);
        if now + MAX_IGNORED_JUMP < expected {
            Jump::Back
        } else if now > expected + MAX_IGNORED_JUMP {
            Jump::Forward
        } else {
            Jump::None
        }
    }

    /// Takes the poller's reading, if it shows that the clock has simply gone on. Otherwise [`follow`] has to check.
    pub(super) fn accept_if_steady(&mut self, seen: &CompletedPoll) -> bool {
        let is_steady = self.detect_jump(seen.result.now, seen.began) == Jump::None;
        if is_steady {
            self.0 = Some((seen.result.now, seen.began));
        }
        is_steady
    }
}

/// Checks the clock once, and repairs the effects of a jump. After any jump, creates missing partitions. After a
/// backward jump, also corrects jobs and lanes whose due times are now too far in the future.
pub(super) async fn follow(pool: &PgPool, tracker: &mut ClockTracker) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    let queried_at = Instant::now();
    let now = days::now(&mut conn).await?;
    conn.done().await?;
    let at = Instant::now();

    // If the query was slow, `now` may have been read long before `at`. That gap would look like a clock jump, so skip
    // this check.
    if at - queried_at > MAX_QUERY_TIME {
        return Ok(());
    }

    let jump = tracker.detect_jump(now, at);
    if jump != Jump::None {
        partition_creation::ensure(pool).await?;
    }

    if jump == Jump::Back {
        let mut rows = 0;
        for correction in clock_corrections::CORRECTIONS {
            rows += query(pool, async |conn| {
                clock_corrections::apply(conn, correction).await
            })
            .await?;
        }

        if rows > 0 {
            tracing::warn!(
                rows,
                "clock.set_back: the database's clock was ahead; jobs and lanes that waited for that time are due now"
            );
            // A worker that was claiming jobs during the correction may have read a job's uncorrected due time, and may
            // still postpone the job's lane because of it. Forget the clock reading, so that the next check repeats the
            // correction.
            tracker.0 = None;
            return Ok(());
        }
    }
    tracker.0 = Some((now, at));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_jumps_are_distinguished_from_normal_drift() {
        let (then, queried_at) = (
            DateTime::from_timestamp(1_800_000_000, 0).expect("a time"),
            Instant::now(),
        );
        assert_eq!(
            ClockTracker::default().detect_jump(then, queried_at),
            Jump::Back,
            "it may have been set before this process began"
        );
        let tracker = ClockTracker(Some((then, queried_at)));
        let after = |seconds: i64| {
            tracker.detect_jump(
                then + chrono::TimeDelta::seconds(seconds),
                queried_at + Duration::from_secs(10),
            )
        };
        assert_eq!([after(10), after(8), after(14)], [Jump::None; 3]);
        assert_eq!(
            (after(0), after(-86_400), after(20), after(86_400)),
            (Jump::Back, Jump::Back, Jump::Forward, Jump::Forward)
        );
    }
}
