//! Runs qhook for a comparison. qhook is another gateway that stores webhooks in Postgres and forwards them.
//!
//! Its options: <https://totte-dev.github.io/qhook/configuration>.

use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::sleep;

use super::hookgate::{Drained, sink};
use super::testbed::{Testbed, emptied};
use crate::feed::Feed;
use crate::payloads::Payloads;
use crate::peers::Peers;
use crate::runner::Runner;
use crate::tally::Expected;
use crate::{BoxError, documents, load};

/// The URL path of qhook's webhook endpoint.
pub(super) const PATH: &str = "/webhooks/github";
const MAX_FILL_TIME: Duration = Duration::from_secs(180);
pub(super) const UNFINISHED: &str = "select count(*) from jobs where status <> 'completed'";

/// SQL that resets qhook's jobs, as if they had never been attempted. qhook has no receive-only mode, so it already
/// runs jobs while the backlog is being created.
const RESET_JOBS: [&str; 2] = [
    "update jobs set status = 'available', attempt = 0, started_at = null, completed_at = null, last_error = null, \
     scheduled_at = created_at",
    "truncate job_attempts",
];

/// How many jobs qhook may run at once, and how many it fetches. It waits 50 ms after each fetch, so 10 at a time would
/// be 200 a second on any machine. A job that it fetches while all places are taken is not run, so they outnumber
/// any backlog: <https://docs.rs/crate/qhook/0.6.1/source/src/queue.rs>.
const UNTHROTTLED: (usize, usize) = (2000, 100);

/// Selects how qhook handles each event.
#[derive(Debug, Clone, Copy)]
enum EventAction<'a> {
    /// Posts the event to this address.
    Posted(&'a str),
    /// The same, with [`UNTHROTTLED`] instead of the limit that the other systems have.
    PostedFreely(&'a str),
    /// Keeps the event in a queue until a consumer fetches it.
    Kept,
}

/// Starts qhook with a database, and waits until it listens.
async fn start(
    testbed: &Testbed<'_>,
    database: &str,
    takes: EventAction<'_>,
) -> Result<(Runner, SocketAddr), BoxError> {
    start_with_pool(testbed, database, takes, testbed.places.max(10)).await
}

/// So many connections to the database that these senders can't make qhook deadlock.
fn pool_for(testbed: &Testbed<'_>, senders: usize) -> usize {
    senders + testbed.places + 2
}

/// Starts qhook on a new database, for this many senders.
pub(super) async fn start_forwarding(
    testbed: &Testbed<'_>,
    database: &str,
    to: &str,
    senders: usize,
) -> Result<(Runner, SocketAddr), BoxError> {
    testbed.create(database).await?;
    start_with_pool(
        testbed,
        database,
        EventAction::PostedFreely(to),
        pool_for(testbed, senders),
    )
    .await
}

async fn start_with_pool(
    testbed: &Testbed<'_>,
    database: &str,
    takes: EventAction<'_>,
    pool: usize,
) -> Result<(Runner, SocketAddr), BoxError> {
    let program = Peers::folder()?.qhook().await?;
    // qhook can't choose a free port by itself, so find one by binding port 0, and release it for qhook.
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let (places, batch) = if matches!(takes, EventAction::PostedFreely(_)) {
        UNTHROTTLED
    } else {
        (testbed.places, testbed.places)
    };
    let takes = match takes {
        EventAction::Posted(to) | EventAction::PostedFreely(to) => {
            format!("handlers:\n  bench:\n    source: github\n    url: http://{to}/0\n")
        }
        EventAction::Kept => "queues:\n  bench:\n    source: github\n".to_owned(),
    };
    let yaml = format!(
        "database:\n  driver: postgres\n  url: \"{}\"\n  max_connections: {}\n\
         server:\n  port: {}\n  max_inbound: 1000\n  allow_private_urls: true\n\
         worker:\n  max_concurrency: {places}\n  batch_size: {batch}\n\
         sources:\n  github:\n    type: webhook\n    verify: github\n    secret: \"{}\"\n{takes}",
        testbed.postgres.url_of(database)?,
        pool,
        address.port(),
        documents::SECRET,
    );
    let file = testbed
        .folder()
        .join(format!("{}.yaml", uuid::Uuid::new_v4()));
    std::fs::write(&file, yaml)?;
    let mut command = Command::new(program);
    command
        .arg("start")
        .arg("--config")
        .arg(file)
        .current_dir(testbed.folder())
        .env("RUST_LOG", "warn");
    let mut runner = Runner::start(command, testbed.folder())?;
    let began = Instant::now();
    while TcpStream::connect(address).await.is_err() {
        if began.elapsed() > Duration::from_secs(20) || runner.has_ended()? {
            return Err(runner.failed("did not listen"));
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok((runner, address))
}

/// Measures how many events qhook commits per second. The events are counted in the database.
pub(crate) async fn measure_ingest(
    testbed: &Testbed<'_>,
    payloads: Payloads,
    connections: usize,
    seconds: u64,
) -> Result<f64, BoxError> {
    testbed.create("leg").await?;
    let (qhook, address) = start_with_pool(
        testbed,
        "leg",
        EventAction::Kept,
        pool_for(testbed, connections),
    )
    .await?;
    let sending = load::send_to(address, PATH, payloads, connections, seconds);
    let limit = Duration::from_secs(seconds) + testbed.peers.stalled;
    let sent = tokio::time::timeout(limit, sending)
        .await
        .map_err(|_| qhook.failed("stopped answering"))??;
    qhook.stop().await?;
    let pool = testbed.connect("leg").await?;
    let stored: i64 = sqlx::query_scalar("select count(*) from events")
        .fetch_one(&pool)
        .await?;
    pool.close().await;
    testbed.remove("leg").await?;
    if sent.refused > 0 || stored.cast_unsigned() != sent.acked {
        return Err(format!(
            "{} were acknowledged, {} refused, {stored} are stored",
            sent.acked, sent.refused
        )
        .into());
    }
    Ok(stored as f64 / sent.elapsed.as_secs_f64())
}

/// Creates the backlog by sending events to qhook.
pub(crate) async fn fill(testbed: &Testbed<'_>, database: &str) -> Result<(), BoxError> {
    testbed.create(database).await?;
    let (sink, to) = sink(
        testbed,
        &Expected {
            events: testbed.jobs,
            keys: 0,
            handlers: 1,
            ordered: 0,
        },
    )
    .await?;
    let (qhook, address) = start(testbed, database, EventAction::Posted(&to)).await?;
    // Use few senders. qhook needs two pooled database connections to record an event. With many concurrent requests,
    // each request takes one connection and then waits for another, so qhook deadlocks.
    let feed = Feed {
        connections: 4,
        ..Feed::new(testbed.jobs)
    };
    tokio::time::timeout(MAX_FILL_TIME, feed.send_to(address, PATH))
        .await
        .map_err(|_| {
            format!(
                "qhook did not accept {} events within {MAX_FILL_TIME:?}",
                testbed.jobs
            )
        })??;
    qhook.stop().await?;
    sink.stop().await?;
    let pool = testbed.connect(database).await?;
    for statement in RESET_JOBS {
        sqlx::query(statement).execute(&pool).await?;
    }
    pool.close().await;
    testbed.vacuum_analyze(database).await
}

/// Drains a copy of the backlog. qhook posts to the same kind of destination as hookgate.
pub(crate) async fn drain(testbed: &Testbed<'_>, backlog: &str) -> Result<Drained, BoxError> {
    testbed.copy(backlog, "leg").await?;
    let pool = testbed.connect("leg").await?;
    let expected = Expected {
        events: testbed.jobs,
        keys: 0,
        handlers: 1,
        ordered: 0,
    };
    let (mut sink, to) = sink(testbed, &expected).await?;
    // qhook stores the destination URL in each job, so point all jobs at the new destination.
    sqlx::query("update jobs set url = $1")
        .bind(format!("http://{to}/0"))
        .execute(&pool)
        .await?;
    sqlx::query("vacuum (analyze) jobs").execute(&pool).await?;
    let (qhook, _) = start(testbed, "leg", EventAction::Posted(&to)).await?;
    let progress = sink.progress(testbed.peers).await?;
    let time_limits = if progress.all {
        testbed.peers
    } else {
        testbed.peers.over()
    };
    let emptied = emptied(&pool, UNFINISHED, 0, time_limits).await?;
    qhook.stop().await?;
    sink.stop().await?;
    pool.close().await;
    testbed.remove("leg").await?;
    Ok(Drained {
        done: (testbed.jobs as u64).saturating_sub(emptied.left),
        seconds: emptied.at.saturating_sub(progress.first) as f64 / 1e6,
        left: emptied.left,
        ..Drained::default()
    })
}
