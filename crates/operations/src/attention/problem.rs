//! Groups the findings that have one cause, so that an operator sees one problem instead of each of its symptoms.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Finding;

/// What stops every handler. It explains the findings of [`WAITING`].
const NO_WORK: [&str; 2] = ["workers.none", "engine.standing"];
const WAITING: [&str; 2] = ["handler.unserved", "queue.old"];

/// Findings of one family are one problem if they are about the same handler or source. A cause stands before its
/// symptoms.
const FAMILIES: [&[&str]; 3] = [
    &[
        "destination.open",
        "handler.unserved",
        "lane.halted",
        "handler.failing",
        "job.retrying",
        "job.dead",
        "queue.old",
    ],
    &[
        "endpoint.gone",
        "endpoint.disabled",
        "endpoint.elsewhere",
        "source.misdirected",
        "source.silent",
        "repair.missing",
        "repair.recovered",
    ],
    &["repair.failing", "repair.overdue"],
];

/// Findings that belong together, such as the open breaker, the retries and the dead jobs of one handler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FindingGroup")]
pub(crate) struct Problem {
    /// Positions in the list of findings, counted from 0. The first is the likely cause.
    pub(crate) findings: Vec<usize>,
}

#[derive(PartialEq)]
enum Cause<'a> {
    NoWork,
    Family(usize, &'a str),
    Own(usize),
}

/// Puts each finding into exactly one problem. The problems are in the order of their earliest findings.
pub(crate) fn problems(findings: &[Finding]) -> Vec<Problem> {
    let is_no_work = findings.iter().any(|finding| NO_WORK.contains(&finding.kind.as_str()));
    let mut groups: Vec<(Cause<'_>, Vec<(usize, usize)>)> = Vec::new();
    for (position, finding) in findings.iter().enumerate() {
        let (cause, rank) = cause(finding, is_no_work).unwrap_or((Cause::Own(position), 0));
        match groups.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, members)) => members.push((rank, position)),
            None => groups.push((cause, vec![(rank, position)])),
        }
    }
    let problem = |mut members: Vec<(usize, usize)>| {
        members.sort_unstable();
        Problem { findings: members.into_iter().map(|(_, position)| position).collect() }
    };
    groups.into_iter().map(|(_, members)| problem(members)).collect()
}

/// Returns what a finding may share with others, and its rank among them.
fn cause(finding: &Finding, is_no_work: bool) -> Option<(Cause<'_>, usize)> {
    let kind = finding.kind.as_str();
    if is_no_work && let Some(rank) = NO_WORK.iter().chain(&WAITING).position(|one| *one == kind) {
        return Some((Cause::NoWork, rank));
    }
    // A breaker is named `DESTINATION#HANDLER`.
    let about = finding.about.rsplit('#').next()?;
    FAMILIES.iter().enumerate().find_map(|(family, kinds)| {
        kinds.iter().position(|one| *one == kind).map(|rank| (Cause::Family(family, about), rank))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grouped(findings: &[(&'static str, &str)]) -> Vec<Vec<usize>> {
        let findings: Vec<_> = findings.iter().map(|(kind, about)| Finding::new(kind, about, "", "")).collect();
        problems(&findings).into_iter().map(|problem| problem.findings).collect()
    }

    #[test]
    fn the_failures_of_one_handler_are_one_problem_that_begins_with_its_cause() {
        let findings = [
            ("job.dead", "billing"),
            ("job.dead", "mail"),
            ("destination.open", "https://app.example#billing"),
            ("job.held", "billing"),
            ("job.retrying", "billing"),
            ("source.silent", "billing"),
        ];
        assert_eq!(grouped(&findings), [vec![2, 4, 0], vec![1], vec![3], vec![5]]);
    }

    #[test]
    fn without_a_worker_the_waiting_of_all_handlers_is_one_problem() {
        let waiting = [("queue.old", "billing"), ("handler.unserved", "mail"), ("job.dead", "mail")];
        assert_eq!(grouped(&waiting), [vec![0], vec![1, 2]]);
        assert_eq!(grouped(&[&waiting[..], &[("workers.none", "workers")]].concat()), [vec![3, 1, 0], vec![2]]);
    }
}
