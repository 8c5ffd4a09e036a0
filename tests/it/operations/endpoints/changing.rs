//! Tests what each action does to an endpoint, and to the requests that it gets.

use std::time::Duration;

use hookgate::{EndpointError, EndpointFilter, EndpointSpec, Running, on};
use http::StatusCode;
use serde_json::{Value, json};

use crate::support::controlled_handler::controlled_handler;
use crate::support::endpoints::{Customer, SHOP, start};
use crate::support::eventually::eventually;
use crate::support::operator::{get, post};
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::work::number;

const HOUR: Duration = Duration::from_secs(3600);

/// Waits until the gateway gives this answer to the customer's next event.
async fn answers(gateway: &Running, customer: &Customer, status: u16) {
    let send = async || {
        customer
            .send(gateway, &uuid::Uuid::now_v7().to_string())
            .await
            .status
    };
    eventually("the answer", status, send).await;
}

async fn put(gateway: &Running, body: Value) -> Value {
    let (status, answer) = post(gateway, "endpoints", body).await;
    assert_eq!(status, StatusCode::OK, "{answer}");
    answer
}

#[tokio::test]
async fn a_repeated_sign_up_changes_nothing_and_gets_the_same_url() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(
        &database,
        &format!("{SHOP}public_url = 'https://hooks.example.com/'\n"),
        vec![],
    )
    .await;
    let asked = json!({"name": "shop.Acme.com", "metadata": {"plan": "pro", "seats": 1.5}, "secret": "first-secret"});
    let all = futures_util::future::join_all((0..6).map(|_| put(&gateway, asked.clone()))).await;
    assert_eq!(
        all.iter().filter(|one| one["result"] == "created").count(),
        1,
        "{all:?}"
    );
    assert_eq!(
        all.iter()
            .filter(|one| one["result"] == "unchanged")
            .count(),
        5,
        "{all:?}"
    );
    let (first, path) = (&all[0], all[0]["path"].as_str().unwrap());
    assert!(all.iter().all(|one| one["path"] == path));
    assert_eq!(
        path.strip_prefix("/in/shop.Acme.com/").map(str::len),
        Some(32)
    );
    assert_eq!(first["url"], format!("https://hooks.example.com{path}"));
    assert_eq!(first["tenant"], "Acme.com");
    assert_eq!(
        number(&pool, "select version from hookgate.endpoint_changes").await,
        1
    );

    let changed = put(
        &gateway,
        json!({"name": "shop.Acme.com", "metadata": {"plan": "free"}}),
    )
    .await;
    assert_eq!(
        (&changed["result"], &changed["metadata"]),
        (&json!("changed"), &json!({"plan": "free"}))
    );
    assert_eq!(
        (&changed["path"], &changed["secrets"]),
        (&first["path"], &first["secrets"]),
        "the rest stays"
    );
    let trail = "select concat_ws(' ', actor, action, object, detail -> 'set') from hookgate.audit
                  where action like 'endpoint.%' order by id";
    assert_eq!(
        sqlx::query_scalar::<_, String>(trail)
            .fetch_all(&pool)
            .await
            .unwrap(),
        [
            r#"local endpoint.create shop.Acme.com ["secret", "metadata"]"#,
            r#"local endpoint.change shop.Acme.com ["metadata"]"#
        ]
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn bulk_creation_reports_each_invalid_endpoint_and_creates_the_others() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, SHOP, vec![]).await;
    Customer::of(&gateway, "shop.taken").await;
    let mistakes = [
        (json!({"name": "shop.a", "secret": " "}), "blank"),
        (
            json!({"name": "shop.b", "secret": "\"quoted-secret\""}),
            "quotes",
        ),
        (json!({"name": "shop.c/d"}), "TEMPLATE.ID"),
        (json!({"name": "github.e"}), "no template github"),
        (json!({"name": "shop.f", "tenant": "a b"}), "tenant:"),
        (
            json!({"name": "shop.g", "metadata": {"a": "x".repeat(4096)}}),
            "4096",
        ),
        (
            json!({"name": "shop.h", "metadata": {"a": ["\u{0}"]}}),
            "U+0000",
        ),
        (
            json!({"name": "shop.i", "secret": "a-secret", "overlap": "31d"}),
            "30d",
        ),
        (
            json!({"name": "shop.j", "repair": {"token": "a-token"}}),
            "[source.shop.repair]",
        ),
        (
            json!({"name": "shop.taken", "tenant": "other"}),
            "belong to taken",
        ),
        (json!({"name": "shop.0", "tenant": "other"}), "twice"),
    ];
    let good = (0..1000 - mistakes.len())
        .map(|n| json!({"name": format!("shop.{n}"), "secret": "x".repeat(80)}));
    let mut all: Vec<Value> = good
        .chain(mistakes.iter().map(|(asked, _)| asked.clone()))
        .collect();
    let (status, answer) = post(&gateway, "endpoints/bulk", json!({ "endpoints": all })).await;
    assert_eq!(
        (status, &answer["refused"]),
        (StatusCode::OK, &json!(mistakes.len()))
    );
    let (made, refused) = answer["items"]
        .as_array()
        .unwrap()
        .split_at(1000 - mistakes.len());
    assert!(
        made.iter()
            .all(|one| one["endpoint"]["result"] == "created")
    );
    for (one, (asked, part)) in refused.iter().zip(&mistakes) {
        assert!(
            one["name"] == asked["name"] && one["problem"].as_str().unwrap().contains(part),
            "{one}"
        );
    }
    assert_eq!(count(&pool, "endpoints").await, made.len() as i64 + 1);
    assert_eq!(
        count(&pool, "audit where action = 'endpoint.create'").await,
        made.len() as i64 + 1
    );
    let last = Customer {
        path: made[900]["endpoint"]["path"].as_str().unwrap().to_owned(),
        secret: "x".repeat(80),
    };
    answers(&gateway, &last, 202).await;

    all.push(json!({"name": "shop.one-too-many"}));
    assert_eq!(
        post(&gateway, "endpoints/bulk", json!({ "endpoints": all }))
            .await
            .0,
        StatusCode::BAD_REQUEST
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_replaced_secret_or_url_works_until_its_overlap_ends() {
    let database = database().await;
    let gateway = start(&database, SHOP, vec![]).await;
    let endpoints = gateway.endpoints();
    let old = Customer::of(&gateway, "shop.acme").await;
    let new = Customer {
        secret: "the-new-secret".to_owned(),
        ..old.clone()
    };
    let set = async |body: Value| post(&gateway, "endpoints/shop.acme/secret", body).await.1;
    let rotated = set(json!({"secret": new.secret})).await;
    assert_eq!(
        (
            &rotated["secrets"][0]["number"],
            &rotated["secrets"][1]["number"]
        ),
        (&json!(1), &json!(0))
    );
    let again = set(json!({"secret": new.secret})).await;
    assert_eq!(
        (&again["result"], &again["secrets"]),
        (&json!("unchanged"), &rotated["secrets"]),
        "no longer overlap"
    );
    answers(&gateway, &new, 202).await;
    answers(&gateway, &old, 202).await;
    assert!(
        endpoints
            .set_secret("shop.acme", &new.secret, Duration::ZERO)
            .await
            .unwrap()
            .was_changed()
    );
    answers(&gateway, &old, 401).await;

    let moved = endpoints.rotate_url("shop.acme", HOUR).await.unwrap();
    let moved = Customer {
        path: moved.path().unwrap().to_owned(),
        ..new.clone()
    };
    assert_ne!(moved.path, new.path);
    answers(&gateway, &moved, 202).await;
    answers(&gateway, &new, 202).await;
    assert!(get(&gateway, "endpoints/shop.acme").await["former_url_expires_at"].is_string());
    let (_, last) = post(
        &gateway,
        "endpoints/shop.acme/rotate-url",
        json!({"overlap": "0s"}),
    )
    .await;
    assert!(last["former_url_expires_at"].is_null(), "{last}");
    answers(&gateway, &moved, 404).await;
    answers(&gateway, &new, 404).await;

    for n in 0..7 {
        endpoints
            .set_secret("shop.acme", format!("secret-{n}"), HOUR)
            .await
            .unwrap();
    }
    let ninth = endpoints
        .set_secret("shop.acme", "the-ninth-secret", HOUR)
        .await;
    assert!(
        matches!(ninth, Err(EndpointError::Conflict(_))),
        "no promised overlap is cut short: {ninth:?}"
    );
    let unknown = endpoints.set_secret("shop.nobody", "a-secret", HOUR).await;
    assert!(
        matches!(unknown, Err(EndpointError::NotFound)),
        "{unknown:?}"
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_deleted_endpoint_finishes_its_jobs_and_keeps_its_name_for_its_tenant() {
    let database = database().await;
    let pool = database.pool().await;
    let (handler, mut calls) = controlled_handler(on("shop", &["*"]).name("orders"));
    let gateway = start(&database, SHOP, vec![handler]).await;
    let endpoints = gateway.endpoints().by("ana");
    let spec = || EndpointSpec::new("shop.acme").tenant("org:1");
    let acme = Customer::with(
        &gateway,
        spec().metadata(json!({"owner": "Alice"})),
        "a-secret",
    )
    .await;
    assert_eq!(
        post(&gateway, "pause", json!({"handler": "orders"}))
            .await
            .0,
        StatusCode::OK
    );
    let queued = acme.send(&gateway, "queued").await;
    // A duplicate adds no job, however often it is sent.
    let is_answered = async |status: u16| {
        eventually("the answer", status, async || {
            acme.send(&gateway, "queued").await.status
        })
        .await;
    };

    assert!(endpoints.disable("shop.acme").await.unwrap().was_changed());
    assert!(!endpoints.disable("shop.acme").await.unwrap().was_changed());
    assert!(
        !endpoints.put(spec()).await.unwrap().is_enabled(),
        "a repeated sign-up does not enable it"
    );
    is_answered(404).await;
    endpoints.enable("shop.acme").await.unwrap();
    eventually("it is back", "duplicate".to_owned(), async || {
        acme.send(&gateway, "queued").await.outcome().to_owned()
    })
    .await;

    assert_eq!(endpoints.delete("shop.acme").await.unwrap().path(), None);
    assert!(!endpoints.delete("shop.acme").await.unwrap().was_changed());
    is_answered(404).await;
    assert_eq!(
        count(
            &pool,
            "endpoints where sealed is null and metadata = '{}' and secrets = '[]'"
        )
        .await,
        1
    );
    assert!(endpoints.get("shop.acme").await.unwrap().is_none());
    assert_eq!(
        post(&gateway, "endpoints/shop.acme/enable", json!({}))
            .await
            .0,
        StatusCode::CONFLICT
    );
    assert_eq!(
        post(&gateway, "resume", json!({"handler": "orders"}))
            .await
            .0,
        StatusCode::OK
    );
    let call = calls.next().await;
    assert_eq!(call.delivery.to_string(), queued.id());
    call.succeed();

    let stranger = endpoints.put(EndpointSpec::new("shop.acme")).await;
    assert!(
        matches!(stranger, Err(EndpointError::Conflict(_))),
        "{stranger:?}"
    );
    let back = endpoints.put(spec()).await.unwrap();
    assert!(back.was_created() && !back.has_secret() && back.metadata().is_empty());
    assert_ne!(back.path(), Some(acme.path.as_str()));
    assert_eq!(
        count(&pool, "audit where actor = 'ana' and object = 'shop.acme'").await,
        4
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn the_endpoint_list_is_filtered_and_paginated() {
    let database = database().await;
    let gateway = start(
        &database,
        &format!("{SHOP}{}", SHOP.replace("shop", "shop-eu")),
        vec![],
    )
    .await;
    let endpoints = gateway.endpoints();
    let names = [
        "shop.a_1",
        "shop.ab",
        "shop.B",
        "shop.gone",
        "shop.off",
        "shop-eu.ab",
    ];
    let made = endpoints
        .put_all(names.map(EndpointSpec::new).to_vec())
        .await
        .unwrap();
    assert!(made.iter().all(Result::is_ok), "{made:?}");
    endpoints.delete("shop.gone").await.unwrap();
    endpoints.disable("shop.off").await.unwrap();
    for (query, expected) in [
        (
            "",
            &["shop-eu.ab", "shop.B", "shop.a_1", "shop.ab", "shop.off"][..],
        ),
        (
            "template=shop&state=enabled",
            &["shop.B", "shop.a_1", "shop.ab"],
        ),
        ("tenant=ab", &["shop-eu.ab", "shop.ab"]),
        ("prefix=shop.a_", &["shop.a_1"]),
        ("prefix=sh&template=shop-eu", &["shop-eu.ab"]),
        ("prefix=shop.&template=shop-eu", &[]),
        ("state=disabled", &["shop.off"]),
        ("state=deleted", &["shop.gone"]),
    ] {
        let (mut found, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(after) = cursor {
            let page = get(
                &gateway,
                &format!("endpoints?limit=2&cursor={after}&{query}"),
            )
            .await;
            found.extend(
                page["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|one| one["name"].as_str().unwrap().to_owned()),
            );
            cursor = page["next"].as_str().map(str::to_owned);
        }
        assert_eq!(found, expected, "{query}");
    }
    let rest = endpoints
        .list(
            &EndpointFilter::default()
                .template("shop")
                .enabled(true)
                .after("shop.B"),
        )
        .await
        .unwrap();
    assert_eq!(
        rest.iter().map(|one| one.name()).collect::<Vec<_>>(),
        ["shop.a_1", "shop.ab"]
    );
    gateway.shutdown().await;
}
