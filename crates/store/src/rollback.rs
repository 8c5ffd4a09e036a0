//! Decides whether a change of the configuration is a rollback, and which periods must then be
//! scanned for events that a handler missed. This module does no I/O.
//!
//! Events that a new setting keeps from a handler are not wanted. If the setting is later undone, it
//! was probably a mistake, and those events are either run or listed for an operator.
//! [`crate::sql::config::history`] loads the inputs and stores the results.

use chrono::{DateTime, TimeDelta, Utc};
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

/// A handler that gets another filter, or returns from retirement. A filter is the handler's `from`,
/// `events` and `when`, as JSON text.
#[derive(Debug, FromRow)]
pub(crate) struct FilterChange {
    pub(crate) handler: i32,
    pub(crate) before: String,
    pub(crate) after: String,
    pub(crate) retired_at: Option<DateTime<Utc>>,
}

/// A filter that a handler used to have.
#[derive(Debug, FromRow)]
pub(crate) struct FormerFilter {
    pub(crate) handler: i32,
    pub(crate) filter: String,
    pub(crate) ended_at: DateTime<Utc>,
    /// Whether an automatic revert ended it.
    pub(crate) is_reverted: bool,
}

/// A period, ending now, in which a handler may have missed events that match both filters.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FilterGap<'a> {
    pub(crate) handler: i32,
    pub(crate) before: &'a str,
    pub(crate) after: &'a str,
    pub(crate) began_at: DateTime<Utc>,
    /// Whether the events were certainly wanted. Otherwise they wait for an operator.
    pub(crate) runs_automatically: bool,
}

/// Returns the gaps that these changes end. `history` has the former filters of the changed handlers.
/// `unrecorded` has the filters of other handlers that became active again without a scan.
pub(crate) fn filter_gaps<'a>(
    activation: &Activation,
    changes: &'a [FilterChange],
    history: &'a [FormerFilter],
    unrecorded: &'a [FormerFilter],
) -> Vec<FilterGap<'a>> {
    let mut gaps = Vec::new();

    for change in changes {
        let own_history: Vec<&FormerFilter> = history
            .iter()
            .filter(|former| former.handler == change.handler)
            .collect();
        for &former in &own_history {
            gaps.push(gap_since_former_filter(activation, change, former));
        }
        gaps.extend(gap_while_retired(change));
        gaps.extend(gap_before_revert(activation, change, &own_history));
    }

    for former in unrecorded {
        gaps.push(FilterGap {
            handler: former.handler,
            before: &former.filter,
            after: &former.filter,
            began_at: former.ended_at,
            runs_automatically: false,
        });
    }

    gaps.retain(|gap| gap.runs_automatically || gap.began_at > activation.now - MAX_HISTORY_AGE);
    gaps
}

fn gap_since_former_filter<'a>(
    activation: &Activation,
    change: &'a FilterChange,
    former: &'a FormerFilter,
) -> FilterGap<'a> {
    let was_restarting = former.is_reverted && former.ended_at > activation.now - MAX_RESTART_TIME;
    let ran_throughout = activation
        .running_since
        .is_some_and(|since| since < former.ended_at);

    FilterGap {
        handler: change.handler,
        before: &former.filter,
        after: &change.after,
        began_at: former.ended_at,
        runs_automatically: change.retired_at.is_none() && (was_restarting || ran_throughout),
    }
}

fn gap_while_retired(change: &FilterChange) -> Option<FilterGap<'_>> {
    Some(FilterGap {
        handler: change.handler,
        before: &change.before,
        after: &change.after,
        began_at: change.retired_at?,
        runs_automatically: false,
    })
}

/// The time for which a running process waited for its file to become active.
fn gap_before_revert<'a>(
    activation: &Activation,
    change: &'a FilterChange,
    history: &[&FormerFilter],
) -> Option<FilterGap<'a>> {
    if !activation.is_revert {
        return None;
    }

    // Stay within the age limit, so that a long wait is shortened and not discarded.
    let earliest = activation.now - MAX_HISTORY_AGE + TimeDelta::minutes(1);
    let began_at = activation.running_since?.max(earliest);

    let was_active_meanwhile = history
        .iter()
        .any(|former| former.filter == change.after && former.ended_at > began_at);
    if was_active_meanwhile {
        return None;
    }

    Some(FilterGap {
        handler: change.handler,
        before: &change.after,
        after: &change.after,
        began_at,
        runs_automatically: began_at > activation.now - MAX_RESTART_TIME,
    })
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
