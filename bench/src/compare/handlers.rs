//! The `handlers` scenario: checks that a gateway with many forwards at default settings delivers every event to each
//! of them. Also checks that several ordered forwards can drain a backlog.

use super::hookgate::{Handlers, Hookgate, Program};
use super::outcome::{Outcome, Side};
use super::race::check;
use super::testbed::Testbed;
use crate::feed::Feed;
use crate::tally::Expected;
use crate::{BoxError, documents};

/// Describes a gateway with `count` forwards. The first `ordered` of them order events by the provider's default key,
/// which differs for each sample payload.
fn forwards(count: usize, ordered: usize, events: usize) -> Hookgate {
    Hookgate {
        program: Program::Ours,
        handlers: Handlers::Forwards {
            count,
            ordered,
            places: None,
        },
        expected: Expected {
            events,
            keys: documents::COUNT,
            handlers: count,
            ordered,
        },
        blocked: 0,
    }
}

pub(crate) async fn run(testbed: &Testbed<'_>, rounds: usize) -> Result<Outcome, BoxError> {
    let mut outcome = Outcome {
        name: "handlers",
        ..Outcome::default()
    };
    let (events, backlog) = if testbed.smoke {
        (5, 40)
    } else {
        (500, 20_000)
    };

    let sixty = forwards(60, 20, events);
    let mut rates = Vec::new();
    for _ in 0..rounds {
        sixty.declare(testbed, "handlers").await?;
        let pool = testbed.connect("handlers").await?;
        let mut running = sixty
            .start(testbed, "handlers", r#"["ingest", "worker"]"#)
            .await?;
        let feed = Feed {
            keys: sixty.expected.keys,
            ..Feed::new(events)
        };
        feed.send(
            running
                .address
                .ok_or("the gateway has no ingest listener")?,
        )
        .await?;
        let progress = running.progress(testbed).await?;
        let mut drained = sixty.drained(testbed, &pool, progress).await?;
        drained.books = running.books().await?;
        pool.close().await;
        check(&mut outcome, true, &drained);
        rates.push(drained.rate());
    }
    testbed.remove("handlers").await?;
    outcome.ours = Side::rates("jobs/s", rates);

    let five = forwards(5, 5, backlog);
    five.fill(testbed, "five_ordered").await?;
    let drained = five.drain(testbed, "five_ordered").await?;
    testbed.remove("five_ordered").await?;
    let found = format!(
        "{} of {} jobs were left when progress stopped",
        drained.left,
        drained.done + drained.left
    );
    outcome.check(
        "five ordered forwards drain their backlog",
        drained.left == 0,
        found,
    );
    check(&mut outcome, true, &drained);
    outcome
        .ours
        .figure("five_ordered_jobs_per_s", drained.rate());
    Ok(outcome)
}
