//! Decides how a missing event is recovered, and how long to wait after a failure. This module does no I/O.
//!
//! Events are also fetched when resends are only slow. At GitHub's 80 resends a minute, 7,000 events would wait an hour
//! and a half for their original bytes.

use std::time::Duration;

use hookgate_base::Backoff;
use hookgate_config::RepairMethod;

use crate::api::Abilities;

/// How long a resent webhook may take to arrive.
pub(crate) const RESEND_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecoveryMethod {
    Resend,
    Fetch,
}

/// What is known when an event's turn has come.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Situation {
    pub(crate) method: RepairMethod,
    pub(crate) abilities: Abilities,
    /// Whether the endpoint is enabled and has the source's URL.
    pub(crate) is_reachable: bool,
    /// Whether resends have not arrived, were refused, or have used up their rate.
    pub(crate) are_resends_poor: bool,
}

impl Situation {
    fn resends(&self) -> bool {
        self.abilities.resends.is_some() && self.method != RepairMethod::Fetch
    }

    pub(crate) fn fetches(&self) -> bool {
        self.abilities.fetches && self.method != RepairMethod::Resend
    }

    /// The ways to try, in this order. A resend is the better one, because it has the provider's own bytes and signature.
    pub(crate) fn methods(&self) -> &'static [RecoveryMethod] {
        match (self.resends() && self.is_reachable, self.fetches()) {
            (true, true) if self.are_resends_poor => {
                &[RecoveryMethod::Fetch, RecoveryMethod::Resend]
            }
            (true, true) => &[RecoveryMethod::Resend, RecoveryMethod::Fetch],
            (true, false) => &[RecoveryMethod::Resend],
            (false, true) => &[RecoveryMethod::Fetch],
            (false, false) => &[],
        }
    }

    /// What keeps a way closed that an operator can open. While there is one, the event is not given up.
    pub(crate) fn obstacle(&self) -> Option<&'static str> {
        (self.resends() && !self.is_reachable)
            .then_some("it can't be sent again while the endpoint is disabled or points elsewhere: fix the endpoint")
    }
}

/// The wait after this many earlier failures. It doubles, up to the time between two comparisons.
pub(crate) fn backoff(first: Duration, failures: i32, every: Duration) -> Duration {
    Backoff::doubling(first, every.max(first)).delay(failures.clamp(0, 20).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::RecoveryMethod::{Fetch, Resend};
    use super::*;
    use hookgate_config::Rate;

    fn situation(resends: bool, fetches: bool) -> Situation {
        let reads = Rate::parse("1/s").unwrap();
        let abilities = Abilities {
            keeps: Duration::MAX,
            resends: resends.then_some(reads),
            fetches,
            reads,
        };
        Situation {
            method: RepairMethod::Auto,
            abilities,
            is_reachable: true,
            are_resends_poor: false,
        }
    }

    #[test]
    fn a_resend_comes_first_while_resends_work() {
        let both = situation(true, true);
        assert_eq!(both.methods(), [Resend, Fetch]);
        assert_eq!(
            Situation {
                are_resends_poor: true,
                ..both
            }
            .methods(),
            [Fetch, Resend]
        );
        assert_eq!(
            Situation {
                method: RepairMethod::Fetch,
                ..both
            }
            .methods(),
            [Fetch]
        );
        assert_eq!(
            Situation {
                method: RepairMethod::Resend,
                are_resends_poor: true,
                ..both
            }
            .methods(),
            [Resend]
        );
        assert_eq!(
            (situation(false, true).methods(), both.obstacle()),
            (&[Fetch][..], None)
        );
    }

    #[test]
    fn resend_is_not_used_if_the_endpoint_does_not_reach_this_gateway() {
        assert_eq!(
            Situation {
                is_reachable: false,
                ..situation(true, true)
            }
            .methods(),
            [Fetch]
        );
        let stuck = Situation {
            is_reachable: false,
            ..situation(true, false)
        };
        assert!(stuck.methods().is_empty() && stuck.obstacle().is_some());
    }

    #[test]
    fn a_wait_doubles_up_to_the_regular_interval() {
        let seconds = Duration::from_secs;
        let waits = [0, 1, 6, 7, i32::MAX]
            .map(|failures| backoff(RESEND_TIMEOUT, failures, seconds(900)).as_secs());
        assert_eq!(waits, [10, 20, 640, 900, 900]);
        assert_eq!(backoff(RESEND_TIMEOUT, 3, seconds(1)), RESEND_TIMEOUT);
    }
}
