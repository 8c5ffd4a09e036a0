//! The result of a scenario: figures, ratios, and checks that decide whether the figures are valid.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::disturbance::Disturbance;

/// Median, minimum and maximum of several rounds.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    pub(crate) fn new(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let (Some(&min), Some(&max)) = (values.first(), values.last()) else {
            return Self::default();
        };
        let half = values.len() / 2;
        let median = if values.len() % 2 == 1 {
            values[half]
        } else {
            f64::midpoint(values[half - 1], values[half])
        };
        Self { median, min, max }
    }
}

/// The results of one of the compared systems.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Side {
    /// The unit of `rounds`.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) unit: &'static str,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub(crate) spread: Option<Spread>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) rounds: Vec<f64>,
    /// Additional measurements by name. Each name includes the unit, as in `p99_ms`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) figures: BTreeMap<String, f64>,
    /// The reason why this system was skipped, if it was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) skipped: Option<String>,
}

impl Side {
    pub(crate) fn rates(unit: &'static str, rounds: Vec<f64>) -> Self {
        Self {
            unit,
            spread: Some(Spread::new(rounds.clone())),
            rounds,
            ..Self::default()
        }
    }

    pub(crate) fn figure(&mut self, name: &str, figure: f64) {
        self.figures.insert(name.to_owned(), figure);
    }

    pub(crate) fn skipped(reason: String) -> Self {
        Self {
            skipped: Some(reason),
            ..Self::default()
        }
    }
}

/// A condition that must be true for the figures to be valid.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Check {
    pub(crate) name: &'static str,
    pub(crate) ok: bool,
    /// The actual result, if the check failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) found: String,
}

/// A scenario's result.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Outcome {
    pub(crate) name: &'static str,
    pub(crate) ours: Side,
    pub(crate) peers: BTreeMap<&'static str, Side>,
    /// The results of hookgate with other settings.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) variants: BTreeMap<&'static str, Side>,
    /// The ratio of hookgate's result to each competing system's result, summarised over all rounds.
    pub(crate) ratios: BTreeMap<&'static str, Spread>,
    /// Other ratios, such as those between two of hookgate's own figures.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) quotients: BTreeMap<&'static str, Spread>,
    pub(crate) checks: Vec<Check>,
    /// `None` in a smoke run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disturbance: Option<Disturbance>,
}

impl Outcome {
    /// Adds the results of a competing system, and computes the ratio of hookgate's results to them.
    pub(crate) fn add_peer(&mut self, name: &'static str, peer: Side) {
        let ratios: Vec<f64> = self
            .ours
            .rounds
            .iter()
            .zip(&peer.rounds)
            .map(|(ours, theirs)| ours / theirs)
            .collect();
        if !ratios.is_empty() {
            self.ratios.insert(name, Spread::new(ratios));
        }
        self.peers.insert(name, peer);
    }

    /// Records the result of a validity check. A check that is repeated in several rounds fails if any round fails.
    pub(crate) fn check(&mut self, name: &'static str, ok: bool, found: impl Into<String>) {
        let found = if ok { String::new() } else { found.into() };
        match self.checks.iter_mut().find(|check| check.name == name) {
            Some(check) if check.ok => (check.ok, check.found) = (ok, found),
            Some(_) => {}
            None => self.checks.push(Check { name, ok, found }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_calculated_per_round() {
        let mut outcome = Outcome {
            ours: Side::rates("jobs/s", vec![10.0, 30.0, 20.0]),
            ..Outcome::default()
        };
        outcome.add_peer("peer", Side::rates("jobs/s", vec![10.0, 10.0, 10.0]));
        let ratio = outcome.ratios["peer"];
        assert_eq!((ratio.min, ratio.median, ratio.max), (1.0, 2.0, 3.0));
    }

    #[test]
    fn a_check_that_failed_once_stays_failed() {
        let mut outcome = Outcome::default();
        for ok in [true, false, true] {
            outcome.check("all done", ok, "3 left");
        }
        assert!(!outcome.checks[0].ok && outcome.checks[0].found == "3 left");
    }
}
