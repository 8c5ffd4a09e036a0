//! Reading objects from `api.object_url`.

use std::collections::BTreeMap;

use hookgate_base::objects::{FetchErrorKind, ObjectRef};
use http::StatusCode;
use serde_json::{Value, json};

use super::{by_id, get, reader, reader_with, settings};
use crate::support::providers::chargebee::Chargebee;
use crate::support::providers::github::GitHub;
use crate::support::providers::gitlab::Gitlab;
use crate::support::providers::mollie::Mollie;
use crate::support::providers::paddle::Paddle;
use crate::support::providers::paypal::Paypal;
use crate::support::providers::square::Square;
use crate::support::providers::workos::Workos;
use crate::support::providers::{Fake, FakeServer, SOURCE};
use crate::support::scripted_server::ScriptedServer;

const PAYMENT: &str = "/v2/payments/{id}";

#[tokio::test]
async fn pointers_select_a_field_of_the_event_and_a_part_of_the_response() {
    let mollie = FakeServer::<Mollie>::start().await;
    let toml =
        mollie.api_source_toml("/v2/payments/tr_{/order/number}") + "object_pointer = '/amount'";
    let object = ObjectRef {
        event: r#"{"order":{"number":1}}"#.into(),
        ..ObjectRef::default()
    };

    assert_eq!(
        get(&reader(&toml), &object).await.unwrap(),
        json!({ "currency": "EUR", "value": "10.00" })
    );
}

#[tokio::test]
async fn neither_an_id_nor_a_redirect_sends_the_token_elsewhere() {
    let mollie = FakeServer::<Mollie>::start().await;
    let other = FakeServer::<Mollie>::start().await;
    let reader = reader(&mollie.api_source_toml(PAYMENT));

    for id in ["", ".", "..", "../customers", "tr_1/../..", "..\\customers"] {
        get(&reader, &by_id("payment", id)).await.unwrap_err();
    }
    assert!(mollie.requests().is_empty());

    for id in [
        "tr_1/refunds",
        "tr_1?embed=refunds",
        "tr_1#",
        "%2e%2e",
        other.api_url().as_str(),
    ] {
        get(&reader, &by_id("payment", id)).await.unwrap_err();
        let request = mollie.requests().pop().unwrap();
        assert!(
            matches!(request.segments()[..], ["v2", "payments", _]),
            "{}",
            request.path
        );
    }

    mollie.with(|fake, _| fake.redirect_to = Some(other.api_url()));
    let error = get(&reader, &by_id("payment", "tr_1")).await.unwrap_err();
    assert!(error.message.contains("307"), "{error}");
    assert!(other.requests().is_empty());
}

#[tokio::test]
async fn a_404_is_a_deletion_only_for_a_deletion_event() {
    let mollie = FakeServer::<Mollie>::start().await;
    let reader = reader(&mollie.api_source_toml(PAYMENT));
    let mut object = by_id("payment", "tr_unknown");

    let error = get(&reader, &object).await.unwrap_err();
    assert!(matches!(error.kind, FetchErrorKind::NotFound(_)), "{error}");

    object.is_deletion = true;
    assert_eq!(get(&reader, &object).await.unwrap(), Value::Null);
}

#[tokio::test]
async fn credentials_can_be_in_another_header_or_use_basic_authentication() {
    let mollie = FakeServer::<Mollie>::start().await;
    let toml = mollie.api_source_toml(PAYMENT);
    let in_header = format!("{toml}token_header = 'x-shop'");
    let basic = toml.replace("token =", "auth.basic.user = 'acme'\nauth.basic.password =");

    // Mollie itself accepts only bearer tokens.
    for toml in [in_header, basic] {
        get(&reader(&toml), &by_id("payment", "tr_1"))
            .await
            .unwrap_err();
    }

    let requests = mollie.requests();
    assert_eq!(requests[0].header("x-shop"), Some(Mollie::TOKEN));
    assert_eq!(requests[0].header("authorization"), None);
    assert_eq!(
        requests[1].basic(),
        Some(("acme".to_owned(), Mollie::TOKEN.to_owned()))
    );
}

/// These fakes have no objects. So an authenticated request gets 404.
async fn authenticates_like_repair<F: Fake>() {
    let fake = FakeServer::<F>::start().await;
    let toml = format!(
        "{}[source.{SOURCE}.api]\nobject_url = '{}/orders/{{id}}'",
        fake.source_toml(),
        fake.api_url()
    );
    let reader = reader_with(&toml, &fake.variables());

    let error = get(&reader, &by_id("order", "1")).await.unwrap_err();

    assert!(
        matches!(error.kind, FetchErrorKind::NotFound(_)),
        "{}: {error}",
        F::PROVIDER
    );
    let request = fake.requests().pop().unwrap();
    assert!(
        request
            .header("authorization")
            .or(request.header("private-token"))
            .is_some()
    );
}

#[tokio::test]
async fn the_credentials_of_repair_are_used_by_default() {
    authenticates_like_repair::<Chargebee>().await;
    authenticates_like_repair::<GitHub>().await;
    authenticates_like_repair::<Gitlab>().await;
    authenticates_like_repair::<Paddle>().await;
    authenticates_like_repair::<Paypal>().await;
    authenticates_like_repair::<Square>().await;
    authenticates_like_repair::<Workos>().await;
}

fn keyed_source(api_options: &str) -> String {
    format!(
        "[source.{SOURCE}]\nprovider = 'token'\nsecrets = ['0123456789abcdef']\nordering_key = 'json:/key'\n\
         [source.{SOURCE}.api]\n{api_options}"
    )
}

#[tokio::test]
async fn a_truncated_id_is_never_requested_and_a_large_number_keeps_its_digits() {
    let api =
        ScriptedServer::start(
            |request| async move { json!({ "path": request.target }).to_string() },
        )
        .await;
    let reader_for = |path: &str| {
        reader(&keyed_source(&format!(
            "object_url = 'http://{}{path}'",
            api.addr
        )))
    };
    let object = ObjectRef {
        event: r#"{"key": 123456789012345678901234567, "note": "\ud83d"}"#.into(),
        ..by_id("", &"n".repeat(512))
    };

    let error = get(&reader_for("/{id}"), &object).await.unwrap_err();
    assert!(error.message.contains("use a JSON pointer"), "{error}");
    assert!(api.asked().is_empty());

    let fetched = get(&reader_for("/{/key}"), &object).await.unwrap();
    assert_eq!(fetched["path"], "/123456789012345678901234567");
}

#[tokio::test]
async fn keys_in_the_url_and_the_user_name_are_sent_but_never_shown() {
    const KEYS: [&str; 3] = ["path0123456789abcdef", "query0123", "user0123"];
    let api = ScriptedServer::start(|_| async { (StatusCode::NOT_FOUND, KEYS.join(" ")) }).await;
    let url = format!(
        "http://{}/{}/{{id}}?api_token={}",
        api.addr, KEYS[0], KEYS[1]
    );
    let variables = BTreeMap::from([
        ("URL".to_owned(), url.clone()),
        ("KEY".to_owned(), KEYS[2].to_owned()),
    ]);

    for written in [format!("'{url}'"), "{ env = 'URL' }".to_owned()] {
        let toml = keyed_source(&format!(
            "object_url = {written}\nauth = {{ basic = {{ user = {{ env = 'KEY' }} }} }}"
        ));
        let reader = reader_with(&toml, &variables);
        let error = get(&reader, &by_id("", "7")).await.unwrap_err();

        let request = api.asked().pop().unwrap();
        assert_eq!(
            request.target,
            format!("/{}/7?api_token={}", KEYS[0], KEYS[1])
        );
        assert_eq!(request.header("authorization"), "Basic dXNlcjAxMjM6");

        let settings = settings(&toml, &variables);
        let output = format!("{error} {} {settings:?}", settings.to_toml());
        assert!(KEYS.iter().all(|key| !output.contains(key)), "{output}");
    }
}

#[tokio::test]
async fn statuses_401_403_and_410_mean_inaccessible_and_409_means_unavailable() {
    for (status, expected) in [
        (StatusCode::UNAUTHORIZED, FetchErrorKind::Inaccessible),
        (StatusCode::FORBIDDEN, FetchErrorKind::Inaccessible),
        (StatusCode::GONE, FetchErrorKind::Inaccessible),
        (StatusCode::CONFLICT, FetchErrorKind::Unavailable),
    ] {
        let api = ScriptedServer::start(move |_| async move { status }).await;
        let reader = reader(&keyed_source(&format!(
            "object_url = 'http://{}/{{id}}'",
            api.addr
        )));
        let object = ObjectRef {
            can_use_event: true,
            ..by_id("", "7")
        };
        assert_eq!(get(&reader, &object).await.unwrap_err().kind, expected);
    }
}
