//! `end-to-end`: the highest rate at which signed webhooks are received, deduplicated and forwarded with no backlog.

mod climb;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use sqlx::PgPool;
use tokio::time::timeout;

use super::hookgate::{UNFINISHED, sink};
use super::outcome::{Outcome, Side};
use super::stage::{Stage, emptied_with};
use super::{drains, node, qhook};
use crate::Failed;
use crate::feed::Feed;
use crate::load::HOOKGATE;
use crate::payloads::Payloads;
use crate::runner::{Runner, TimeLimits};
use crate::tally::Expected;
use climb::Climb;

const NAME: &str = "end-to-end";
const UNIT: &str = "events/s";
const DATABASE: &str = "leg";
const CONNECTIONS: usize = 64;
/// One in this many events is sent twice.
const TWICE: usize = 20;
/// How long after its end a stream's last event may reach the destination.
const SLACK: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum System {
    Hookgate,
    Express,
    Qhook,
}

impl System {
    fn name(self) -> &'static str {
        match self {
            Self::Hookgate => "hookgate",
            Self::Express => "express",
            Self::Qhook => "qhook",
        }
    }

    /// The path that takes webhooks, and the query that counts unfinished jobs.
    fn path_and_count(self) -> (&'static str, &'static str) {
        match self {
            Self::Hookgate => (HOOKGATE, UNFINISHED),
            Self::Express => (HOOKGATE, node::GRAPHILE.unfinished),
            Self::Qhook => (qhook::PATH, qhook::UNFINISHED),
        }
    }

    /// Starts the system on a new database. It forwards to the address `to`.
    async fn start(self, stage: &Stage<'_>, to: &str) -> Result<(Runner, SocketAddr), Failed> {
        match self {
            Self::Hookgate => {
                let gateway = drains::plain_forward(stage, 0);
                gateway.declare(stage, DATABASE).await?;
                let (runner, at) = gateway.start_gateway(stage, DATABASE, r#"["ingest", "worker"]"#, Some(to)).await?;
                Ok((runner, at.ingest.ok_or("the gateway has no ingest listener")?))
            }
            Self::Express => node::start_express(stage, DATABASE, to).await,
            Self::Qhook => qhook::start_forwarding(stage, DATABASE, to, CONNECTIONS).await,
        }
    }
}

/// One stream at a steady rate, after a shorter one at half of it that warms up compilers, pools and plans.
#[derive(Debug, Clone, Copy)]
struct Trial {
    system: System,
    payloads: Payloads,
    rate: f64,
    length: Duration,
    slack: Duration,
}

/// Why a system did not keep up.
type Behind = String;

impl Trial {
    fn feeds(&self) -> [Feed; 2] {
        // qhook deduplicates only by a value in the body, and GitHub's id is in a header.
        let twice = if self.system == System::Qhook { 0 } else { TWICE };
        let feed = |first: usize, rate: f64, length: Duration| Feed {
            first,
            rate,
            twice,
            payloads: self.payloads,
            // Each connection sends at least once a second, because servers close idle ones.
            connections: (rate as usize).clamp(1, CONNECTIONS),
            ..Feed::of((rate * length.as_secs_f64()).ceil() as usize)
        };
        let warming = feed(0, self.rate / 2.0, self.length / 4);
        [warming, feed(warming.events, self.rate, self.length)]
    }

    async fn run(&self, stage: &Stage<'_>, outcome: &mut Outcome) -> Result<Result<(), Behind>, Failed> {
        let events = self.feeds().iter().map(|feed| feed.events).sum();
        let (mut sink, to) = sink(stage, &Expected { events, keys: 0, handlers: 1, ordered: 0 }).await?;
        let (system, address) = self.system.start(stage, &to).await?;
        sqlx::query("checkpoint").execute(&stage.postgres.pool).await?;
        let pool = stage.connect(DATABASE).await?;
        let kept_up = self.send(stage, address, &pool, &mut sink).await;
        pool.close().await;
        if matches!(kept_up, Ok(Ok(()))) {
            system.stop().await?;
            let books = sink.books().await?;
            // qhook drops the header with the event's number, so only its total is known.
            let is_once = books.ran == events as u64 && (self.system == System::Qhook || books.missing == 0);
            let found = format!("{} forwarded {} requests for {events} events", self.system.name(), books.ran);
            outcome.check("every event is forwarded once", is_once, found);
        } else {
            system.kill().await?;
            sink.kill().await?;
        }
        stage.remove(DATABASE).await?;
        kept_up
    }

    async fn send(
        &self,
        stage: &Stage<'_>,
        to: SocketAddr,
        pool: &PgPool,
        sink: &mut Runner,
    ) -> Result<Result<(), Behind>, Failed> {
        let ([warming, stream], (path, count)) = (self.feeds(), self.system.path_and_count());
        let limit = self.length + self.slack;
        let post = async |feed: Feed| match timeout(limit, feed.timed_to(to, path)).await {
            Ok(sent) => sent.map(drop).map_err(|error| error.to_string()),
            Err(_) => Err("requests piled up".to_owned()),
        };
        let settle = async || -> Result<Result<(), Behind>, Failed> {
            let left = emptied_with(pool, count, 0, stage.peers, Duration::from_millis(50)).await?.left;
            Ok(if left == 0 { Ok(()) } else { Err(format!("{left} jobs stayed unfinished")) })
        };
        if let Err(behind) = post(warming).await {
            return Ok(Err(behind));
        }
        if let Err(behind) = settle().await? {
            return Ok(Err(behind));
        }
        let began = Instant::now();
        if let Err(behind) = post(stream).await {
            return Ok(Err(behind));
        }
        let left = limit.saturating_sub(began.elapsed());
        if !sink.progress(TimeLimits { stalled: left, longest: left }).await?.all {
            return Ok(Err("jobs piled up".to_owned()));
        }
        settle().await
    }

    /// Repeats the trial at the rates that `climb` asks for, and returns the highest that the system kept up with.
    async fn highest(self, mut climb: Climb, stage: &Stage<'_>, outcome: &mut Outcome) -> Result<f64, Failed> {
        let mut why = Behind::new();
        while let Some(rate) = climb.rate() {
            let kept_up = Self { rate, ..self }.run(stage, outcome).await?;
            eprintln!(
                "{NAME:<17}{:<12}{rate:.0} {UNIT}: {}",
                self.system.name(),
                kept_up.as_ref().err().map_or("kept up", String::as_str)
            );
            climb.note(rate, kept_up.is_ok());
            why = kept_up.err().unwrap_or(why);
        }
        Ok(climb.highest().ok_or_else(|| format!("it kept up with no rate: {why}"))?)
    }
}

/// `length` is that of each stream.
pub(super) async fn run(stage: &Stage<'_>, rounds: usize, length: Duration) -> Result<Outcome, Failed> {
    if stage.smoke {
        return smoke(stage).await;
    }
    let mut outcome = Outcome { name: NAME, ..Outcome::default() };
    if let Err(error) = Payloads::Real.all().await {
        return Ok(Outcome { ours: Side::skipped(error.to_string()), ..outcome });
    }
    let systems = [System::Hookgate, System::Express, System::Qhook];
    let mut results: [Result<Vec<f64>, String>; 3] = [const { Ok(Vec::new()) }; 3];
    for round in 0..rounds {
        // Reverse the order in every other round, so that drift in the machine's speed does not favour one system.
        for at in if round % 2 == 0 { [0, 1, 2] } else { [2, 1, 0] } {
            let Ok(rates) = &mut results[at] else { continue };
            let climb = rates.last().copied().map_or_else(Climb::unknown, Climb::near);
            let trial = Trial { system: systems[at], payloads: Payloads::Real, rate: 0.0, length, slack: SLACK };
            match trial.highest(climb, stage, &mut outcome).await {
                Ok(rate) => rates.push(rate),
                Err(error) if at == 0 => return Err(error),
                Err(error) => results[at] = Err(error.to_string()),
            }
        }
    }
    let [ours, express, qhook] =
        results.map(|rates| rates.map_or_else(Side::skipped, |rates| Side::rates(UNIT, rates)));
    outcome.ours = ours;
    outcome.beside(System::Express.name(), express);
    outcome.beside(System::Qhook.name(), qhook);
    Ok(outcome)
}

/// One trial of hookgate, with time enough for every machine.
async fn smoke(stage: &Stage<'_>) -> Result<Outcome, Failed> {
    let (rate, length, slack) = (100.0, Duration::from_millis(400), Duration::from_secs(60));
    let mut outcome = Outcome { name: NAME, ours: Side::rates(UNIT, vec![rate]), ..Outcome::default() };
    let trial = Trial { system: System::Hookgate, payloads: Payloads::Generated, rate, length, slack };
    let kept_up = trial.run(stage, &mut outcome).await?;
    outcome.check("no backlog builds up", kept_up.is_ok(), kept_up.err().unwrap_or_default());
    Ok(outcome)
}
