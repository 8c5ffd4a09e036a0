//! Tests that a retry is the same request, however its sender writes the form.

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use hookgate_idempotency::{Claim, Idempotency, Tenant};

use crate::support::postgres::database;
use crate::support::send;

const FIELDS: &str = "application/x-www-form-urlencoded";

fn request(key: &str, content_type: &str, body: &str) -> Request<Body> {
    let request = Request::post("/files")
        .header("idempotency-key", key)
        .header("content-type", content_type);
    request
        .extension(Tenant::new("acme"))
        .body(Body::from(body.to_owned()))
        .expect("a request")
}

fn file(boundary: &str, content: &str) -> Request<Body> {
    let head = "Content-Disposition: form-data; name=\"file\"; filename=\"a.csv\"";
    let body = format!("--{boundary}\r\n{head}\r\n\r\n{content}\r\n--{boundary}--\r\n");
    request(
        "file",
        &format!("multipart/form-data; boundary={boundary}"),
        &body,
    )
}

async fn service() -> Router {
    let import = axum::routing::post(async |_: Claim| StatusCode::CREATED);
    Router::new()
        .route("/files", import)
        .layer(Idempotency::new(database(3).await))
}

#[tokio::test]
async fn retry_with_another_boundary_or_field_order_gets_the_stored_response() {
    let router = service().await;
    let fields = |body| request("fields", FIELDS, body);
    for [first, again, other] in [
        [file("x1", "a,b"), file("y2", "a,b"), file("x1", "a,c")],
        ["b=1&a=2", "a=2&b=1", "a=1&b=2"].map(fields),
    ] {
        assert_eq!(send(&router, first).await.status, StatusCode::CREATED);
        assert!(send(&router, again).await.replayed());
        assert_eq!(send(&router, other).await.problem(), ("key-reused", false));
    }
}

#[tokio::test]
async fn form_fingerprint_from_an_earlier_release_still_matches() {
    let router = service().await;
    // Earlier releases hashed a form as text is hashed.
    assert_eq!(
        send(&router, request("k", "text/plain", "b=1&a=2"))
            .await
            .status,
        StatusCode::CREATED
    );
    assert!(
        send(&router, request("k", FIELDS, "b=1&a=2"))
            .await
            .replayed()
    );
}
