//! The texts that describe a bulk replay's plan and result. Each note is empty if it does not apply, and otherwise begins
//! with its separator.

use hookgate_base::counted;
use hookgate_operations::bulk::BulkState;
use hookgate_operations::bulk_replay::api::{
    BulkReplay, BulkReplayRequest, LaterEvents, OutcomeCounts, ReplayOutcome, ReplayPlan,
};
use uuid::Uuid;

use crate::Table;
use crate::format::text;

pub(super) fn plan_table(plan: &ReplayPlan) -> Table {
    let mut table = Table::new(["HANDLER", "STATE", "DELIVERIES", "ACTION"]);
    for part in &plan.handlers {
        let action = if part.replayed { "replay" } else { "skip" };
        let reason = if part.excluded {
            " (condition does not match)"
        } else if part.unguarded {
            " (guards expired)"
        } else {
            ""
        };
        table.row([
            text(&part.handler),
            text(&part.state),
            text(&part.deliveries),
            format!("{action}{reason}"),
        ]);
    }
    table
}

/// Says what a replay would do, how to start it, and what it would skip.
pub(super) fn plan_summary(request: &BulkReplayRequest, plan: &ReplayPlan) -> String {
    let mut summary = planned_work(plan);
    summary += excluded_note(plan);
    summary += renamed_note(plan);
    summary += &unguarded_note(request, plan.unguarded);
    summary += &uncertain_note(request, plan.uncertain, &plan.uncertain_ids);
    summary += &later_events_note(request, &plan.later_events);
    summary
}

/// Says what a replay has done, and what it has skipped. The `plan` adds details about the skipped jobs.
pub(super) fn result_summary(
    request: &BulkReplayRequest,
    replay: &BulkReplay,
    plan: Option<&ReplayPlan>,
) -> String {
    let mut summary = completed_work(replay);
    let mut uncertain_ids: &[Uuid] = &[];
    if let Some(plan) = plan {
        summary += excluded_note(plan);
        summary += renamed_note(plan);
        uncertain_ids = &plan.uncertain_ids;
    }
    summary += &unguarded_note(request, replay.unguarded);
    summary += &uncertain_note(request, replay.uncertain, uncertain_ids);
    summary
}

/// Says how many deliveries had each outcome, with the command that lists them.
pub(super) fn outcome_lines(replay: i64, counts: &OutcomeCounts) -> Vec<String> {
    let outcomes = [
        (ReplayOutcome::Succeeded, "Succeeded", counts.succeeded),
        (ReplayOutcome::Failed, "Failed again", counts.failed),
        (ReplayOutcome::Waiting, "Still waiting", counts.waiting),
        (ReplayOutcome::Unhandled, "Unhandled", counts.unhandled),
    ];
    outcomes
        .into_iter()
        .filter(|(.., count)| *count > 0)
        .map(|(outcome, label, count)| {
            format!(
                "{label}: {count}. See `hookgate deliveries list --replay {replay} --replay-outcome {outcome}`."
            )
        })
        .collect()
}

fn planned_work(plan: &ReplayPlan) -> String {
    if plan.deliveries == 0 {
        return "There is nothing to replay.".to_owned();
    }

    format!(
        "\n{} from {} to {} would be replayed, in about {} s.",
        counted(plan.deliveries, "delivery", "deliveries"),
        text(&plan.oldest),
        text(&plan.newest),
        plan.seconds
    )
}

fn completed_work(replay: &BulkReplay) -> String {
    let mut sentences = format!(
        "Replay {} is {}: {}; {} created, {} requeued, {} rescheduled.",
        replay.id,
        text(&replay.state),
        counted(replay.replayed, "delivery", "deliveries"),
        counted(replay.queued, "job", "jobs"),
        counted(replay.redriven, "dead job", "dead jobs"),
        counted(replay.hastened, "waiting job", "waiting jobs")
    );
    if replay.state == BulkState::Done && replay.replayed != replay.expected {
        sentences += &format!(
            " The plan had {}, but some jobs have changed state since then, or have already run as an object's later event.",
            replay.expected
        );
    }
    sentences
}

fn excluded_note(plan: &ReplayPlan) -> &'static str {
    if plan.handlers.iter().any(|part| part.excluded) {
        " Events that do not match their handler's condition are skipped; use --run-filtered to include them."
    } else {
        ""
    }
}

fn renamed_note(plan: &ReplayPlan) -> &'static str {
    if plan.has_renamed() {
        " Events are skipped if they succeeded in a removed handler that may be this one's former name; use --force to \
         run them again, with new idempotency keys."
    } else {
        ""
    }
}

/// Warns that a replay which has run without its later events may have left objects in an old state.
pub(super) fn old_state_warning(replay: i64, later: &LaterEvents) -> String {
    format!(
        "This may leave {} in an old state, because the handler had already processed {}. To run them all in order, \
         start with `hookgate replay --replay {replay} --force --run-later-events --plan`.",
        counted(later.objects, "object", "objects"),
        counted(later.events, "later event", "later events")
    )
}

/// Says what happens to the objects whose later events have already run.
fn later_events_note(request: &BulkReplayRequest, later: &LaterEvents) -> String {
    let mut note = String::new();
    if later.latest_objects > 0 {
        note += &format!(
            "\nThe newest event of {} runs again after the older ones, because the handler has order = \"latest\".",
            counted(later.latest_objects, "object", "objects")
        );
    }

    if later.objects > 0 {
        let events = counted(later.events, "later event", "later events");
        let objects = counted(later.objects, "object", "objects");
        note += &if request.run_later_events {
            format!(
                "\nAfterwards, {events} of {objects} will run again. This can repeat side effects."
            )
        } else {
            format!(
                "\nThis replay may leave {objects} in an old state, because the handler has already processed {events}. \
                 To run later events again afterwards, add --run-later-events."
            )
        };
    }

    if later.unchecked > 0 {
        note += &format!(
            "\n{} could not be checked for later events. To check all, narrow the time range.",
            counted(later.unchecked, "delivery", "deliveries")
        );
    }
    note
}

/// Warns of restored deliveries whose guards have expired.
fn unguarded_note(request: &BulkReplayRequest, deliveries: i64) -> String {
    if deliveries == 0 {
        return String::new();
    }

    let mut note = format!(
        " The idempotency guards of {} have expired, so handlers may repeat side effects.",
        counted(deliveries, "restored delivery", "restored deliveries")
    );
    if !request.force {
        note += " Use --force to replay them. Add --state dead to skip finished jobs.";
    }
    note
}

/// Warns of deliveries with a dead job that may have taken effect. `ids` lists the first of them.
fn uncertain_note(request: &BulkReplayRequest, deliveries: i64, ids: &[Uuid]) -> String {
    if deliveries == 0 {
        return String::new();
    }

    let consequence = if request.run_uncertain {
        "Running these jobs again can repeat their side effects."
    } else {
        "These jobs are skipped. Check each with `hookgate deliveries show ID`, and run it with `hookgate replay \
         ID`, or all with --run-uncertain."
    };
    let mut note = format!(
        "\n{} a dead job that may have taken effect (its last run was interrupted, ended its own transaction, or was \
         made by an earlier release that did not record how the program ended). {consequence}",
        counted(deliveries, "delivery has", "deliveries have")
    );

    for id in ids {
        note += &format!("\n  {id}");
    }
    if !ids.is_empty() && deliveries > ids.len() as i64 {
        note += "\n  and more";
    }
    note
}
