//! Tests that a retry is the same command, however its sender writes the form.

use hookgate::Running;

use super::retries::forward;
use super::{ACME, SOURCE};
use crate::support::destination::Destination;
use crate::support::gateway::{client, start};
use crate::support::postgres::{database, each_case};
use crate::support::rows::count;
use crate::support::work::execute;

/// A request's query, content type and body.
type Form = (&'static str, String, String);

fn fields(query: &'static str, body: &str) -> Form {
    (
        query,
        "application/x-www-form-urlencoded".to_owned(),
        body.to_owned(),
    )
}

fn parts(boundary: &str, parts: &[(&str, &str)]) -> Form {
    let part = |(name, value): &(&str, &str)| {
        format!(
            "--{boundary}\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n"
        )
    };
    let body = format!(
        "{}--{boundary}--\r\n",
        parts.iter().map(part).collect::<String>()
    );
    (
        "",
        format!("multipart/form-data; boundary={boundary}"),
        body,
    )
}

async fn post(gateway: &Running, key: &str, (query, content_type, body): &Form) -> (u16, String) {
    let request = client().post(format!(
        "http://{}/in/payments/import{query}",
        gateway.ingest_addr().unwrap()
    ));
    let request = request
        .bearer_auth(ACME)
        .header("idempotency-key", key)
        .header("content-type", content_type);
    let answer = request.body(body.clone()).send().await.unwrap();
    (answer.status().as_u16(), answer.text().await.unwrap())
}

#[tokio::test]
async fn a_retry_with_another_boundary_or_order_of_fields_is_the_same_command() {
    let cases = [
        [
            parts("x1", &[("b", "1"), ("a", "2")]),
            parts("y2", &[("a", "2"), ("b", "1")]),
            parts("x1", &[("a", "3")]),
        ],
        [
            fields("", "b=x+y&a=2"),
            fields("", "a=2&b=x%20y"),
            fields("", "a=3&b=x+y"),
        ],
        [
            fields("?b=1&a=2", ""),
            fields("?a=2&b=1", ""),
            fields("?a=1&b=2", ""),
        ],
    ];
    // Earlier releases recorded no row in `once`. Later on, the stored request expires before its key.
    for gone in each_case(["once", "deliveries"]) {
        let database = database().await;
        let pool = database.pool().await;
        let gateway = start(&database, SOURCE, vec![]).await;
        for (n, [first, again, other]) in cases.iter().enumerate() {
            let key = format!("k{n}");
            let accepted = post(&gateway, &key, first).await;
            assert_eq!(accepted.0, 202);
            execute(&pool, &format!("delete from hookgate.{gone}")).await;
            assert_eq!(post(&gateway, &key, first).await, accepted, "{first:?}");
            assert_eq!(post(&gateway, &key, again).await, accepted, "{again:?}");
            let (status, said) = post(&gateway, &key, other).await;
            assert!(status == 422 && !said.contains("new key"), "{said}");
        }
        assert_eq!(count(&pool, "receipts").await, 3);
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn a_form_that_is_sent_again_after_a_restored_backup_keeps_its_downstream_key() {
    let mut api = Destination::answering(&[]).await;
    let mut keys = Vec::new();
    for boundary in each_case(["x1", "y2"]) {
        let database = database().await;
        let gateway = start(
            &database,
            &forward(&format!("to = '{}'\nidempotent = true", api.url())),
            vec![],
        )
        .await;
        post(&gateway, "k", &parts(boundary, &[("a", "1")])).await;
        keys.push(api.next().await.header("idempotency-key").unwrap());
        gateway.shutdown().await;
    }
    assert_eq!(keys[0], keys[1]);
}
