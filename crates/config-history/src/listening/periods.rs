//! Tracks the periods in which this process has accepted webhooks. All times are from the process's own clock.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use serde::{Deserialize, Serialize};

/// A period ends when nothing has shown for this long that webhooks are accepted. The process was then frozen, or had
/// neither a database nor an intake log. After the same time, the database rejects its heartbeats.
const MAX_SILENCE: TimeDelta = TimeDelta::seconds(20);

/// The longest gap that loses no webhooks, by the source's name. It is `None` if reconciliation recovers them.
pub(super) type Sources = BTreeMap<String, Option<Duration>>;

/// A time in which the webhooks of these sources were accepted without interruption.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Period {
    pub(super) since: DateTime<Utc>,
    pub(super) until: DateTime<Utc>,
    pub(super) sources: Sources,
    /// Whether the database knows when it began, and so has any gap before it.
    pub(super) is_reported: bool,
}

#[derive(Debug, Default)]
pub(super) struct Periods {
    sources: Sources,
    /// The periods whose end the database does not know yet, oldest first.
    ended: Vec<Period>,
    current: Option<Period>,
}

impl Periods {
    pub(super) fn new(sources: Sources, ended: Vec<Period>) -> Self {
        Self {
            sources,
            ended,
            current: None,
        }
    }

    /// Notes that the process accepts webhooks now.
    pub(super) fn record(&mut self, now: DateTime<Utc>) {
        if self.extend(now) || self.sources.is_empty() {
            return;
        }
        self.ended.extend(self.current.replace(Period {
            since: now,
            until: now,
            sources: self.sources.clone(),
            is_reported: false,
        }));
    }

    /// Returns false if there is no period that has lasted until now.
    fn extend(&mut self, now: DateTime<Utc>) -> bool {
        match &mut self.current {
            Some(period) if now - period.until <= MAX_SILENCE => {
                period.until = now;
                true
            }
            _ => false,
        }
    }

    /// Ends the current period if these are other sources.
    pub(super) fn set_sources(&mut self, sources: Sources, now: DateTime<Utc>) {
        if sources != self.sources {
            self.extend(now);
            self.ended.extend(self.current.take());
            self.sources = sources;
        }
    }

    /// Oldest first.
    pub(super) fn all(&self) -> Vec<Period> {
        self.ended.iter().chain(&self.current).cloned().collect()
    }

    pub(super) fn has_unreported(&self) -> bool {
        let is_unreported = |period: &Period| !period.is_reported;
        self.current.as_ref().is_some_and(is_unreported)
    }

    /// Notes that the database has stored `reported`, an earlier result of [`Self::all`].
    pub(super) fn mark_reported(&mut self, reported: &[Period]) {
        self.ended.retain(|period| !reported.contains(period));
        if let (Some(current), Some(last)) = (&mut self.current, reported.last()) {
            current.is_reported |= current.since == last.since;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + TimeDelta::seconds(second)
    }

    fn sources(name: &str) -> Sources {
        [(name.to_owned(), Some(Duration::ZERO))].into()
    }

    fn spans(periods: &Periods) -> Vec<(i64, i64)> {
        let span = |period: &Period| (period.since.timestamp(), period.until.timestamp());
        periods.all().iter().map(span).collect()
    }

    #[test]
    fn a_long_silence_ends_a_period_which_is_kept_until_it_is_reported() {
        let mut periods = Periods::new(sources("github"), Vec::new());
        for second in [0, 5, 25, 95, 96] {
            periods.record(at(second));
        }
        assert_eq!(spans(&periods), [(0, 25), (95, 96)]);
        assert!(periods.has_unreported());

        periods.mark_reported(&periods.all());
        assert_eq!(spans(&periods), [(95, 96)]);
        assert!(!periods.has_unreported());
    }

    #[test]
    fn a_freeze_during_a_report_is_left_for_the_next_report() {
        let mut periods = Periods::new(sources("github"), Vec::new());
        periods.record(at(0));
        let reported = periods.all();
        periods.record(at(70));
        periods.mark_reported(&reported);

        assert_eq!(spans(&periods), [(70, 70)]);
        assert!(periods.has_unreported());
    }

    #[test]
    fn a_reload_leaves_no_gap_and_a_process_without_sources_has_no_period() {
        let mut periods = Periods::new(sources("github"), Vec::new());
        periods.record(at(0));
        periods.set_sources(sources("stripe"), at(3));
        periods.record(at(3));
        periods.set_sources(Sources::new(), at(7));
        periods.record(at(9));

        assert_eq!(spans(&periods), [(0, 3), (3, 7)]);
    }
}
