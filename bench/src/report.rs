//! Prints the results: one line per run, then the ratio with its spread, then the cost of a delivery.

use std::time::Duration;

use crate::ingest::{Options, RunResult};
use crate::postgres::Postgres;
use crate::{BoxError, processor};

/// Prints the report's header, which describes the machine, the disk, the Postgres server and the method.
pub(crate) async fn head(options: &Options, postgres: &Postgres) -> Result<(), BoxError> {
    let version: String = sqlx::query_scalar("show server_version")
        .fetch_one(&postgres.pool)
        .await?;
    let load = processor::load_average();
    println!(
        "machine     {}, load average {load:.2}",
        processor::machine()
    );
    println!(
        "Postgres    {version}, fsync on, synchronous_commit on; fdatasync {}",
        postgres.fdatasync().await?
    );
    println!(
        "scenario    ingest of {} payloads, {}: hookgate and pgbench in turn, {} × {} s each, tables emptied and a checkpoint before every run",
        options.payloads.name(),
        if options.lanes {
            "one lane per ordering key"
        } else {
            "unordered jobs"
        },
        options.repeats,
        options.seconds,
    );
    Ok(())
}

/// Prints the results of one round.
pub(crate) fn pair(connections: usize, repeat: usize, ours: &RunResult, theirs: &RunResult) {
    for (name, leg) in [("hookgate", ours), ("pgbench", theirs)] {
        println!(
            "{connections:>4} conn #{repeat} {name:<9}{:>8.0}/s   p50 {:>6.1} ms   p99 {:>6.1} ms   {} stored",
            leg.rate(),
            millis(leg.p50),
            millis(leg.p99),
            leg.cost.deliveries,
        );
    }
}

/// Prints the summary of all rounds.
pub(crate) fn summary(connections: usize, ours: &[RunResult], theirs: &[RunResult]) {
    let ratios: Vec<f64> = ours
        .iter()
        .zip(theirs)
        .map(|(a, b)| a.rate() / b.rate())
        .collect();
    println!("{connections:>4} conn    ratio    {}", spread(ratios, 2));
    println!(
        "{:<24}{:>28}{:>28}",
        "median (min–max)", "hookgate", "pgbench"
    );
    let row = |what: &str, digits: usize, of: &dyn Fn(&RunResult) -> f64| {
        let (a, b) = (
            ours.iter().map(of).collect(),
            theirs.iter().map(of).collect(),
        );
        println!(
            "{what:<24}{:>28}{:>28}",
            spread(a, digits),
            spread(b, digits)
        );
    };
    row("durable deliveries/s", 0, &RunResult::rate);
    row("p50 ms", 1, &|leg| millis(leg.p50));
    row("p99 ms", 1, &|leg| millis(leg.p99));
    row("WAL bytes/delivery", 0, &|leg| leg.cost.wal_bytes);
    row("page images/delivery", 3, &|leg| leg.cost.wal_page_images);
    row("tuples/delivery", 2, &|leg| leg.cost.tuples);
    row("index entries/delivery", 2, &|leg| leg.cost.index_entries);
    row("commits/delivery", 3, &|leg| leg.cost.commits);
    row("body lz4 ratio", 2, &|leg| leg.cost.compression);
    row("CPU µs/delivery", 0, &|leg| {
        micros_each(leg.used.total(), leg)
    });
    row("  Postgres", 0, &|leg| micros_each(leg.used.postgres, leg));
    row("  gateway", 0, &|leg| micros_each(leg.used.gateway, leg));
    row("  senders or pgbench", 0, &|leg| {
        micros_each(leg.used.clients, leg)
    });
    row("deliveries/batch", 1, &|leg| leg.recorded.batch);
    row("record ms", 1, &|leg| millis(leg.recorded.record));
}

fn spread(mut values: Vec<f64>, digits: usize) -> String {
    values.sort_by(f64::total_cmp);
    let (Some(least), Some(most)) = (values.first(), values.last()) else {
        return String::new();
    };
    format!(
        "{:.digits$} ({least:.digits$}–{most:.digits$})",
        median(&values)
    )
}

fn median(sorted: &[f64]) -> f64 {
    let half = sorted.len() / 2;
    if sorted.len() % 2 == 1 {
        sorted[half]
    } else {
        f64::midpoint(sorted[half - 1], sorted[half])
    }
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn micros_each(duration: Duration, leg: &RunResult) -> f64 {
    duration.as_secs_f64() * 1e6 / leg.cost.deliveries.max(1) as f64
}
