//! Tests 2xx responses that are not a success, and that their content is recorded.

use super::raw_server::{Does, Wire};
use crate::support::eventually::eventually;
use crate::support::gateway::{client, gateway_builder};
use crate::support::one_forward::{OneForward, event};

#[tokio::test]
async fn the_response_body_decides_the_outcome_and_is_stored_without_secrets() {
    let api = Wire::doing(&[
        Does::AnswerAndClose("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{\"ok\":false,\"error\":\"no_channel\"}"),
        Does::AnswerAndClose("HTTP/1.1 207 Some\r\nconnection: close\r\n\r\n[{\"status\":201},{\"status\":503}]"),
        Does::AnswerAndClose("HTTP/1.1 503 Away\r\nretry-after: 60\r\nconnection: close\r\n\r\n"),
        Does::AnswerAndClose("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{\"ok\":true,\"for\":\"the-secret-token\"}"),
    ])
    .await;
    let lines = format!(
        "to = 'http://{}'\nsign = 'none'\nauth = {{ bearer = {{ literal = 'the-secret-token' }} }}\n\
         answers = [{{ when = {{ json = '/ok', equals = false }}, means = 'refused' }}]",
        api.addr
    );
    let gateway = OneForward::start(&lines, &[]).await;
    let wanted = [
        ("permanent", false, "no_channel"),
        ("failed", true, "not all successes"),
        ("failed", false, "503"),
    ];
    for (n, (outcome, may_have_acted, said)) in wanted.into_iter().enumerate() {
        let attempt = gateway.attempt(event(n)).await;
        assert!(
            attempt.outcome == outcome && attempt.error.contains(said),
            "{attempt:?}"
        );
        assert_eq!(attempt.called, Some(may_have_acted), "{attempt:?}");
    }
    assert_eq!(gateway.attempt(event(9)).await.outcome, "ok");
    let kept = sqlx::query_scalar("select output from hookgate.attempts where outcome = 'ok'")
        .fetch_one(&gateway.pool);
    let kept: String = kept.await.unwrap();
    assert_eq!(kept, "Answer: {\"ok\":true,\"for\":\"***\"}\n");
    gateway.running.shutdown().await;
}

#[tokio::test]
async fn a_2xx_response_whose_body_looks_like_an_error_is_reported() {
    let api = Wire::doing(&[
        Does::AnswerAndClose("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{\"ok\":false}"),
        Does::AnswerAndClose("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{\"ok\":true}"),
        Does::AnswerAndClose(
            "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n<html>Blocked by policy</html>",
        ),
    ])
    .await;
    let gateway =
        OneForward::start(&format!("to = 'http://{}'\nsign = 'none'", api.addr), &[]).await;
    for n in 0..3 {
        assert_eq!(gateway.attempt(event(n)).await.outcome, "ok");
    }
    let url = format!(
        "http://{}/api/v1/attention",
        gateway.running.operator_addr().unwrap()
    );
    let said = async || {
        client()
            .get(&url)
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap()
    };
    eventually("it is reported", true, async || {
        said()
            .await
            .contains("got 2 responses with status 2xx but an error")
    })
    .await;
    gateway.running.shutdown().await;
}

#[tokio::test]
async fn a_batch_that_gets_409_is_split_even_if_409_means_done() {
    use crate::support::{destination::Destination, gateway, postgres::database};
    let (database, mut api) = (database().await, Destination::answering(&[409, 409]).await);
    let forward = format!(
        "[[forward]]\nname = 'rows'\nfrom = 'github'\nto = '{}'\nsign = 'none'\nbatch = {{ events = 2, wait = '30s' }}\n\
         answers = [{{ status = 409, means = 'done' }}]",
        api.url()
    );
    let file = gateway::toml(&database, &forward);
    let settings = hookgate::config::Settings::from_toml(
        &file,
        &Default::default(),
        hookgate::config::Mode::Dev,
    );
    let running = gateway_builder()
        .settings(settings.unwrap())
        .start()
        .await
        .unwrap();
    for id in ["1", "2"] {
        gateway::Signed::github(id, "push", format!("{{\"n\":{id}}}"))
            .send(running.ingest_addr().unwrap())
            .await;
    }
    for events in [2, 1, 1] {
        assert_eq!(
            serde_json::from_slice::<Vec<serde_json::Value>>(&api.next().await.body)
                .unwrap()
                .len(),
            events
        );
    }
}

#[tokio::test]
async fn a_permanent_status_ends_the_job_whatever_the_body_is() {
    let api = Wire::doing(&[
        Does::AnswerAndClose(
            "HTTP/1.1 404 Not Found\r\nconnection: close\r\n\r\n<html><h1>Not Found</h1>",
        ),
        Does::AnswerAndClose(
            "HTTP/1.1 404 Not Found\r\nconnection: close\r\n\r\n{\"error\":\"no such app\"}",
        ),
        Does::AnswerAndClose("HTTP/1.1 404 Not Found\r\ncontent-length: 99\r\n\r\ncut off"),
    ])
    .await;
    let options = format!(
        "to = 'http://{}'\nsign = 'none'\npermanent = [404]",
        api.addr
    );
    let gateway = OneForward::start(&options, &[]).await;
    for n in 0..3 {
        assert_eq!(
            gateway.attempt(event(n)).await.outcome,
            "permanent",
            "response {n}"
        );
    }
    gateway.running.shutdown().await;
}
