//! Tests the example code in the README.

use axum::body::Body;
use axum::http::Request;

use crate::support::postgres::database;
use crate::support::send;

include!("payments.rs");

#[test]
fn the_readme_shows_the_code_that_is_tested() {
    let readme = include_str!("../../README.md");
    assert!(readme.contains(&format!("```rust\n{}```\n", include_str!("payments.rs"))));
}

#[tokio::test]
async fn the_example_pays_once() {
    let pool = database(3).await;
    crate::transaction::table(&pool).await;
    let router = service(&pool);
    let request = || {
        let request = Request::post("/payments")
            .header("idempotency-key", "order-7")
            .header("content-type", "application/json");
        request
            .body(Body::from(r#"{"cents":5}"#))
            .expect("a request")
    };
    let (first, retry) = (
        send(&router, request()).await,
        send(&router, request()).await,
    );
    assert_eq!(
        (first.status, first.body),
        (StatusCode::CREATED, retry.body.clone())
    );
    assert!(retry.replayed());
    assert_eq!(crate::transaction::payments(&pool).await, 1);
}
