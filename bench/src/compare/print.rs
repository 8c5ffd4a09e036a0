//! Prints results: a short table, or rows for docs/BENCHMARKS.md.

use super::outcome::{Outcome, Side, Spread};

/// Prints one scenario when it is finished.
pub(crate) fn text(outcome: &Outcome) {
    println!(
        "{:<17}{:<12}{}",
        outcome.name,
        "hookgate",
        side(&outcome.ours)
    );
    for (name, peer) in &outcome.peers {
        let ratio = outcome
            .ratios
            .get(name)
            .map(|ratio| format!("   ratio {}", spread(ratio, 2)));
        println!(
            "{:<17}{name:<12}{}{}",
            "",
            side(peer),
            ratio.unwrap_or_default()
        );
    }
    for (name, variant) in &outcome.variants {
        println!("{:<17}{name:<12}{}", "", side(variant));
    }
    for (name, quotient) in &outcome.quotients {
        println!(
            "{:<29}{}   ratio {}",
            "",
            name.replace('_', " "),
            spread(quotient, 2)
        );
    }
    if let Some(disturbance) = &outcome.disturbance {
        println!("{:<17}{disturbance}", "");
    }
    for check in outcome.checks.iter().filter(|check| !check.ok) {
        println!("{:<17}FAILED      {}: {}", "", check.name, check.found);
    }
}

/// Prints a Markdown table of all scenarios.
pub(crate) fn markdown(machine: &str, outcomes: &[Outcome]) {
    println!(
        "\n{machine}\n\n| scenario | hookgate | compared with | ratio |\n| --- | ---: | ---: | ---: |"
    );
    for outcome in outcomes {
        let failed = if outcome.checks.iter().all(|check| check.ok) {
            ""
        } else {
            " (a check failed)"
        };
        let disturbed = if outcome.disturbance.is_some_and(|it| !it.valid) {
            " (NOT VALID)"
        } else {
            ""
        };
        let mut first = format!(
            "`{}`{failed}{disturbed} | {}",
            outcome.name,
            side(&outcome.ours)
        );
        if outcome.peers.is_empty() {
            println!("| {first} | | |");
        }
        for (name, peer) in &outcome.peers {
            let ratio = outcome
                .ratios
                .get(name)
                .map(|ratio| spread(ratio, 2))
                .unwrap_or_default();
            println!("| {first} | {name}: {} | {ratio} |", side(peer));
            " | ".clone_into(&mut first);
        }
    }
}

fn side(side: &Side) -> String {
    if let Some(reason) = &side.skipped {
        return format!("skipped: {reason}");
    }
    let rate = side
        .spread
        .map(|rate| format!("{} {}", spread(&rate, 0), side.unit));
    let figures = side
        .figures
        .iter()
        .map(|(name, figure)| format!("{} {figure:.1}", name.replace('_', " ")));
    rate.into_iter()
        .chain(figures)
        .collect::<Vec<_>>()
        .join(", ")
}

fn spread(spread: &Spread, digits: usize) -> String {
    let Spread { median, min, max } = spread;
    format!("{median:.digits$} ({min:.digits$}–{max:.digits$})")
}
