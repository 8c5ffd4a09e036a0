//! Watches the database's clock. If it was set back, corrects the rows that were written with the wrong time.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use sqlx::PgPool;

use crate::database::{partitions, single};
use crate::store::{clock_corrections, partitions as days};

/// Smaller changes of the clock are ignored, because they delay nothing for long.
const STEP: Duration = Duration::from_secs(5);

const SLOW: Duration = Duration::from_secs(1);

/// The last reading of the database's clock, and the monotonic time at which it was taken.
#[derive(Debug, Default)]
pub(super) struct Followed(Option<(DateTime<Utc>, Instant)>);

/// How the clock was set since the last look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Set {
    Not,
    Back,
    Forward,
}

impl Followed {
    /// The first look has nothing to compare with. It assumes `Back`, because the clock may have been set while no
    /// gateway ran.
    fn set(&self, now: DateTime<Utc>, at: Instant) -> Set {
        let Some((then, asked)) = self.0 else { return Set::Back };
        let expected = then + (at - asked);
        if now + STEP < expected {
            Set::Back
        } else if now > expected + STEP {
            Set::Forward
        } else {
            Set::Not
        }
    }
}

/// Checks the clock once, and repairs the effects of a jump. Today's partitions may be missing, and jobs and lanes
/// written while the clock was ahead would be due too late.
pub(super) async fn follow(pool: &PgPool, followed: &mut Followed) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    let asked = Instant::now();
    let now = days::now(&mut conn).await?;
    conn.done().await?;
    let at = Instant::now();
    // A slow query would look like a clock jump, so skip the comparison.
    if at - asked > SLOW {
        return Ok(());
    }
    let set = followed.set(now, at);
    if set != Set::Not {
        partitions::ensure(pool).await?;
    }
    if set == Set::Back {
        let mut rows = 0;
        for correction in clock_corrections::CORRECTIONS {
            let mut conn = single(pool).await?;
            rows += clock_corrections::put_right(&mut conn, correction).await?;
            conn.done().await?;
        }
        if rows > 0 {
            tracing::warn!(
                rows,
                "clock.set_back: the database's clock was ahead; jobs and lanes that waited for that time are due now"
            );
            // A claim may have read a wrong time before it was corrected, so the next look corrects again.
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
        let (then, asked) = (DateTime::from_timestamp(1_800_000_000, 0).expect("a time"), Instant::now());
        assert_eq!(Followed::default().set(then, asked), Set::Back, "it may have been set before this process began");
        let followed = Followed(Some((then, asked)));
        let after =
            |seconds: i64| followed.set(then + chrono::TimeDelta::seconds(seconds), asked + Duration::from_secs(10));
        assert_eq!([after(10), after(8), after(14)], [Set::Not; 3]);
        assert_eq!(
            (after(0), after(-86_400), after(20), after(86_400)),
            (Set::Back, Set::Back, Set::Forward, Set::Forward)
        );
    }
}
