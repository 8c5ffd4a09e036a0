//! Receives and handles events at the same time. Measures whether jobs pile up, and how long an event waits for its
//! handler.

use std::time::Duration;

use super::hookgate::{Drained, Hookgate, UNFINISHED};
use super::outcome::{Outcome, Side, Spread};
use super::race::check;
use super::testbed::Testbed;
use crate::feed::Feed;
use crate::ingest;
use crate::load::percentile;
use crate::{BoxError, cost};

/// Number of connections for measuring the highest ingest rate.
const CONNECTIONS: usize = 128;

/// A steady stream of events.
#[derive(Debug, Clone, Copy)]
struct Stream {
    /// The send rate, in events per second.
    rate: f64,
    length: Duration,
}

#[derive(Debug)]
struct FlowResult {
    drained: Drained,
    /// The number of jobs that were unfinished when the last event was acknowledged.
    backlog: i64,
    /// The time from sending each event to its acknowledgement, in microseconds and in ascending order.
    acked: Vec<u32>,
    /// The p99 of a usual second: to the handler's start, and to the acknowledgement.
    usual: [f64; 2],
}

/// Measures the ingest rate of a gateway that runs no jobs, and returns a `Stream` that sends events at half that rate.
/// A smoke run instead uses a fixed rate that every machine can reach.
async fn half_load(testbed: &Testbed<'_>) -> Result<Stream, BoxError> {
    if testbed.smoke {
        return Ok(Stream {
            rate: 50.0,
            length: Duration::from_secs(1),
        });
    }
    ingest::prepare(testbed.postgres, false, 3).await?;
    let max_rate = ingest::ingest(testbed.postgres, CONNECTIONS, 6)
        .await?
        .rate();
    // Autovacuum would work on these rows during the measurement.
    cost::reset(&testbed.postgres.pool).await?;
    Ok(Stream {
        rate: max_rate / 2.0,
        length: Duration::from_secs(20),
    })
}

/// Runs one gateway that receives events, with a handler that does nothing.
async fn flow(testbed: &Testbed<'_>, stream: Stream) -> Result<FlowResult, BoxError> {
    let events = (stream.rate * stream.length.as_secs_f64()).ceil() as usize;
    let gateway = Hookgate::idle_handler(events, 0);
    gateway.declare(testbed, "flow").await?;
    let pool = testbed.connect("flow").await?;
    let mut running = gateway
        .start(testbed, "flow", r#"["ingest", "worker"]"#)
        .await?;
    // Limit the number of connections, so that each sends at least about once a second. The gateway closes connections
    // that stay idle for too long.
    let all = Feed::new(events);
    let feed = Feed {
        rate: stream.rate,
        connections: (stream.rate as usize).clamp(1, all.connections),
        ..all
    };
    let mut acked = feed
        .timed(
            running
                .address
                .ok_or("the gateway has no ingest listener")?,
        )
        .await?;
    let backlog = sqlx::query_scalar(UNFINISHED).fetch_one(&pool).await?;
    let progress = running.progress(testbed).await?;
    let mut drained = gateway.drained(testbed, &pool, progress).await?;
    drained.books = running.books().await?;
    let usual = [&drained.books.waited, &acked].map(|times| usual_p99(times, stream.rate));
    drained.books.waited.sort_unstable();
    acked.sort_unstable();
    pool.close().await;
    testbed.remove("flow").await?;
    Ok(FlowResult {
        drained,
        backlog,
        acked,
        usual,
    })
}

/// The `both` scenario: the gateway receives events at half of its maximum ingest rate while it also runs their jobs.
pub(crate) async fn both(testbed: &Testbed<'_>, rounds: usize) -> Result<Outcome, BoxError> {
    let stream = half_load(testbed).await?;
    let mut outcome = Outcome {
        name: "both",
        ..Outcome::default()
    };
    let (mut rates, mut waited, mut max_backlog) = (Vec::new(), Vec::new(), 0);
    for _ in 0..rounds {
        let result = flow(testbed, stream).await?;
        check(&mut outcome, false, &result.drained);
        // Jobs for the latest events may still be running. So allow up to one second's worth of unfinished jobs.
        let found = format!(
            "{} jobs were unfinished after the last of {:.0} events a second",
            result.backlog, stream.rate
        );
        outcome.check(
            "no backlog builds up",
            result.backlog as f64 <= stream.rate,
            found,
        );
        rates.push(result.drained.rate());
        waited.extend(result.drained.books.waited);
        max_backlog = max_backlog.max(result.backlog);
    }
    waited.sort_unstable();
    outcome.ours = Side::rates("jobs/s", rates);
    outcome.ours.figure("taken_in_per_s", stream.rate);
    outcome.ours.figure("unfinished_at_end", max_backlog as f64);
    times(&mut outcome.ours, "", &waited);
    Ok(outcome)
}

/// The `latency` scenario: measures the time from sending an event to the start of its handler. It runs at five events
/// a second, and then at half of the maximum ingest rate, beside the time to the acknowledgement.
pub(crate) async fn latency(testbed: &Testbed<'_>, rounds: usize) -> Result<Outcome, BoxError> {
    let seconds = if testbed.smoke { 1 } else { 30 };
    let idle = Stream {
        rate: 5.0,
        length: Duration::from_secs(seconds),
    };
    let mut outcome = Outcome {
        name: "latency",
        ..Outcome::default()
    };
    let result = flow(testbed, idle).await?;
    check(&mut outcome, false, &result.drained);
    times(&mut outcome.ours, "idle_", &result.drained.books.waited);
    times(&mut outcome.ours, "idle_ack_", &result.acked);
    let [started, acked] =
        [&result.drained.books.waited, &result.acked].map(|times| f64::from(percentile(times, 50)));
    outcome
        .ours
        .figure("idle_after_ack_p50_ms", (started - acked) / 1e3);

    let stream = half_load(testbed).await?;
    let (mut waited, mut acked, mut quotients, mut usual) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        let result = flow(testbed, stream).await?;
        check(&mut outcome, false, &result.drained);
        quotients.push(p99(&result.drained.books.waited) / p99(&result.acked));
        usual.push(result.usual);
        waited.extend(result.drained.books.waited);
        acked.extend(result.acked);
    }
    for (name, mut micros) in [("half_load_", waited), ("half_load_ack_", acked)] {
        micros.sort_unstable();
        times(&mut outcome.ours, name, &micros);
    }
    outcome.ours.figure("half_load_per_s", stream.rate);
    outcome
        .quotients
        .insert("handler_to_ack_p99", Spread::new(quotients));
    let of_usual = |figure: fn(&[f64; 2]) -> f64| Spread::new(usual.iter().map(figure).collect());
    outcome.ours.figure(
        "half_load_usual_p99_ms",
        of_usual(|[handler, _]| handler / 1e3).median,
    );
    outcome.ours.figure(
        "half_load_ack_usual_p99_ms",
        of_usual(|[_, ack]| ack / 1e3).median,
    );
    outcome.quotients.insert(
        "handler_to_ack_usual_p99",
        of_usual(|[handler, ack]| handler / ack),
    );
    Ok(outcome)
}

/// The median of each second's p99. `times` are in the order of sending. One stall sets the p99 of a whole round for
/// handler and acknowledgement alike, and would make their quotient look good.
fn usual_p99(times: &[u32], rate: f64) -> f64 {
    let of_second = |second: &[u32]| {
        let mut sorted = second.to_vec();
        sorted.sort_unstable();
        p99(&sorted)
    };
    Spread::new(
        times
            .chunks((rate as usize).max(1))
            .map(of_second)
            .collect(),
    )
    .median
}

pub(crate) fn p99(sorted: &[u32]) -> f64 {
    f64::from(percentile(sorted, 99))
}

/// Adds the median and the 99th percentile to `side`. `sorted` holds latencies in microseconds, in ascending order.
pub(crate) fn times(side: &mut Side, name: &str, sorted: &[u32]) {
    for percent in [50, 99] {
        side.figure(
            &format!("{name}p{percent}_ms"),
            f64::from(percentile(sorted, percent)) / 1e3,
        );
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn one_stall_does_not_set_the_usual_p99() {
        assert_eq!(
            super::usual_p99(&[[7; 100], [900; 100], [5; 100]].concat(), 100.0),
            7.0
        );
    }
}
