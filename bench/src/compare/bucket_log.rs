//! `bucket-log`: measures what the intake log in a bucket costs while the database is well.

use super::outcome::{Outcome, Side, Spread};
use super::testbed::Testbed;
use crate::BoxError;
use crate::cluster::Cluster;
use crate::ingest::{self, RunResult};

const NAME: &str = "bucket-log";
const UNIT: &str = "deliveries/s";
const CONNECTIONS: usize = 128;
const SECONDS: u64 = 3;
/// The difference is a few per cent, and two runs of one program differ by more. So a round has many short pairs.
const PAIRS: usize = 5;
const LOG: &str = "[intake]\nlog = \"s3\"\nurl = \"s3://hooks/intake\"\n";
const KEY: &str =
    "[secrets]\nsealing_key = { literal = \"YmVuY2htYXJrLWtleS1iZW5jaG1hcmsta2V5LWJlbmM=\" }\n";

/// Compares ingest with and without the log. Unless the scenario `is_named`, a lack of the S3 server is no failure.
pub(crate) async fn run(
    testbed: &Testbed<'_>,
    rounds: usize,
    is_named: bool,
) -> Result<Outcome, BoxError> {
    let skipped = |why: String| {
        Ok(Outcome {
            name: NAME,
            ours: Side::skipped(why),
            ..Outcome::default()
        })
    };
    if testbed.smoke && !is_named {
        return skipped("it needs an S3 server: run `compare bucket-log --smoke`".to_owned());
    }
    match Cluster::install(true).await {
        Err(error) if !is_named => return skipped(error.to_string()),
        installed => installed?,
    }
    let server = Cluster::bucket_only(&std::env::temp_dir()).await?;
    let outcome = compare(
        testbed,
        if testbed.smoke { 1 } else { rounds * PAIRS },
        server.section(),
    )
    .await;
    server.stop().await?;
    outcome
}

/// `s3` is the table `[s3]` of a server, which runs during both sides' turns.
async fn compare(testbed: &Testbed<'_>, pairs: usize, s3: &str) -> Result<Outcome, BoxError> {
    // Only sources with ordered handlers make a gateway list the bucket for their requests.
    ingest::prepare(testbed.postgres, true, SECONDS).await?;
    let configurations = [format!("{KEY}{LOG}{s3}"), KEY.to_owned()];
    let mut legs = [Vec::new(), Vec::new()];
    for pair in 0..pairs {
        // Alternate which runs first, so that drift in the machine's speed favours neither.
        for side in [pair % 2, 1 - pair % 2] {
            legs[side].push(
                ingest::ingest_with(
                    testbed.postgres,
                    &configurations[side],
                    CONNECTIONS,
                    SECONDS,
                )
                .await?,
            );
        }
    }
    let [with, without] = &legs;
    let mut outcome = Outcome {
        name: NAME,
        ours: side(with),
        ..Outcome::default()
    };
    let ratios = with
        .iter()
        .zip(without)
        .map(|(with, without)| with.p99.div_duration_f64(without.p99));
    outcome.ours.figure(
        "p99_percent_of_no_log",
        100.0 * Spread::new(ratios.collect()).median,
    );
    outcome.add_peer("no log", side(without));
    Ok(outcome)
}

fn side(legs: &[RunResult]) -> Side {
    let mut side = Side::rates(UNIT, legs.iter().map(RunResult::rate).collect());
    let median = |of: fn(&RunResult) -> f64| Spread::new(legs.iter().map(of).collect()).median;
    side.figure("p99_ms", median(|leg| leg.p99.as_secs_f64() * 1e3));
    side.figure(
        "gateway_cpu_us",
        median(|leg| leg.used.gateway.as_secs_f64() * 1e6 / leg.cost.deliveries as f64),
    );
    side
}
