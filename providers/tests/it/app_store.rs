//! What is read from App Store notifications. `vectors.rs` compares their verification with Apple's library.

use hookgate_providers::{Headers, Reject, Request, Secret, SecretError, Verdict, find, verify};

use crate::signed::{NOW, event};
use crate::vector::Vector;

fn vector(name: &str) -> Vector {
    let vectors: Vec<Vector> =
        serde_json::from_str(include_str!("../vectors/app_store.json")).unwrap();
    vectors
        .into_iter()
        .find(|vector| vector.id == format!("app-store/{name}"))
        .unwrap()
}

fn judge(vector: &Vector) -> Result<Verdict, Reject> {
    let request = Request {
        method: "POST",
        url: "/",
        headers: &Headers::new(),
        body: &vector.body().unwrap(),
    };
    verify(find("app-store").unwrap(), &request, &vector.secrets(), NOW)
}

#[test]
fn a_renewal_is_about_its_subscription_and_is_a_duplicate_when_signed_again() {
    let [first, again] =
        ["renewal", "renewal-signed-again"].map(|name| event(judge(&vector(name))).unwrap());
    assert_eq!(first.ordering_key.as_deref(), Some("1000"));
    assert_eq!(first.object.unwrap().key(), "Production/subscription/1000");
    assert_eq!(
        (first.dedup_key, first.fingerprint),
        (again.dedup_key, again.fingerprint)
    );
}

#[test]
fn only_apples_root_is_trusted_by_default() {
    let without_root = Vector {
        secret: Some("com.example.app:1234".into()),
        ..vector("renewal")
    };
    assert_eq!(judge(&without_root), Err(Reject::SignatureMismatch));
}

#[test]
fn an_unsigned_field_beside_the_payload_is_rejected() {
    let mut extended = vector("renewal");
    extended.body = extended
        .body
        .map(|body| body.replacen('{', r#"{"notificationType":"REFUND","#, 1));
    assert_eq!(judge(&extended), Err(Reject::SignatureMissing));
}

#[test]
fn a_secret_names_an_app_and_its_environment() {
    let check = |text: &str| {
        find("app-store")
            .unwrap()
            .check_secret(&Secret::new(text).unwrap())
    };
    assert_eq!(
        (
            check("com.example.app:1234"),
            check("com.example.app:sandbox")
        ),
        (Ok(()), Ok(()))
    );
    for text in [
        "com.example.app",
        ":1234",
        "com.example.app:production",
        "a:1\n-----BEGIN CERTIFICATE-----",
    ] {
        assert_eq!(check(text), Err(SecretError::NotApp), "{text}");
    }
}
