//! Endpoints of providers that do more than post events: pairing, signed URLs, and commands.

use std::time::Duration;

use hookgate::{EndpointSpec, Running};
use hookgate_providers::Headers;
use serde_json::json;

use super::HOUR;
use crate::support::endpoints::{Customer, start};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, client};
use crate::support::operator::post;
use crate::support::postgres::database;
use crate::support::rows::count;

fn url(gateway: &Running, path: &str) -> String {
    format!(
        "http://{}{path}",
        gateway.ingest_addr().expect("an ingest listener")
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_is_paired_with_one_endpoint_on_every_gateway() {
    const OFFERED: &str = "b537207f20cbfa02357cf448134da559";
    let database = database().await;
    let file = format!(
        "[secrets]\nsealing_key = {{ literal = '{}=' }}\n[source.tasks]\ntemplate = true\nprovider = 'asana'\n",
        "A".repeat(43)
    );
    let (here, there) = (
        start(&database, &file, vec![]).await,
        start(&database, &file, vec![]).await,
    );
    let path = async |name: &str| {
        here.endpoints()
            .put(EndpointSpec::new(name))
            .await
            .unwrap()
            .path()
            .unwrap()
            .to_owned()
    };
    let (acme, other) = (path("tasks.acme").await, path("tasks.other").await);
    let offer = async |path: &str| {
        let request = client()
            .post(url(&here, path))
            .header("x-hook-secret", OFFERED)
            .body("{}");
        request.send().await.unwrap().status().as_u16()
    };
    let deliver = async |path: &str| {
        let body =
            r#"{"events":[{"action":"changed","resource":{"gid":"1","resource_type":"task"}}]}"#;
        let source = path.strip_prefix("/in/").unwrap().to_owned().leak();
        Signed::new(source, "asana", OFFERED, Headers::new(), "", body.into())
            .send(there.ingest_addr().unwrap())
            .await
            .status
    };
    assert_eq!([offer(&acme).await, deliver(&acme).await], [401, 401]);

    let (opened, why) = post(&here, "sources/tasks.acme/pair", json!({"for": "10m"})).await;
    assert_eq!(opened, 200, "{why}");
    assert_eq!(
        [offer(&other).await, offer(&acme).await, offer(&acme).await],
        [401, 200, 200]
    );
    assert_eq!([deliver(&acme).await, deliver(&other).await], [200, 401]);

    assert_eq!(
        post(&here, "sources/tasks.acme/forget", json!({"secret": 100}))
            .await
            .0,
        200
    );
    eventually("it is forgotten", 401, async || deliver(&acme).await).await;
    tokio::join!(here.shutdown(), there.shutdown());
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_are_scoped_to_their_endpoint_and_survive_a_token_rotation() {
    let database = database().await;
    let gateway = start(
        &database,
        "[source.pay]\ntemplate = true\nprovider = 'api'\n",
        vec![],
    )
    .await;
    let (acme, other) = (
        Customer::of(&gateway, "pay.acme").await,
        Customer::of(&gateway, "pay.other").await,
    );
    let send = async |caller: &Customer| {
        let request = client()
            .post(url(&gateway, &format!("{}/charge", caller.path)))
            .bearer_auth(&caller.secret);
        let answer = request
            .header("idempotency-key", "k1")
            .body("{}")
            .send()
            .await
            .unwrap();
        assert_eq!(answer.status(), 202);
        answer.headers()["location"].to_str().unwrap().to_owned()
    };
    let ask = async |path: &str, token: &str| {
        client()
            .get(url(&gateway, path))
            .bearer_auth(token)
            .send()
            .await
            .unwrap()
            .status()
            .as_u16()
    };
    let location = send(&acme).await;
    assert_eq!(ask(&location, &other.secret).await, 401);
    assert_eq!(
        ask(&format!("{}/charge/k1", other.path), &other.secret).await,
        404
    );

    gateway
        .endpoints()
        .set_secret("pay.acme", "the-new-token-of-acme", HOUR)
        .await
        .unwrap();
    assert_eq!(ask(&location, "the-new-token-of-acme").await, 200);
    assert_eq!(
        send(&Customer {
            secret: "the-new-token-of-acme".into(),
            ..acme
        })
        .await,
        location
    );
    send(&other).await;
    assert_eq!(count(&database.pool().await, "deliveries").await, 2);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_request_signed_for_a_rotated_url_can_be_released() {
    let database = database().await;
    let file =
        "[source.sms]\ntemplate = true\nprovider = 'twilio'\npublic_url = 'http://127.0.0.1'\n";
    let (pool, gateway) = (database.pool().await, start(&database, file, vec![]).await);
    let endpoints = gateway.endpoints();
    let mut endpoint = endpoints.put(EndpointSpec::new("sms.acme")).await.unwrap();
    let send = async |path: &str, id: &str, secret: &str| {
        let mut headers = Headers::new();
        headers.push("content-type", "application/x-www-form-urlencoded");
        let source = path.strip_prefix("/in/").unwrap().to_owned().leak();
        let signed = Signed::new(
            source,
            "twilio",
            secret,
            headers,
            id,
            format!("MessageSid={id}").into(),
        );
        signed.send(gateway.ingest_addr().unwrap()).await.status
    };
    let first = endpoint.path().unwrap().to_owned();
    for (id, overlap) in [("SM1", Duration::ZERO), ("SM2", HOUR)] {
        assert_eq!(send(endpoint.path().unwrap(), id, "the-token").await, 401);
        endpoint = endpoints.rotate_url("sms.acme", overlap).await.unwrap();
    }
    assert_eq!(
        send(endpoint.path().unwrap(), "SM3", "a-forged-token").await,
        401
    );
    eventually("they are kept", 3, async || count(&pool, "refusals").await).await;
    let release = async || {
        post(
            &gateway,
            "refusals/release",
            json!({"filter": {"source": "sms.acme"}}),
        )
        .await
        .1
    };

    endpoints.disable("sms.acme").await.unwrap();
    eventually("it is disabled", true, async || {
        release().await["items"][0]["reason"] == "unknown_endpoint"
    })
    .await;
    assert_eq!(count(&pool, "refusals where reason = 'no_secret'").await, 3);
    endpoints
        .set_secret("sms.acme", "the-token", HOUR)
        .await
        .unwrap();
    endpoints.enable("sms.acme").await.unwrap();

    let released = release().await;
    assert_eq!(
        (&released["released"], &released["refused"]),
        (&json!(2), &json!(1)),
        "{released}"
    );
    assert_eq!(
        send(&first, "SM4", "the-token").await,
        404,
        "an expired URL stays closed"
    );
    gateway.shutdown().await;
}
