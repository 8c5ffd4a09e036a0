//! Decides whether an event without a receipt was addressed to this source. `compare/classify.rs` uses the verdict to
//! recover the event, ignore it, or leave it to an operator. This module does no I/O.
//!
//! Many providers list all events of an account, including those that went to staging or to a webhook's former URL.
//! Recovering such an event would handle it twice.
//!
//! Here, a *webhook* (`Hook`, or "endpoint" in messages) is a URL and a set of event types that are registered at the
//! provider. Repair polls these settings, and `history.rs` stores them as *spans*: periods in which they did not
//! change. Between two spans lies an *edit*, during which the settings are unknown. For example, if a webhook pointed
//! to staging at 10:00 and here at 10:10, an event from 10:05 may have gone to either. A span's `Owner` says where the
//! URL led: to this source (`Here`), probably to it (`Unclear`), to another name of it (`Renamed`), to another
//! `Source`, outside this gateway (`Stranger`), or nowhere because the webhook was deleted (`Nobody`).
//!
//! [`Case::judge`] takes three steps:
//!
//! 1. `by_history` finds the webhook's settings at the event's time. That time lies in a span (`within_span`), between
//!    two spans (`across_edit`), or before the first one (`before_history`).
//! 2. The provider's record of the delivery (its *trace*), if there is one, confirms or overrules that result.
//! 3. `objection` looks for a reason why another receiver may have got the event too.
//!
//! One thing is assumed: a setting that is the same in two consecutive polls also applied between them, unless the
//! trace says otherwise. `hookgate status` reports each edit that a poll detects, and each [`Case::assumption`].
//!
//! Many providers round times down to seconds. `is_from(at, since)` is `at >= since` with allowance for that, and
//! `end_of(at)` is the latest moment that `at` may stand for.

#[cfg(test)]
mod tests;

use chrono::{DateTime, TimeDelta, Utc};

use crate::api::Outcome;
use crate::compare::window::{end_of, is_from};
use crate::webhooks::history::{DISABLED, History, Hook, Owner, Span, State};

/// An edit may reach the provider's senders late. For this long, a delivery without a receipt may have used the former URL.
const EDIT_PROPAGATION: TimeDelta = TimeDelta::minutes(1);
/// An event with an exact time but no known outcome counts as part of an edit for this long after the edit.
const UNTRACED_EDIT_PROPAGATION: TimeDelta = TimeDelta::milliseconds(500);
/// Where the provider does not retry, a person may do so for this long.
const MANUAL_RETRY_PERIOD: TimeDelta = TimeDelta::days(1);

/// The verdict on an event that has no receipt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Attribution {
    /// It was addressed to the source and delivered nowhere else. Repair recovers it.
    Certain,
    /// An operator decides.
    Uncertain(Uncertainty),
    /// It was not addressed to the source, and is ignored.
    Unrelated,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Uncertainty {
    /// The reason that operators see. Events with the same reason are reported together, so it calls them "they".
    pub(crate) why: String,
    /// Whether the cause is an ongoing state, such as a disabled webhook. If an operator dismisses the report, that
    /// also covers later events, until the next edit.
    pub(crate) lasts: bool,
}

fn uncertain(why: String) -> Attribution {
    Attribution::Uncertain(Uncertainty { why, lasts: false })
}

/// What is known of a source besides its webhooks.
#[derive(Debug, Clone, Default)]
pub(crate) struct SourceFacts {
    pub(crate) created_at: DateTime<Utc>,
    /// The times at which the source was disabled and enabled, alternately. An odd length means that it is still
    /// disabled.
    pub(crate) closed: Vec<DateTime<Utc>>,
    /// For how long the provider tries again by itself, at whatever URL the webhook has by then.
    pub(crate) retries: TimeDelta,
    /// Whether it is one customer's endpoint.
    pub(crate) is_endpoint: bool,
}

/// An event in a webhook's list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Case<'a> {
    pub(crate) history: &'a History,
    pub(crate) hook: &'a Hook,
    pub(crate) source: &'a SourceFacts,
    /// Whether the webhook has also been another source's.
    pub(crate) is_shared: bool,
    /// When the event happened, by the provider's clock.
    pub(crate) at: DateTime<Utc>,
    pub(crate) event_type: &'a str,
    /// Whether a handler takes the type.
    pub(crate) is_handled: bool,
    /// What the provider reports about the delivery. `Failed` refers to this webhook, and `FailedSomewhere` to any
    /// webhook of the account. `NoFailure` means that the event was delivered, or was not sent at all.
    pub(crate) outcome: Outcome,
    /// Whether the list suggests that the provider is still trying to deliver the event.
    pub(crate) is_pending: bool,
    /// Whose URL it was sent to, if the provider says.
    pub(crate) sent_to: Option<&'a Owner>,
}

impl Case<'_> {
    pub(crate) fn judge(mut self) -> Attribution {
        // A restore explains why a delivered event has no receipt.
        if self.outcome == Outcome::NoFailure && self.is_restored() {
            self.outcome = Outcome::Unknown;
        }

        // An event from before the source existed matters only if its delivery failed, or if the source had another
        // name then (`inherited`).
        let is_early =
            !is_from(self.at, self.source.created_at) && self.history.inherited.is_none();
        if is_early && !matches!(self.outcome, Outcome::Failed | Outcome::FailedSomewhere) {
            return Attribution::Unrelated;
        }

        let failed_during_edit = self.failed_during_edit();

        // If no other webhook subscribes to the type, the failure was this one's.
        if self.outcome == Outcome::FailedSomewhere
            && !self
                .others()
                .flat_map(|hook| &hook.spans)
                .any(|span| span.state.takes(self.event_type))
        {
            self.outcome = Outcome::Failed;
        }

        let id = &self.hook.id;

        // Combine the history's verdict with the URL in the trace, if there is one. That URL can resolve an uncertainty
        // or overrule `Certain`, but an unrelated event stays unrelated.
        let known = Some(self.by_history()).filter(|verdict| *verdict != Attribution::Unrelated);
        match (
            known
                .or(failed_during_edit)
                .unwrap_or(Attribution::Unrelated),
            self.sent_to,
        ) {
            (Attribution::Unrelated, _) | (_, Some(Owner::Source(_))) => Attribution::Unrelated,
            (_, Some(Owner::Stranger)) if self.outcome == Outcome::NoFailure => {
                Attribution::Unrelated
            }
            (_, Some(Owner::Stranger)) => uncertain(format!(
                "the endpoint {id} had another URL when they were sent"
            )),
            (Attribution::Certain, _) | (_, Some(Owner::Here)) => {
                self.objection().map_or(Attribution::Certain, uncertain)
            }
            (uncertainty, _) => uncertainty,
        }
    }

    /// What [`Attribution::Certain`] rests on, if the provider can't confirm it.
    pub(crate) fn assumption(&self) -> Option<&'static str> {
        let has_failed =
            self.is_pending || matches!(self.outcome, Outcome::Failed | Outcome::FailedSomewhere);

        // An edit between two polls can be detected if the provider reports the time of edits or the delivery's URL.
        let is_dated = self.hook.changed_at.is_some() || self.sent_to.is_some();

        // If the webhook is older than the source, another service may have been serving the same URL.
        let is_older =
            self.hook.created_at < Some(self.source.created_at) && !self.source.is_endpoint;
        if !has_failed && !self.was_reached() && is_older {
            Some("the source's URL already led to this gateway, though no webhook had arrived yet")
        } else if !is_dated && (!has_failed || self.at < self.hook.first_seen_at) {
            Some("the webhook did not point elsewhere while repair was not looking")
        } else {
            None
        }
    }

    /// Whether the event is from the period whose receipts may have been lost when the database was restored.
    fn is_restored(&self) -> bool {
        self.history
            .restored
            .is_some_and(|(since, until)| is_from(self.at, since) && self.at < until)
    }

    /// Uncertain if the event failed during an edit, because the webhook may have pointed here between two polls.
    fn failed_during_edit(&self) -> Option<Attribution> {
        let may_have_failed_here = |hook: &&Hook| match self.outcome {
            Outcome::Failed => {
                hook.id == self.hook.id
                    && hook.is_traceable()
                    && self.sent_to.is_none_or(Owner::is_own)
            }
            Outcome::FailedSomewhere => {
                hook.scope == self.hook.scope && self.is_handled && !self.is_covered()
            }
            Outcome::Unknown | Outcome::NoFailure => false,
        };
        let is_edited = |hook: &&Hook| {
            hook.edits()
                .any(|(since, until)| is_from(self.at, since) && self.at <= until)
        };
        let id = &self
            .history
            .hooks
            .iter()
            .filter(is_edited)
            .find(may_have_failed_here)?
            .id;
        Some(uncertain(format!(
            "they failed while the endpoint {id} was edited, which may have pointed here for a while"
        )))
    }

    /// Whether the event's trace could change the verdict. Fetching it may cost one API request for each event, so the
    /// caller does that only if this returns true.
    pub(crate) fn needs_trace(self) -> bool {
        let verdict = self.judge();
        if self.hook.has_own_list && matches!(verdict, Attribution::Uncertain(_)) {
            return true;
        }
        if self.outcome != Outcome::Unknown {
            return false;
        }

        let is_clear = verdict == Attribution::Certain
            && self.is_unedited_since()
            && (self.is_pending || self.was_reached());
        if is_clear {
            return false;
        }

        [
            Outcome::Failed,
            Outcome::FailedSomewhere,
            Outcome::NoFailure,
        ]
        .into_iter()
        .any(|outcome| Self { outcome, ..self }.judge() != verdict)
    }

    /// Whether `hookgate repair --before-source` recovers the event, for example after the database was lost. The event
    /// must be from before the source had a webhook, must not have gone to another source, and must have a type that
    /// this webhook subscribed to while it was the source's.
    pub(crate) fn is_before_source(self) -> bool {
        let spans = self
            .history
            .hooks
            .iter()
            .filter(|hook| !hook.has_lost_its_list())
            .flat_map(|hook| &hook.spans);
        let first = spans
            .filter(|span| span.state.owner == Owner::Here)
            .map(|span| span.since)
            .min();
        let first = first.map(|first| first.max(self.source.created_at));
        let then = self.hook.spans.iter().rfind(|span| span.since <= self.at);
        first.is_none_or(|first| self.at < first)
            && !then.is_some_and(|span| matches!(span.state.owner, Owner::Source(_)))
            && self
                .hook
                .own_spans()
                .any(|span| self.is_subscribed(&span.state))
    }

    /// Whether the provider says that the webhook has been the source's, and unchanged, since the event.
    fn is_unedited_since(&self) -> bool {
        let holds = |span: &Span| {
            let is_settled = Some(span.since) == self.hook.created_at
                || span.since + EDIT_PROPAGATION <= self.at;
            span.state.owner == Owner::Here
                && is_settled
                && (span.since <= self.at || self.is_in_first_second())
        };
        self.hook
            .changed_at
            .is_some_and(|changed| is_from(self.at, changed))
            && self.hook.spans.last().is_some_and(holds)
    }

    fn others(&self) -> impl Iterator<Item = &Hook> {
        self.history
            .hooks
            .iter()
            .filter(|hook| hook.id != self.hook.id)
    }

    /// Whether another enabled webhook of the source subscribed to the event at the time. If so, the event is judged
    /// for that webhook instead.
    fn is_covered(&self) -> bool {
        let covers = |hook: &Hook| {
            // The span with index `at` may apply if the event lies in it, or in the edit before or after it.
            let around = |at: &usize| {
                hook.spans[..*at]
                    .last()
                    .is_none_or(|before| before.until < end_of(self.at))
                    && hook
                        .spans
                        .get(at + 1)
                        .is_none_or(|next| self.at < next.since)
            };
            let takes = |state: &State| {
                state.owner.is_own() && state.is_enabled && state.takes(self.event_type)
            };
            hook.created_at <= Some(self.at)
                && (0..hook.spans.len())
                    .filter(around)
                    .all(|at| takes(&hook.spans[at].state))
        };
        self.others()
            .filter(|hook| hook.scope == self.hook.scope)
            .any(covers)
    }

    /// Whether the source had received any request by the time of the event. Until then, another service may have been
    /// serving its URL.
    fn was_reached(&self) -> bool {
        self.history
            .reached_at
            .is_some_and(|first| first <= end_of(self.at))
    }

    /// Whether these settings include the event's type. A list for a single webhook has only events that it subscribed
    /// to.
    fn is_subscribed(&self, state: &State) -> bool {
        self.hook.has_own_list || state.takes(self.event_type)
    }

    /// Returns the verdict that follows from the webhook's settings at the time of the event.
    fn by_history(&self) -> Attribution {
        let spans = &self.hook.spans;
        if self
            .hook
            .created_at
            .is_some_and(|created| !is_from(self.at, created))
        {
            return Attribution::Unrelated;
        }

        // Find the first and the last span that the event may belong to. Its time may be rounded to seconds.
        let ended = spans.iter().position(|span| end_of(self.at) <= span.until);
        let last = ended.unwrap_or(spans.len().saturating_sub(1));
        let is_untraced =
            self.outcome == Outcome::Unknown && end_of(self.at) == self.at && spans.len() > 1;
        let earliest = if is_untraced {
            self.at - UNTRACED_EDIT_PROPAGATION
        } else {
            self.at
        };

        match spans
            .iter()
            .rposition(|span| span.since <= earliest)
            .or(self.is_in_first_second().then_some(0))
        {
            Some(first) if first >= last => self.within_span(first),
            Some(first) => self.across_edit(first, last),
            None => self.before_history(last),
        }
    }

    /// Whether the event may count as part of the first span, although its rounded time is just before it. For example,
    /// an event that is listed at 10:00:00 may belong to a span that begins at 10:00:00.4. The webhook must be unedited
    /// and point here. If it may not have existed yet, all other webhooks must point here too.
    fn is_in_first_second(&self) -> bool {
        let is_unedited = self.hook.changed_at <= self.hook.created_at;
        let is_new = self
            .hook
            .created_at
            .is_some_and(|created| self.at < created);
        let mut spans = self
            .history
            .hooks
            .iter()
            .filter(|hook| is_new || hook.id == self.hook.id)
            .flat_map(|hook| &hook.spans);
        let is_beside =
            |span: &Span| span.state.owner == Owner::Here && is_from(self.at, span.since);
        is_unedited && spans.all(is_beside)
    }

    /// Returns the verdict if the event happened in the span with index `at`.
    fn within_span(&self, at: usize) -> Attribution {
        let Some(Span { state, .. }) = self.hook.spans.get(at) else {
            return Attribution::Unrelated;
        };
        let id = &self.hook.id;

        // Whether the webhook pointed here earlier, and to no other source since.
        let was_own = self.hook.spans[..at]
            .iter()
            .rev()
            .map(|span| &span.state.owner);
        let was_own = was_own
            .take_while(|owner| !matches!(owner, Owner::Source(_)))
            .any(Owner::is_own_by_any_name);

        // Whether a span began while the delivery could still be retried, so that a retry would use its URL.
        let is_retried_in = |span: &Span| {
            (self.at..self.at + self.source.retries.max(MANUAL_RETRY_PERIOD)).contains(&span.since)
        };

        // The source's path on another host suggests a mistyped host name.
        let has_own_path = self
            .hook
            .own_spans()
            .any(|span| span.state.path == state.path);

        // An empty path means that the credentials can't read the webhook, so its types come from `repair.events`. A
        // type that was added there later may have been enabled at the provider all along.
        let is_added = |span: &Span| {
            state.path.is_empty() && state.owner.is_own() && self.is_subscribed(&span.state)
        };

        // A recorded delivery attempt proves that the event was sent, even if the webhook appeared to be disabled.
        let was_sent = self.hook.has_own_list || self.outcome == Outcome::Failed;
        let lasting = |what: &str, so: &str| {
            Attribution::Uncertain(Uncertainty {
                why: format!("{}, {so}", self.hook.describe_span(at, what)),
                lasts: true,
            })
        };

        match state.owner {
            _ if !self.is_subscribed(state)
                && self.outcome != Outcome::NoFailure
                && self.hook.spans[at..].iter().any(is_added) =>
            {
                uncertain(format!(
                    "the endpoint {id} may have taken their type before `repair.events` did"
                ))
            }
            _ if !self.is_subscribed(state) => Attribution::Unrelated,
            Owner::Here | Owner::Unclear | Owner::Renamed if !state.is_enabled && !was_sent => {
                if self.is_covered() {
                    Attribution::Unrelated
                } else {
                    lasting(DISABLED, "so they may not have been sent")
                }
            }
            Owner::Here => Attribution::Certain,
            // Wherever the URL led, the delivery failed and the provider will not retry it.
            Owner::Unclear if self.outcome == Outcome::Failed && self.source.retries.is_zero() => {
                Attribution::Certain
            }
            Owner::Unclear => uncertain(format!(
                "the endpoint {id} pointed to {}, which may have handled them (if that is this gateway, set `public_url`)",
                state.origin
            )),
            Owner::Renamed if self.hook.is_own() => Attribution::Certain,
            _ if self.at >= self.source.created_at && self.is_covered() => Attribution::Unrelated,
            Owner::Renamed => uncertain(format!(
                "the endpoint {id} pointed to another name of the source"
            )),
            Owner::Stranger if was_own && self.outcome != Outcome::NoFailure => lasting(
                &format!("pointed to {}", state.origin),
                "which may have handled them",
            ),
            Owner::Stranger
                if self.outcome == Outcome::Failed && self.hook.own_spans().any(is_retried_in) =>
            {
                uncertain(format!(
                    "they failed at the former URL of the endpoint {id}, and no retry has arrived here yet"
                ))
            }
            Owner::Stranger if has_own_path && self.outcome != Outcome::NoFailure => {
                uncertain(format!(
                    "the endpoint {id} had the source's path, but at {}",
                    state.origin
                ))
            }
            Owner::Nobody if was_own => lasting("was deleted", "and another may have got them"),
            _ => Attribution::Unrelated,
        }
    }

    /// The verdict if the event happened during an edit, so that any of the spans `first..=last` may apply.
    fn across_edit(&self, first: usize, last: usize) -> Attribution {
        let spans = &self.hook.spans[first..=last];
        let verdicts: Vec<Attribution> = (first..=last).map(|at| self.within_span(at)).collect();

        // The edit was undone, or was of something that repair does not see, such as the secret.
        let is_hidden = spans.windows(2).any(|pair| pair[0].state == pair[1].state);
        if verdicts
            .iter()
            .all(|verdict| *verdict == Attribution::Certain)
        {
            return if is_hidden || self.hook.is_traceable() {
                self.edited()
            } else {
                Attribution::Certain
            };
        }
        if verdicts
            .iter()
            .all(|verdict| *verdict == Attribution::Unrelated)
        {
            // The URL and the types may have changed one after the other.
            return self.unless_unrelated(
                spans,
                is_hidden || spans.iter().any(|span| self.is_subscribed(&span.state)),
            );
        }

        if self.went_elsewhere(spans) {
            return Attribution::Unrelated;
        }
        if self.failed_while_moving_here(spans) {
            return self.within_span(last);
        }

        // The spans disagree or are uncertain. Use only the last span's reason: an operator may have dismissed an
        // earlier span's, and that must not hide an event that may have happened after it.
        Some(self.within_span(last))
            .filter(|verdict| matches!(verdict, Attribution::Uncertain(_)))
            .unwrap_or_else(|| self.edited())
    }

    /// Whether it is from the second in which the webhook was first seen here, and has failed.
    /// Whichever URL it failed at, the provider's next try comes here.
    fn failed_while_moving_here(&self, spans: &[Span]) -> bool {
        let [former, own] = spans else { return false };
        (&former.state.owner, &own.state.owner) == (&Owner::Stranger, &Owner::Here)
            && spans
                .iter()
                .all(|span| span.state.is_enabled && self.is_subscribed(&span.state))
            && self.hook.spans.len() == 2
            && own.since < end_of(self.at)
            && self.outcome == Outcome::Failed
            && !self.source.retries.is_zero()
    }

    /// The verdict if the event is older than the first known settings of the webhook.
    fn before_history(&self, last: usize) -> Attribution {
        let spans = self.hook.spans.get(..=last).unwrap_or_default();
        let is_dated = self.hook.changed_at.is_some();

        // For a customer's endpoint, the webhook may have belonged to another customer before repair first saw it.
        let is_newcomer = self
            .others()
            .any(|hook| hook.first_seen_at < self.hook.first_seen_at);
        let is_unknown = self.source.is_endpoint
            && (is_newcomer || self.hook.created_at.is_none() && !self.was_reached());

        let id = &self.hook.id;

        // Such an event is usually uncertain. But if the provider does not report the time of edits (`is_dated`), the
        // history only begins at the first poll. A failed delivery is then judged by the first known settings, unless
        // the webhook may have had another owner. `assumption` reports this.
        if (0..=last).all(|at| self.within_span(at) == Attribution::Unrelated) {
            self.unless_unrelated(
                spans,
                is_dated && self.hook.changed_at > self.hook.created_at,
            )
        } else if is_dated && !self.was_reached() && self.went_elsewhere(spans) {
            Attribution::Unrelated
        } else if !is_dated && !self.is_shared && !is_unknown && self.outcome == Outcome::Failed {
            self.within_span(0)
        } else {
            uncertain(format!(
                "they are from before repair knew the endpoint {id}, which may have had another URL or other types"
            ))
        }
    }

    /// Returns the verdict on an event that is unrelated according to all of `spans`. It is still uncertain if the
    /// webhook was the source's in one of them, and unseen settings may have sent the event here. `may_differ` says
    /// whether there is a reason to suspect such settings.
    fn unless_unrelated(&self, spans: &[Span], may_differ: bool) -> Attribution {
        let is_suspect = match self.outcome {
            Outcome::Failed | Outcome::FailedSomewhere => true,
            Outcome::Unknown => may_differ && self.is_handled,
            Outcome::NoFailure => false,
        };
        if is_suspect && spans.iter().any(|span| span.state.owner.is_own()) {
            self.edited()
        } else {
            Attribution::Unrelated
        }
    }

    /// Whether the event can't have been sent here, because it has neither a receipt nor a failed delivery. This does
    /// not hold for a disabled or deleted webhook, whose failures the provider may have dropped.
    fn went_elsewhere(&self, spans: &[Span]) -> bool {
        let is_plain = |span: &Span| span.state.is_enabled && span.state.owner != Owner::Unclear;
        self.outcome == Outcome::NoFailure && spans.iter().all(is_plain) && !self.hook.is_deleted()
    }

    fn edited(&self) -> Attribution {
        let id = &self.hook.id;
        uncertain(format!(
            "the endpoint {id} was edited around then, so they may have gone elsewhere or not been subscribed to"
        ))
    }

    /// Returns the reason, if any, why an event that was addressed to the source must not be recovered automatically.
    fn objection(&self) -> Option<String> {
        let Self {
            hook, source, at, ..
        } = *self;
        let id = &hook.id;
        let was_closed = |times: &[DateTime<Utc>]| {
            is_from(at, times[0]) && times.get(1).is_none_or(|end| at < *end)
        };

        // Whether the edit between two spans may have moved the URL elsewhere while the provider was still retrying.
        // Equal settings on both sides may hide a change that was undone.
        let may_have_left = |pair: &[Span]| {
            let is_hidden = pair[0].state == pair[1].state && self.outcome == Outcome::Unknown;
            (is_hidden || !pair[1].state.owner.is_own_by_any_name())
                && at < pair[1].since
                && pair[0].until < at + source.retries
        };

        // If the provider reports no failure, another receiver may have acknowledged the event. Recovering it then
        // requires evidence that the webhook led to this gateway at the time.
        let is_confirmed = self.was_reached()
            && is_from(at, hook.first_seen_at)
            && (self.is_unedited_since() || self.sent_to.is_some());

        if !is_from(at, source.created_at) && self.history.inherited.is_none() {
            Some("they failed before the source existed".to_owned())
        } else if !is_from(at, source.created_at) {
            Some("they are from before the source was renamed, and its former name may still get them".to_owned())
        } else if source.closed.chunks(2).any(was_closed) {
            Some("the source was disabled in hookgate at the time".to_owned())
        } else if hook.is_deleted() {
            Some(format!(
                "the endpoint {id} was deleted, and another may have got them"
            ))
        } else if !source.retries.is_zero() && hook.spans.windows(2).any(may_have_left) {
            Some(format!(
                "the endpoint {id} was edited or moved since, so the provider may retry them at another URL"
            ))
        } else if !self.was_reached() && hook.spans.iter().all(|span| span.state.path.is_empty()) {
            Some(format!(
                "no webhook had arrived yet, and the credentials may not see where the endpoint {id} points"
            ))
        } else if self.outcome == Outcome::NoFailure && !is_confirmed {
            Some(format!(
                "the provider shows no failure to deliver them, so another receiver may have got them from the endpoint {id}"
            ))
        } else {
            None
        }
    }
}
