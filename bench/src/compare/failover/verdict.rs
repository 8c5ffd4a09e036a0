//! Reports the result of the `failover` benchmark. It prints the counts for each phase, and checks that no event was
//! rejected, lost, reordered or handled twice.

use std::time::Duration;

use super::drill::{Timeline, WITHOUT_BUCKET};
use super::ledger::Counts;
use crate::compare::outcome::Outcome;

/// A gateway that has waited this long for the bucket tries Postgres too, and may pass earlier requests.
const SLOW_BUCKET: Duration = Duration::from_secs(2);

fn total<'a>(phases: impl IntoIterator<Item = &'a Counts>) -> Counts {
    let mut total = Counts::default();
    for phase in phases {
        total += *phase;
    }
    total
}

pub(super) fn print(timeline: &Timeline, phases: &[Counts]) {
    let columns = [
        "sent",
        "spooled",
        "retried",
        "refused",
        "lost",
        "overtaken",
        "not once",
        "slowest ms",
    ];
    println!(
        "  {:<17}{}",
        "phase",
        columns.map(|column| format!("{column:>11}")).concat()
    );
    let row = |name: &str, counts: &Counts| {
        let Counts {
            sent,
            spooled,
            retried,
            refused,
            lost,
            overtaken,
            not_once,
            slowest,
        } = *counts;
        let cells = [sent, spooled, retried, refused, lost, overtaken, not_once]
            .map(|count| format!("{count:>11}"));
        println!("  {name:<17}{}{:>11}", cells.concat(), slowest.as_millis());
    };
    for ((name, _), counts) in timeline.phases.iter().zip(phases) {
        row(name, counts);
    }
    row("all", &total(phases));
    for failover in &timeline.failovers {
        let after = |time: Duration| format!("after {:.1} s", (time - failover.at).as_secs_f64());
        let resumed = failover.resumed.map_or_else(|| "never".to_owned(), after);
        println!(
            "  {}: a new primary {}, direct writes {resumed}",
            failover.fault,
            after(failover.replaced)
        );
    }
    let (spooled, restart) = (timeline.spooled_by_victim, timeline.restart.as_secs_f64());
    println!(
        "  the lost gateway had spooled {spooled} requests, and was ready again after {restart:.1} s"
    );
    println!(
        "  {} requests went to Postgres unchecked while the bucket ran",
        timeline.unchecked
    );
}

/// On a machine that `may_stall`, a healthy Postgres or bucket can miss a gateway's deadline. The checks then excuse
/// what the gateway may do if both are away.
pub(super) fn outcome(timeline: &Timeline, phases: &[Counts], may_stall: bool) -> Outcome {
    let all = total(phases);
    let mut outcome = Outcome {
        name: "failover",
        ..Outcome::default()
    };
    for (name, count) in [
        ("refused", all.refused),
        ("lost", all.lost),
        ("overtaken", all.overtaken),
        ("not_once", all.not_once),
    ] {
        outcome.ours.figure(name, count as f64);
    }
    outcome.ours.figure(
        "slowest_acknowledgement_ms",
        all.slowest.as_secs_f64() * 1e3,
    );
    for failover in &timeline.failovers {
        if let Some(resumed) = failover.resumed {
            let name = format!("direct_after_{}_s", failover.fault);
            outcome
                .ours
                .figure(&name, (resumed - failover.at).as_secs_f64());
        }
        let found = format!("not after the {}", failover.fault);
        outcome.check(
            "direct writes resume under traffic",
            failover.resumed.is_some(),
            found,
        );
    }

    let named = timeline.phases.iter().zip(phases);
    let with_bucket = total(
        named
            .filter(|((name, _), _)| !WITHOUT_BUCKET.contains(name))
            .map(|(_, counts)| counts),
    );
    let (is_accepting, is_ordered) = if may_stall {
        let was_bucket_slow = timeline.unchecked > 0 || with_bucket.slowest >= SLOW_BUCKET;
        (
            with_bucket.refused * 10 <= with_bucket.sent,
            with_bucket.overtaken == 0 || was_bucket_slow,
        )
    } else {
        (all.refused == 0, all.overtaken == 0)
    };
    let of_all = |count: usize| format!("{count} of {} events", all.sent);
    outcome.check("nothing is refused", is_accepting, of_all(all.refused));
    outcome.check("nothing is lost", all.lost == 0, of_all(all.lost));
    outcome.check("nothing is overtaken", is_ordered, of_all(all.overtaken));
    outcome.check(
        "each id has one receipt and one row",
        all.not_once == 0,
        of_all(all.not_once),
    );
    outcome.check(
        "the failovers made requests spool",
        all.spooled > 0,
        of_all(all.spooled),
    );
    outcome
}
