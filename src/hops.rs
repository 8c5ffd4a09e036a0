//! Counts the gateways that an event has passed through, to stop loops between forwards. Also counts messages that led to each other,
//! to stop handlers that take their own messages.
//!
//! Every forward sends the number of gateways in a header. A gateway refuses events whose count is too high. Messages keep both numbers
//! in headers of their stored delivery.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

pub(crate) const HEADER: &str = "hookgate-hops";

/// Most gateways before an event is refused. If each gateway in a loop forwards every event twice, each hop doubles the number of
/// events.
pub(crate) const MOST: u32 = 5;

/// The header with a message's position in its chain of messages. Other deliveries don't have it.
pub(crate) const MESSAGES: &str = "hookgate-messages";

/// The longest chain of messages in which each one's handler publishes the next. This is enough for long workflows, and
/// stops a loop that doubles its messages at about 65,000.
pub(crate) const MOST_MESSAGES: u32 = 16;

/// The count in a request's headers; 0 if it was not forwarded by a gateway. If the header is repeated, the highest value counts.
pub(crate) fn so_far<'h>(headers: impl IntoIterator<Item = (&'h str, &'h [u8])>) -> u32 {
    counted(HEADER, headers)
}

/// The number of messages in a row that led to the delivery with these headers; 0 if it is no message.
pub(crate) fn messages_so_far<'h>(headers: impl IntoIterator<Item = (&'h str, &'h [u8])>) -> u32 {
    counted(MESSAGES, headers)
}

fn counted<'h>(header: &str, headers: impl IntoIterator<Item = (&'h str, &'h [u8])>) -> u32 {
    let said = headers.into_iter().filter(|(name, _)| *name == header);
    said.filter_map(|(_, value)| std::str::from_utf8(value).ok()?.trim().parse().ok()).max().unwrap_or(0)
}

/// Logs that there is a loop: at once, and then at most once a minute.
#[derive(Debug, Default)]
pub(crate) struct Alarm(Mutex<Option<Instant>>);

const BETWEEN_ALARMS: Duration = Duration::from_secs(60);

impl Alarm {
    pub(crate) fn raise(&self, source: &str) {
        if self.is_due(Instant::now()) {
            tracing::error!(
                source,
                "forward.circle: events come back to this gateway: check the destinations of this source's [[forward]]s"
            );
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        // After a panic in another thread the time is still correct.
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| now.duration_since(last) >= BETWEEN_ALARMS);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_that_is_said_counts_and_nonsense_does_not() {
        let said = |values: &[&'static str]| so_far(values.iter().map(|value| (HEADER, value.as_bytes())));
        assert_eq!([said(&[]), said(&["3"]), said(&["2", "4"]), said(&["-1", "x", "", "99999999999"])], [0, 3, 4, 0]);
        assert_eq!(so_far([("hops", b"3".as_slice())]), 0);
    }

    #[test]
    fn a_circle_of_many_events_is_told_once_a_minute() {
        let (alarm, start) = (Alarm::default(), Instant::now());
        let due = [0, 1, 59, 60, 61, 120].map(|s| alarm.is_due(start + Duration::from_secs(s)));
        assert_eq!(due, [true, false, false, true, false, true]);
    }
}
