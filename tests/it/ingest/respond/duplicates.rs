//! A repeated request gets the same answer, whenever it arrives.

use super::{FALLBACK, LONG, request, responder, source, status_and_body};
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::start;
use crate::support::rows::count;
use crate::support::work::{attempts, database_with_effects, numbered_attempts, unfinished};

#[tokio::test]
async fn a_duplicate_waits_for_the_running_handler_and_gets_the_same_response() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(responder("one"));
    let gateway = start(&database, &source(LONG), vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    let first = tokio::spawn(async move { request("evt_1").send(to).await });
    let call = calls.next().await;
    let copies: Vec<_> = (0..3)
        .map(|_| tokio::spawn(async move { request("evt_1").send(to).await }))
        .collect();
    eventually("the copies were noted", 3, async || {
        count(&pool, "copies").await
    })
    .await;
    call.respond(200, "text/plain", "one for all");
    call.succeed();
    for sent in copies.into_iter().chain([first]) {
        assert_eq!(status_and_body(&sent.await.unwrap()), (200, "one for all"));
    }
    assert_eq!(
        (attempts(&pool).await, calls.has_more()),
        (numbered_attempts(&["ok"]), false)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_later_duplicate_gets_the_stored_response_from_any_gateway() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(responder("one"));
    let gateway = start(&database, &source("300ms"), vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    assert_eq!(status_and_body(&request("evt_1").send(to).await), FALLBACK);
    let call = calls.next().await;
    call.respond(203, "text/plain", "stored");
    call.succeed();
    eventually("it is done", 0, async || unfinished(&pool).await).await;
    // Retry the request, because on a busy machine loading the stored response can exceed the source's deadline.
    eventually(
        "a copy gets the answer",
        (203, "stored".to_owned()),
        async || {
            let answer = request("evt_1").send(to).await;
            (answer.status, answer.text)
        },
    )
    .await;
    gateway.shutdown().await;
    let (handler, mut calls) = controlled_handler(responder("one"));
    let another = start(&database, &source(LONG), vec![handler]).await;
    let answer = request("evt_1").send(another.ingest_addr().unwrap()).await;
    assert_eq!(
        (status_and_body(&answer), &answer.headers["content-type"]),
        ((203, "stored"), &"text/plain".parse().unwrap())
    );
    assert!(!calls.has_more());
    another.shutdown().await;
}

/// Resending an event whose job is dead runs the job again, and the sender gets the new run's response.
#[tokio::test]
async fn a_resend_of_a_dead_job_gets_the_response_of_its_new_run() {
    let (database, pool) = database_with_effects().await;
    let (handler, mut calls) = controlled_handler(responder("one"));
    let gateway = start(&database, &source(LONG), vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    let sent = tokio::spawn(async move { request("evt_1").send(to).await });
    calls
        .next()
        .await
        .end(hookgate::HandlerError::because("hopeless").permanent());
    assert_eq!(status_and_body(&sent.await.unwrap()), FALLBACK);
    let again = tokio::spawn(async move { request("evt_1").send(to).await });
    let call = calls.next().await;
    call.respond(200, "text/plain", "after all");
    call.succeed();
    assert_eq!(status_and_body(&again.await.unwrap()), (200, "after all"));
    assert_eq!(count(&pool, "answers").await, 1);
    gateway.shutdown().await;
}
