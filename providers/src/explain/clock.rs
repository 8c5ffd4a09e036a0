//! Measures how far a correctly signed request's timestamp is from the gateway's clock.

use super::{Finding, Refused};
use crate::{Provider, Reject, authenticate};

/// The upper bound of the search for a request's timestamp, in Unix seconds. It is high enough to cover a timestamp
/// that was sent in milliseconds by mistake.
const LAST: i64 = 1 << 44;

/// Reports the age of the request's timestamp. Each signature scheme stores its timestamp differently, so this function
/// does not parse the timestamp. Instead, it verifies the request at different clock times. With zero tolerance, the
/// request is "too old" as soon as the clock is past its timestamp. A binary search for that moment therefore finds the
/// timestamp.
pub(super) fn finding(refused: &Refused<'_>) -> Finding {
    let provider = Provider {
        tolerance_s: Some(0),
        ..*refused.provider
    };
    let is_old = |now: i64| {
        authenticate(
            &provider,
            &refused.request,
            refused.secrets,
            refused.keys,
            now,
        ) == Err(Reject::TimestampTooOld)
    };
    let mut not_old = -1;
    let mut old = LAST;
    while old - not_old > 1 {
        let middle = not_old + (old - not_old) / 2;
        if is_old(middle) {
            old = middle;
        } else {
            not_old = middle;
        }
    }
    Finding::Clock {
        age_s: refused.now.saturating_sub(not_old),
    }
}
