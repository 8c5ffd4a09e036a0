//! An API that sends too much causes a clear error.

use std::convert::Infallible;

use axum::body::Body;
use hookgate_base::objects::{FetchError, FetchErrorKind};
use serde_json::json;

use super::{by_id, get, list_all, stripe_reader};
use crate::support::scripted_server::ScriptedServer;

#[track_caller]
fn assert_rejected(error: &FetchError, expected: &str) {
    assert_eq!(error.kind, FetchErrorKind::Rejected, "{error}");
    assert!(error.message.contains(expected), "{error}");
}

#[tokio::test]
async fn an_oversized_response_is_requested_once() {
    let endless = ScriptedServer::start(|_| async {
        let chunk = Ok::<_, Infallible>(" ".repeat(100_000));
        Body::from_stream(futures_util::stream::repeat(chunk))
    })
    .await;
    // This body never arrives, so only its `Content-Length` can cause the error.
    let announced = ScriptedServer::start(|_| async {
        let body = futures_util::stream::pending::<Result<String, Infallible>>();
        ([("content-length", "1000000000")], Body::from_stream(body))
    })
    .await;

    for api in [endless, announced] {
        let result = get(&stripe_reader(&api, ""), &by_id("invoice", "in_1")).await;
        assert_rejected(&result.unwrap_err(), "larger than the limit");
        assert_eq!(api.asked().len(), 1);
    }
}

#[tokio::test]
async fn an_endless_nested_list_stops_at_the_page_or_size_limit() {
    for (item_bytes, expected) in [(1, "100 pages"), (2_000_000, "larger than the limit")] {
        let api = ScriptedServer::start(move |request| async move {
            let item = json!({ "id": request.index.to_string(), "text": "x".repeat(item_bytes) });
            let list =
                json!({ "object": "list", "data": [item], "has_more": true, "url": "/v1/lines" });
            match request.index {
                0 => json!({ "id": "in_1", "lines": list }).to_string(),
                _ => list.to_string(),
            }
        })
        .await;

        let result = get(&stripe_reader(&api, ""), &by_id("invoice", "in_1")).await;
        assert_rejected(&result.unwrap_err(), expected);
    }
}

#[tokio::test]
async fn a_list_with_a_cycle_fails() {
    for length in [1, 2, 7] {
        let api = ScriptedServer::start(move |request| async move {
            // The list does end, so that a missed cycle fails the test instead of hanging it.
            let item = json!({ "id": format!("cus_{}", request.index % length) });
            json!({ "data": [item], "has_more": request.index < 50 }).to_string()
        })
        .await;

        let result = list_all(&stripe_reader(&api, ""), "customer").await;
        assert_rejected(&result.unwrap_err(), "same page");
    }
}

#[tokio::test]
async fn a_page_of_large_objects_ends_early_and_loses_none() {
    let api = ScriptedServer::start(|request| async move {
        let first = request.target.split_once("starting_after=");
        let first = first.map_or(0, |(_, id)| id.parse::<usize>().unwrap() + 1);
        let items: Vec<_> = (first..4)
            .map(|id| json!({ "id": id.to_string(), "text": "x".repeat(3_000_000) }))
            .collect();
        json!({ "data": items, "has_more": false }).to_string()
    })
    .await;

    let listed = list_all(&stripe_reader(&api, ""), "customer")
        .await
        .unwrap();

    let ids: Vec<_> = listed.iter().map(|it| it["id"].as_str().unwrap()).collect();
    assert_eq!(ids, ["0", "1", "2", "3"]);
    assert_eq!(api.asked().len(), 2);
}
