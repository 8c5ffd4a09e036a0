//! Tries every route with a token of one tenant and the ids of another.

use hookgate::config::{Mode, Settings};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{ACME, ADMIN, TenantFixture, answer, change, get, items, post, tokens, url};
use crate::support::gateway::{Signed, client, gateway_builder, toml};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::rows::count;
use crate::support::work::execute;

/// Every route that needs a token: its method, its path and its description.
fn routes() -> Vec<(reqwest::Method, &'static str, &'static Value)> {
    let paths = hookgate_admin::listener::openapi()["paths"]
        .as_object()
        .unwrap();
    let all = paths.iter().flat_map(|(path, methods)| {
        let methods = methods.as_object().unwrap().iter();
        methods.map(move |(method, route)| {
            (method.to_uppercase().parse().unwrap(), path.as_str(), route)
        })
    });
    all.filter(|(_, _, route)| route.get("x-hookgate-role").is_some())
        .collect()
}

/// The ids of what a tenant's endpoint has: a delivery, a lane and a refused request.
async fn ids(fixture: &TenantFixture, tenant: &str) -> [String; 3] {
    let mut ids = Vec::new();
    for list in ["deliveries", "lanes", "refusals/kept"] {
        let listed = items(
            &fixture.gateway,
            ADMIN,
            &format!("{list}?tenant={tenant}&source=shop"),
        )
        .await;
        ids.push(listed[0]["id"].as_str().unwrap().to_owned());
    }
    ids.try_into().unwrap()
}

fn filled(path: &str, [delivery, lane, refusal]: &[String; 3]) -> Option<String> {
    let kinds = [
        ("/deliveries/{id}", delivery),
        ("/lanes/{id}", lane),
        ("/refusals/{id}", refusal),
    ];
    let (_, id) = kinds.into_iter().find(|(kind, _)| path.contains(kind))?;
    Some(path.replace("{id}", id))
}

/// The names of the query parameters that take any text.
fn text_parameters(route: &Value) -> impl Iterator<Item = &str> {
    let all = route["parameters"].as_array().unwrap().iter();
    all.filter(|one| {
        one["in"] == "query"
            && (one["name"] == "tenant" || one["schema"] == json!({"type": "string"}))
    })
    .map(|one| one["name"].as_str().unwrap())
}

/// A route that is opened to tenants fails here, until it is shown to keep them apart.
#[tokio::test(flavor = "multi_thread")]
async fn no_route_shows_or_changes_anything_of_another_tenant() {
    let fixture = TenantFixture::new().await;
    let (gateway, own, foreign) = (
        &fixture.gateway,
        ids(&fixture, "acme").await,
        ids(&fixture, "globex").await,
    );
    let unknown = [
        Uuid::now_v7().to_string(),
        "0".repeat(32),
        Uuid::now_v7().to_string(),
    ];
    let made = change(
        gateway,
        "tenant-tokens",
        json!({"tenant": "acme", "role": "operate"}),
    )
    .await;
    let changes = count(&fixture.pool, "audit").await;
    let is_clean = |said: &Value| {
        let text = said.to_string();
        !text.contains("globex") && foreign.iter().all(|id| !text.contains(id.as_str()))
    };
    let (mut open, mut closed) = (0, 0);
    for token in [ACME, made["token"].as_str().unwrap()] {
        for (method, path, route) in routes() {
            let call = async |token: &str, path: &str, query: &[(&str, &str)]| {
                let mut to = reqwest::Url::parse(&url(gateway, path)).unwrap();
                to.query_pairs_mut().extend_pairs(query);
                answer(
                    client()
                        .request(method.clone(), to)
                        .bearer_auth(token)
                        .json(&json!({})),
                )
                .await
            };
            if route.get("x-hookgate-tenants").is_none() {
                let path = filled(path, &foreign).unwrap_or_else(|| path.replace("{id}", "1"));
                let path = path
                    .replace("{name}", "shop.globex")
                    .replace("{tenant}", "globex")
                    .replace("{act}", "pause");
                let (status, said) = call(token, &path, &[]).await;
                assert!(
                    status == 403 && said.to_string().contains("confined"),
                    "{method} {path}: {status} {said}"
                );
                closed += 1;
                continue;
            }
            open += 1;
            if path.contains('{') {
                let at = |ids| {
                    filled(path, ids).unwrap_or_else(|| panic!("teach this test the ids of {path}"))
                };
                let refused = call(token, &at(&foreign), &[]).await;
                assert_eq!(
                    (refused.0, &refused),
                    (404, &call(token, &at(&unknown), &[]).await),
                    "{method} {path}"
                );
                let (status, said) = call(token, &at(&own), &[]).await;
                assert!(
                    status < 300 && is_clean(&said),
                    "{method} {path}: {status} {said}"
                );
                continue;
            }
            assert_eq!(method, "GET", "teach this test the body of {path}");
            let (status, said) = call(token, path, &[]).await;
            assert!(status == 200 && is_clean(&said), "{path}: {status} {said}");
            if path == "/api/v1/session" {
                continue;
            }
            assert!(
                text_parameters(route).any(|name| name == "tenant"),
                "{path} can't select by tenant"
            );
            assert_eq!(
                call(ADMIN, path, &[("tenant", "")]).await.0,
                400,
                "{path} takes an empty tenant for all"
            );
            if path == "/api/v1/traffic" {
                let each = said["sources"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|row| row["deliveries"].as_i64().unwrap());
                assert_eq!(each.sum::<i64>(), 2, "{said}");
            } else if path == "/api/v1/delivery-count" {
                assert_eq!(said["count"], 2, "{said}");
            } else {
                assert!(
                    !is_clean(&call(ADMIN, path, &[]).await.1),
                    "{path} has nothing to hide in this test"
                );
            }
            let theirs = [
                "globex",
                "shop.globex",
                "globex-mark",
                &foreign[0],
                &foreign[2],
            ];
            let nobodys = [
                "nobody",
                "shop.nobody",
                "nobody-mark",
                &unknown[0],
                &unknown[2],
            ];
            for name in text_parameters(route).filter(|name| token == ACME && *name != "cursor") {
                for (theirs, nobodys) in theirs.into_iter().zip(nobodys) {
                    let (status, mut said) = call(token, path, &[(name, theirs)]).await;
                    let (expected, mut of_nobody) = call(token, path, &[(name, nobodys)]).await;
                    // A search may run out of time and end its page early. Cursors have their own test.
                    (said["next"], of_nobody["next"]) = (Value::Null, Value::Null);
                    let (said, of_nobody) = (
                        said.to_string().replace(theirs, nobodys),
                        of_nobody.to_string(),
                    );
                    assert_eq!(
                        (status, said),
                        (expected, of_nobody),
                        "{path}?{name}={theirs}"
                    );
                    assert!(name != "tenant" || status == 403, "{path}?{name}={theirs}");
                }
            }
        }
    }
    assert!(
        open >= 2 * 16 && closed >= 2 * 60,
        "{open} open, {closed} closed"
    );
    let replays = format!(
        "audit where actor like 'acme/%' and action = 'delivery.replay' and object = '{}'",
        own[0]
    );
    assert_eq!(
        (
            count(&fixture.pool, "audit").await - changes,
            count(&fixture.pool, &replays).await
        ),
        (2, 2)
    );
    fixture.gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_finds_only_its_own_jobs_by_key() {
    let fixture = TenantFixture::new().await;
    for (token, key, jobs) in [
        (ADMIN, "globex-mark", 1),
        (ACME, "acme-mark", 1),
        (ACME, "globex-mark", 0),
    ] {
        let found = items(&fixture.gateway, token, &format!("jobs?key={key}")).await;
        assert_eq!(found.len(), jobs, "{key} with {token}");
    }
    fixture.gateway.shutdown().await;
}

/// A search that gives up names the last row that it examined.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: puts the gateway under load"]
async fn pagination_cursors_reveal_nothing_about_other_tenants() {
    use_fresh_databases();
    let fixture = TenantFixture::new().await;
    let [delivery, lane, _] = ids(&fixture, "globex").await;
    let id = format!("('{}' || lpad(to_hex(n), 12, '0'))::uuid", &delivery[..24]);
    let key = "decode(md5(n::text), 'hex')";
    for (table, which, columns) in [
        (
            "deliveries",
            format!("id = '{delivery}'"),
            format!("'id', {id}"),
        ),
        (
            "lanes",
            format!("lane = '\\x{lane}'"),
            format!("'lane', {key}"),
        ),
        (
            "jobs",
            format!("delivery = '{delivery}'"),
            format!("'delivery', {id}, 'lane', {key}"),
        ),
    ] {
        let copy = format!(
            "insert into hookgate.{table}
             select copy.* from hookgate.{table} t, generate_series(1, 5100) n,
                                jsonb_populate_record(t, jsonb_build_object({columns})) copy where t.{which}"
        );
        execute(&fixture.pool, &copy).await;
    }
    for path in [
        "deliveries?event=none",
        "deliveries?search=none",
        "jobs?state=running",
        "lanes?key=none",
    ] {
        assert!(
            get(&fixture.gateway, ADMIN, path).await.1["next"].is_string(),
            "{path} does not give up"
        );
        assert_eq!(
            get(&fixture.gateway, ACME, path).await.1,
            json!({"items": [], "next": null}),
            "{path}"
        );
    }
    for path in [
        "deliveries?state=pending",
        "deliveries?key=globex-mark",
        "deliveries?source=shop.globex",
        "traffic",
    ] {
        assert_eq!(
            get(&fixture.gateway, ACME, path).await.1.get("next"),
            Some(&Value::Null),
            "{path}"
        );
    }
    fixture.gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_force_a_replay_or_get_another_tenants_stored_response() {
    let fixture = TenantFixture::new().await;
    let gateway = &fixture.gateway;
    let path = format!("deliveries/{}/replay", ids(&fixture, "acme").await[0]);
    for body in [json!({"force": true}), json!({"handlers": ["dies"]})] {
        assert_eq!(post(gateway, ACME, &path, body).await.0, 403);
    }
    let reader = change(gateway, "tenant-tokens", json!({"tenant": "acme"})).await;
    assert_eq!(
        post(gateway, reader["token"].as_str().unwrap(), &path, json!({}))
            .await
            .0,
        403
    );

    let namesake = change(
        gateway,
        "tenant-tokens",
        json!({"tenant": "globex", "name": "portal", "role": "operate"}),
    )
    .await;
    let keyed = async |token: &str| {
        let request = client()
            .post(url(gateway, &format!("/api/v1/{path}")))
            .header("idempotency-key", "one-key");
        answer(request.bearer_auth(token).json(&json!({}))).await
    };
    let first = keyed(ACME).await;
    assert_eq!((first.0, &first), (202, &keyed(ACME).await));
    assert_eq!(keyed(namesake["token"].as_str().unwrap()).await.0, 404);
    fixture.gateway.shutdown().await;
}

#[tokio::test]
async fn a_conflict_refers_only_to_deliveries_of_the_same_tenant() {
    let database = database().await;
    let text = toml(&database, &tokens()).replace(
        "[source.standard]",
        "[source.standard]\ntenant_from = 'json:/account'",
    );
    let settings = Settings::from_toml(&text, &Default::default(), Mode::Dev).unwrap();
    let gateway = gateway_builder().settings(settings).start().await.unwrap();
    let send = async |id: &str, account: &str, total: u32| {
        let body = json!({"type": "order.paid", "account": account, "total": total}).to_string();
        let response = Signed::standard(id, body)
            .send(gateway.ingest_addr().unwrap())
            .await;
        response.id().to_owned()
    };
    let show =
        async |token: &str, id: &str| get(&gateway, token, &format!("deliveries/{id}")).await.1;

    let first = send("order_1", "acme", 1).await;
    send("order_1", "globex", 2).await;
    let own_conflict = send("order_1", "acme", 3).await;
    assert_eq!(show(ACME, &first).await["conflicts"], json!([own_conflict]));
    assert_eq!(show(ACME, &own_conflict).await["conflict_with"], first);

    let foreign = send("order_2", "globex", 4).await;
    let second = send("order_2", "acme", 5).await;
    assert_eq!(show(ADMIN, &second).await["conflict_with"], foreign);
    for path in ["deliveries".to_owned(), format!("deliveries/{second}")] {
        let shown = get(&gateway, ACME, &path).await.1.to_string();
        assert!(
            shown.contains(&second) && !shown.contains(&foreign),
            "{shown}"
        );
    }
    gateway.shutdown().await;
}
