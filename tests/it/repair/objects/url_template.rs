//! Reading objects from `api.object_url`.

use hookgate_base::objects::{FetchErrorKind, ObjectRef};
use serde_json::{Value, json};

use super::{by_id, get, reader, reader_with};
use crate::support::providers::chargebee::Chargebee;
use crate::support::providers::github::GitHub;
use crate::support::providers::gitlab::Gitlab;
use crate::support::providers::mollie::Mollie;
use crate::support::providers::paddle::Paddle;
use crate::support::providers::paypal::Paypal;
use crate::support::providers::square::Square;
use crate::support::providers::workos::Workos;
use crate::support::providers::{Fake, SOURCE, Served};

const PAYMENT: &str = "/v2/payments/{id}";

#[tokio::test]
async fn pointers_select_a_field_of_the_event_and_a_part_of_the_response() {
    let mollie = Served::<Mollie>::start().await;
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
    let mollie = Served::<Mollie>::start().await;
    let other = Served::<Mollie>::start().await;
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
    let mollie = Served::<Mollie>::start().await;
    let reader = reader(&mollie.api_source_toml(PAYMENT));
    let mut object = by_id("payment", "tr_unknown");

    let error = get(&reader, &object).await.unwrap_err();
    assert!(matches!(error.kind, FetchErrorKind::NotFound(_)), "{error}");

    object.is_deletion = true;
    assert_eq!(get(&reader, &object).await.unwrap(), Value::Null);
}

#[tokio::test]
async fn credentials_can_be_in_another_header_or_use_basic_authentication() {
    let mollie = Served::<Mollie>::start().await;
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
    let fake = Served::<F>::start().await;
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
