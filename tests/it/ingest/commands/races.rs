//! Tests concurrent callers.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::Barrier;

use super::{ACME, CommandRequest, SOURCE, location, order, pays};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{enable_housekeeping, start, start_receiving};
use crate::support::postgres::use_fresh_databases;
use crate::support::rows::count;
use crate::support::work::{database_with_effects, effects, unfinished};

#[tokio::test(flavor = "multi_thread")]
async fn two_concurrent_identical_commands_have_one_effect_and_the_same_response() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(pays());
    let gateway = start(&database, SOURCE, vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    for round in 0..20 {
        let id = format!("order-{round}");
        let post = async || {
            CommandRequest::of(to, ACME)
                .post("/in/payments/charge", &id, order(&id))
                .await
        };
        let (one, other) = tokio::join!(post(), post());
        assert_eq!(
            (one.status, &one.text, location(&one)),
            (other.status, &other.text, location(&other))
        );
        let replayed =
            [&one, &other].map(|answer| answer.headers.contains_key("idempotent-replayed"));
        assert_ne!(replayed[0], replayed[1], "one of them was the first");
        let call = calls.next().await;
        call.write_effect().await;
        call.succeed();
        eventually("it is done", 0, async || unfinished(&pool).await).await;
        assert_eq!(effects(&pool, &id).await, 1);
    }
    assert!(!calls.has_more());
    gateway.shutdown().await;
}

/// Simulates agents that get no response, so they immediately resend the command and also query its state.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn a_hundred_agents_with_one_key_at_two_gateways_have_one_effect_and_leave_the_pool_free() {
    use_fresh_databases();
    enable_housekeeping();
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(pays());
    let gateways = [
        start(&database, SOURCE, vec![handler]).await,
        start_receiving(&database, SOURCE).await,
    ];
    let addresses = [0, 1].map(|n: usize| gateways[n].ingest_addr().unwrap());
    let together = Arc::new(Barrier::new(100));
    let agents = (0..100).map(|n| {
        let together = Arc::clone(&together);
        tokio::spawn(async move {
            together.wait().await;
            let mut answers = Vec::new();
            // A busy machine can cause 503, after which an agent tries again.
            for _ in 0..100 {
                let ask = CommandRequest::of(addresses[n % 2], ACME)
                    .with("prefer", "wait=1")
                    .with("hookgate-task", "drill");
                let answer = ask
                    .post("/in/payments/charge", "order-7", order("order-7"))
                    .await;
                answers.extend(Some(answer).filter(|answer| answer.status != 503));
                if answers.len() == 3 {
                    break;
                }
            }
            answers
        })
    });
    let agents: Vec<_> = agents.collect();
    let call = calls.next().await;
    // Callers that wait for this command must not delay the caller of a different command.
    let other = CommandRequest::of(addresses[0], ACME)
        .post("/in/payments/other", "k", "{}")
        .await;
    assert_eq!(other.status, 202, "{}", other.text);
    call.write_effect().await;
    call.succeed();
    let answers: Vec<_> = join_all(agents)
        .await
        .into_iter()
        .flat_map(Result::unwrap)
        .collect();
    let told: BTreeSet<_> = answers
        .iter()
        .map(|answer| (answer.json["id"].to_string(), location(answer)))
        .collect();
    assert_eq!((answers.len(), told.len()), (300, 1), "{told:?}");
    assert!(
        answers
            .iter()
            .all(|answer| matches!(answer.status, 200 | 202))
    );
    assert_eq!(effects(&pool, "order-7").await, 1);
    eventually("every call is kept", true, async || {
        count(&pool, "calls").await >= 300
    })
    .await;
    for gateway in gateways {
        gateway.shutdown().await;
    }
}
