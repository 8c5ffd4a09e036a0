//! Findings about events that never arrived, and about the endpoints at the providers.

use chrono::TimeDelta;
use hookgate_base::counted;
use hookgate_config::findings::{FindingKind, kinds};
use hookgate_repair::report::{self, Completeness, Which};
use hookgate_repair::state::ProblemKind;
use hookgate_store::sql::search::Stamp;
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;

/// For this long, a failure or a missing event may pass by itself, and causes no alert.
const GRACE_PERIOD: TimeDelta = TimeDelta::minutes(5);
/// So many failures in a row cause an alert sooner.
const FAILURE_THRESHOLD: i32 = 3;
/// How long it is mentioned that events had to be recovered.
const RECENT: TimeDelta = TimeDelta::hours(1);

static ENDPOINT_KINDS: [(ProblemKind, &FindingKind); 5] = [
    (ProblemKind::Gone, &kinds::ENDPOINT_GONE),
    (ProblemKind::Disabled, &kinds::ENDPOINT_DISABLED),
    (ProblemKind::Elsewhere, &kinds::ENDPOINT_ELSEWHERE),
    (ProblemKind::LacksEvents, &kinds::ENDPOINT_LACKS_EVENTS),
    (ProblemKind::Remark, &kinds::ENDPOINT_REMARK),
];

pub(super) async fn repair(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    Ok(report::read(conn, Which::Remarkable)
        .await?
        .iter()
        .flat_map(findings)
        .collect())
}

fn findings(state: &Completeness) -> Vec<Finding> {
    let own = [missing, gaps, failing, overdue, recovered]
        .into_iter()
        .filter_map(|find| find(state));
    own.chain(
        ENDPOINT_KINDS
            .iter()
            .filter_map(|(problem, kind)| endpoint(state, problem, kind)),
    )
    .collect()
}

fn is_older(state: &Completeness, time: Option<Stamp>, age: TimeDelta) -> bool {
    time.is_some_and(|time| state.now - time.0 >= age)
}

fn missing(state: &Completeness) -> Option<Finding> {
    let Completeness {
        source,
        missing,
        missing_since: since,
        missing_because: why,
        ..
    } = state;
    since.as_ref()?;
    let events = counted(missing, "event", "events");
    let outlook = why
        .as_ref()
        .map_or(", and recovery is in progress".to_owned(), |why| {
            format!(": {why}")
        });
    let summary = format!("{events} of source {source} never arrived{outlook}");
    let finding = Finding::new(&kinds::REPAIR_MISSING, source, summary);
    let finding = finding
        .count(*missing)
        .detail(json!({ "events": missing, "since": since, "reason": why }));
    Some(if why.is_some() || is_older(state, *since, GRACE_PERIOD) {
        finding
    } else {
        finding.notice()
    })
}

fn gaps(Completeness { source, gaps, .. }: &Completeness) -> Option<Finding> {
    let newest = gaps.iter().max_by_key(|gap| gap.id)?;
    let summary = match gaps.len() {
        1 => format!(
            "Source {source} has a gap that can't be recovered automatically: {}",
            newest.text()
        ),
        count => format!(
            "Source {source} has {count} gaps that can't be recovered automatically. In the newest, {}",
            newest.text()
        ),
    };
    let advice = newest.advice(source);
    Some(
        Finding::new(&kinds::REPAIR_GAP, source, summary)
            .advice(advice)
            .count(gaps.len() as i64)
            .detail(json!({ "gaps": gaps })),
    )
}

fn failing(state: &Completeness) -> Option<Finding> {
    let Completeness {
        source,
        failing_since: since,
        failures,
        ..
    } = state;
    let failure = state.failure.as_ref()?;
    let detail = json!({ "since": since, "reason": failure });
    // The key was given for reading objects, and need not allow more.
    if state.is_default {
        let summary = format!("Missed events of source {source} can't be recovered: {failure}");
        return Some(Finding::new(&kinds::REPAIR_UNAVAILABLE, source, summary).detail(detail));
    }

    let summary = format!("Reconciliation of source {source} is failing: {failure}");
    let finding = Finding::new(&kinds::REPAIR_FAILING, source, summary).detail(detail);
    Some(
        if *failures >= FAILURE_THRESHOLD || is_older(state, *since, GRACE_PERIOD) {
            finding
        } else {
            finding.notice()
        },
    )
}

fn overdue(state: &Completeness) -> Option<Finding> {
    let source = &state.source;
    let since = state.due_since?;
    let minutes = (state.now - since.0).num_minutes();
    let summary = format!("Reconciliation of source {source} is {minutes} minutes overdue");
    let finding =
        Finding::new(&kinds::REPAIR_OVERDUE, source, summary).detail(json!({ "since": since }));
    is_older(state, Some(since), GRACE_PERIOD).then_some(finding)
}

/// Nothing is lost, so this needs no attention. But it causes an event, because repair would otherwise hide a broken
/// address for good.
fn recovered(state: &Completeness) -> Option<Finding> {
    let source = &state.source;
    let at = state.missed_at?;
    let summary =
        format!("Webhooks of source {source} did not arrive, and were recovered in the last hour");
    let finding = Finding::new(&kinds::REPAIR_RECOVERED, source, summary);
    (!is_older(state, Some(at), RECENT))
        .then(|| finding.detail(json!({ "at": at, "recovered": state.recovered })))
}

fn endpoint(
    state: &Completeness,
    problem: &ProblemKind,
    kind: &'static FindingKind,
) -> Option<Finding> {
    let own: Vec<_> = state
        .problems
        .iter()
        .filter(|one| one.kind == *problem)
        .collect();
    let mut letters = own.first()?.advice.chars();
    let advice: String = letters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(letters)
        .collect();
    let advice = format!(
        "{advice}. Then run `hookgate repair {}` to check again",
        state.source
    );
    let texts: Vec<&str> = own.iter().map(|one| one.text.as_str()).collect();
    let summary = format!("Source {}: {}", state.source, texts.join("; "));
    let finding = Finding::new(kind, &state.source, summary)
        .advice(advice)
        .count(own.len() as i64);
    Some(finding.detail(json!({ "problems": texts })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_repair::state::EndpointProblem;

    fn ago(minutes: i64) -> Option<Stamp> {
        Some(Stamp(
            Completeness::default().now - TimeDelta::minutes(minutes),
        ))
    }

    /// Each finding's kind and severity, and whether it is an event.
    fn found(state: Completeness) -> Vec<String> {
        findings(&state)
            .iter()
            .map(|one| format!("{} {} {}", one.kind, one.severity, one.is_event))
            .collect()
    }

    #[test]
    fn transient_repair_problems_alert_only_if_they_persist() {
        let missing = |minutes| Completeness {
            missing: 2,
            missing_since: ago(minutes),
            ..Completeness::default()
        };
        assert_eq!(found(missing(4)), ["repair.missing notice false"]);
        assert_eq!(found(missing(5)), ["repair.missing error true"]);
        assert_eq!(
            found(Completeness {
                missing_because: Some("no".into()),
                ..missing(0)
            }),
            found(missing(5))
        );

        let failing = |failures, minutes| Completeness {
            failure: Some("503".into()),
            failing_since: ago(minutes),
            failures,
            ..Completeness::default()
        };
        assert_eq!(found(failing(2, 4)), ["repair.failing notice false"]);
        assert_eq!(found(failing(3, 0)), ["repair.failing error true"]);
        assert_eq!(found(failing(1, 5)), ["repair.failing error true"]);

        let due = |minutes| Completeness {
            due_since: ago(minutes),
            ..Completeness::default()
        };
        assert_eq!(found(due(4)), [""; 0]);
        assert_eq!(found(due(5)), ["repair.overdue warning true"]);
    }

    #[test]
    fn recovery_is_reported_as_info_for_one_hour() {
        let recovered = |minutes| Completeness {
            missed_at: ago(minutes),
            ..Completeness::default()
        };
        assert_eq!(found(recovered(59)), ["repair.recovered info true"]);
        assert_eq!(found(recovered(60)), [""; 0]);
    }

    #[test]
    fn two_endpoints_with_one_problem_are_one_finding() {
        let disabled = |text: &str| EndpointProblem {
            kind: ProblemKind::Disabled,
            text: text.into(),
            advice: "go".into(),
        };
        let state = Completeness {
            problems: vec![disabled("a"), disabled("b")],
            ..Completeness::default()
        };
        assert!(findings(&state)[0].summary.ends_with("a; b"));
        assert_eq!(found(state), ["endpoint.disabled error true"]);
    }
}
