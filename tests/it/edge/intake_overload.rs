//! Tests a local intake log when the database is available but too slow for the load.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use hookgate::{Order, on};

use super::intake::{Site, event, ran_as_sent};
use crate::support::gateway::{Signed, client, config, enable_housekeeping, start_with};
use crate::support::postgres::use_fresh_databases;
use crate::support::recording_handler::recording_handler;
use crate::support::work::execute;

const KEYS: usize = 8;
const EVENTS: i64 = 10;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn with_intake_overload_a_full_recorder_spools_requests_and_keeps_their_order() {
    use_fresh_databases();
    enable_housekeeping();
    for overload in [false, true] {
        let site = Site::new().await;
        // Slow down inserts, but not enough to cause timeouts. Eight concurrent senders then overload the recorder,
        // which has room for one event being written and one waiting.
        execute(
            &site.pool,
            "create function hookgate.slow() returns trigger language plpgsql as $$ begin perform pg_sleep(0.1); return null; end $$;
             create trigger slow after insert on hookgate.deliveries for each statement execute function hookgate.slow();",
        )
        .await;
        let (handler, mut runs) =
            recording_handler(on("stripe", &["*"]).name("all").order(Order::Lane));
        let mut config = config(
            &site.database,
            &site.settings(&format!("overload = {overload}")),
        );
        (
            config.recorder.queue,
            config.recorder.batch,
            config.recorder.writers,
        ) = (1, 1, 1);
        let gateway = start_with(config, vec![handler]).await;
        let to = gateway.ingest_addr().expect("an address");
        let sent = join_all((0..KEYS).map(async |key| {
            let mut sent = Vec::new();
            for n in 0..EVENTS {
                let answer = event(&format!("in_{key}"), n).send(to).await;
                match answer.status {
                    202 => sent.push((answer.id().to_owned(), answer.outcome() == "spooled")),
                    other => assert_eq!(
                        (other, answer.headers.contains_key("retry-after")),
                        (503, true)
                    ),
                }
            }
            sent
        }))
        .await;
        let acknowledged = sent.iter().map(Vec::len).sum::<usize>();
        site.all_done(acknowledged as i64).await;
        if overload {
            assert_eq!(acknowledged, KEYS * EVENTS as usize, "nobody is refused");
            ran_as_sent(&mut runs, &sent);
        } else {
            assert!(acknowledged < KEYS * EVENTS as usize, "there was no burst");
            assert!(
                sent.iter().flatten().all(|(_, spooled)| !spooled),
                "{sent:?}"
            );
        }
        gateway.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn large_events_that_time_out_do_not_block_small_ones() {
    use_fresh_databases();
    enable_housekeeping();
    for log in [false, true] {
        let site = Site::new().await;
        execute(
            &site.pool,
            "create function hookgate.slow() returns trigger language plpgsql as
                 $$ begin if octet_length(new.body) > 100000 then perform pg_sleep(1.5); end if; return new; end $$;
             create trigger slow before insert on hookgate.deliveries for each row execute function hookgate.slow();",
        )
        .await;
        let mut config = config(
            &site.database,
            &if log {
                site.settings("")
            } else {
                String::new()
            },
        );
        // Events of at least `batch_bytes` have a separate queue with one writer. Here it has room for two of them.
        (
            config.recorder.batch_bytes,
            config.recorder.queue_bytes,
            config.server.max_body,
        ) = (100_000, 392 << 10, 300_000);
        let gateway = start_with(config, Vec::new()).await;
        let to = gateway.ingest_addr().expect("an address");
        let large = async |n: usize| {
            let padding = "x".repeat(200_000);
            Signed::stripe(format!(
                r#"{{"id":"evt_{n}","type":"a.b","pad":"{padding}"}}"#
            ))
            .send(to)
            .await
        };
        let small_one_is_recorded = async |n: usize| {
            let answer = Signed::github(&format!("small-{n}"), "push", "{}")
                .send(to)
                .await;
            assert_eq!(
                (answer.status, answer.outcome()),
                (202, "unrouted"),
                "{}",
                answer.text
            );
            let ready = client()
                .get(format!(
                    "http://{}/readyz",
                    gateway.operator_addr().unwrap()
                ))
                .send();
            assert_eq!(ready.await.expect("an answer").status(), 200);
        };
        let mut sent = pin!(join_all((0..3).map(large)));
        let mut small = 0;
        let answers = loop {
            tokio::select! {
                answers = &mut sent => break answers,
                () = tokio::time::sleep(Duration::from_millis(50)) => {
                    small_one_is_recorded(small).await;
                    small += 1;
                }
            }
        };
        // A failure to store a large event does not count as a database outage, so small events are still recorded.
        for n in small..small + 10 {
            small_one_is_recorded(n).await;
        }
        // The first large event is stored. The second times out behind it, and is accepted only if there is an intake
        // log. The third finds the queue full.
        let mut statuses: Vec<u16> = answers.iter().map(|answer| answer.status).collect();
        statuses.sort_unstable();
        assert_eq!(
            statuses,
            if log {
                [202, 202, 503]
            } else {
                [202, 503, 503]
            }
        );
        assert!(small > 1, "no small event came while the large ones waited");
        gateway.shutdown().await;
    }
}
