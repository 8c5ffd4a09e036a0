//! Formats the state of repair for the terminal: whether a source has received all of its provider's events, and the
//! progress and result of a repair.

use chrono::{DateTime, Utc};
use hookgate_admin::repair::api::Repair;
use hookgate_base::counted;
use hookgate_repair::report::Completeness;
use hookgate_repair::state::{PassState, ProblemKind};
use hookgate_store::sql::search::Stamp;

use crate::format::text;

/// A time to the minute, with its date unless that is today's.
fn minute(Stamp(time): Stamp, now: DateTime<Utc>) -> String {
    time.format(if time.date_naive() == now.date_naive() {
        "%H:%M UTC"
    } else {
        "%Y-%m-%d %H:%M UTC"
    })
    .to_string()
}

/// A time as `--since` takes it.
pub(super) fn second(time: impl Into<Option<Stamp>>) -> String {
    time.into()
        .map(|time| time.0.format("%Y-%m-%dT%H:%M:%SZ").to_string())
        .unwrap_or_default()
}

/// One phrase, such as `complete up to 12:04 UTC, 3 recovered`.
pub(crate) fn summary(state: &Completeness, now: DateTime<Utc>) -> String {
    let mut said = match state.complete_up_to {
        Some(time) if state.edited => {
            format!("complete up to {} (webhook was edited)", minute(time, now))
        }
        Some(time) => format!("complete up to {}", minute(time, now)),
        None => "not compared yet".to_owned(),
    };
    let lost = state.gaps.iter().filter(|gap| !gap.in_doubt).count();
    if lost > 0 {
        let joint = if state.complete_up_to.is_some() {
            " except for"
        } else {
            ","
        };
        said += &format!("{joint} {}", counted(lost, "gap", "gaps"));
    }

    said += &format!(", {} recovered", state.recovered);
    if state.missing > 0 {
        said += &format!(", {} missing", state.missing);
    }

    let in_doubt: i64 = state
        .gaps
        .iter()
        .filter(|gap| gap.in_doubt)
        .filter_map(|gap| gap.events)
        .sum();
    if in_doubt > 0 {
        said += &format!(", {in_doubt} in doubt");
    }
    if state
        .problems
        .iter()
        .any(|problem| problem.kind != ProblemKind::Remark)
    {
        said += ", the endpoint has a problem";
    }
    if state.failure.is_some() {
        said += ", reconciliation fails";
    }

    said
}

/// What is wrong, as a label and a phrase for each thing.
pub(crate) fn faults(state: &Completeness) -> Vec<(&'static str, String)> {
    let failure = state.failure.iter().map(|why| {
        (
            "failing",
            format!("since {}: {why}", second(state.failing_since)),
        )
    });
    let missing = state
        .missing_because
        .iter()
        .map(|why| ("missing", why.clone()));
    let problems = state
        .problems
        .iter()
        .map(|one| ("problem", format!("{}: {}", one.text, one.advice)));
    let gaps = state
        .gaps
        .iter()
        .map(|gap| ("gap", format!("{}: {}", gap.id, gap.text())));
    failure
        .chain(missing)
        .chain(problems)
        .chain(gaps)
        .map(|(label, phrase)| (label, text(&phrase)))
        .collect()
}

/// The lines of `sources show`.
pub(crate) fn details(state: &Completeness, now: DateTime<Utc>) -> Vec<String> {
    let mut lines = vec![("repair", summary(state, now))];
    let times = |last| {
        (
            "compared",
            format!("{}, next at {}", second(last), second(state.next_at)),
        )
    };
    lines.extend(state.compared_at.map(times));
    lines.extend(state.endpoints.iter().map(|id| ("endpoint", text(id))));
    for one in &state.history {
        let types = if one.events.len() > 3 {
            counted(one.events.len(), "type", "types")
        } else {
            one.events.join(" ")
        };
        let types = if one.enabled {
            format!("takes {types}")
        } else {
            "sends nothing".to_owned()
        };
        let seen = format!(
            "{} from {} to {}: {types}, leads to {}",
            one.endpoint,
            second(one.since),
            second(one.until),
            one.led_to
        );
        lines.push(("seen", text(&seen)));
    }

    let unseen = "a webhook that existed only between two comparisons, or an undone edit that the provider does not date";
    lines.extend((!state.history.is_empty()).then(|| ("can't see", unseen.to_owned())));
    lines
        .into_iter()
        .chain(faults(state))
        .map(|(label, phrase)| format!("{label:<10} {phrase}"))
        .collect()
}

/// How far an unfinished repair has come.
pub(super) fn progress(repair: &Repair) -> String {
    match repair.state {
        PassState::Waiting => "waiting for a gateway".to_owned(),
        _ if repair.plan => format!("{} listed, {} missing", repair.listed, repair.missing),
        _ => format!(
            "{} listed, {} missing, {} recovered",
            repair.listed, repair.missing, repair.recovered
        ),
    }
}

/// Why a source's repair does not get on at the moment.
pub(super) fn delay(state: &Completeness) -> Option<String> {
    match (state.quiet_until, &state.failure) {
        (Some(until), _) => Some(format!(
            "The provider's rate limit allows no request before {}.",
            second(until)
        )),
        // Asking sets the count to 0, so a failure from before is left out.
        (None, Some(failure)) if state.failures > 0 => Some(format!(
            "It is tried again after a failure: {}",
            text(failure)
        )),
        (None, _) => None,
    }
}

/// What a repair has compared and found, and what became of that.
pub(super) fn result(repair: &Repair) -> Vec<String> {
    let Repair {
        id,
        source,
        state,
        listed,
        missing,
        ..
    } = repair;
    let cut = repair.cut.as_ref().map(text);
    let mut lines = Vec::new();
    if let Some(gap) = repair.gap {
        lines.push(format!(
            "Gap {gap} of {} has {}.",
            text(source),
            counted(missing, "event", "events")
        ));
    } else if repair.since.is_some() {
        let verb = if *state == PassState::Done {
            "Compared"
        } else {
            "Began to compare"
        };
        let since = second(repair.since);
        let until = second(repair.until);
        let source = text(source);
        let events = counted(listed, "event", "events");
        let lacking = if *missing == 0 {
            "none".to_owned()
        } else {
            missing.to_string()
        };
        lines.push(format!(
            "{verb} {source} from {since} to {until}: {events} listed, {lacking} missing."
        ));
        lines.extend(cut.map(|why| format!("It begins later than you asked, because {why}.")));
    } else if *state == PassState::Done {
        lines.push(format!(
            "Nothing was compared, because {}.",
            cut.as_deref().unwrap_or("the time is empty")
        ));
    }
    if *missing > 0 {
        lines.push(outcome(repair));
    }

    lines.extend(match state {
        PassState::Done | PassState::Failed => None,
        PassState::Cancelled if !repair.plan && repair.still_missing > 0 => Some(format!(
            "Reconciliation {id} is cancelled. The events that it has found are still recovered."
        )),
        state => Some(format!("Reconciliation {id} is {}.", text(state))),
    });
    lines
}

fn outcome(repair: &Repair) -> String {
    let Repair {
        missing,
        recovered,
        still_missing,
        lost,
        in_doubt,
        ..
    } = *repair;
    if repair.plan && in_doubt > 0 {
        return format!(
            "This was a plan. Without --plan, it recovers {} and puts {in_doubt} in a gap.",
            missing - in_doubt
        );
    }
    if repair.plan {
        return "This was a plan, so nothing is recovered. For that, run it without --plan."
            .to_owned();
    }

    let others = [
        (still_missing, "still missing and tried again"),
        (lost, "lost"),
        (in_doubt, "in doubt"),
        (
            missing - recovered - still_missing - lost - in_doubt,
            "skipped",
        ),
    ];
    let others = others
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!(", {count} {what}"));
    let why = repair
        .problem
        .as_ref()
        .map(|why| format!(": {}", text(why)))
        .unwrap_or_default();
    format!("{recovered} recovered{}{why}.", others.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_repair::report::Gap;

    #[test]
    fn repair_summary_includes_gaps_missing_events_and_failures() {
        let now: DateTime<Utc> = "2026-01-31T12:30:00Z".parse().unwrap();
        let at = Stamp("2026-01-31T12:04:59Z".parse().unwrap());
        assert_eq!(
            summary(&Completeness::default(), now),
            "not compared yet, 0 recovered"
        );
        let well = Completeness {
            complete_up_to: Some(at),
            recovered: 3,
            ..Completeness::default()
        };
        assert_eq!(summary(&well, now), "complete up to 12:04 UTC, 3 recovered");
        assert!(
            summary(
                &Completeness {
                    edited: true,
                    ..well.clone()
                },
                now
            )
            .contains("UTC (webhook was edited)")
        );
        let gap = Gap {
            id: 1,
            since: at,
            until: at,
            reason: "gone".into(),
            events: None,
            found_at: at,
            in_doubt: false,
        };
        let ill = Completeness {
            gaps: vec![gap],
            missing: 2,
            failure: Some("503".into()),
            ..well
        };
        assert_eq!(
            summary(&ill, now + chrono::Days::new(1)),
            "complete up to 2026-01-31 12:04 UTC except for 1 gap, 3 recovered, 2 missing, reconciliation fails"
        );
    }
}
