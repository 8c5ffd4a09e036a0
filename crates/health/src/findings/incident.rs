//! Groups findings into incidents, so that one outage is one incident however many checks notice it.

use hookgate_config::findings::{IncidentKind, kinds};

use super::Finding;
use crate::alerts::lifecycle::Record;

/// An incident, as the current findings show it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Detected {
    pub kind: IncidentKind,
    pub about: String,
    /// Positions in the list of findings. The first is the likely cause.
    pub findings: Vec<usize>,
}

impl Detected {
    pub fn id(&self) -> String {
        format!("{}:{}", self.kind.name(), self.about.replace(' ', "_"))
    }

    /// The incident's findings that are not notices.
    pub fn causes<'a>(&'a self, all: &'a [Finding]) -> impl Iterator<Item = &'a Finding> {
        self.findings
            .iter()
            .map(|position| &all[*position])
            .filter(|finding| finding.needs_attention())
    }

    /// Whether the finding is a symptom of this incident. That is the case if it has the same kind and subject, or if
    /// it declares this kind in `explained_by` and the incident is global or about the same subject.
    fn explains(&self, finding: &Finding, all: &[Finding]) -> bool {
        let has_subject = self
            .causes(all)
            .any(|cause| cause.subject() == finding.subject());
        if finding.incident_kind() == Some(self.kind) {
            return has_subject;
        }
        let is_global = self.kind.global_subject() == Some(self.about.as_str());
        (has_subject || is_global)
            && finding
                .declaration
                .is_some_and(|kind| kind.explained_by.contains(&self.kind))
    }

    fn shares_destination(&self, finding: &Finding, all: &[Finding]) -> bool {
        finding.destination.is_some()
            && self
                .causes(all)
                .any(|cause| cause.destination == finding.destination)
    }
}

/// Puts each finding that needs action into exactly one incident, and adds the related notices.
///
/// `records` are the stored incidents. One that an operator already knows about keeps its findings, because it would
/// otherwise appear to be resolved.
pub fn group(findings: &[Finding], records: &[Record]) -> Vec<Detected> {
    let known_subject = |finding: &Finding| {
        let record = records
            .iter()
            .find(|record| record.is_known() && record.covers(finding))?;
        Some(record.about.clone())
    };

    let is_muted = |incident: &Detected| {
        records
            .iter()
            .any(|record| record.id == incident.id() && record.is_muted())
    };

    // Process likely causes first, so that their incidents exist when their symptoms are assigned. `false` sorts first,
    // which favors findings that need attention and, within a kind, those that an operator already knows about.
    let mut causes_first: Vec<(usize, &Finding)> = findings.iter().enumerate().collect();
    causes_first.sort_by_cached_key(|(_, finding)| {
        let declared_at = kinds::ALL.iter().position(|kind| finding.is(kind));
        (
            !finding.needs_attention(),
            finding.incident_kind(),
            known_subject(finding).is_none(),
            declared_at,
        )
    });

    let mut incidents: Vec<Detected> = Vec::new();
    for (position, finding) in causes_first {
        let own_kind = finding.incident_kind();
        let known = known_subject(finding);
        let about = known.as_deref().unwrap_or(finding.subject());

        let mut index = incidents
            .iter()
            .position(|incident| Some(incident.kind) == own_kind && incident.about == about);
        if index.is_none() && known.is_none() {
            // A muted incident must not hide a problem of another kind or handler.
            index = incidents.iter().position(|incident| {
                let is_related = incident.explains(finding, findings)
                    || incident.shares_destination(finding, findings);
                let is_hidden =
                    is_muted(incident) && !records.iter().any(|record| record.has_cause(finding));
                is_related && !is_hidden
            });
        }

        match (index, own_kind) {
            (Some(index), _) => incidents[index].findings.push(position),
            (None, Some(kind)) if finding.needs_attention() => {
                incidents.push(Detected {
                    kind,
                    about: about.to_owned(),
                    findings: vec![position],
                });
            }
            (None, _) => {}
        }
    }
    incidents
}

#[cfg(test)]
mod tests {
    use hookgate_config::findings::FindingKind;

    use super::*;

    fn grouped(findings: &[(&'static FindingKind, &str)]) -> Vec<String> {
        let findings: Vec<_> = findings
            .iter()
            .map(|(kind, about)| Finding::new(kind, about, ""))
            .collect();
        group(&findings, &[])
            .iter()
            .map(|incident| format!("{} {:?}", incident.id(), incident.findings))
            .collect()
    }

    #[test]
    fn the_failures_of_one_handler_are_one_incident_that_begins_with_its_cause() {
        let findings = [
            (&kinds::JOB_DEAD, "billing"),
            (&kinds::JOB_DEAD, "mail"),
            (&kinds::DESTINATION_OPEN, "https://app.example#billing"),
            (&kinds::JOB_HELD, "billing"),
            (&kinds::JOB_RETRYING, "billing"),
        ];
        assert_eq!(
            grouped(&findings),
            [
                "handler_failing:billing [2, 4, 0]",
                "dead_jobs:mail [1]",
                "needs_review:billing [3]"
            ]
        );
    }

    #[test]
    fn without_a_worker_the_backlog_of_all_handlers_is_one_incident() {
        let findings = [
            (&kinds::QUEUE_OLD, "billing"),
            (&kinds::HANDLER_UNSERVED, "mail"),
            (&kinds::WORKERS_NONE, "workers"),
        ];
        assert_eq!(
            grouped(&findings[..2]),
            ["handler_failing:mail [1]", "handler_failing:billing [0]"]
        );
        assert_eq!(grouped(&findings), ["stalled:workers [2, 1, 0]"]);
    }

    #[test]
    fn notices_open_no_incident() {
        let retrying = Finding::new(&kinds::JOB_RETRYING, "billing", "").notice();
        assert!(
            group(
                &[
                    retrying,
                    Finding::new(&kinds::PAUSE_ACTIVE, "all handlers", "")
                ],
                &[]
            )
            .is_empty()
        );
    }
}
