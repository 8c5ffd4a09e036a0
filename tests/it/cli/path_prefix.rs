//! Tests commands against a gateway that a proxy serves under a path prefix, beside another application.

use std::process::Stdio;
use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::response::{IntoResponse, Redirect};
use http::StatusCode;

use super::{Served, code, err, hookgate, json};
use crate::support::destination::Destination;
use crate::support::gateway::{Signed, client};
use crate::support::postgres::database;

/// Starts a proxy that serves the gateway's API under `/hookgate/`. Returns its URL, and the other paths that it got.
/// Under `/restarting/` it serves the API too, but fails the first request for a body.
async fn proxy(served: &Served) -> (String, Arc<Mutex<Vec<String>>>) {
    let (gateway, others) = (
        served.running.operator_addr().unwrap(),
        Arc::new(Mutex::new(Vec::new())),
    );
    let seen = Arc::clone(&others);
    let router = axum::Router::new().fallback(move |request: Request| {
        let (target, seen) = (request.uri().to_string(), Arc::clone(&seen));
        async move {
            let is_up = !target.ends_with("/body") || !seen.lock().unwrap().is_empty();
            let restarted = target.strip_prefix("/restarting/").filter(|_| is_up);
            if let Some(rest) = target.strip_prefix("/hookgate/").or(restarted) {
                let answer = client()
                    .get(format!("http://{gateway}/{rest}"))
                    .send()
                    .await
                    .unwrap();
                return (
                    answer.status(),
                    answer.headers().clone(),
                    answer.bytes().await.unwrap(),
                )
                    .into_response();
            }
            seen.lock().unwrap().push(request.uri().path().to_owned());
            match target.split('/').nth(1) {
                Some("moved") => Redirect::temporary("/elsewhere").into_response(),
                Some("guarded") => {
                    (StatusCode::UNAUTHORIZED, [("www-authenticate", "Basic")]).into_response()
                }
                Some("down" | "restarting") => StatusCode::BAD_GATEWAY.into_response(),
                _ => StatusCode::NOT_FOUND.into_response(),
            }
        }
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, others)
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_keep_the_api_path_prefix_and_explain_responses_from_a_reverse_proxy() {
    let database = database().await;
    let served = Served::start(&database, "").await;
    let (url, others) = proxy(&served).await;
    let sent = Signed::github("1", "push", "{}")
        .send(served.running.ingest_addr().unwrap())
        .await;
    for prefix in ["/hookgate", "/hookgate/"] {
        let listed = served
            .run(&format!("deliveries list --json --api {url}{prefix}"))
            .await;
        assert_eq!(json(&listed)["items"][0]["id"], sent.id());
    }
    assert!(others.lock().unwrap().is_empty());

    for (prefix, said) in [
        ("moved", "/elsewhere, and the token"),
        ("guarded", "Basic"),
        ("wrong", "path prefix"),
    ] {
        let refused = served
            .run(&format!("deliveries list --api {url}/{prefix}"))
            .await;
        assert!(
            code(&refused) != 0 && err(&refused).contains(said),
            "{}",
            err(&refused)
        );
        assert_eq!(
            std::mem::take(&mut *others.lock().unwrap()),
            [format!("/{prefix}/api/v1/deliveries")]
        );
    }
    let down = served
        .run(&format!("deliveries list --api {url}/down"))
        .await;
    assert!(
        code(&down) == 3 && err(&down).contains("got no answer from the gateway"),
        "{}",
        err(&down)
    );
    let line = format!(
        "deliveries list --api {}/wrong",
        url.replace("//", "//ops:s3cret@")
    );
    for env in [&[][..], &[("HOOKGATE_TOKEN", "a-token-of-this-test")]] {
        let refused = served.run_with(&line, env).await;
        assert!(
            code(&refused) != 0 && !err(&refused).contains("s3cret"),
            "{}",
            err(&refused)
        );
    }
    served.running.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listen_drops_headers_added_by_a_reverse_proxy() {
    let database = database().await;
    let (served, mut program) = (
        Served::start(&database, "").await,
        Destination::answering(&[]).await,
    );
    let (url, others) = proxy(&served).await;
    let names = ["x-forwarded-host", "cf-ray", "x-team", "x-other"];
    let event = names
        .iter()
        .fold(Signed::github("1", "push", "{}"), |event, name| {
            event.with(name, "1")
        });
    event.send(served.running.ingest_addr().unwrap()).await;
    let line = format!(
        "listen --source github --since 1h --to {} --api {url}/hookgate --keep-header CF-* --drop-header x-team",
        program.url()
    );
    let mut listen = tokio::process::Command::from(hookgate(served.folder.path()));
    let _listening = listen
        .args(line.split(' '))
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let arrived = program.next().await;
    assert_eq!(
        names.map(|name| arrived.header(name).is_some()),
        [false, true, false, true]
    );
    assert!(others.lock().unwrap().is_empty());
    served.running.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listen_waits_for_a_gateway_that_restarts_while_a_delivery_is_fetched() {
    let database = database().await;
    let (served, mut program) = (
        Served::start(&database, "").await,
        Destination::answering(&[]).await,
    );
    let (url, failed) = proxy(&served).await;
    Signed::github("1", "push", "{}")
        .send(served.running.ingest_addr().unwrap())
        .await;
    let line = format!(
        "listen --source github --since 1h --to {} --api {url}/restarting",
        program.url()
    );
    let mut listen = tokio::process::Command::from(hookgate(served.folder.path()));
    let _listening = listen
        .args(line.split(' '))
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    assert!(
        program
            .next()
            .await
            .header("hookgate-delivery-id")
            .is_some()
    );
    assert_eq!(failed.lock().unwrap().len(), 1);
    served.running.shutdown().await;
}
