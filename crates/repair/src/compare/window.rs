//! Decides which range of time a comparison reads. This module does no I/O.
//!
//! The provider's clock is read from the header `Date`. A fixed margin instead would bring in the events from just
//! before the source was created, which the URL's former owner has handled.

use std::ops::Range;
use std::time::Duration;

use chrono::{DateTime, SubsecRound, TimeDelta, Utc};

/// How far a source's first comparison usually looks back. Nobody knows which types its endpoint took before, so going further
/// is left to an operator.
const INITIAL_LOOKBACK: Duration = Duration::from_secs(24 * 3600);
/// A regular comparison leaves out the newest events, whose webhooks may be under way.
pub(crate) const LAG: Duration = Duration::from_secs(30);
/// An event that seems this much younger than the oldest receipt may still have lost its own, because clocks differ.
const MARGIN: TimeDelta = TimeDelta::minutes(5);
/// A provider whose clock seems to differ by more is taken to send a wrong `Date`.
const MAX_SKEW: TimeDelta = TimeDelta::hours(1);
const NO_SOURCE: &str = "the source did not exist before (if its database was lost, `hookgate repair` has `--before-source`)";

/// `span` before `time`, and no earlier than 1970, which every database and provider accepts.
pub(crate) fn before(time: DateTime<Utc>, span: Duration) -> DateTime<Utc> {
    let earlier = TimeDelta::from_std(span)
        .ok()
        .and_then(|span| time.checked_sub_signed(span));
    earlier.unwrap_or_default().max(DateTime::UNIX_EPOCH)
}

/// Whether an event is from `since` or later. Many providers give whole seconds, and such a time stands for all of its
/// second.
pub(crate) fn is_from(at: DateTime<Utc>, since: DateTime<Utc>) -> bool {
    at >= since || at == since.trunc_subsecs(0)
}

/// The last moment that a provider's time may stand for.
pub(crate) fn end_of(at: DateTime<Utc>) -> DateTime<Utc> {
    if at.timestamp_subsec_nanos() == 0 {
        at + TimeDelta::microseconds(999_999)
    } else {
        at
    }
}

/// How far a provider's clock is ahead of the database's, at least and at most. Both are zero unless the clocks surely
/// differ.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Skew(TimeDelta, TimeDelta);

impl Skew {
    /// `theirs` is what the provider's clock may have shown when the database's showed `now`.
    pub(crate) fn measure(theirs: Range<DateTime<Utc>>, now: DateTime<Utc>) -> Self {
        let is_plain = !theirs.contains(&now) && (theirs.start - now).abs() <= MAX_SKEW;
        if is_plain {
            Self(theirs.start - now, theirs.end - now)
        } else {
            Self::default()
        }
    }

    /// Where a range must begin to have what happened after the database's `time`.
    pub(crate) fn earliest(self, time: DateTime<Utc>) -> DateTime<Utc> {
        time + self.0.min(TimeDelta::zero())
    }

    /// Where a range must end to have what happened before the database's `time`.
    pub(crate) fn latest(self, time: DateTime<Utc>) -> DateTime<Utc> {
        time + self.1.max(TimeDelta::zero())
    }

    /// An event's time by the database's clock. In doubt it is too early, so that the event overrides no newer one.
    pub(crate) fn corrected(self, at: DateTime<Utc>) -> DateTime<Utc> {
        at - self.1
    }
}

/// A time before which nothing can be repaired, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bound {
    pub(crate) at: DateTime<Utc>,
    pub(crate) why: &'static str,
}

impl Bound {
    /// Since when events were meant for the source.
    pub(crate) fn from_creation(source: DateTime<Utc>, endpoint: Option<DateTime<Utc>>) -> Self {
        let endpoint = Self {
            at: endpoint.unwrap_or_default(),
            why: "the endpoint did not exist before",
        };
        endpoint.max(Self {
            at: source,
            why: NO_SOURCE,
        })
    }

    /// Since when a source is reconciled by default. Its operator may have dealt with earlier events in another way.
    ///
    /// Until a comparison has succeeded, the bound trails `now` by one interval, so that a key which gets its permission
    /// weeks later brings no old events either.
    pub(crate) fn from_default_start(
        enrolled_at: DateTime<Utc>,
        has_compared: bool,
        now: DateTime<Utc>,
        every: Duration,
    ) -> Self {
        Self {
            at: match has_compared {
                true => enrolled_at,
                false => enrolled_at.max(before(now, every)),
            },
            why: "reconciliation was not on before (`hookgate repair` has `--since`)",
        }
    }

    /// Since when both the provider and the receipts remember events.
    pub(crate) fn from_retention(
        now: DateTime<Utc>,
        keeps: Duration,
        receipts_from: DateTime<Utc>,
    ) -> Self {
        let receipts = Self {
            at: receipts_from + MARGIN,
            why: "older receipts have expired (`retention.receipts`)",
        };
        receipts.max(Self {
            at: before(now, keeps),
            why: "the provider lists no older events",
        })
    }
}

/// Up to when a list has been compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cursor {
    At(DateTime<Utc>),
    /// Never. The source has had repair since this time.
    Enrolled(DateTime<Utc>),
}

impl Cursor {
    pub(crate) fn time(self) -> DateTime<Utc> {
        let (Self::At(time) | Self::Enrolled(time)) = self;
        time
    }

    /// The time after the cursor that can no longer be compared, if there is any.
    pub(crate) fn lost(
        self,
        creation: Bound,
        retention: Bound,
    ) -> Option<(DateTime<Utc>, DateTime<Utc>)> {
        Some((self.time().max(creation.at), retention.at)).filter(|(since, until)| since < until)
    }
}

/// What a comparison is to cover.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WindowRequest {
    pub(crate) since: Option<DateTime<Utc>>,
    pub(crate) until: DateTime<Utc>,
    pub(crate) overlap: Duration,
    pub(crate) skew: Skew,
    /// Where a list that has never been compared begins, apart from the overlap.
    pub(crate) first: DateTime<Utc>,
}

/// The latest time at which a source's first comparison begins.
pub(crate) fn initial_start(enrolled_at: DateTime<Utc>) -> DateTime<Utc> {
    before(enrolled_at, INITIAL_LOOKBACK)
}

/// Where a regular comparison ends.
pub(crate) fn lagging(now: DateTime<Utc>, every: Duration) -> DateTime<Utc> {
    before(now, LAG.min(every))
}

/// The range that is read of one list. Both ends are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, sqlx::FromRow)]
pub(crate) struct Window {
    pub(crate) since: DateTime<Utc>,
    pub(crate) until: DateTime<Utc>,
    /// Whether it leaves no hole after the cursor.
    pub(crate) moves_cursor: bool,
}

impl Window {
    pub(crate) fn new(request: WindowRequest, cursor: Cursor, floor: Bound) -> Self {
        let needed = if let Cursor::At(time) = cursor {
            time
        } else {
            request.first
        };
        // The cursor is ahead if the clock was set back.
        let regular = before(
            request.skew.earliest(needed.min(request.until)),
            request.overlap,
        );
        let since = request.since.unwrap_or(regular).max(floor.at);
        Self {
            since,
            until: request.until,
            moves_cursor: since <= needed.max(floor.at),
        }
    }

    /// The part from the first to the last of these times that it touches.
    pub(crate) fn around(
        self,
        times: impl Iterator<Item = (DateTime<Utc>, DateTime<Utc>)>,
    ) -> Option<Self> {
        let touched = times.filter(|(since, until)| *since <= self.until && *until >= self.since);
        let (since, until) = touched.reduce(|(since, _), (_, until)| (since, until))?;
        Some(Self {
            since: since.max(self.since),
            until: until.min(self.until),
            moves_cursor: false,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.since > self.until
    }

    pub(crate) fn holds(&self, at: DateTime<Utc>) -> bool {
        is_from(at, self.since) && at <= self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn hour(n: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(n * 3600, 0).unwrap()
    }

    fn window(since: Option<i64>, cursor: Cursor, floor: i64) -> (i64, bool) {
        let (skew, first) = (Skew::default(), initial_start(cursor.time()));
        let request = WindowRequest {
            since: since.map(hour),
            until: hour(100),
            overlap: HOUR,
            skew,
            first,
        };
        let window = Window::new(request, cursor, Bound::from_creation(hour(floor), None));
        (window.since.timestamp() / 3600, window.moves_cursor)
    }

    #[test]
    fn window_overlaps_the_previous_one_but_never_starts_before_its_lower_bound() {
        assert_eq!(window(None, Cursor::At(hour(90)), 1), (89, true));
        assert_eq!(window(None, Cursor::Enrolled(hour(90)), 1), (65, true));
        assert_eq!(window(None, Cursor::At(hour(90)), 95), (95, true));
        assert_eq!(window(Some(2), Cursor::At(hour(90)), 50), (50, true));
        assert_eq!(window(None, Cursor::At(hour(500)), 1), (99, true));
    }

    #[test]
    fn window_that_leaves_a_gap_does_not_move_the_cursor() {
        assert_eq!(window(Some(90), Cursor::At(hour(90)), 1), (90, true));
        assert_eq!(window(Some(91), Cursor::At(hour(90)), 1), (91, false));
        assert_eq!(window(Some(80), Cursor::Enrolled(hour(90)), 1), (80, false));
    }

    #[test]
    fn lost_range_is_the_uncompared_time_between_source_creation_and_retention() {
        let retention = Bound::from_retention(hour(100), 72 * HOUR, hour(0));
        let lost = |cursor, created| {
            Cursor::At(hour(cursor)).lost(
                Bound::from_creation(hour(0), Some(hour(created))),
                retention,
            )
        };
        assert_eq!(lost(10, 1), Some((hour(10), hour(28))));
        assert_eq!(lost(10, 20), Some((hour(20), hour(28))));
        assert_eq!([lost(28, 1), lost(10, 30)], [None; 2]);
        assert!(
            Bound::from_retention(hour(100), 72 * HOUR, hour(50))
                .why
                .contains("retention.receipts")
        );
    }

    #[test]
    fn only_a_definite_and_plausible_clock_skew_widens_a_range() {
        let shifts = |ahead: i64| {
            let (now, seconds) = (hour(9), TimeDelta::seconds);
            let skew = Skew::measure(now + seconds(ahead)..now + seconds(ahead + 2), now);
            [skew.earliest(now), skew.latest(now), skew.corrected(now)]
                .map(|time| (time - now).num_seconds())
        };
        assert_eq!([shifts(-90), shifts(90)], [[-90, 0, 88], [0, 92, -92]]);
        assert_eq!([shifts(-1), shifts(-86_400)], [[0; 3]; 2]);
    }

    #[test]
    fn second_precision_timestamp_matches_a_window_that_starts_within_that_second() {
        let ms = TimeDelta::milliseconds;
        let window = Window {
            since: hour(1) + ms(700),
            until: hour(2),
            moves_cursor: true,
        };
        let held = [ms(-1000), ms(0), ms(300), ms(700)].map(|after| window.holds(hour(1) + after));
        assert_eq!(held, [false, true, false, true]);
    }
}
