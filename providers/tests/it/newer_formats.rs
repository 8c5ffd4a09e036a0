//! Tests requests that providers send in addition to, or instead of, their older formats. The signatures are made here
//! from the providers' descriptions, without `sign`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use hookgate_providers::{
    Event, Headers, Reject, Request, Secret, Unsigned, Verdict, find, sign, verify,
};

use crate::facts::{event, event_of};
use crate::signed::NOW;
use crate::signed::secret_for;

const URL: &str = "https://hooks.example.com/in/source";
const RSA: &str = include_str!("../keys/rsa_1.pem");

fn judge(name: &str, secrets: &[&str], headers: &Headers, body: &str) -> Result<Verdict, Reject> {
    let provider = find(name).unwrap();
    let secrets: Vec<_> = secrets
        .iter()
        .map(|secret| Secret::new(secret.trim()).unwrap())
        .collect();
    for secret in &secrets {
        assert_eq!(provider.check_secret(secret), Ok(()), "{name}");
    }
    verify(
        provider,
        &Request {
            method: "POST",
            url: URL,
            headers,
            body: body.as_bytes(),
        },
        &secrets,
        NOW,
    )
}

fn events(verdict: Result<Verdict, Reject>) -> Vec<Event> {
    match verdict {
        Ok(Verdict::Delivery(verified)) => verified.into_events(),
        other => panic!("{other:?}"),
    }
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    Hmac::<sha2::Sha256>::new_from_slice(key)
        .unwrap()
        .chain_update(text)
        .finalize()
        .into_bytes()
        .to_vec()
}

fn header(name: &str, value: &str) -> Headers {
    [(name, value)].into_iter().collect()
}

fn standard(key: &[u8], body: &str) -> Headers {
    let signature = format!(
        "v1,{}",
        BASE64_STANDARD.encode(mac(key, &format!("m1.{NOW}.{body}")))
    );
    [
        ("webhook-id", "m1"),
        ("webhook-timestamp", &NOW.to_string()),
        ("webhook-signature", &signature),
    ]
    .into_iter()
    .collect()
}

#[test]
fn polar_secret_verifies_both_as_text_and_base64_decoded() {
    let (key, body) = (
        b"thirty-two bytes of a random key",
        r#"{"type":"order.paid"}"#,
    );
    let secret = format!("whsec_{}", BASE64_STANDARD.encode(key));
    for secret in [&secret, secret.trim_end_matches('=')] {
        for key in [key, secret.as_bytes()] {
            assert_eq!(
                events(judge("polar", &[secret], &standard(key, body), body)).len(),
                1
            );
        }
        assert_eq!(
            judge("polar", &[secret], &standard(b"another", body), body),
            Err(Reject::SignatureMismatch)
        );
    }
    assert_eq!(
        events(judge(
            "polar",
            &["polar_whs_a"],
            &standard(b"polar_whs_a", body),
            body
        ))
        .len(),
        1
    );
    assert_eq!(
        judge("polar", &["whsec_"], &standard(b"", body), body),
        Err(Reject::SignatureMismatch)
    );
}

#[test]
fn increase_signs_with_standard_webhooks_and_its_secret_as_text() {
    let body = r#"{"id":"event_1","category":"transaction.created"}"#;
    let found = events(judge(
        "increase",
        &["c2VjcmV0"],
        &standard(b"c2VjcmV0", body),
        body,
    ));
    assert_eq!(found[0].dedup_key.as_deref(), Some("event_1"));
    assert_eq!(
        judge("increase", &["c2VjcmV0"], &standard(b"other", body), body),
        Err(Reject::SignatureMismatch)
    );
}

#[test]
fn highlevel_is_verified_with_whichever_of_its_keys_the_source_has() {
    use ed25519_dalek::{Signer, SigningKey};
    let body = r#"{"type":"ContactCreate","webhookId":"w1"}"#;
    let key = SigningKey::from_bytes(&[7; 32]);
    let public = BASE64_STANDARD.encode(key.verifying_key());
    let new = header(
        "x-ghl-signature",
        &BASE64_STANDARD.encode(key.sign(body.as_bytes()).to_bytes()),
    );
    let unsigned = Unsigned {
        method: "POST",
        url: URL,
        headers: &new,
        body: body.as_bytes(),
        id: "",
        now: NOW,
    };
    let old = sign(
        find("gohighlevel").unwrap(),
        &unsigned,
        &Secret::new(RSA.trim()).unwrap(),
    )
    .unwrap();
    let both: Headers = new.iter().chain(old.iter()).collect();
    let accepted =
        |secrets: &[&str], headers: &Headers| judge("gohighlevel", secrets, headers, body).is_ok();
    assert!(
        accepted(&[&public], &new)
            && accepted(&[&public], &both)
            && accepted(&[RSA, &public], &new)
    );
    assert!(accepted(&[RSA], &old) && accepted(&[RSA], &both) && accepted(&[RSA, &public], &old));
    assert!(!accepted(&[RSA], &new) && !accepted(&[&public], &old));
    let wrong = header(
        "x-ghl-signature",
        &BASE64_STANDARD.encode(key.sign(b"other").to_bytes()),
    );
    assert!(
        !accepted(&[RSA, &public], &wrong.iter().chain(old.iter()).collect()),
        "no fallback to the older key"
    );
}

#[test]
fn mailersend_published_key_verifies_its_ping_but_no_events() {
    let sent = |body: &str| {
        let signature = hex::encode(mac(b"test_Am3L1GuOIc4blLUuHqAPxxwkZaJyEk8G", body));
        judge(
            "mailersend",
            &["own"],
            &header("signature", &signature),
            body,
        )
    };
    assert!(
        matches!(sent(r#"{"type":"webhook.test"}"#), Ok(Verdict::Handshake(reply)) if reply.status == 200)
    );
    assert_eq!(
        sent(r#"{"type":"activity.sent","data":{"id":"1"}}"#),
        Err(Reject::SignatureMismatch)
    );
}

#[test]
fn marketing_cloud_accepts_unsigned_verification_but_not_unsigned_events() {
    let sent = |body: &str| judge("salesforce-mc-ens", &["later"], &Headers::new(), body);
    let verification = r#"{"callbackId":"65b885ab","verificationKey":"k"}"#;
    assert!(matches!(sent(verification), Ok(Verdict::Handshake(reply)) if reply.status == 200));
    assert_eq!(
        sent(&format!("[{verification}]")),
        Err(Reject::SignatureMissing)
    );
}

#[test]
fn each_notification_in_a_list_from_linkedin_is_an_event() {
    let body = r#"{"type":"ORGANIZATION_SOCIAL_ACTION_NOTIFICATIONS","notifications":[
        {"notificationId":1,"action":"COMMENT","organizationalEntity":"urn:li:organization:1"},
        {"notificationId":2,"action":"LIKE","organizationalEntity":"urn:li:organization:1"}]}"#;
    let signature = hex::encode(mac(b"own", &format!("hmacsha256={body}")));
    let found = events(judge(
        "linkedin",
        &["own"],
        &header("x-li-signature", &signature),
        body,
    ));
    let found: Vec<_> = found
        .iter()
        .map(|event| (event.delivery_id.as_deref(), event.event_type.as_deref()))
        .collect();
    assert_eq!(
        found,
        [(Some("1"), Some("COMMENT")), (Some("2"), Some("LIKE"))]
    );
}

#[test]
fn a_twitch_revocation_is_not_an_event_of_the_revoked_type() {
    let kind = |status: &str| {
        let body = format!(
            r#"{{"subscription":{{"id":"s","status":"{status}","type":"stream.online"}}}}"#
        );
        event("twitch", "a-secret-of-twitch", &[], &body)
            .event_type
            .unwrap()
    };
    assert_eq!(kind("enabled"), "stream.online");
    for status in [
        "authorization_revoked",
        "user_removed",
        "notification_failures_exceeded",
        "a_future_reason",
    ] {
        assert_eq!(kind(status), "revocation");
    }
}

#[test]
fn telnyx_retry_has_the_same_fingerprint_even_at_the_failover_url() {
    let telnyx = find("telnyx").unwrap();
    let sent = |text: &str, attempt: u8, to: &str| {
        let body = format!(
            r#"{{"data":{{"id":"e1","payload":{{"text":"{text}"}}}},"meta":{{"attempt":{attempt},"delivered_to":"{to}"}}}}"#
        );
        event_of(telnyx, &secret_for(telnyx, "right").unwrap(), &[], &body).fingerprint
    };
    assert_eq!(
        sent("a", 1, "https://a.example"),
        sent("a", 2, "https://a.example")
    );
    assert_eq!(
        sent("a", 1, "https://a.example"),
        sent("a", 4, "https://b.example")
    );
    assert_ne!(
        sent("a", 1, "https://a.example"),
        sent("b", 1, "https://a.example")
    );
}
