//! Decides which range of time a comparison reads, and in which order its events happened. This module does no I/O.

use std::time::Duration;

use chrono::{DateTime, SubsecRound, TimeDelta, Utc};
use serde::{Deserialize, Serialize};

/// How far a source's first comparison looks back. Nobody knows which types its endpoint took before, so going further
/// is left to an operator.
const FIRST_LOOK: Duration = Duration::from_secs(24 * 3600);
/// A regular comparison leaves out the newest events, whose webhooks may be under way.
const LAG: Duration = Duration::from_secs(30);
/// How much a provider's clock may differ from the database's.
const SKEW: TimeDelta = TimeDelta::minutes(5);
/// The microseconds that order the events of one second.
const TIES: i64 = 9_999;

/// `span` before `time`, and no earlier than 1970, which every database and provider accepts.
pub(super) fn before(time: DateTime<Utc>, span: Duration) -> DateTime<Utc> {
    let earlier = TimeDelta::from_std(span).ok().and_then(|span| time.checked_sub_signed(span));
    earlier.unwrap_or_default().max(DateTime::UNIX_EPOCH)
}

/// A time before which nothing can be repaired, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Bound {
    pub(super) at: DateTime<Utc>,
    pub(super) why: &'static str,
}

impl Bound {
    /// Since when events were meant for the source.
    pub(super) fn of_creation(source: DateTime<Utc>, endpoint: Option<DateTime<Utc>>) -> Self {
        let endpoint = Self { at: endpoint.unwrap_or_default(), why: "the endpoint did not exist before" };
        endpoint.max(Self { at: source, why: "the source did not exist before" })
    }

    /// Since when both the provider and the receipts remember events.
    pub(super) fn of_memory(now: DateTime<Utc>, keeps: Duration, receipts_from: DateTime<Utc>) -> Self {
        let receipts = Self { at: receipts_from + SKEW, why: "older receipts have expired (`retention.receipts`)" };
        receipts.max(Self { at: before(now, keeps), why: "the provider lists no older events" })
    }
}

/// Up to when a list has been compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cursor {
    At(DateTime<Utc>),
    /// Never. The source has had repair since this time.
    Enrolled(DateTime<Utc>),
}

impl Cursor {
    pub(super) fn time(self) -> DateTime<Utc> {
        let (Self::At(time) | Self::Enrolled(time)) = self;
        time
    }

    /// The time after the cursor that can no longer be compared, if there is any.
    pub(super) fn lost(self, creation: Bound, memory: Bound) -> Option<(DateTime<Utc>, DateTime<Utc>)> {
        Some((self.time().max(creation.at), memory.at)).filter(|(since, until)| since < until)
    }
}

/// What a comparison is to cover.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asked {
    pub(super) since: Option<DateTime<Utc>>,
    pub(super) until: DateTime<Utc>,
    pub(super) overlap: Duration,
}

/// Where a regular comparison ends.
pub(super) fn lagging(now: DateTime<Utc>, every: Duration) -> DateTime<Utc> {
    before(now, LAG.min(every))
}

/// The range that is read of one list. Both ends are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, sqlx::FromRow)]
pub(super) struct Window {
    pub(super) since: DateTime<Utc>,
    pub(super) until: DateTime<Utc>,
    /// Whether it leaves no hole after the cursor.
    pub(super) moves_cursor: bool,
}

impl Window {
    pub(super) fn of(asked: Asked, cursor: Cursor, floor: Bound) -> Self {
        let (regular, needed) = match cursor {
            // The cursor is ahead if the clock was set back.
            Cursor::At(time) => (before(time.min(asked.until), asked.overlap), time),
            Cursor::Enrolled(time) => {
                let first = before(time, asked.overlap.max(FIRST_LOOK));
                (first, first)
            }
        };
        let since = asked.since.unwrap_or(regular).max(floor.at);
        Self { since, until: asked.until, moves_cursor: since <= needed.max(floor.at) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.since > self.until
    }

    /// Many providers give whole seconds, and such a time stands for all of its second.
    pub(super) fn holds(&self, at: DateTime<Utc>) -> bool {
        (at >= self.since || at == self.since.trunc_subsecs(0)) && at <= self.until
    }
}

/// Orders the events of one second by their places in a list, across its pages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ties {
    second: i64,
    listed: i64,
    is_oldest_first: bool,
}

impl Ties {
    /// The times of a page's events, made distinct. A list is taken to be newest first until a page shows otherwise.
    pub(super) fn resolve(&mut self, page: &[DateTime<Utc>]) -> Vec<DateTime<Utc>> {
        if page.first() != page.last() {
            self.is_oldest_first = page.first() < page.last();
        }
        page.iter().map(|at| if at.timestamp_subsec_nanos() == 0 { self.next(*at) } else { *at }).collect()
    }

    fn next(&mut self, at: DateTime<Utc>) -> DateTime<Utc> {
        let earlier = if at.timestamp() == self.second { self.listed.min(TIES) } else { 0 };
        (self.second, self.listed) = (at.timestamp(), earlier + 1);
        let micros = if self.is_oldest_first { earlier } else { TIES - earlier };
        at.checked_add_signed(TimeDelta::microseconds(micros)).unwrap_or(at)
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
        let asked = Asked { since: since.map(hour), until: hour(100), overlap: HOUR };
        let window = Window::of(asked, cursor, Bound::of_creation(hour(floor), None));
        (window.since.timestamp() / 3600, window.moves_cursor)
    }

    #[test]
    fn a_window_overlaps_the_last_and_never_passes_its_floor() {
        assert_eq!(window(None, Cursor::At(hour(90)), 1), (89, true));
        assert_eq!(window(None, Cursor::Enrolled(hour(90)), 1), (66, true));
        assert_eq!(window(None, Cursor::At(hour(90)), 95), (95, true));
        assert_eq!(window(Some(2), Cursor::At(hour(90)), 50), (50, true));
        assert_eq!(window(None, Cursor::At(hour(500)), 1), (99, true));
    }

    #[test]
    fn a_window_that_leaves_a_hole_does_not_move_the_cursor() {
        assert_eq!(window(Some(90), Cursor::At(hour(90)), 1), (90, true));
        assert_eq!(window(Some(91), Cursor::At(hour(90)), 1), (91, false));
        assert_eq!(window(Some(80), Cursor::Enrolled(hour(90)), 1), (80, false));
    }

    #[test]
    fn only_time_that_was_the_sources_and_was_never_compared_is_lost() {
        let memory = Bound::of_memory(hour(100), 72 * HOUR, hour(0));
        let lost =
            |cursor, created| Cursor::At(hour(cursor)).lost(Bound::of_creation(hour(0), Some(hour(created))), memory);
        assert_eq!(lost(10, 1), Some((hour(10), hour(28))));
        assert_eq!(lost(10, 20), Some((hour(20), hour(28))));
        assert_eq!([lost(28, 1), lost(10, 30)], [None; 2]);
        assert!(Bound::of_memory(hour(100), 72 * HOUR, hour(50)).why.contains("retention.receipts"));
    }

    #[test]
    fn a_whole_second_is_in_a_window_that_begins_within_it() {
        let ms = TimeDelta::milliseconds;
        let window = Window { since: hour(1) + ms(700), until: hour(2), moves_cursor: true };
        let held = [ms(-1000), ms(0), ms(300), ms(700)].map(|after| window.holds(hour(1) + after));
        assert_eq!(held, [false, true, false, true]);
    }

    #[test]
    fn events_of_one_second_keep_the_order_of_their_list_across_pages() {
        let resolved = |pages: &[&[i64]]| {
            let mut ties = Ties::default();
            let page = |page: &&[i64]| ties.resolve(&page.iter().copied().map(hour).collect::<Vec<_>>());
            pages.iter().flat_map(page).collect::<Vec<_>>()
        };
        assert!(resolved(&[&[2, 2], &[2, 1], &[1, 1]]).is_sorted_by(|a, b| a > b));
        assert!(resolved(&[&[1, 1, 2], &[2, 2]]).is_sorted_by(|a, b| a < b));
    }
}
