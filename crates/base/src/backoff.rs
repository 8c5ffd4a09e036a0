//! Computes the delay before something that has failed is tried again. Callers count the failures, often in a row of the
//! database, and draw the random numbers.

use std::time::Duration;

/// Delays that grow exponentially.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    pub first: Duration,
    /// How many times longer each delay is than the one before.
    pub factor: u32,
    /// No delay is longer, not even the first.
    pub cap: Duration,
}

impl Backoff {
    pub const fn doubling(first: Duration, cap: Duration) -> Self {
        Self {
            first,
            factor: 2,
            cap,
        }
    }

    /// The delay that follows this many `earlier` delays.
    pub fn delay(self, earlier: u32) -> Duration {
        let grown = self
            .first
            .as_nanos()
            .saturating_mul(u128::from(self.factor).saturating_pow(earlier));
        Duration::from_nanos_u128(grown.min(self.cap.as_nanos()))
    }

    /// A part of [`Self::delay`], so that what has failed together is not tried again together. `jitter` is a random
    /// number in `0.0..=1.0`.
    pub fn jittered(self, earlier: u32, jitter: f64) -> Duration {
        let delay = self.delay(earlier);
        // As an `f64`, a long delay may round up, even beyond `Duration::MAX`.
        Duration::try_from_secs_f64(delay.as_secs_f64() * jitter.clamp(0.0, 1.0))
            .unwrap_or(delay)
            .min(delay)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_delay_grows_by_its_factor_up_to_the_cap() {
        let backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(3));
        let delays = |backoff: Backoff| {
            [0, 1, 5, 6, u32::MAX].map(|earlier| backoff.delay(earlier).as_millis())
        };
        assert_eq!(delays(backoff), [50, 100, 1600, 3000, 3000]);
        assert_eq!(
            delays(Backoff {
                factor: 3,
                ..backoff
            }),
            [50, 150, 3000, 3000, 3000]
        );
        assert_eq!(
            delays(Backoff {
                factor: 1,
                ..backoff
            }),
            [50; 5]
        );
    }

    fn backoffs() -> impl Strategy<Value = Backoff> {
        let time = || {
            let usual = (0..10_000_000_u64).prop_map(Duration::from_millis);
            prop_oneof![3 => usual, 1 => any::<Duration>(), 1 => Just(Duration::MAX)]
        };
        let factor = prop_oneof![1..5_u32, 1..=u32::MAX];
        (time(), factor, time()).prop_map(|(first, factor, cap)| Backoff { first, factor, cap })
    }

    fn counts() -> impl Strategy<Value = u32> {
        prop_oneof![0..10_u32, 0..200_u32, Just(u32::MAX - 1)]
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 5000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn delays_never_overflow_shrink_or_pass_the_cap(backoff in backoffs(), earlier in counts()) {
            let delay = backoff.delay(earlier);
            let next = backoff.delay(earlier + 1);
            prop_assert!(backoff.first.min(backoff.cap) <= delay && delay <= next && next <= backoff.cap);
            prop_assert_eq!(next, delay.saturating_mul(backoff.factor).min(backoff.cap));
        }

        #[test]
        fn jittered_delay_is_between_zero_and_the_full_delay(backoff in backoffs(), earlier in counts(), jitter in -0.5..1.5) {
            let delay = backoff.delay(earlier);
            let jittered = backoff.jittered(earlier, jitter);
            prop_assert!(jittered <= delay);
            let wanted = delay.as_secs_f64() * f64::clamp(jitter, 0.0, 1.0);
            prop_assert!((jittered.as_secs_f64() - wanted).abs() <= 1e-9 + wanted * 1e-12);
        }
    }
}
