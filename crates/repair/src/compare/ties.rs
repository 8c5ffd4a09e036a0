//! Orders events that their provider lists with the same time. Many providers give only whole seconds, but recovered
//! events must run in order. So each gets a small offset from its position in the list. This module does no I/O.

use chrono::{DateTime, SubsecRound, TimeDelta, Utc};
use serde::{Deserialize, Serialize};

/// The largest offset, in microseconds, if the provider's times are whole seconds. Any further events share an offset.
const TIES: i64 = 9_999;
/// The largest offset if the times have milliseconds. It keeps an event within its millisecond.
const FINE_TIES: i64 = 999;

/// Orders the events of one second, or of one millisecond, by their places in a list, across its pages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ties {
    /// The time of the previous event, in Unix milliseconds.
    millisecond: i64,
    /// How many consecutive events have had that time.
    listed: i64,
    /// Whether a page has shown the list to run the other way than was expected.
    is_reversed: bool,
}

impl Ties {
    /// The times of a page's events, made distinct. A list is taken to run as expected until a page shows otherwise.
    pub(crate) fn resolve(
        &mut self,
        page: &[DateTime<Utc>],
        expects_oldest_first: bool,
    ) -> Vec<DateTime<Utc>> {
        if page.first() != page.last() {
            self.is_reversed = (page.first() < page.last()) != expects_oldest_first;
        }
        let is_oldest_first = expects_oldest_first != self.is_reversed;
        let most = if page.iter().all(|at| at.timestamp_subsec_nanos() == 0) {
            TIES
        } else {
            FINE_TIES
        };
        let distinct = |at: &DateTime<Utc>| {
            if *at != at.trunc_subsecs(3) {
                return *at;
            }
            let earlier = if at.timestamp_millis() == self.millisecond {
                self.listed.min(most)
            } else {
                0
            };
            (self.millisecond, self.listed) = (at.timestamp_millis(), earlier + 1);

            // Three events with the same second get 0, 1 and 2 if the oldest is listed first. Otherwise they get 9999,
            // 9998 and 9997, because it is not yet known how many older ones will follow.
            let micros = if is_oldest_first {
                earlier
            } else {
                most - earlier
            };
            at.checked_add_signed(TimeDelta::microseconds(micros))
                .unwrap_or(*at)
        };
        page.iter().map(distinct).collect()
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
            let page = |page: &&[i64]| {
                ties.resolve(&page.iter().copied().map(hour).collect::<Vec<_>>(), false)
            };
            pages.iter().flat_map(page).collect::<Vec<_>>()
        };
        assert!(resolved(&[&[2, 2], &[2, 1], &[1, 1]]).is_sorted_by(|a, b| a > b));
        assert!(resolved(&[&[1, 1, 2], &[2, 2]]).is_sorted_by(|a, b| a < b));
    }
}
