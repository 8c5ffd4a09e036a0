//! What is stored of proxied requests, where, and for how long.

use futures_util::future::join_all;
use serde_json::json;

use super::fixture::{ProxyFixture, ProxyGateway, SECRET};
use crate::support::eventually::eventually;
use crate::support::pgbouncer;
use crate::support::postgres::use_fresh_databases;
use crate::support::rows::{count, tables_with};
use crate::support::work::execute;

fn sealing(key: char, old: &str) -> String {
    format!(
        "[secrets]\nseal_payloads = true\nsealing_key = {{ literal = '{}A=' }}\n{old}",
        key.to_string().repeat(42)
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_stored_nowhere_and_a_replay_still_quotes_them() {
    let fixture = ProxyFixture::new().await;
    let front = fixture.gateway("").await;
    let (target, body) = (
        format!("/charges?ref={SECRET}"),
        json!({"token": SECRET, "name": "jane-doe"}),
    );
    let first = front.send(&target, "done", &body).await;
    assert_eq!(first.json["by"], format!("Bearer {SECRET}"));
    assert_eq!(front.send(&target, "done", &body).await.json, first.json);
    front
        .send(&format!("/always-fails?ref={SECRET}"), "uncertain", &body)
        .await;
    front
        .send(
            "/refunds",
            "held",
            &json!({"amount": 900, "token": SECRET, "name": "jane-doe"}),
        )
        .await;
    assert_eq!(front.held("").await.len(), 2);
    assert_eq!(
        tables_with(&fixture.pool, "jane-doe").await.len(),
        2,
        "the search finds what is stored"
    );
    assert_eq!(tables_with(&fixture.pool, SECRET).await, [""; 0]);
    assert!(
        front
            .command("erase --source stripe --plan")
            .await
            .contains("What proxies have stored is not erased")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sealed_responses_and_requests_open_after_a_change_of_the_sealing_key() {
    let (fixture, body) = (
        ProxyFixture::new().await,
        json!({"amount": 900, "name": "jane-doe"}),
    );
    let front = fixture.gateway(&sealing('A', "")).await;
    let first = front.send("/charges", "jane-doe-1", &body).await;
    front
        .send("/always-fails?name=jane-doe", "jane-doe-2", &body)
        .await;
    front.send("/refunds", "jane-doe-3", &body).await;
    assert_eq!(tables_with(&fixture.pool, "jane-doe").await, [""; 0]);
    front.running.shutdown().await;

    let old = format!(
        "sealing_key_old = [{{ literal = '{}=' }}]\n",
        "A".repeat(43)
    );
    let front = fixture.gateway(&sealing('B', &old)).await;
    assert_eq!(
        front.send("/charges", "jane-doe-1", &body).await.json,
        first.json
    );
    let held = front.held("").await;
    assert_eq!(held[0]["request"]["body"], body.to_string());
    assert_eq!(held[1]["request"]["target"], "/always-fails?name=jane-doe");
    fixture.let_pass("8 days").await;
    assert_eq!(
        front.send("/charges", "jane-doe-1", &body).await.headers["location"],
        "/made/for-jane-doe"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_expire_before_keys_and_uncertain_requests_outlive_both() {
    let (fixture, body) = (ProxyFixture::new().await, json!({"amount": 900}));
    let front = fixture.gateway("").await;
    assert_eq!(front.send("/fails", "uncertain", &body).await.status, 500);
    front.send("/charges", "done", &body).await;
    front.send("/refunds", "approved", &body).await;
    assert_eq!(
        front
            .decide(&front.held("?handler=refund").await[0], "approve")
            .await
            .status,
        200
    );

    fixture.let_pass("8 days").await;
    let maintaining = fixture.gateway("").await;
    let contents = async || {
        let responses = count(&fixture.pool, "proxy_keys where answer is not null").await;
        responses + count(&fixture.pool, "proxy_holds where body is not null").await
    };
    eventually(
        "the response and the approved body are cleared",
        0,
        contents,
    )
    .await;
    maintaining.running.shutdown().await;
    assert_eq!(
        front.send("/charges", "done", &body).await.said(),
        "410 answer-gone"
    );

    fixture.let_pass("100 days").await;
    let _maintaining = fixture.gateway("").await;
    let rows = async || {
        [
            count(&fixture.pool, "proxy_keys").await,
            count(&fixture.pool, "proxy_holds").await,
        ]
    };
    eventually("only the uncertain request is left", [1, 1], rows).await;
    assert_eq!(
        front.send("/fails", "uncertain", &body).await.said(),
        "409 uncertain"
    );
    assert_eq!(
        front.send("/refunds", "approved", &body).await.said(),
        "409 held"
    );
    assert_eq!(
        front.send("/charges", "done", &body).await.said(),
        "201 fresh"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn requests_that_share_commits_each_get_their_own_response_also_behind_a_pooler() {
    use_fresh_databases();
    let fixture = ProxyFixture::new().await;
    let direct = fixture.gateway("").await;
    let Some(through) = pgbouncer::before(&fixture.database) else {
        return;
    };
    let pooled = ProxyGateway::start(&format!(
        "{}pooler = true\nlisten = false\n",
        fixture.file(&through, "")
    ))
    .await;
    let bodies: Vec<_> = (0..60).map(|n| (n.to_string(), json!({"n": n}))).collect();
    let requests = bodies
        .iter()
        .flat_map(|asked| [(&direct, asked), (&pooled, asked)]);
    let sent = requests
        .map(|(front, (key, body))| async move { (body, front.send("/charges", key, body).await) });
    for (body, got) in join_all(sent).await {
        assert_eq!(
            (got.status, &got.json["sent"]),
            (201, &json!(body.to_string()))
        );
    }
    assert_eq!(fixture.calls().len(), 60);

    assert_eq!(
        pooled.send("/always-fails", "k", &json!({})).await.status,
        500
    );
    assert_eq!(
        pooled
            .decide(&pooled.waiting().await, "confirm")
            .await
            .status,
        200
    );
    assert_eq!(
        direct.send("/always-fails", "k", &json!({})).await.said(),
        "410 answer-gone"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_keeps_its_downstream_key_when_a_restore_has_lost_its_row() {
    let fixture = ProxyFixture::new().await;
    let front = fixture.gateway("").await;
    for key in ["k", "k", "other"] {
        front.send("/charges", key, &json!({})).await;
        execute(&fixture.pool, "delete from hookgate.proxy_keys").await;
    }
    let calls = fixture.calls();
    assert!(calls[0] == calls[1] && calls[1] != calls[2], "{calls:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_that_uses_the_crate_in_the_same_database_sees_none_of_the_keys() {
    let fixture = ProxyFixture::new().await;
    let front = fixture.gateway("").await;
    hookgate_idempotency::migrate(&fixture.pool).await.unwrap();
    front.send("/always-fails", "k", &json!({})).await;
    front.waiting().await;
    assert_eq!(
        hookgate_idempotency::Idempotency::new(fixture.pool.clone())
            .uncertain(10)
            .await
            .unwrap(),
        []
    );
    let columns = "select array(select format('%s %s', attname, atttypid::regtype) from pg_attribute
                                 where attrelid = $1::text::regclass and attnum > 0 order by attnum)";
    let of = async |table: &str| -> Vec<String> {
        sqlx::query_scalar(columns)
            .bind(table)
            .fetch_one(&fixture.pool)
            .await
            .unwrap()
    };
    assert!(
        of("hookgate.proxy_keys")
            .await
            .starts_with(&of("idempotency.keys").await),
        "the tables have drifted apart"
    );
}
