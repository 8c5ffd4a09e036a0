//! Tests forwards whose HTTP requests are signed for AWS.

use axum::Json;
use http::StatusCode;
use serde_json::json;

use crate::support::aws::assert_signed;
use crate::support::one_forward::{OneForward, event};
use crate::support::scripted_server::{ReceivedRequest, ScriptedServer};

const KEY: (&str, &str) = ("AKIDEXAMPLE", "s3cret/of+the/key");
const VARIABLES: [(&str, &str); 4] = [
    ("AWS_ACCESS_KEY_ID", KEY.0),
    ("AWS_SECRET_ACCESS_KEY", KEY.1),
    ("AWS_SESSION_TOKEN", "sess1on/token=="),
    ("AWS_REGION", "eu-west-1"),
];

#[tokio::test]
#[ignore = "system: needs botocore"]
async fn requests_and_lookups_are_signed_like_botocore_without_the_senders_aws_headers() {
    let destination =
        ScriptedServer::start(async |asked: ReceivedRequest| match asked.method.as_str() {
            "GET" => StatusCode::NOT_FOUND,
            _ if asked.index.is_multiple_of(3) => StatusCode::BAD_REQUEST,
            _ => StatusCode::OK,
        })
        .await;
    let mut requests = Vec::new();
    for service in ["execute-api", "s3"] {
        let lines = format!(
            "to = 'http://{0}/a b//é:+100%25/?z=2&z=1&a-b=x+y&a=%2B/:*&flag'\nlookup = 'http://{0}/found/{{key}}?b&a=1'\n\
             sign = 'none'\naws.service = '{service}'\nheaders = {{ x-amz-target = 'Ours.Put  It' }}",
            destination.addr
        );
        let gateway = OneForward::start(&lines, &VARIABLES).await;
        let forged = [
            "authorization",
            "x-amz-target",
            "x-amz-acl",
            "x_amz_acl",
            "x-amz-date",
            "x-amzn-trace-id",
        ];
        gateway
            .attempt(
                forged
                    .iter()
                    .fold(event(0), |event, name| event.with(name, "forged")),
            )
            .await;
        gateway.finish().await;
        gateway.running.shutdown().await;
        requests.extend(
            destination
                .asked()
                .split_off(requests.len())
                .into_iter()
                .map(|asked| (asked, service)),
        );
    }
    assert_eq!(
        Vec::from_iter(requests.iter().map(|(asked, _)| &asked.method)),
        ["POST", "GET", "POST"].repeat(2)
    );
    for (asked, _) in &requests {
        assert!(
            !asked.headers.values().any(|value| value == "forged"),
            "{asked:?}"
        );
        assert_eq!(
            [
                asked.header("x-amz-target"),
                asked.header("x-amz-security-token")
            ],
            ["Ours.Put  It", VARIABLES[2].1]
        );
    }
    assert_eq!(
        requests[0].0.target,
        "/a%20b//%C3%A9:+100%25/?z=2&z=1&a-b=x%20y&a=%2B%2F%3A%2A&flag"
    );
    assert_signed(&requests, "eu-west-1", KEY);
}

#[tokio::test]
async fn expired_credentials_are_renewed_for_the_retry_and_are_not_shown() {
    let agent = ScriptedServer::start(async |asked: ReceivedRequest| {
        Json(json!({ "AccessKeyId": KEY.0, "SecretAccessKey": KEY.1, "Token": format!("sess1on-{}", asked.index) }))
    })
    .await;
    let destination = ScriptedServer::start(async |asked: ReceivedRequest| {
        match asked.header("x-amz-security-token") {
            "sess1on-0" => (
                StatusCode::FORBIDDEN,
                "The security token included in the request is expired: sess1on-0",
            ),
            _ => (StatusCode::OK, ""),
        }
    })
    .await;
    let lines = format!(
        "to = 'http://{}/'\nsign = 'none'\naws.service = 'lambda'\npermanent = '4xx'",
        destination.addr
    );
    let at = format!("http://{}/", agent.addr);
    let gateway = OneForward::start(&lines, &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &at)]).await;
    let error = gateway.attempt(event(0)).await.error;
    assert!(
        error.contains("expired: ***; the credentials from the container's role have expired"),
        "{error}"
    );
    gateway.finish().await;
    assert_eq!(
        destination.headers("x-amz-security-token"),
        ["sess1on-0", "sess1on-1"]
    );
    gateway.running.shutdown().await;
}

#[tokio::test]
async fn a_reload_picks_up_new_aws_credentials_from_the_environment() {
    let destination = ScriptedServer::start(async |_| StatusCode::OK).await;
    let lines = format!(
        "to = 'http://{}/'\nsign = 'none'\naws.service = 'lambda'",
        destination.addr
    );
    let gateway = OneForward::start(&lines, &VARIABLES).await;
    assert_eq!(
        gateway.reload_with("AWS_SESSION_TOKEN", "another").await,
        ["~ forward app: aws"]
    );
    gateway.attempt(event(0)).await;
    assert_eq!(destination.headers("x-amz-security-token"), ["another"]);
    gateway.running.shutdown().await;
}

#[tokio::test]
async fn without_credentials_nothing_is_sent() {
    let agent = ScriptedServer::start(async |_| StatusCode::FORBIDDEN).await;
    let destination = ScriptedServer::start(async |_| StatusCode::OK).await;
    let lines = format!(
        "to = 'http://{}/'\nsign = 'none'\naws.service = 'lambda'",
        destination.addr
    );
    let at = format!("http://{}/", agent.addr);
    let gateway = OneForward::start(&lines, &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &at)]).await;
    let attempt = gateway.attempt(event(0)).await;
    assert!(
        attempt
            .error
            .contains("the container's role gave no credentials: 403"),
        "{attempt:?}"
    );
    assert_eq!(
        (attempt.called, destination.asked().len()),
        (Some(false), 0)
    );
    gateway.running.shutdown().await;
}

#[tokio::test]
#[ignore = "system: needs botocore"]
async fn the_aws_signature_covers_the_request_after_its_transformation() {
    let destination = ScriptedServer::start(async |_| StatusCode::OK).await;
    let script = "event => ({ method: 'PATCH', path: '/a b/100%', query: { b: ['2', '1 1'], a: 'é' }, body: { n: 1 }, \
                  headers: { 'x-amz-invocation-type': 'Event' } })";
    let lines = format!(
        "to = 'http://{}/'\nsign = 'none'\naws.service = 'lambda'\ntransform = \"{script}\"",
        destination.addr
    );
    let gateway = OneForward::start(&lines, &VARIABLES).await;
    let attempt = gateway
        .attempt(event(0).with("x-amz-invocation-type", "DryRun"))
        .await;
    assert_eq!(attempt.outcome, "ok", "{attempt:?}");
    gateway.running.shutdown().await;
    let asked = destination.asked().remove(0);
    assert_eq!(
        [asked.method.as_str(), asked.header("x-amz-invocation-type")],
        ["PATCH", "Event"]
    );
    assert!(
        asked.target.starts_with("/a%20b/100%25?") && asked.body == r#"{"n":1}"#,
        "{asked:?}"
    );
    assert_signed(&[(asked, "lambda")], "eu-west-1", KEY);
}
