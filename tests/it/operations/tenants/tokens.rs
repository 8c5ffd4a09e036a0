//! Tests creating, using and revoking a token that is limited to one tenant.

use std::collections::BTreeMap;

use hookgate::Running;
use hookgate::config::{Mode, Settings};
use serde_json::{Value, json};

use super::{ACME, ADMIN, answer, change, command, get, post, tokens, url};
use crate::support::endpoints::{SHOP, start};
use crate::support::gateway::{client, enable_housekeeping, gateway_builder, toml};
use crate::support::postgres::database;
use crate::support::rows::{count, tables_with};
use crate::support::work::execute;

/// Returns the session's cookie, and what the login answered.
async fn log_in(gateway: &Running, token: &str) -> (String, Value) {
    let response = client()
        .post(url(gateway, "/login"))
        .json(&json!({ "token": token }))
        .send()
        .await
        .unwrap();
    assert_eq!(response.status(), 200);
    let cookie = response.headers()["set-cookie"]
        .to_str()
        .unwrap()
        .split(';')
        .next()
        .unwrap()
        .to_owned();
    (cookie, response.json().await.unwrap())
}

async fn with(gateway: &Running, cookie: &str, path: &str) -> (u16, Value) {
    answer(
        client()
            .get(url(gateway, &format!("/api/v1/{path}")))
            .header("cookie", cookie),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_and_its_logins_end_on_every_gateway_when_it_is_revoked_or_expires() {
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let more = format!(
        "{}[secrets]\nsealing_key = {{ literal = '{}=' }}\n",
        tokens(),
        "A".repeat(43)
    );
    let (first, second) = (
        start(&database, &more, vec![]).await,
        start(&database, &more, vec![]).await,
    );
    for ending in ["revoked", "expired"] {
        let request = client()
            .post(url(&first, "/api/v1/tenant-tokens"))
            .header("idempotency-key", ending);
        let (status, made) = answer(
            request
                .bearer_auth(ADMIN)
                .json(&json!({"tenant": "org:1", "name": ending})),
        )
        .await;
        assert_eq!(status, 201, "{made}");
        let token = made["token"].as_str().unwrap();
        assert_eq!(tables_with(&pool, token).await, [""; 0]);
        let (cookie, session) = log_in(&first, token).await;
        assert_eq!(
            (&session["tenant"], &session["role"]),
            (&json!("org:1"), &json!("read"))
        );
        assert_eq!(with(&second, &cookie, "session").await.1, session);
        assert_eq!(
            get(&second, token, "session").await.1["name"],
            format!("org:1/{ending}")
        );
        assert_eq!(with(&second, &cookie, "audit").await.0, 403);
        if ending == "revoked" {
            let (code, printed) = command(
                &first,
                ADMIN,
                &format!("tenants revoke-token {}", made["id"]),
            )
            .await;
            assert_eq!(code, 0, "{printed}");
        } else {
            execute(
                &pool,
                "update hookgate.tenant_tokens set expires_at = now() - interval '8 days'",
            )
            .await;
        }
        assert_eq!(
            (
                get(&second, token, "session").await.0,
                with(&second, &cookie, "session").await.0
            ),
            (401, 401)
        );
        let again = client()
            .post(url(&second, "/login"))
            .json(&json!({ "token": token }));
        assert_eq!(answer(again).await.0, 401);
    }
    let (code, printed) = command(
        &first,
        ADMIN,
        "tenants add-token acme --role operate --expires-in 1h",
    )
    .await;
    assert!(code == 0 && printed.contains("hgc_"), "{printed}");
    assert_eq!(
        count(&pool, "tenant_tokens").await,
        1,
        "those that expired long ago are gone"
    );
    assert_eq!(
        count(&pool, "audit where action like 'tenant_token.%'").await,
        4
    );
    let listed = command(&first, ADMIN, "tenants tokens --tenant acme")
        .await
        .1;
    assert!(
        listed.contains("operate") && !listed.contains("hgc_"),
        "{listed}"
    );
    assert!(
        !command(&first, ADMIN, "tenants tokens --tenant org:1")
            .await
            .1
            .contains("operate")
    );
    futures_util::future::join_all([first, second].map(Running::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_cookie_is_valid_only_for_the_token_that_logged_in() {
    let database = database().await;
    let gateway = start(&database, &tokens(), vec![]).await;
    let other = change(&gateway, "tenant-tokens", json!({"tenant": "globex"})).await;
    let (own, others) = (
        log_in(&gateway, ACME).await.0,
        log_in(&gateway, other["token"].as_str().unwrap()).await.0,
    );
    assert_eq!(with(&gateway, &own, "session").await.1["tenant"], "acme");
    let (signed, others_hash) = (
        own.split_once('~').unwrap().1,
        others.split_once('~').unwrap().0,
    );
    for changed in [
        format!("{others_hash}~{signed}"),
        format!("hookgate_session={signed}"),
    ] {
        assert_eq!(
            with(&gateway, &changed, "session").await.0,
            401,
            "{changed}"
        );
    }
    assert_eq!(
        answer(
            client()
                .post(url(&gateway, "/logout"))
                .header("cookie", &own)
        )
        .await
        .0,
        204
    );
    assert_eq!(
        (
            with(&gateway, &own, "session").await.0,
            with(&gateway, &others, "session").await.0
        ),
        (401, 200)
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_token_gets_no_admin_access_on_a_gateway_without_operator_tokens() {
    let database = database().await;
    let gateway = start(&database, SHOP, vec![]).await;
    for (mistake, named) in [
        (json!({"tenant": ""}), "tenant"),
        (json!({"tenant": "a", "name": "x/y"}), "name"),
        (json!({"tenant": "a", "role": "admin"}), "role"),
        (json!({"tenant": "a", "expires_in": "367d"}), "expires_in"),
    ] {
        let (status, said) = post(&gateway, ADMIN, "tenant-tokens", mistake).await;
        assert!(
            status == 400
                && said["detail"]
                    .as_str()
                    .unwrap()
                    .contains(&format!("{named}:")),
            "{said}"
        );
    }
    let made = change(&gateway, "tenant-tokens", json!({"tenant": "acme"})).await;
    let token = made["token"].as_str().unwrap();
    assert_eq!(get(&gateway, token, "audit").await.0, 403);
    change(
        &gateway,
        &format!("tenant-tokens/{}/revoke", made["id"]),
        json!({}),
    )
    .await;
    assert_eq!(get(&gateway, token, "audit").await.0, 401);
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_invalid_or_ineffective_tenant_token_in_the_config_is_rejected() {
    let database = database().await;
    let all = tokens();
    for (more, part) in [
        (
            all[all.find("[[operator.tenant_token]]").unwrap()..].to_owned(),
            "add an [[operator.token]]",
        ),
        (all.replace(ACME, ADMIN), "also that of another token"),
        (
            all.replace("'operate'", "'admin'"),
            "gives access to every tenant",
        ),
        (all.replace("'acme'", "'a b'"), "a tenant has 1 to 128"),
        (all.replace(ACME, "short"), "shorter than 16 bytes"),
    ] {
        let said = match Settings::from_toml(&toml(&database, &more), &BTreeMap::new(), Mode::Dev) {
            Ok(settings) => gateway_builder()
                .settings(settings)
                .start()
                .await
                .map(drop)
                .unwrap_err()
                .to_string(),
            Err(error) => error.to_string(),
        };
        assert!(said.contains(part), "{said}");
    }
}
