//! The types with which findings and incidents are declared. The declarations are in [`kinds`].
//!
//! An *incident* is a symptom that needs action, such as a failing handler. A *finding* is the result of one check. It is
//! either a cause of an incident, or a *notice*, which needs no action.

pub mod kinds;

/// A symptom that needs action. An incident can only be explained by one that comes earlier in this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IncidentKind {
    Storage,
    Rejected,
    Stalled,
    HandlerFailing,
    DeadJobs,
    NeedsReview,
    MissingEvents,
    AtRisk,
}

impl IncidentKind {
    pub const ALL: [Self; 8] = [
        Self::Storage,
        Self::Rejected,
        Self::Stalled,
        Self::HandlerFailing,
        Self::DeadJobs,
        Self::NeedsReview,
        Self::MissingEvents,
        Self::AtRisk,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Storage => "storage",
            Self::Rejected => "rejected",
            Self::Stalled => "stalled",
            Self::HandlerFailing => "handler_failing",
            Self::DeadJobs => "dead_jobs",
            Self::NeedsReview => "needs_review",
            Self::MissingEvents => "missing_events",
            Self::AtRisk => "at_risk",
        }
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Storage => "Webhooks can't be stored",
            Self::Rejected => "Webhooks are rejected",
            Self::Stalled => "Processing has stopped",
            Self::HandlerFailing => "A handler is failing or behind",
            Self::DeadJobs => "Jobs are dead",
            Self::NeedsReview => "Approval or review is needed",
            Self::MissingEvents => "Events are missing",
            Self::AtRisk => "Action is needed to prevent a failure",
        }
    }

    /// The severity of the Prometheus alert. It is fixed, because a changed label would start a new alert.
    pub fn severity(self) -> &'static str {
        match self {
            Self::Storage | Self::Stalled => "critical",
            Self::NeedsReview => "warning",
            _ => "error",
        }
    }

    /// The subject of an incident of this kind that affects all sources or handlers.
    pub fn global_subject(self) -> Option<&'static str> {
        match self {
            Self::Storage => Some("database"),
            Self::Rejected => Some("sources"),
            Self::Stalled => Some("workers"),
            _ => None,
        }
    }

    /// Whether the incident would keep its own alert from being stored or delivered as a job.
    pub fn blocks_alerts(self) -> bool {
        matches!(self, Self::Storage | Self::Stalled)
    }
}

/// The declaration of a kind of finding.
///
/// In `advice` and `link`, `{about}` stands for the finding's subject, and `{name}` for that field of its details.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FindingKind {
    /// The name in the API and in metrics, and the type of the alert event.
    pub name: &'static str,
    /// `critical`, `error` or `warning` for a cause of an incident, and `notice` or `info` for a notice.
    pub severity: &'static str,
    /// The incident that the finding opens. A notice opens none.
    pub incident: Option<IncidentKind>,
    /// The subject of that incident, if it is not the finding's own.
    pub subject: Option<&'static str>,
    /// While one of these incidents affects the same subject, the finding is listed under it instead.
    pub explained_by: &'static [IncidentKind],
    /// For how many seconds the finding must last before its event is published. `None` if it has no event.
    pub event_after: Option<i64>,
    /// The description in the reference, in Markdown.
    pub meaning: &'static str,
    /// What to do, without a final full stop.
    pub advice: &'static str,
    /// The dashboard page with the details.
    pub link: Option<&'static str>,
}

impl FindingKind {
    const fn notice(name: &'static str) -> Self {
        Self {
            name,
            severity: "notice",
            incident: None,
            subject: None,
            explained_by: &[],
            event_after: None,
            meaning: "",
            advice: "",
            link: None,
        }
    }

    const fn info(name: &'static str) -> Self {
        Self {
            severity: "info",
            ..Self::notice(name)
        }
    }

    const fn warning(name: &'static str, incident: IncidentKind) -> Self {
        Self {
            severity: "warning",
            incident: Some(incident),
            ..Self::notice(name).with_event()
        }
    }

    const fn error(name: &'static str, incident: IncidentKind) -> Self {
        Self {
            severity: "error",
            ..Self::warning(name, incident)
        }
    }

    const fn critical(name: &'static str, incident: IncidentKind) -> Self {
        Self {
            severity: "critical",
            ..Self::warning(name, incident)
        }
    }

    const fn subject(self, subject: &'static str) -> Self {
        Self {
            subject: Some(subject),
            ..self
        }
    }

    const fn explained_by(self, explained_by: &'static [IncidentKind]) -> Self {
        Self {
            explained_by,
            ..self
        }
    }

    const fn with_event(self) -> Self {
        self.event_after(0)
    }

    const fn event_after(self, seconds: i64) -> Self {
        Self {
            event_after: Some(seconds),
            ..self
        }
    }

    const fn without_event(self) -> Self {
        Self {
            event_after: None,
            ..self
        }
    }

    const fn meaning(self, meaning: &'static str) -> Self {
        Self { meaning, ..self }
    }

    const fn advice(self, advice: &'static str) -> Self {
        Self { advice, ..self }
    }

    const fn link(self, link: &'static str) -> Self {
        Self {
            link: Some(link),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::kinds;

    #[test]
    fn every_finding_has_advice_and_is_only_explained_by_earlier_incidents() {
        for kind in kinds::ALL {
            assert!(
                !kind.meaning.is_empty() && !kind.advice.is_empty(),
                "{}",
                kind.name
            );
            if let Some(own) = kind.incident {
                assert!(
                    kind.explained_by.iter().all(|other| *other < own),
                    "{}",
                    kind.name
                );
            }
        }
    }
}
