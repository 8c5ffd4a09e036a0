//! Decides when an incident opens and resolves, and which alerts that causes. This module does no I/O.
//!
//! An *incident* groups related findings, which are its *causes*. After each poll for findings, `advance` compares them
//! with the stored incidents. A new cause can trigger an alert, and an incident is removed when its last cause is gone.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_base::intervals::scaled_delta;
use hookgate_config::findings::{IncidentKind, kinds};
use hookgate_store::handler_state::outage::RESOLVE_AFTER;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::event::{Alert, Change};
use super::impact::Impact;
use crate::findings::incident::{self, Detected};
use crate::findings::{ALL_HANDLERS, Finding};

/// How long a cause must be absent before the process that last saw it removes it.
pub(super) const CLEAR_AFTER: TimeDelta = TimeDelta::seconds(4);
/// How long a cause must be absent before any other process removes it. Some findings are local to one process, which
/// needs time to report them again.
const CLEAR_FOREIGN_AFTER: TimeDelta = TimeDelta::seconds(25);
/// A cause that recurs after this long is alerted again, even though its incident has stayed open.
const REPEAT_AFTER: TimeDelta = TimeDelta::minutes(30);

/// The stored state of an unresolved incident. It is kept as JSON, so a new field needs a default.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub id: String,
    pub(super) kind: String,
    pub about: String,
    pub(super) title: String,
    pub(super) dedup_key: String,
    pub opened_at: DateTime<Utc>,
    pub acknowledged_by: Option<String>,
    pub muted_until: Option<DateTime<Utc>>,
    /// Whether an alert was published that has not been resolved since.
    is_firing: bool,
    /// The rank of the highest severity so far, where 0 is critical.
    worst_rank: Option<usize>,
    causes: Vec<Cause>,
    /// The other handlers that an alert has named, because they fail at the same destination.
    #[serde(default)]
    other_handlers: BTreeSet<String>,
    /// `None` until a poll has seen the incident.
    #[serde(default)]
    impact: Option<Impact>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Cause {
    kind: String,
    about: String,
    subject: String,
    since: DateTime<Utc>,
    seen_by: Uuid,
    absent_since: Option<DateTime<Utc>>,
    /// When the cause was last seen occurring. `None` until it has been alerted.
    active_at: Option<DateTime<Utc>>,
    /// Whether the cause only followed from a handler's outage when it was last seen.
    #[serde(default)]
    is_consequence: bool,
}

/// When findings were collected, by the database's clock, and by which process.
#[derive(Debug, Clone, Copy)]
pub struct Poll {
    pub now: DateTime<Utc>,
    pub process: Uuid,
}

impl Cause {
    fn new(finding: &Finding, poll: Poll) -> Self {
        Self {
            kind: finding.kind.clone(),
            about: finding.about.clone(),
            subject: finding.subject().to_owned(),
            since: poll.now,
            seen_by: poll.process,
            absent_since: None,
            active_at: None,
            is_consequence: finding.is_consequence,
        }
    }

    fn matches(&self, finding: &Finding) -> bool {
        self.kind == finding.kind && self.about == finding.about
    }

    /// Returns whether an alert is due, and if so counts it as sent.
    fn take_alert(&mut self, finding: &Finding, now: DateTime<Utc>) -> bool {
        let delay = finding
            .declaration
            .and_then(|kind| kind.event_after)
            .unwrap_or_default();
        if !finding.is_event || now - self.since < scaled_delta(TimeDelta::seconds(delay)) {
            return false;
        }
        let is_due = self
            .active_at
            .is_none_or(|last| finding.is_recent && now - last > REPEAT_AFTER);
        if is_due || finding.is_recent {
            self.active_at = Some(now);
        }
        is_due
    }

    /// Notes that a poll did not find the cause. Returns whether it has been gone for long enough.
    fn record_absence(&mut self, poll: Poll) -> bool {
        let was_alerted = self.active_at.is_some();
        let required = if was_alerted && self.kind == kinds::HANDLER_FAILING.name {
            RESOLVE_AFTER
        } else if self.seen_by == poll.process {
            CLEAR_AFTER
        } else {
            CLEAR_FOREIGN_AFTER
        };
        poll.now - *self.absent_since.get_or_insert(poll.now) >= scaled_delta(required)
    }
}

impl Record {
    pub fn new(incident: &Detected, findings: &[Finding], poll: Poll) -> Self {
        Self {
            id: incident.id(),
            kind: incident.kind.name().to_owned(),
            about: incident.about.clone(),
            title: incident.kind.title().to_owned(),
            dedup_key: format!("incident_{}", Uuid::now_v7().simple()),
            opened_at: poll.now,
            acknowledged_by: None,
            muted_until: None,
            is_firing: false,
            worst_rank: incident.causes(findings).filter_map(Finding::rank).min(),
            causes: incident
                .causes(findings)
                .map(|finding| Cause::new(finding, poll))
                .collect(),
            other_handlers: BTreeSet::new(),
            impact: None,
        }
    }

    /// What the incident is about, for the text of an alert.
    pub(super) fn subjects(&self) -> String {
        let mut subjects = vec![self.about.as_str()];
        subjects.extend(self.other_handlers.iter().map(String::as_str));
        subjects.join(", ")
    }

    /// The text of the resolution after its title. A pause ends a handler's incident, although its jobs still wait.
    fn resolution_note(&self, findings: &[Finding]) -> String {
        let began = self.opened_at.format("%Y-%m-%d %H:%M:%S UTC");
        let subjects = [format!("handler {}", self.about), ALL_HANDLERS.to_owned()];
        let is_paused = self.kind == IncidentKind::HandlerFailing.name()
            && findings.iter().any(|finding| {
                finding.is(&kinds::PAUSE_ACTIVE) && subjects.contains(&finding.about)
            });

        if is_paused {
            format!(
                "It began at {began}. The handler is paused, and its events wait until you resume it"
            )
        } else {
            format!("It began at {began}")
        }
    }

    /// Whether an operator has been alerted, or has acted on the incident.
    pub fn is_known(&self) -> bool {
        self.is_firing || self.acknowledged_by.is_some() || self.is_muted()
    }

    /// A mute that has expired is removed by the next poll.
    pub fn is_muted(&self) -> bool {
        self.muted_until.is_some()
    }

    /// Whether this is the incident for the finding's kind and subject.
    pub fn covers(&self, finding: &Finding) -> bool {
        finding
            .incident_kind()
            .is_some_and(|kind| kind.name() == self.kind)
            && self
                .causes
                .iter()
                .any(|cause| cause.subject == finding.subject())
    }

    pub(crate) fn has_cause(&self, finding: &Finding) -> bool {
        self.causes.iter().any(|cause| cause.matches(finding))
    }

    /// Whether another poll by this process would confirm that a cause is gone.
    pub(super) fn is_clearing(&self, process: Uuid) -> bool {
        self.causes
            .iter()
            .any(|cause| cause.absent_since.is_some() && cause.seen_by == process)
    }

    pub fn acknowledge(&mut self, actor: &str, now: DateTime<Utc>) -> Option<Alert> {
        self.acknowledged_by = Some(actor.to_owned());
        self.is_firing.then(|| {
            Alert::change(
                self,
                Change::Acknowledged,
                &format!("{actor} is working on it"),
                now,
            )
        })
    }

    /// Mutes the incident, and returns the alert that stops the paging, if it was firing. If the incident outlasts the
    /// mute, it triggers a new alert.
    pub fn mute(&mut self, actor: &str, until: DateTime<Utc>, now: DateTime<Utc>) -> Option<Alert> {
        self.muted_until = Some(until);

        let was_firing = self.stop_firing();
        let note = format!(
            "{actor} muted it until {}",
            until.format("%Y-%m-%d %H:%M UTC")
        );
        was_firing.then(|| Alert::change(self, Change::Muted, &note, now))
    }

    /// Ends a mute that no operator has lifted. The alert that follows needs a new acknowledgement.
    fn expire_mute(&mut self) {
        if self.muted_until.take().is_some() {
            self.acknowledged_by = None;
        }
    }

    /// Returns whether the incident was firing. Its causes can then be alerted again.
    fn stop_firing(&mut self) -> bool {
        for cause in &mut self.causes {
            cause.active_at = None;
        }
        std::mem::take(&mut self.is_firing)
    }

    /// Notes that a poll found this cause, and returns its alert if one is due.
    fn observe(&mut self, finding: &Finding, poll: Poll) -> Option<Alert> {
        if !self.has_cause(finding) {
            self.causes.push(Cause::new(finding, poll));
        }
        // A mute must not hide that the incident has become more severe.
        if finding.rank() < self.worst_rank {
            self.worst_rank = finding.rank();
            self.expire_mute();
        }

        let is_muted = self.is_muted();
        let cause = self
            .causes
            .iter_mut()
            .find(|cause| cause.matches(finding))?;
        if cause.is_consequence && !finding.is_consequence {
            // It has outlasted the outage, so it is a problem of its own.
            *cause = Cause::new(finding, poll);
        }
        cause.is_consequence = finding.is_consequence;
        cause.seen_by = poll.process;
        cause.absent_since = None;
        if is_muted || !cause.take_alert(finding, poll.now) {
            return None;
        }

        if finding.is(&kinds::HANDLER_FAILING) && finding.about != self.about {
            self.other_handlers.insert(finding.about.clone());
        }
        let is_first = !std::mem::replace(&mut self.is_firing, true);
        Some(Alert::trigger(self, finding, is_first, poll.now))
    }
}

/// Updates the stored incidents with the findings of one poll, and returns the alerts to publish.
pub(super) fn advance(records: &mut Vec<Record>, findings: &[Finding], poll: Poll) -> Vec<Alert> {
    let incidents = incident::group(findings, records);
    for incident in &incidents {
        if !records.iter().any(|record| record.id == incident.id()) {
            records.push(Record::new(incident, findings, poll));
        }
    }

    // If a check could not run, the absence of its findings proves nothing.
    let is_complete = !findings
        .iter()
        .any(|finding| finding.is(&kinds::CHECK_FAILED));
    let mut alerts = Vec::new();
    for record in records.iter_mut() {
        if record.muted_until.is_some_and(|until| until <= poll.now) {
            record.expire_mute();
        }

        let incident = incidents.iter().find(|incident| incident.id() == record.id);
        let present: Vec<&Finding> = incident
            .into_iter()
            .flat_map(|incident| incident.causes(findings))
            .collect();
        if let Some(current) = Impact::new(&present, poll.now) {
            match &mut record.impact {
                Some(impact) => impact.update(current),
                None => record.impact = Some(current),
            }
        }

        let is_direct = incident.is_some_and(|incident| incident.kind.blocks_alerts());
        for finding in &present {
            alerts.extend(
                record
                    .observe(finding, poll)
                    .map(|alert| Alert { is_direct, ..alert }),
            );
        }

        if is_complete {
            record.causes.retain_mut(|cause| {
                let is_present = present.iter().any(|finding| cause.matches(finding));
                is_present || !cause.record_absence(poll)
            });
        }

        // What would not have paged by itself, such as a single rejected request, does not keep a page open.
        let is_minor = |cause: &Cause| {
            present
                .iter()
                .any(|finding| cause.matches(finding) && !finding.is_event)
        };
        if record.causes.iter().all(is_minor) && record.stop_firing() {
            record.acknowledged_by = None;
            let note = record.resolution_note(findings);
            alerts.push(Alert::change(record, Change::Resolved, &note, poll.now));
        }
    }
    records.retain(|record| !record.causes.is_empty());

    // `pause --all` also holds the jobs of the alert forwards.
    if findings
        .iter()
        .any(|finding| finding.is(&kinds::PAUSE_ACTIVE) && finding.about == ALL_HANDLERS)
    {
        for alert in &mut alerts {
            alert.is_direct = true;
        }
    }
    alerts
}

#[cfg(test)]
mod tests;
