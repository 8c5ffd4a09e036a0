//! Warns when unfinished jobs prevent expired daily partitions from being dropped. Logs one warning per handler a day.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hookgate_store::sql::retention::expired::Day;

const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// How often to look up which handlers' jobs still need expired partitions.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// Limits how often warnings are logged. Remembers the last warning for each handler, and the time of the last check.
#[derive(Debug, Default)]
pub(super) struct KeptDays {
    warned_at: BTreeMap<String, Instant>,
    checked_at: Option<Instant>,
}

/// A handler whose jobs still need expired daily partitions, with the number of those partitions and the oldest one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BlockingHandler {
    pub(super) handler: String,
    pub(super) days: usize,
    pub(super) oldest: Day,
}

impl KeptDays {
    /// Whether the hourly check for handlers that still need expired partitions is due.
    pub(super) fn is_check_due(&mut self, now: Instant) -> bool {
        let is_due = self
            .checked_at
            .is_none_or(|checked_at| now.duration_since(checked_at) >= CHECK_INTERVAL);
        if is_due {
            self.checked_at = Some(now);
        }
        is_due
    }

    /// Returns the handlers to warn about, skipping those reported in the last 24 hours. `kept` lists each expired day
    /// and the handlers that still need its payloads.
    pub(super) fn due_warnings(
        &mut self,
        kept: Vec<(Day, Vec<String>)>,
        now: Instant,
    ) -> Vec<BlockingHandler> {
        let mut blockers: BTreeMap<String, BlockingHandler> = BTreeMap::new();
        for (day, handlers) in kept {
            for handler in handlers {
                let blocker = blockers
                    .entry(handler.clone())
                    .or_insert_with(|| BlockingHandler {
                        handler,
                        days: 0,
                        oldest: day.clone(),
                    });
                blocker.days += 1;
                if day.day < blocker.oldest.day {
                    blocker.oldest = day.clone();
                }
            }
        }
        self.warned_at.retain(|handler, warned_at| {
            blockers.contains_key(handler) && now.duration_since(*warned_at) < WARNING_INTERVAL
        });
        let due_warnings: Vec<BlockingHandler> = blockers
            .into_values()
            .filter(|blocker| !self.warned_at.contains_key(&blocker.handler))
            .collect();
        self.warned_at.extend(
            due_warnings
                .iter()
                .map(|blocker| (blocker.handler.clone(), now)),
        );
        due_warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handler_that_blocks_retention_is_warned_about_once_a_day() {
        let day = |of_month| Day {
            class: "short",
            day: chrono::NaiveDate::from_ymd_opt(2026, 1, of_month).expect("a day"),
        };
        let days = |handlers: &[&str]| -> Vec<(Day, Vec<String>)> {
            (1..=3)
                .rev()
                .map(|n| {
                    (
                        day(n),
                        handlers.iter().map(|name| (*name).to_owned()).collect(),
                    )
                })
                .collect()
        };
        let (mut kept, now) = (KeptDays::default(), Instant::now());
        let warned_at = kept.due_warnings(days(&["gone"]), now);
        assert_eq!(
            warned_at,
            [BlockingHandler {
                handler: "gone".to_owned(),
                days: 3,
                oldest: day(1)
            }]
        );
        let later = |hours: u64| now + Duration::from_secs(hours * 3600);
        assert_eq!(kept.due_warnings(days(&["gone"]), later(23)), []);
        assert_eq!(
            kept.due_warnings(days(&["gone", "another"]), later(23))
                .len(),
            1,
            "another one is news"
        );
        assert_eq!(kept.due_warnings(days(&["gone"]), later(24)).len(), 1);
        assert_eq!(kept.due_warnings(Vec::new(), later(25)), []);
        assert_eq!(
            kept.due_warnings(days(&["gone"]), later(26)).len(),
            1,
            "it had ended meanwhile"
        );
    }
}
