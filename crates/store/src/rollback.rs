//! Decides whether a change of the configuration is a rollback, and which periods must then be
//! scanned for events that a handler missed. This module does no I/O.
//!
//! Events that a new setting keeps from a handler are not wanted. If the setting is later undone, it
//! was probably a mistake, and those events are either run or listed for an operator.
//! [`crate::sql::config::history`] loads the inputs and stores the results.

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_base::condition::Pattern;
use hookgate_base::late_work::Cause;
use sqlx::FromRow;

/// How far back a scan goes. A setting that lasted longer was intended.
pub(crate) const MAX_HISTORY_AGE: TimeDelta = TimeDelta::days(7);

/// A process that returns within this time was only restarting. Kubernetes waits up to five minutes:
/// <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#restart-policy>
pub(crate) const MAX_RESTART_TIME: TimeDelta = TimeDelta::minutes(10);

/// The circumstances in which a configuration file becomes active.
#[derive(Debug)]
pub(crate) struct Activation {
    pub(crate) now: DateTime<Utc>,
    /// Since when a process has been running with this file.
    pub(crate) running_since: Option<DateTime<Utc>>,
    /// Whether the file automatically replaces settings whose processes are gone.
    pub(crate) is_revert: bool,
}

/// A handler that gets another filter, or returns after it was retired or replaced. A filter is the handler's `from`,
/// `events` and `when`, as JSON text.
#[derive(Debug, Default, FromRow)]
pub(crate) struct FilterChange {
    pub(crate) handler: i32,
    pub(crate) before: String,
    pub(crate) after: String,
    /// When `before` became active.
    pub(crate) selected_at: DateTime<Utc>,
    pub(crate) retired_at: Option<DateTime<Utc>>,
    pub(crate) replaced_at: Option<DateTime<Utc>>,
    /// The entries of `events` that the change removes.
    pub(crate) removed_types: Vec<String>,
    pub(crate) adds_types: bool,
    /// The event types that have succeeded in the handler, or `None` if nothing has.
    pub(crate) accepted_types: Option<Vec<String>>,
}

impl FilterChange {
    /// Whether `events` was probably wrong. Otherwise the handler just subscribes to more types from now on.
    fn corrects_types(&self) -> bool {
        let Some(accepted) = &self.accepted_types else {
            return self.adds_types;
        };
        let has_matched = |entry: &String| {
            let pattern = entry.parse::<Pattern>();
            pattern.is_ok_and(|pattern| accepted.iter().any(|name| pattern.matches(name)))
        };
        self.adds_types
            && !self.removed_types.is_empty()
            && !self.removed_types.iter().any(has_matched)
    }
}

/// A filter that a handler used to have.
#[derive(Debug, FromRow)]
pub(crate) struct FormerFilter {
    pub(crate) handler: i32,
    pub(crate) filter: String,
    pub(crate) ended_at: DateTime<Utc>,
    /// Whether a rollback ended it: an automatic revert, or the return of an earlier filter.
    pub(crate) is_reverted: bool,
}

/// A period, ending now, in which a handler may have missed events that match both filters.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FilterGap<'a> {
    pub(crate) handler: i32,
    pub(crate) before: &'a str,
    pub(crate) after: &'a str,
    pub(crate) began_at: DateTime<Utc>,
    pub(crate) cause: Cause,
}

/// Returns the gaps that this change ends. `history` has former filters of any handlers.
pub(crate) fn filter_gaps<'a>(
    activation: &Activation,
    change: &'a FilterChange,
    history: &'a [FormerFilter],
) -> Vec<FilterGap<'a>> {
    let gap = |before: &'a str, began_at, cause| FilterGap {
        handler: change.handler,
        before,
        after: &change.after,
        began_at,
        cause,
    };
    let rollback_if = |is_certain: bool| match is_certain && change.retired_at.is_none() {
        true => Cause::Rollback,
        false => Cause::RestoredFilter,
    };
    let own_history = history
        .iter()
        .filter(|former| former.handler == change.handler);
    let same_filter = own_history
        .clone()
        .find(|former| former.filter == change.after);
    // A long period is shortened to this, so that it is not discarded below.
    let earliest = activation.now - MAX_HISTORY_AGE + TimeDelta::minutes(1);

    let mut gaps = Vec::new();
    for former in own_history {
        let ran_throughout = activation
            .running_since
            .is_some_and(|since| since < former.ended_at);
        gaps.push(gap(
            &former.filter,
            former.ended_at,
            rollback_if(former.is_reverted || ran_throughout),
        ));
    }
    if let Some(absent_since) = change.replaced_at.or(change.retired_at) {
        gaps.push(gap(&change.before, absent_since, rollback_if(true)));
    }

    if activation.is_revert {
        // The time for which a running process waited for its file to become active.
        if let Some(began_at) = activation.running_since.map(|since| since.max(earliest))
            && same_filter.is_none_or(|former| former.ended_at <= began_at)
        {
            gaps.push(gap(
                &change.after,
                began_at,
                rollback_if(began_at > activation.now - MAX_RESTART_TIME),
            ));
        }
    } else if same_filter.is_none() && change.corrects_types() {
        gaps.push(gap(
            &change.after,
            change.selected_at.max(earliest),
            Cause::CorrectedFilter,
        ));
    }

    // A filter that lasted longer was intended, unless a process has been waiting for its own all along.
    let has_waited = |gap: &FilterGap<'_>| {
        activation
            .running_since
            .is_some_and(|since| since < gap.began_at)
    };
    gaps.retain(|gap| gap.began_at > activation.now - MAX_HISTORY_AGE || has_waited(gap));
    gaps
}

/// A skip rule that no process uses any more, and its successor. A skip rule is a setting that can end
/// a job without running it, such as a script or `order = "latest"`.
#[derive(Debug, FromRow)]
pub(crate) struct SkipRuleChange {
    began_at: DateTime<Utc>,
    release: i64,
    /// When a newer rule last replaced this one, before this change.
    replaced_at: Option<DateTime<Utc>>,
    skips_same_events: bool,
    successor_began_at: DateTime<Utc>,
    successor_release: i64,
    /// When a newer rule last replaced the successor, if that was in use before.
    successor_replaced_at: Option<DateTime<Utc>>,
    /// Whether the successor was active when the database began to keep a history.
    successor_predates_history: bool,
}

impl SkipRuleChange {
    /// If the change is a rollback, returns since when events may have been skipped by mistake.
    pub(crate) fn rolled_back_since(&self) -> Option<DateTime<Utc>> {
        if self.skips_same_events {
            return None;
        }
        if self.successor_ran_throughout() {
            return Some(self.began_at);
        }
        if let Some(replaced_at) = self.successor_replaced_at {
            // Every rule that came in between is rolled back too.
            return Some(replaced_at.min(self.began_at));
        }

        (self.lowers_release() || self.successor_predates_history).then_some(self.began_at)
    }

    /// The `replaced_at` to store for the rule. If it is set, a return to the rule is a rollback.
    pub(crate) fn new_replaced_at(&self) -> Option<DateTime<Utc>> {
        if self.skips_same_events {
            self.replaced_at
        } else if self.successor_ran_throughout() || self.lowers_release() {
            // The rule's rollout has failed. Trying it again is not a rollback.
            None
        } else {
            Some(self.successor_began_at)
        }
    }

    fn successor_ran_throughout(&self) -> bool {
        self.successor_began_at < self.began_at
    }

    fn lowers_release(&self) -> bool {
        self.successor_release < self.release
    }
}

#[cfg(test)]
mod tests;
