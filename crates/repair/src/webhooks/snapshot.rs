//! Defines the [`Snapshot`] of a source's webhooks, against which listed events are judged.

use std::collections::HashMap;
use std::time::Instant;

use chrono::{DateTime, Utc};
use hookgate_base::condition::Pattern;

use crate::api::{Endpoint, Listed};
use crate::compare::window::{Skew, initial_start};
use crate::sql::siblings;
use crate::webhooks::attribution::{Case, SourceFacts};
use crate::webhooks::history::{History, Hook, Owner};

/// The webhooks that are or were the source's, and what is needed to judge their events.
pub(crate) struct Snapshot {
    pub(crate) endpoints: Vec<Endpoint>,
    /// Other webhooks, whose lists would show if they pointed here between two polls.
    pub(super) foreign_endpoints: Vec<Endpoint>,
    pub(crate) history: History,
    pub(crate) source_facts: SourceFacts,
    pub(crate) skew: Skew,
    pub(crate) made_at: Instant,
    pub(crate) compared_to: Option<DateTime<Utc>>,
    /// Set if no webhook is the source's now.
    pub(crate) absence: Option<String>,
    /// For each webhook, the other sources that have had it.
    pub(super) siblings: HashMap<String, Vec<siblings::Sibling>>,
    /// `repair.events`.
    pub(super) only: Vec<Pattern>,
    pub(super) handled: Vec<Pattern>,
}

impl Snapshot {
    pub(crate) fn endpoint(&self, id: &str) -> Option<&Endpoint> {
        self.endpoints
            .iter()
            .chain(&self.foreign_endpoints)
            .find(|endpoint| endpoint.id == id)
    }

    /// When the webhook got the source's URL, if that was in the day before the source existed.
    pub(crate) fn early_start(&self, id: &str) -> Option<DateTime<Utc>> {
        let created_at = self.source_facts.created_at;
        let since = self.history.hook(id)?.own_spans().next()?.since;
        (self.history.inherited.is_none()
            && (initial_start(created_at)..created_at).contains(&since))
        .then_some(since)
    }

    /// The sources whose receipt shows that an event of this webhook went to them.
    pub(crate) fn receivers(&self, id: &str) -> Vec<i32> {
        let siblings = self.siblings.get(id).into_iter().flatten();
        siblings
            .filter(|sibling| is_only_webhook_of(sibling, id, &self.history))
            .map(|sibling| sibling.id)
            .collect()
    }

    /// `None` if the options leave the event out.
    pub(crate) fn case<'a>(&'a self, id: &str, event: &'a Listed) -> Option<Case<'a>> {
        Some(Case {
            history: &self.history,
            hook: self
                .history
                .hook(id)
                .filter(|_| self.only.is_empty() || has_type(event, &self.only))?,
            source: &self.source_facts,
            is_shared: self
                .siblings
                .get(id)
                .is_some_and(|siblings| siblings.iter().any(|sibling| !sibling.is_alias)),
            at: event.at,
            event_type: event.event_type.as_deref().unwrap_or_default(),
            is_handled: self.is_handled(event),
            outcome: event.trace.outcome,
            is_pending: event.trace.is_pending,
            sent_to: None,
        })
    }

    pub(crate) fn is_handled(&self, event: &Listed) -> bool {
        has_type(event, &self.handled)
    }
}

fn has_type(event: &Listed, patterns: &[Pattern]) -> bool {
    patterns
        .iter()
        .any(|pattern| pattern.matches(event.event_type.as_deref().unwrap_or_default()))
}

/// Whether `id` is the only webhook that has led to a source. Another may have brought it its own copy of an event.
fn is_only_webhook_of(sibling: &siblings::Sibling, id: &str, history: &History) -> bool {
    history
        .hooks
        .iter()
        .filter(|hook| hook.id != id)
        .flat_map(owners)
        .all(|name| name != sibling.name)
}

/// The other sources that a webhook has led to.
pub(super) fn owners(hook: &Hook) -> impl Iterator<Item = &str> {
    hook.spans.iter().filter_map(|span| {
        if let Owner::Source(name) = &span.state.owner {
            Some(&**name)
        } else {
            None
        }
    })
}
