//! Finds settings that are valid alone but contradict each other.

mod api_sources;
mod capacity;
mod coverage;
mod destinations;
mod order;
mod providers;
mod sealing_key;
mod times;
mod unmatched_patterns;
mod wiring;

use std::fmt;

pub(crate) use unmatched_patterns::of_handler as events_of_handler;

use super::config_error::Complaints;
use super::{Config, ConfigError, HandlerPolicy, Name, Pattern};

/// An error, warning or note about a combination of settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// How severe the problem is. An error prevents the gateway from starting.
    pub severity: Severity,
    /// A sentence that names every setting involved.
    pub sentence: String,
}

/// How much a [`Problem`] matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The finding is only informational.
    Note,
    /// The configuration works, but probably not as intended.
    Warning,
    /// The configuration cannot work, or would lose data. The gateway refuses to start.
    Error,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Note => "note",
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        write!(f, "{severity}: {}", self.sentence)
    }
}

impl Config {
    /// Checks for settings that contradict each other. Returns the problems, most severe first.
    pub fn contradictions(&self) -> Vec<Problem> {
        let mut found = Findings(Vec::new());
        times::check(self, &mut found);
        capacity::check(self, &mut found);
        wiring::check(self, &mut found);
        destinations::check(self, &mut found);
        unmatched_patterns::check(self, &mut found);
        order::check(self, &mut found);
        providers::check(self, &mut found);
        api_sources::check(self, &mut found);
        coverage::check(self, &mut found);
        sealing_key::check(self, &mut found);
        found.0.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
        found.0
    }

    /// Fails if any contradiction is an error. Otherwise returns the warnings and notes, to be shown once.
    pub fn refuse_contradictions(&self) -> Result<Vec<Problem>, ConfigError> {
        let mut complaints = Complaints::default();
        let mut bearable = Vec::new();
        for problem in self.contradictions() {
            match problem.severity {
                Severity::Error => complaints.push(problem.sentence),
                Severity::Warning | Severity::Note => bearable.push(problem),
            }
        }
        complaints.none_or(bearable)
    }
}

/// The settings that `[[forward]]` and `[[pull]]` have in common.
struct Taker<'a> {
    /// The handler's section in the configuration, such as `forward.billing`.
    section: String,
    name: &'a Name,
    from: &'a Pattern,
    events: &'a [Pattern],
    policy: &'a HandlerPolicy,
}

impl Config {
    /// All `[[forward]]` and `[[pull]]` handlers.
    fn takers(&self) -> impl Iterator<Item = Taker<'_>> {
        let forwards = self.forwards.iter().map(|it| ("forward", &it.name, &it.from, &it.events, &it.policy));
        let pulls = self.pulls.iter().map(|it| ("pull", &it.name, &it.from, &it.events, &it.policy));
        forwards.chain(pulls).map(|(kind, name, from, events, policy)| Taker {
            section: format!("{kind}.{name}"),
            name,
            from,
            events,
            policy,
        })
    }
}

struct Findings(Vec<Problem>);

impl Findings {
    fn error(&mut self, sentence: String) {
        self.0.push(Problem { severity: Severity::Error, sentence });
    }

    fn warning(&mut self, sentence: String) {
        self.0.push(Problem { severity: Severity::Warning, sentence });
    }

    fn note(&mut self, sentence: String) {
        self.0.push(Problem { severity: Severity::Note, sentence });
    }
}
