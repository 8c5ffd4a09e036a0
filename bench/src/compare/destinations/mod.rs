//! The `destinations` scenario. In each round, one forward drains the same backlog to a kind of destination and to an
//! HTTP endpoint. The server's own client then sends the same messages, which shows whether the server is the limit.

mod headers;
#[path = "../../../../tests/support/src/python.rs"]
mod interpreter;
mod nats;
mod python;
mod rabbitmq;
mod redis;
mod table;

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::try_join_all;

use super::hookgate::{Drained, Handlers, Hookgate};
use super::outcome::{Outcome, Side};
use super::race::check;
use super::testbed::{Testbed, emptied_with};
use super::{daemon, drains};
use crate::{BoxError, documents};

/// The usual backlog is this many times too long for the emulator of SQS.
const SQS_SHARE: usize = 50;

/// The pause between two counts of the jobs that are left. It has no part in the measured time.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    Nats,
    Redis,
    Rabbitmq,
    Kafka,
    Sqs,
    Table,
}

/// The kinds whose servers start at once.
pub(crate) const LIGHT: [Kind; 3] = [Kind::Nats, Kind::Redis, Kind::Table];

/// A running server. It ends when it is dropped.
trait Server {
    /// Creates an empty queue, and returns the lines of a `[[forward]]` that lead to it.
    async fn create(&self, queue: &str) -> Result<String, BoxError>;

    /// Lets the server's own client send these bodies, and returns how long it took until all were confirmed.
    async fn send(&self, queue: &str, load: &Load) -> Result<Duration, BoxError>;

    /// Removes a queue, and returns how many messages it had.
    async fn remove(&self, queue: &str) -> Result<usize, BoxError>;
}

/// What a server's own client sends.
struct Load {
    events: usize,
    /// The most that may be unconfirmed at a time.
    places: usize,
    bodies: Vec<Bytes>,
}

impl Load {
    /// Each place sends its share of the events, one after the other. `send` gets the place and a body.
    async fn timed(
        &self,
        send: impl AsyncFn(usize, Bytes) -> Result<(), BoxError>,
    ) -> Result<Duration, BoxError> {
        let (began, send) = (Instant::now(), &send);
        try_join_all((0..self.places).map(|place| async move {
            for n in (place..self.events).step_by(self.places) {
                send(place, self.bodies[n % self.bodies.len()].clone()).await?;
            }
            Ok::<_, BoxError>(())
        }))
        .await?;
        Ok(began.elapsed())
    }
}

pub(crate) async fn run(
    testbed: &Testbed<'_>,
    rounds: usize,
    kind: Kind,
) -> Result<Outcome, BoxError> {
    match kind {
        Kind::Nats => {
            race(
                testbed,
                rounds,
                "to-nats",
                nats::start(testbed).await,
                testbed.jobs,
            )
            .await
        }
        Kind::Redis => {
            race(
                testbed,
                rounds,
                "to-redis",
                redis::start(testbed).await,
                testbed.jobs,
            )
            .await
        }
        Kind::Rabbitmq => {
            race(
                testbed,
                rounds,
                "to-rabbitmq",
                rabbitmq::start(testbed).await,
                testbed.jobs,
            )
            .await
        }
        Kind::Kafka => {
            race(
                testbed,
                rounds,
                "to-kafka",
                python::kafka(testbed).await,
                testbed.jobs,
            )
            .await
        }
        Kind::Sqs => {
            race(
                testbed,
                rounds,
                "to-sqs",
                python::sqs(testbed).await,
                testbed.jobs.div_ceil(SQS_SHARE),
            )
            .await
        }
        Kind::Table => {
            race(
                testbed,
                rounds,
                "to-table",
                table::start(testbed).await,
                testbed.jobs,
            )
            .await
        }
    }
}

/// A server that does not start is named, and left out.
async fn race(
    testbed: &Testbed<'_>,
    rounds: usize,
    name: &'static str,
    server: Result<impl Server, BoxError>,
    events: usize,
) -> Result<Outcome, BoxError> {
    let mut outcome = Outcome {
        name,
        ..Outcome::default()
    };
    let server = match server {
        Ok(server) => server,
        Err(error) => {
            return Ok(Outcome {
                ours: Side::skipped(error.to_string()),
                ..outcome
            });
        }
    };
    let load = Load {
        events,
        places: testbed.places,
        bodies: documents::all().into_iter().map(Bytes::from).collect(),
    };
    let (mut ours, mut http, mut own) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..rounds {
        // Neither always goes first, so that drift in the machine's speed does not favour one.
        for is_http in [round % 2 == 1, round % 2 == 0] {
            let queue = format!("ours{round}");
            let lines = if is_http {
                None
            } else {
                Some(server.create(&queue).await?)
            };
            let drained =
                drain(testbed, lines, if is_http { testbed.jobs } else { events }).await?;
            check(&mut outcome, false, &drained);
            if is_http {
                http.push(drained.rate());
            } else {
                let arrived = server.remove(&queue).await?;
                outcome.check(
                    "every event arrived once",
                    arrived == events,
                    format!("found {arrived} of {events}"),
                );
                ours.push(drained.rate());
            }
        }
        let queue = format!("own{round}");
        server.create(&queue).await?;
        own.push(events as f64 / server.send(&queue, &load).await?.as_secs_f64());
        let arrived = server.remove(&queue).await?;
        outcome.check(
            "the own client's messages arrived",
            arrived == events,
            format!("found {arrived} of {events}"),
        );
    }
    outcome.ours = Side::rates("jobs/s", ours);
    outcome.add_peer("http", Side::rates("jobs/s", http));
    outcome.add_peer("own client", Side::rates("messages/s", own));
    Ok(outcome)
}

/// Drains a backlog with the forward in `lines`, or else to HTTP. Only an HTTP endpoint can tell when its first event
/// came, so the time is that from the start of the first attempt to the end of the last.
async fn drain(
    testbed: &Testbed<'_>,
    lines: Option<String>,
    events: usize,
) -> Result<Drained, BoxError> {
    let (plain, backlog) = (
        drains::plain_forward(testbed, events),
        format!("forward_{events}"),
    );
    if !testbed.has(&backlog).await? {
        plain.fill(testbed, &backlog).await?;
    }
    let is_http = lines.is_none();
    let handlers = lines.map_or(plain.handlers.clone(), Handlers::Elsewhere);
    testbed.copy(&backlog, "leg").await?;
    let pool = testbed.connect("leg").await?;
    let running = Hookgate { handlers, ..plain }
        .start(testbed, "leg", r#"["worker"]"#)
        .await?;
    let left = emptied_with(
        &pool,
        super::hookgate::UNFINISHED,
        0,
        testbed.time_limits,
        PAUSE,
    )
    .await?
    .left;
    let books = if is_http {
        running.books().await?
    } else {
        running.stop().await.map(|()| Default::default())?
    };
    let summary = "select count(*) filter (where outcome = 'ok'), min(error),
                          coalesce(extract(epoch from max(ended_at) - min(started_at))::float8, 0)
                     from hookgate.attempts";
    let (done, error, seconds): (i64, Option<String>, f64) =
        sqlx::query_as(summary).fetch_one(&pool).await?;
    pool.close().await;
    testbed.remove("leg").await?;
    if let Some(error) = error {
        return Err(format!("an attempt failed: {error}").into());
    }
    Ok(Drained {
        done: done.cast_unsigned(),
        seconds,
        left,
        books,
        ..Drained::default()
    })
}
