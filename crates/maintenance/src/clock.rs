//! Watches the database's clock. If it was set back, corrects the rows that were written with the wrong time.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_store::database::{partition_creation, query, single};
use hookgate_store::poller::CompletedPoll;
use hookgate_store::sql::retention::partitions as days;
use hookgate_store::sql::system::clock_corrections;
use sqlx::PgPool;

/// Clock jumps up to this size are ignored, because they delay jobs only briefly.
const JUMP: Duration = Duration::from_secs(5);

const SLOW: Duration = Duration::from_secs(1);

/// The last reading of the database's clock, and the monotonic time at which it was taken.
#[derive(Debug, Default)]
pub(super) struct Followed(Option<(DateTime<Utc>, Instant)>);

/// Whether the clock has jumped since the last check, and in which direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Set {
    Not,
    Back,
    Forward,
}

impl Followed {
    /// Detects a clock jump. If there is no earlier reading to compare with, returns `Back`, because the clock may have
    /// been set back while no gateway was running.
    fn set(&self, now: DateTime<Utc>, at: Instant) -> Set {
        let Some((then, asked)) = self.0 else {
            return Set::Back;
        };
        let expected = then + (at - asked);
        if now + JUMP < expected {
            Set::Back
        } else if now > expected + JUMP {
            Set::Forward
        } else {
            Set::Not
        }
    }

    /// Takes the poller's reading, if it shows that the clock has simply gone on. Otherwise [`follow`] has to check.
    pub(super) fn goes_on(&mut self, seen: &CompletedPoll) -> bool {
        let goes_on = self.set(seen.result.now, seen.began) == Set::Not;
        if goes_on {
            self.0 = Some((seen.result.now, seen.began));
        }
        goes_on
    }
}

/// Checks the clock once, and repairs the effects of a jump. After any jump, creates missing partitions. After a
/// backward jump, also corrects jobs and lanes whose due times are now too far in the future.
pub(super) async fn follow(pool: &PgPool, followed: &mut Followed) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    let asked = Instant::now();
    let now = days::now(&mut conn).await?;
    conn.done().await?;
    let at = Instant::now();
    // If the query was slow, `now` may have been read long before `at`. That gap would look like a clock jump, so skip
    // this check.
    if at - asked > SLOW {
        return Ok(());
    }
    let set = followed.set(now, at);
    if set != Set::Not {
        partition_creation::ensure(pool).await?;
    }
    if set == Set::Back {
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
            followed.0 = None;
            return Ok(());
        }
    }
    followed.0 = Some((now, at));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_was_set_is_told_from_one_that_goes_on() {
        let (then, asked) = (
            DateTime::from_timestamp(1_800_000_000, 0).expect("a time"),
            Instant::now(),
        );
        assert_eq!(
            Followed::default().set(then, asked),
            Set::Back,
            "it may have been set before this process began"
        );
        let followed = Followed(Some((then, asked)));
        let after = |seconds: i64| {
            followed.set(
                then + chrono::TimeDelta::seconds(seconds),
                asked + Duration::from_secs(10),
            )
        };
        assert_eq!([after(10), after(8), after(14)], [Set::Not; 3]);
        assert_eq!(
            (after(0), after(-86_400), after(20), after(86_400)),
            (Set::Back, Set::Back, Set::Forward, Set::Forward)
        );
    }
}
