//! Runs histories from consecutive seeds, and shrinks those that fail.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::fault::Fault;
use crate::history::{History, Tally};
use crate::{patience, setting};

/// The patience of a run while shrinking. A slow machine may then fail a candidate wrongly, so the result is run again
/// with full patience.
const HASTE: Duration = Duration::from_secs(5);

pub(crate) fn run() {
    let seconds: Option<u64> = setting("SECONDS");
    let first: u64 = setting("SEED").unwrap_or(1);
    let histories: u64 =
        setting("HISTORIES").unwrap_or(if seconds.is_some() { u64::MAX } else { 1 });
    let steps: usize = setting("STEPS").unwrap_or(if seconds.is_some() { 30 } else { 8 });
    let most: usize = setting("FAILURES").unwrap_or(1);
    let without: String = setting("WITHOUT").unwrap_or_default();
    let without: Vec<&str> = without.split(',').collect();

    let (began, drawn) = (Instant::now(), AtomicU64::new(0));
    let (tally, kinds, reports) = (
        Mutex::new(Tally::new()),
        Mutex::new(BTreeSet::new()),
        Mutex::new(Vec::new()),
    );
    let search = || {
        while kinds.lock().unwrap().len() < most
            && seconds.is_none_or(|limit| began.elapsed().as_secs() < limit)
        {
            let number = drawn.fetch_add(1, Ordering::Relaxed);
            if number >= histories {
                break;
            }
            let seed = first.wrapping_add(number);
            let mut history = History::draw(seed, steps, &without);
            let ran = history.run(patience());
            for (effect, count) in ran.tally.into_iter().chain([("histories", 1)]) {
                *tally.lock().unwrap().entry(effect).or_default() += count;
            }
            let Some((at, fault)) = ran.fault else {
                continue;
            };
            history.0.truncate(at + 1);
            eprintln!("seed {seed} fails: {fault}\n  {history}");
            if kinds.lock().unwrap().insert(fault.kind) {
                let (history, fault) = shrunk(history, fault);
                let report =
                    format!("seed {seed}: {fault}\n  HOOKGATE_OPERATIONS_HISTORY='{history}'");
                eprintln!("shrunk {report}");
                reports.lock().unwrap().push(report);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..setting("THREADS").unwrap_or(2_usize) {
            scope.spawn(search);
        }
    });
    eprintln!(
        "in {:.0?} from seed {first}: {:?}",
        began.elapsed(),
        tally.lock().unwrap()
    );
    let reports = reports.into_inner().unwrap();
    assert!(reports.is_empty(), "{}", reports.join("\n"));
}

/// Returns a shorter history with the same kind of fault, or the given one if the shorter one does not fail again.
fn shrunk(history: History, fault: Fault) -> (History, Fault) {
    let fails = |history: &History, patience| {
        history
            .run(patience)
            .fault
            .filter(|(_, found)| found.kind == fault.kind)
    };
    let short = shrink(history.clone(), |candidate| {
        fails(candidate, HASTE.min(patience())).map(|(at, _)| at)
    });
    match fails(&short, patience()) {
        Some((_, fault)) => (short, fault),
        None => (history, fault),
    }
}

/// Removes ever shorter runs of steps, then gives steps their simplest arguments. `fails` returns the failing step.
fn shrink(mut best: History, fails: impl Fn(&History) -> Option<usize>) -> History {
    let try_out = |best: &mut History, mut candidate: History| {
        let Some(at) = fails(&candidate) else {
            return false;
        };
        candidate.0.truncate(at + 1);
        *best = candidate;
        true
    };
    let mut run = best.0.len().div_ceil(2).max(1);
    loop {
        let (mut from, before) = (0, best.0.len());
        while from < best.0.len() {
            let mut candidate = best.clone();
            candidate.0.drain(from..best.0.len().min(from + run));
            if !try_out(&mut best, candidate) {
                from += run;
            }
        }
        if run == 1 && best.0.len() == before {
            break;
        }
        run = run.div_ceil(2);
    }
    for (at, step) in best.0.clone().into_iter().enumerate() {
        for (argument, values) in step.action.arguments.iter().enumerate() {
            let mut candidate = best.clone();
            if at < best.0.len() && step.values[argument] != values[0] {
                candidate.0[at].values[argument] = values[0];
                try_out(&mut best, candidate);
            }
        }
    }
    best
}

#[test]
fn shrinking_leaves_only_the_steps_and_values_that_a_fault_needs() {
    let history = History::parse(
        "send cus_2; refuse cus_10 acct_10; batch; pause; text; age 40d; erase cus_2; send; dump",
    );
    let fails = |history: &History| {
        let refused = history
            .0
            .iter()
            .position(|step| step.action.name == "refuse" && step.values[0] == "cus_10")?;
        history
            .0
            .iter()
            .rposition(|step| step.action.name == "erase")
            .filter(|erased| *erased > refused)
    };
    assert_eq!(
        shrink(history, fails).to_string(),
        History::parse("refuse cus_10; erase").to_string()
    );
}
