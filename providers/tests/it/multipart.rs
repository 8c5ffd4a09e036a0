//! Providers that send multipart forms, and the keys of requests that earlier releases could read only in part.

use hmac::{Hmac, KeyInit, Mac};
use hookgate_providers::{
    Event, Headers, Locate, Provider, Reject, Request, Secret, Verdict, find, verify,
};
use sha2::{Digest, Sha256};

use crate::signed::NOW;

fn judge(provider: &Provider, content_type: &str, body: &[u8]) -> Result<Event, Reject> {
    let headers: Headers = [("content-type", content_type), ("x-id", "h")]
        .into_iter()
        .collect();
    let request = Request {
        method: "POST",
        url: "https://example.com/in/x?token=s",
        headers: &headers,
        body,
    };
    match verify(provider, &request, &[Secret::new("s").unwrap()], NOW)? {
        Verdict::Delivery(verified) => Ok(verified.into_events().remove(0)),
        other => panic!("{other:?}"),
    }
}

fn body(boundary: &str, fields: &[(&str, &str)]) -> Vec<u8> {
    let part = |(name, value): &(&str, &str)| {
        format!(
            "--{boundary}\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n"
        )
    };
    (fields.iter().map(part).collect::<String>() + &format!("--{boundary}--\r\n")).into_bytes()
}

fn posted(provider: &Provider, boundary: &str, fields: &[(&str, &str)]) -> Result<Event, Reject> {
    judge(
        provider,
        &format!("multipart/form-data; boundary={boundary}"),
        &body(boundary, fields),
    )
}

#[test]
fn mailgun_multipart_mail_with_attachments_verifies() {
    let (mailgun, time) = (find("mailgun").unwrap(), NOW.to_string());
    let mac = Hmac::<Sha256>::new_from_slice(b"s")
        .unwrap()
        .chain_update(format!("{time}t1"))
        .finalize();
    let signature = hex::encode(mac.into_bytes());
    let mail = |token, more| {
        [
            ("timestamp", time.as_str()),
            ("token", token),
            ("signature", signature.as_str()),
            more,
        ]
    };
    let first = posted(
        mailgun,
        "one",
        &mail("t1", ("Token", "a header of the mail")),
    )
    .unwrap();
    assert_eq!(first.dedup_key.as_deref(), Some("t1"));
    assert_eq!(
        posted(
            mailgun,
            "two",
            &mail("t1", ("Token", "a header of the mail"))
        )
        .unwrap(),
        first,
        "a retry"
    );
    assert_ne!(
        posted(mailgun, "one", &mail("t1", ("Token", "another")))
            .unwrap()
            .fingerprint,
        first.fingerprint
    );
    assert_eq!(
        posted(mailgun, "one", &mail("t2", ("a", ""))),
        Err(Reject::SignatureMismatch)
    );
    assert_eq!(
        posted(mailgun, "one", &mail("t1", ("token", "t2"))),
        Err(Reject::HeaderRepeated)
    );
}

#[test]
fn paddle_classic_signature_in_a_multipart_body_counts_as_missing() {
    let forged = posted(
        find("paddle-classic").unwrap(),
        "b",
        &[("p_signature", "AAAA")],
    );
    assert_eq!(forged, Err(Reject::SignatureMissing));
}

#[test]
fn multipart_and_charset_parsing_keep_existing_keys_and_fingerprints() {
    let places = &[
        Locate::Form("id"),
        Locate::Json("/id"),
        Locate::Header("x-id"),
    ];
    let token = find("token").unwrap();
    let with_fallback = Provider {
        delivery_id: places,
        ordering_key: places,
        ..*token
    };
    let without = Provider {
        delivery_id: &places[..2],
        ordering_key: &places[..2],
        ..*token
    };
    let keys = |event: Event| [event.dedup_key.unwrap(), event.ordering_key.unwrap()];

    let had = posted(&with_fallback, "b", &[("id", "7")]).unwrap();
    assert_eq!(
        had.fingerprint[..],
        Sha256::digest(body("b", &[("id", "7")]))[..]
    );
    assert_eq!(keys(had), ["h", "h"]);
    assert_eq!(
        keys(posted(&without, "b", &[("id", "7")]).unwrap()),
        ["7", "7"]
    );

    let json = |provider| {
        judge(
            provider,
            "application/json; charset=iso-8859-1",
            b"{\"id\":\"\xe9\"}",
        )
        .unwrap()
    };
    assert_eq!(
        (keys(json(&with_fallback)), keys(json(&without))),
        (["h", "h"].map(String::from), ["é", "é"].map(String::from))
    );
    let form = judge(
        &without,
        "application/x-www-form-urlencoded; charset=iso-8859-1",
        b"id=1&id=%E9&ID=2",
    );
    assert_eq!(keys(form.unwrap()), ["\u{fffd}", "\u{fffd}"]);
}
