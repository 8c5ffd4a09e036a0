//! Tests the circuit breaker of `cx.dependency`. While it is open, calls are refused and use no retry attempts. A
//! single call then probes whether the dependency has recovered.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use hookgate::{Context, Handler, HandlerError, Order, Raw, on};

use super::breakers::{let_it_be_tried, state};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::postgres::each_case;
use crate::support::work::{database_with_effects, execute, jobs, last_error, number, unfinished};

const BREAKER: &str =
    "breaker = { failures = 2, within = '1h', open_for = '1h', longest = '10h' }\n";

/// A mock external service, with a flag for whether it is up and a call counter.
#[derive(Debug, Clone, Default)]
struct Ledger(Arc<(AtomicBool, AtomicUsize)>);

impl Ledger {
    async fn book(&self) -> Result<(), std::io::Error> {
        self.0.1.fetch_add(1, Ordering::SeqCst);
        if self.0.0.load(Ordering::SeqCst) {
            Ok(())
        } else {
            Err(std::io::Error::other("the ledger is down"))
        }
    }

    fn is_up(&self, up: bool) {
        self.0.0.store(up, Ordering::SeqCst);
    }

    fn calls(&self) -> usize {
        self.0.1.load(Ordering::SeqCst)
    }
}

fn handler(ledger: &Ledger, order: Order) -> Handler {
    let ledger = ledger.clone();
    let named = on("stripe", &["*"])
        .name("credit")
        .order(order)
        .concurrency(1)
        .backoff(Duration::ZERO, 1, Duration::ZERO);
    named.run(lending(move |_, cx| {
        let ledger = ledger.clone();
        Box::pin(async move {
            cx.dependency("ledger")
                .call(|| async { ledger.book().await })
                .await
        })
    }))
}

fn lending<F>(function: F) -> F
where
    F: for<'a> Fn(
            Raw,
            &'a mut Context,
        ) -> futures_util::future::BoxFuture<'a, Result<(), HandlerError>>
        + Send
        + Sync
        + 'static,
{
    function
}

#[tokio::test]
async fn a_call_blocked_by_a_dependencys_breaker_counts_no_failure_and_keeps_its_order() {
    for order in each_case([Order::None, Order::Lane]) {
        let (database, pool) = database_with_effects().await;
        let ledger = Ledger::default();
        let gateway = start(&database, BREAKER, vec![handler(&ledger, order)]).await;
        for n in 0..3 {
            Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
                .send(gateway.ingest_addr().unwrap())
                .await;
        }
        eventually("it opens", "open".to_owned(), async || state(&pool).await).await;
        let refused = "select count(*) from hookgate.attempts where outcome = 'snoozed'";
        eventually("a call is refused", true, async || {
            number(&pool, refused).await > 0
        })
        .await;
        assert!(
            last_error(&pool).await.contains("`ledger` was not called"),
            "{}",
            last_error(&pool).await
        );
        assert_eq!(ledger.calls(), 2);
        let waiting = jobs(&pool).await;
        assert_eq!(
            waiting.iter().map(|job| job.failures).sum::<i32>(),
            2,
            "{waiting:?}"
        );
        let in_lane = matches!(order, Order::Lane);
        assert!(
            waiting
                .iter()
                .all(|job| job.in_lane == in_lane && job.snoozed_ms == 0),
            "{waiting:?}"
        );
        // The job waits for as long as the breaker is open.
        assert!(
            waiting
                .iter()
                .any(|job| job.state == "waiting" && job.due_in > 3_000.0),
            "{waiting:?}"
        );

        ledger.is_up(true);
        let_it_be_tried(&pool).await;
        // The worker may take a second to notice that the breaker allows a probe. Jobs that run earlier are postponed
        // again, so keep making them due.
        eventually("all are done", 0, async || {
            execute(
                &pool,
                "update hookgate.lanes set due = now() where state = 'ready'",
            )
            .await;
            execute(
                &pool,
                "update hookgate.jobs set due = now() where state = 'waiting'",
            )
            .await;
            unfinished(&pool).await
        })
        .await;
        assert_eq!(state(&pool).await, "closed");
        assert_eq!(ledger.calls(), 5);
        assert_eq!(
            number(
                &pool,
                "select count(*) from hookgate.attempts where out_of_order"
            )
            .await,
            0
        );
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_timeout_counts_against_a_dependencys_breaker_but_a_permanent_error_does_not() {
    let (database, pool) = database_with_effects().await;
    let named = |name: &str| {
        on("stripe", &["*"])
            .name(name)
            .attempts(50)
            .backoff(Duration::ZERO, 1, Duration::ZERO)
    };
    let slow = named("slow")
        .timeout(Duration::from_millis(50))
        .run(lending(|_, cx| {
            Box::pin(async move {
                let never = std::future::pending::<Result<(), HandlerError>>();
                cx.dependency("slow").call(|| never).await
            })
        }));
    let refused = named("refused").run(lending(|_, cx| {
        Box::pin(async move {
            let refusal = HandlerError::because("no such customer").permanent();
            cx.dependency("strict")
                .call(|| async { Err::<(), _>(refusal) })
                .await
        })
    }));
    let gateway = start(&database, BREAKER, vec![slow, refused]).await;
    for n in 0..3 {
        Signed::stripe_event(&format!("evt_{n}"), "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    let open = "select count(*) from hookgate.breakers where name = 'slow' and state = 'open'";
    eventually("the slow one opens", 1, async || number(&pool, open).await).await;
    eventually("three are dead", 3, async || {
        number(&pool, "select count(*) from hookgate.dead").await
    })
    .await;
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.breakers where name = 'strict'"
        )
        .await,
        0
    );
    gateway.shutdown().await;
}
