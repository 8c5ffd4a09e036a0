//! Searches for the highest rate that a system keeps up with, in few trials.

/// The search ends when a rate that failed is at most this factor above one that passed.
const PRECISION: f64 = 1.05;
/// It gives up below this rate.
const LOWEST: f64 = 5.0;

#[derive(Debug, Clone, Copy)]
pub(super) struct Climb {
    first: f64,
    /// The factor between rates, until one has passed and one has failed.
    step: f64,
    passed: Option<f64>,
    failed: Option<f64>,
}

impl Climb {
    pub(super) fn unknown() -> Self {
        Self { first: 500.0, step: 2.0, passed: None, failed: None }
    }

    /// Begins at the result of an earlier search.
    pub(super) fn near(rate: f64) -> Self {
        Self { first: rate, step: 1.1, ..Self::unknown() }
    }

    /// The rate to try now, or `None` at the end.
    pub(super) fn rate(&self) -> Option<f64> {
        match (self.passed, self.failed) {
            (None, None) => Some(self.first),
            (Some(passed), None) => Some(passed * self.step),
            (None, Some(failed)) => Some(failed / self.step).filter(|rate| *rate >= LOWEST),
            (Some(passed), Some(failed)) => (failed / passed > PRECISION).then(|| (passed * failed).sqrt()),
        }
    }

    pub(super) fn note(&mut self, rate: f64, kept_up: bool) {
        *if kept_up { &mut self.passed } else { &mut self.failed } = Some(rate);
    }

    pub(super) fn highest(&self) -> Option<f64> {
        self.passed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(mut climb: Climb, limit: f64) -> Option<f64> {
        while let Some(rate) = climb.rate() {
            climb.note(rate, rate <= limit);
        }
        climb.highest()
    }

    #[test]
    fn the_result_is_just_below_the_limit() {
        for limit in [12.0, 499.0, 500.0, 3333.0, 80_000.0] {
            for climb in [Climb::unknown(), Climb::near(3000.0)] {
                let rate = found(climb, limit).unwrap();
                assert!(rate <= limit && rate * PRECISION >= limit, "{rate} for {limit}");
            }
        }
        assert_eq!(found(Climb::unknown(), 0.0), None);
    }
}
