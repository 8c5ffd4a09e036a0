//! Tests the quarantine, which stores refused requests so that operators can diagnose and release them.

mod authentic;
mod limits;
mod listen_and_tail;
mod release;
mod retried;

use hookgate::Running;
use http::StatusCode;
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client, start};
use crate::support::postgres::database;
use crate::support::rows::{count, recorded, tables_with};

/// The source `shop`, whose sender signs with `STRIPE_SECRET`.
pub(crate) fn shop(secret: &str, more: &str) -> String {
    format!(
        "[source.shop]\nprovider = \"stripe\"\nsecrets = [{{ literal = {secret:?} }}]\n{more}\n"
    )
}

pub(crate) const WRONG: &str = "whsec_of_another_endpoint";

/// An event for `shop`.
pub(crate) fn order(id: &str) -> Signed {
    Signed::stripe_event(id, "order.paid", id).to("shop")
}

/// Sends events that get 401, and waits until they are stored in the quarantine.
pub(crate) async fn refuse(gateway: &Running, pool: &PgPool, ids: &[&str]) {
    let before = count(pool, "refusals").await;
    for id in ids {
        assert_eq!(
            order(id)
                .send(gateway.ingest_addr().expect("listens"))
                .await
                .status,
            401
        );
    }
    eventually("they are kept", before + ids.len() as i64, async || {
        count(pool, "refusals").await
    })
    .await;
}

fn url(gateway: &Running, path: &str) -> String {
    format!(
        "http://{}/api/v1/refusals{path}",
        gateway.operator_addr().expect("an operator listener")
    )
}

async fn get(gateway: &Running, path: &str) -> (StatusCode, Value) {
    let answer = client()
        .get(url(gateway, path))
        .send()
        .await
        .expect("an answer");
    let status = StatusCode::from_u16(answer.status().as_u16()).expect("a status");
    (status, answer.json().await.expect("JSON"))
}

async fn release(gateway: &Running, asked: &Value) -> (StatusCode, Value) {
    let answer = client()
        .post(url(gateway, "/release"))
        .json(asked)
        .send()
        .await
        .expect("an answer");
    let status = StatusCode::from_u16(answer.status().as_u16()).expect("a status");
    (status, answer.json().await.expect("JSON"))
}

/// Returns the ids of the quarantined requests, newest first.
async fn kept(gateway: &Running, query: &str) -> Vec<String> {
    let (status, page) = get(gateway, &format!("/kept{query}")).await;
    assert_eq!(status, StatusCode::OK, "{page}");
    page["items"]
        .as_array()
        .expect("items")
        .iter()
        .map(|item| item["id"].as_str().expect("an id").to_owned())
        .collect()
}

#[tokio::test]
async fn a_rejected_request_is_quarantined_with_its_reason_and_creates_no_delivery() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &shop(WRONG, ""), vec![]).await;
    let to = gateway.ingest_addr().expect("listens");
    refuse(&gateway, &pool, &["evt_1", "evt_2"]).await;
    // Requests for unknown sources and requests whose body was not read are not kept.
    let forged = Signed {
        body: b"{}".to_vec(),
        ..order("evt_3")
    };
    assert_eq!(forged.to("nowhere").send(to).await.status, 404);
    assert_eq!(
        order("evt_3")
            .with("content-encoding", "lzma")
            .send(to)
            .await
            .status,
        415
    );
    assert_eq!(
        Signed::github("gh-1", "push", "{}")
            .with("x-hub-signature-256", "sha256=00")
            .send(to)
            .await
            .status,
        401
    );
    eventually("the third is kept", 3, async || {
        count(&pool, "refusals").await
    })
    .await;
    assert_eq!(recorded(&pool).await, (0, 0, 0));

    let all = kept(&gateway, "").await;
    assert_eq!(
        kept(&gateway, "?source=shop&reason=signature_mismatch").await,
        all[1..]
    );
    assert_eq!(kept(&gateway, "?source=github").await, all[..1]);
    assert_eq!(
        kept(&gateway, &format!("?after={}&before={}", all[1], all[0])).await,
        all[1..2]
    );
    let (_, page) = get(&gateway, "/kept?limit=2").await;
    assert_eq!(
        kept(
            &gateway,
            &format!("?limit=2&cursor={}", page["next"].as_str().expect("more"))
        )
        .await,
        all[2..]
    );

    let (status, shown) = get(&gateway, &format!("/{}", all[2])).await;
    assert_eq!(
        (status, &shown["source"], &shown["reason"]),
        (StatusCode::OK, &json!("shop"), &json!("signature_mismatch"))
    );
    assert!(
        shown["body"]["preview"]
            .as_str()
            .is_some_and(|body| body.contains("evt_1")),
        "{shown}"
    );
    assert!(
        !shown.to_string().contains("v1="),
        "the signature is masked: {shown}"
    );
    let explanation = &shown["explanation"];
    assert_eq!(
        (&explanation["accepted"], &explanation["reasons"][0]["code"]),
        (&json!(false), &json!("wrong_secret"))
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn invalid_quarantine_api_requests_get_errors_that_name_the_problem() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, &shop(WRONG, ""), vec![]).await;
    refuse(&gateway, &pool, &["evt_1"]).await;
    let nobody = "0198a1b2-0000-7000-8000-000000000001";
    for (path, status, part) in [
        ("/x", StatusCode::BAD_REQUEST, "UUID"),
        (&format!("/{nobody}"), StatusCode::NOT_FOUND, "kept"),
        ("/kept?since=1h", StatusCode::BAD_REQUEST, "since"),
        ("/kept?after=yesterday", StatusCode::BAD_REQUEST, "after"),
        ("/kept?cursor=x", StatusCode::BAD_REQUEST, "cursor"),
    ] {
        let (got, problem) = get(&gateway, path).await;
        let detail = problem["detail"].as_str().expect("a detail");
        assert!(
            got == status && detail.to_lowercase().contains(&part.to_lowercase()),
            "{path}: {got} {problem}"
        );
    }
    // Copy the quarantined request 1,001 times. Releasing so many requests must be confirmed with their `count`.
    let more = "insert into hookgate.refusals select gen_random_uuid(), source, received_at, reason, peer, method, base, target,
                headers, body, data_key, bytes from hookgate.refusals, generate_series(1, 1001)";
    crate::support::work::execute(&pool, more).await;
    for (asked, status, part) in [
        (json!({}), StatusCode::BAD_REQUEST, "filter"),
        (
            json!({"filter": {"sauce": "shop"}}),
            StatusCode::BAD_REQUEST,
            "sauce",
        ),
        (
            json!({"filter": {"after": "yesterday"}}),
            StatusCode::BAD_REQUEST,
            "filter.after",
        ),
        (
            json!({"filter": {"ids": []}}),
            StatusCode::BAD_REQUEST,
            "filter.ids",
        ),
        (
            json!({"filter": {"source": "nobody"}}),
            StatusCode::NOT_FOUND,
            "filter.source",
        ),
        (
            json!({"filter": {"ids": [nobody]}}),
            StatusCode::NOT_FOUND,
            nobody,
        ),
        (
            json!({"filter": {"source": "shop"}}),
            StatusCode::CONFLICT,
            "\"count\": 1002",
        ),
        (
            json!({"filter": {"source": "shop"}, "count": 2}),
            StatusCode::CONFLICT,
            "--count 1002",
        ),
    ] {
        let (got, problem) = release(&gateway, &asked).await;
        let detail = problem["detail"].as_str().expect("a detail").to_lowercase();
        assert!(
            got == status && detail.contains(&part.to_lowercase()),
            "{asked}: {got} {problem}"
        );
    }
    assert_eq!(
        (count(&pool, "audit").await, count(&pool, "refusals").await),
        (0, 1002)
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn quarantined_payloads_are_sealed_and_url_keys_are_never_stored() {
    let database = database().await;
    let pool = database.pool().await;
    let key = "A".repeat(43) + "=";
    let sealing =
        format!("[secrets]\nsealing_key = {{ literal = {key:?} }}\nseal_payloads = true\n");
    let keyed = "[source.keyed]\nprovider = \"hmac\"\nsecrets = [{ literal = \"s3cret\" }]\n\
                 url_key = { literal = \"0123456789abcdefKEY\" }\nhmac = { header = \"x-signature\", signs = [\"url\", \"body\"] }\n";
    let gateway = start(
        &database,
        &format!("{}{sealing}{keyed}", shop(WRONG, "")),
        vec![],
    )
    .await;
    refuse(&gateway, &pool, &["evt_of_this_test"]).await;
    assert_eq!(
        tables_with(&pool, "evt_of_this_test").await,
        [] as [&str; 0]
    );

    let to = format!(
        "http://{}/in/keyed/0123456789abcdefKEY?a=in_the_query",
        gateway.ingest_addr().expect("listens")
    );
    assert_eq!(
        client()
            .post(to)
            .header("x-signature", "00")
            .body("{}")
            .send()
            .await
            .expect("an answer")
            .status(),
        401
    );
    eventually("it is kept", 2, async || count(&pool, "refusals").await).await;
    for secret in ["0123456789abcdefKEY", "in_the_query"] {
        assert_eq!(
            tables_with(&pool, secret).await,
            [] as [&str; 0],
            "{secret}"
        );
    }
    let all = kept(&gateway, "").await;
    let (_, shown) = get(&gateway, &format!("/{}", all[1])).await;
    assert!(
        shown["body"]["preview"]
            .as_str()
            .is_some_and(|body| body.contains("evt_of_this_test")),
        "{shown}"
    );
    let (_, shown) = get(&gateway, &format!("/{}", all[0])).await;
    assert_eq!(shown["target"], "/in/keyed/{url_key}?a=in_the_query");
    gateway.shutdown().await;
}
