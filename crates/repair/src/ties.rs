//! Orders events that their provider lists with the same time. This module does no I/O.

use chrono::{DateTime, SubsecRound, TimeDelta, Utc};
use serde::{Deserialize, Serialize};

/// The microseconds that order the events of one second.
const TIES: i64 = 9_999;
/// The same for one millisecond.
const FINE_TIES: i64 = 999;

/// Orders the events of one second, or of one millisecond, by their places in a list, across its pages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ties {
    millisecond: i64,
    listed: i64,
    /// Whether a page has shown the list to run the other way than was expected.
    is_reversed: bool,
}

impl Ties {
    /// The times of a page's events, made distinct. A list is taken to run as expected until a page shows otherwise.
    pub(super) fn resolve(&mut self, page: &[DateTime<Utc>], expects_oldest_first: bool) -> Vec<DateTime<Utc>> {
        if page.first() != page.last() {
            self.is_reversed = (page.first() < page.last()) != expects_oldest_first;
        }
        let is_oldest_first = expects_oldest_first != self.is_reversed;
        let most = if page.iter().all(|at| at.timestamp_subsec_nanos() == 0) { TIES } else { FINE_TIES };
        let distinct = |at: &DateTime<Utc>| {
            if *at != at.trunc_subsecs(3) {
                return *at;
            }
            let earlier = if at.timestamp_millis() == self.millisecond { self.listed.min(most) } else { 0 };
            (self.millisecond, self.listed) = (at.timestamp_millis(), earlier + 1);
            let micros = if is_oldest_first { earlier } else { most - earlier };
            at.checked_add_signed(TimeDelta::microseconds(micros)).unwrap_or(*at)
        };
        page.iter().map(distinct).collect()
    }
}

/// An event of a page, by the database's clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tied {
    /// When its second begins.
    pub(super) second: DateTime<Utc>,
    /// Its time from [`Ties::resolve`].
    pub(super) at: DateTime<Utc>,
    /// Its place in its lanes, if it was received.
    pub(super) taken: Option<DateTime<Utc>>,
}

/// Moves each missing event behind the received ones that its second lists as older. Otherwise it would count as stale
/// under `order = "latest"`. It stays within its second, so that it overrides no event of a later one, and ahead of the
/// received ones that its second lists as newer. If the two sides contradict each other, the earlier place wins.
pub(super) fn place_among_received(mut events: Vec<&mut Tied>) {
    events.sort_by_key(|event| event.at);
    for events in events.chunk_by_mut(|a, b| a.second == b.second) {
        let mut last = None;
        for event in events.iter_mut() {
            match (event.taken, last) {
                (Some(at), _) if at < event.second + TimeDelta::seconds(1) => last = last.max(Some(at)),
                (None, Some(before)) => {
                    event.at = event.at.max(before + TimeDelta::microseconds(1));
                    last = Some(event.at);
                }
                _ => {}
            }
        }
        let mut next = DateTime::<Utc>::MAX_UTC;
        for event in events.iter_mut().rev() {
            if event.taken.is_none() {
                event.at = event.at.min(next - TimeDelta::microseconds(1));
            }
            next = next.min(event.taken.unwrap_or(event.at));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(n: i64) -> DateTime<Utc> {
        DateTime::from_timestamp(n * 3600, 0).unwrap()
    }

    #[test]
    fn events_of_one_second_keep_the_order_of_their_list_across_pages() {
        let resolved = |pages: &[&[i64]]| {
            let mut ties = Ties::default();
            let page = |page: &&[i64]| ties.resolve(&page.iter().copied().map(hour).collect::<Vec<_>>(), false);
            pages.iter().flat_map(page).collect::<Vec<_>>()
        };
        assert!(resolved(&[&[2, 2], &[2, 1], &[1, 1]]).is_sorted_by(|a, b| a > b));
        assert!(resolved(&[&[1, 1, 2], &[2, 2]]).is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn a_missing_event_follows_the_older_events_that_were_received_in_its_second() {
        let time = |micros| hour(1) + TimeDelta::microseconds(micros);
        let received = [None, Some(300_000), None, None, Some(1_200_000), None];
        let mut events: Vec<_> =
            (0..).zip(received).map(|(n, at)| Tied { second: hour(1), at: time(n), taken: at.map(time) }).collect();
        events.push(Tied { second: hour(2), at: hour(2), taken: None });
        place_among_received(events.iter_mut().rev().collect());
        let missing: Vec<_> = events.iter().filter(|event| event.taken.is_none()).map(|event| event.at).collect();
        assert_eq!(missing, [time(0), time(300_001), time(300_002), time(300_003), hour(2)]);
    }

    #[test]
    fn a_missing_event_precedes_the_newer_events_that_were_received_as_its_second_began() {
        let time = |micros| hour(1) + TimeDelta::microseconds(micros);
        let received = [None, None, Some(5_000), None];
        let mut events: Vec<_> =
            (9_996..).zip(received).map(|(n, at)| Tied { second: hour(1), at: time(n), taken: at.map(time) }).collect();
        place_among_received(events.iter_mut().collect());
        let missing: Vec<_> = events.iter().filter(|event| event.taken.is_none()).map(|event| event.at).collect();
        assert_eq!(missing, [time(4_998), time(4_999), time(9_999)]);
    }
}
