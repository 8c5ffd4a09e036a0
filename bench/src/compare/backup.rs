//! `backup`: measures how a long-lived snapshot, such as that of `pg_dump`, affects a lightly loaded gateway.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::flow::{p99, times};
use super::hookgate::{Handlers, Hookgate, Program};
use super::outcome::{Outcome, Spread};
use super::race::check;
use super::testbed::Testbed;
use crate::feed::Feed;
use crate::tally::Expected;
use crate::{BoxError, documents};

/// The send rate, in events per second.
const RATE: u32 = 20;
const HANDLERS: usize = 2;

/// The time from the start of [`run`] to a moment soon after its first measured part. Nothing is measured in the two
/// thirds of `length` that follow that part.
pub(crate) fn pause_starts_after(length: Duration) -> Duration {
    length / 3 + length / 20
}

/// Measures the gateway in two phases: for `length / 3` without a database snapshot, then for `length` with a snapshot
/// open.
pub(crate) async fn run(testbed: &Testbed<'_>, length: Duration) -> Result<Outcome, BoxError> {
    let part = length / 3;
    let events = (f64::from(RATE) * (part * 4).as_secs_f64()) as usize;
    let gateway = Hookgate {
        program: Program::Ours,
        handlers: Handlers::Forwards {
            count: HANDLERS,
            ordered: HANDLERS,
            places: None,
        },
        expected: Expected {
            events,
            keys: documents::COUNT,
            handlers: HANDLERS,
            ordered: HANDLERS,
        },
        blocked: 0,
    };
    gateway.declare(testbed, "backup").await?;
    let pool = testbed.connect("backup").await?;
    let mut running = gateway
        .start(testbed, "backup", r#"["ingest", "worker"]"#)
        .await?;
    let feed = Feed {
        rate: f64::from(RATE),
        keys: gateway.expected.keys,
        ..Feed::new(events)
    };
    let sending = tokio::spawn(
        feed.send(
            running
                .address
                .ok_or("the gateway has no ingest listener")?,
        ),
    );

    let began = Instant::now();
    let used = || testbed.postgres.used();
    let mut marks = vec![used().await?];
    sleep_until(began + part).await;
    marks.push(used().await?);
    let mut snapshot = pool.begin().await?;
    for statement in [
        "set transaction isolation level repeatable read",
        "select from hookgate.registry",
    ] {
        sqlx::query(statement).execute(&mut *snapshot).await?;
    }
    for end in [3, 4] {
        sleep_until(began + part * end).await;
        marks.push(used().await?);
    }
    sending.await??;
    snapshot.rollback().await?;

    let progress = running.progress(testbed).await?;
    let mut drained = gateway.drained(testbed, &pool, progress).await?;
    drained.books = running.books().await?;
    pool.close().await;
    testbed.remove("backup").await?;

    let mut outcome = Outcome {
        name: "backup",
        ..Outcome::default()
    };
    check(&mut outcome, true, &drained);
    let (quarter, mut p99s) = (events / 4, Vec::new());
    for (name, from, to, cpu) in [
        ("before", 0, quarter, marks[1] - marks[0]),
        ("last_third", 3 * quarter, events, marks[3] - marks[2]),
    ] {
        let of_handlers =
            (0..HANDLERS).flat_map(|handler| &drained.books.waited[handler * events..][from..to]);
        let mut waited: Vec<u32> = of_handlers.copied().collect();
        waited.sort_unstable();
        p99s.push(p99(&waited));
        times(&mut outcome.ours, &format!("{name}_"), &waited);
        outcome.ours.figure(
            &format!("{name}_postgres_cpu_percent"),
            100.0 * cpu.as_secs_f64() / part.as_secs_f64(),
        );
    }
    outcome
        .quotients
        .insert("held_to_before_p99", Spread::new(vec![p99s[1] / p99s[0]]));
    Ok(outcome)
}
