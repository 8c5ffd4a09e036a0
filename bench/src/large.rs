//! `large`: sends large signed events from many clients at once. Each event must be recorded or refused, the gateway's
//! memory must stay below its limit, and small events must still be recorded.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use tokio::task::JoinSet;

use crate::disturbance::watched;
use crate::edge::{CONNECTION, IN_FLIGHT, REST};
use crate::gateway::{self, Measured};
use crate::load::{self, Signed};
use crate::postgres::Postgres;
use crate::{BoxError, documents, processor};

/// The default of `server.max_body`.
const BODY: usize = 25 << 20;

/// The arguments of `large`: the number of senders and the duration.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[arg(long, default_value_t = 20)]
    senders: u64,
    /// The duration of each phase. Small events are first sent alone, and then together with large ones.
    #[arg(long, default_value_t = 15)]
    seconds: u64,
    /// The parent of the temporary data folder.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    folder: PathBuf,
}

/// Runs the scenario on a temporary Postgres server, then stops that server and removes its folder.
pub(crate) async fn run(options: &Options) -> Result<(), BoxError> {
    let postgres = Postgres::start(&options.folder).await?;
    let measured = watched(measure(options, &postgres)).await;
    postgres.remove().await?;
    measured
}

async fn measure(options: &Options, postgres: &Postgres) -> Result<(), BoxError> {
    gateway::prepare(&postgres.url()?, "none").await?;
    let gateway = Measured::start(&postgres.url()?).await?;
    let (to, length) = (gateway.address, Duration::from_secs(options.seconds));
    println!(
        "machine     {}, load average {:.2}",
        processor::machine(),
        processor::load_average()
    );
    println!(
        "scenario    large: {} senders of signed {BODY}-byte events, {} s",
        options.senders, options.seconds
    );
    let alone = load::one_by_one(to, length).await?;

    let signed = Arc::new(Signed::new(vec![large()])?);
    let deadline = Instant::now() + length;
    let mut senders = JoinSet::new();
    for _ in 0..options.senders {
        senders.spawn(send(to, Arc::clone(&signed), deadline));
    }
    let beside = load::one_by_one(to, length).await?;
    let (mut recorded, mut refused) = (0, 0);
    while let Some(sent) = senders.join_next().await {
        let sent = sent??;
        (recorded, refused) = (recorded + sent.0, refused + sent.1);
    }
    let peak = gateway.memory().peak;
    gateway.stop().await?;

    // While the gateway writes an event to Postgres, it holds two extra copies of the body: in the SQL statement and in
    // the network buffer. It writes only one large event at a time, so the memory limit adds `2 * BODY`.
    let ceiling = IN_FLIGHT + (options.senders + 1) * CONNECTION + REST + 2 * BODY as u64;
    println!("large       {recorded} recorded, {refused} refused with 503");
    println!(
        "memory      peak {} MB, ceiling {} MB",
        peak >> 20,
        ceiling >> 20
    );
    println!(
        "small       p99 {} ms alone, {} ms beside them ({:.1} times); {} of {} acknowledged",
        alone.p99().as_millis(),
        beside.p99().as_millis(),
        beside.p99().as_secs_f64() / alone.p99().as_secs_f64(),
        alone.acked + beside.acked,
        alone.took.len() + beside.took.len()
    );
    if peak > ceiling {
        return Err("the gateway exceeded its memory limit".into());
    }
    Ok(())
}

/// Builds a JSON body of almost the maximum size by repeating the sample payloads.
fn large() -> String {
    let mut body = String::with_capacity(BODY);
    body.push_str("{\"all\":[0");
    for document in documents::all().iter().cycle() {
        if body.len() + document.len() + 3 > BODY {
            break;
        }
        body.push(',');
        body.push_str(document);
    }
    body + "]}"
}

/// Sends events one after another. Returns how many were recorded and how many were refused.
async fn send(
    to: SocketAddr,
    signed: Arc<Signed>,
    deadline: Instant,
) -> Result<(u64, u64), BoxError> {
    let (mut recorded, mut refused) = (0, 0);
    while Instant::now() < deadline {
        // The gateway may refuse the request and close the connection before the whole body is sent.
        match load::connect(to)
            .await?
            .send_request(signed.request(0)?)
            .await
            .map(|answer| answer.status())
        {
            Ok(StatusCode::ACCEPTED) => recorded += 1,
            Ok(StatusCode::SERVICE_UNAVAILABLE) | Err(_) => refused += 1,
            Ok(other) => return Err(format!("a large event was answered {other}").into()),
        }
    }
    Ok((recorded, refused))
}
