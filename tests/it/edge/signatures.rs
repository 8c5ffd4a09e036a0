//! Tests signature verification with arbitrary bodies, formats, secrets and timestamps.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::Utc;
use hmac::{Hmac, KeyInit, Mac};
use hookgate_providers::{Headers, Secret, Unsigned, find, sign};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::pass_through::{PassThroughFixture, typed, without};
use crate::support::gateway::{GITHUB_SECRET, STRIPE_SECRET, Signed, start};
use crate::support::postgres::database;
use crate::support::rows::{count, every_count};

fn hmac(secret: &[u8], message: impl AsRef<[u8]>) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(secret).expect("any length is fine");
    mac.chain_update(message).finalize().into_bytes().to_vec()
}

/// A GitHub event with this signature header in place of the right one.
fn github_with(signature: impl Into<Vec<u8>>) -> Signed {
    let right = Signed::github("id-1", "push", r#"{"n":1}"#);
    let mut headers = without(&right, "x-hub-signature-256");
    headers.push("x-hub-signature-256", signature);
    Signed { headers, ..right }
}

/// The signature is verified over the raw body, without parsing or normalising the JSON (A01 in docs/CASES.md).
#[tokio::test]
async fn json_is_verified_and_forwarded_as_raw_bytes_whatever_its_formatting() {
    let mut fixture = PassThroughFixture::open("").await;
    let bodies = [
        "{\n  \"type\": \"a\",\n  \"id\": \"1\"\n}",
        "{\"type\":\"a\\/b\",\"id\":\"2\",\"url\":\"https:\\/\\/x\"}",
        "{\"z\":1.0,\"id\":\"3\",\"a\":1e3,\"b\":-0,\"type\":\"a\"}",
        "{\"id\":\"4\",\"type\":\"a\"}\n",
        "[\r\n{\"id\": 5},\r\n{\"id\": 6}\r\n]\r\n",
        " \t{ \"id\" : \"7\" , \"type\" : \"\\u0061\" } ",
    ];
    for (n, body) in bodies.into_iter().enumerate() {
        for sent in [
            Signed::github(&format!("id-{n}"), "push", body),
            Signed::stripe(body),
        ] {
            fixture.pass(body, &sent).await;
        }
    }
    fixture.gateway.shutdown().await;
}

/// The same non-ASCII text can be encoded in several ways. A signature is valid only for the encoding that was signed
/// (A02 in docs/CASES.md).
#[tokio::test]
async fn non_ascii_text_verifies_only_in_the_encoding_that_was_signed() {
    let mut fixture = PassThroughFixture::open("").await;
    let spellings = [
        "{\"text\":\"😊 \u{2028}é @ < /\"}",
        r#"{"text":"\ud83d\ude0a \u2028\u00e9 @ < /"}"#,
        r#"{"text":"\uD83D\uDE0A \u2028\u00E9 \u0040 \u003c \/"}"#,
    ];
    for (n, spelling) in spellings.into_iter().enumerate() {
        let sent = Signed::github(&format!("id-{n}"), "push", spelling);
        fixture.pass(spelling, &sent).await;
        for other in spellings.into_iter().filter(|other| *other != spelling) {
            let crossed = Signed {
                body: other.into(),
                ..sent.clone()
            };
            assert_eq!(
                fixture.send(&crossed).await.status,
                401,
                "{spelling} for {other}"
            );
        }
    }
    fixture.gateway.shutdown().await;
}

/// Forms and unusual content types are verified over the raw body, and their event type and ordering key are still
/// extracted (A03 in docs/CASES.md).
#[tokio::test]
async fn type_and_ordering_key_are_extracted_from_forms_and_unusual_content_types() {
    let mut fixture = PassThroughFixture::open("").await;
    let json = r#"{"ref":"refs/heads/™ a+b","repository":{"id":7,"full_name":"o/r"}}"#;
    let form = "payload=%7B%22ref%22%3A%22refs%2Fheads%2F%E2%84%A2+a%2Bb%22%2C%22repository%22%3A%7B%22id%22%3A7%2C%22full_name%22%3A%22o%2Fr%22%7D%7D";
    let cases = [
        (Some("application/x-www-form-urlencoded"), form),
        (
            Some("application/x-www-form-urlencoded; charset=utf-8"),
            form,
        ),
        (Some("application/json"), json),
        (Some("application/json; charset=UTF-8"), json),
        (Some("text/plain"), json),
        (Some("nonsense"), json),
        (None, json),
    ];
    for (n, (content_type, body)) in cases.into_iter().enumerate() {
        let sent = typed(
            Signed::github(&format!("id-{n}"), "push", body),
            content_type,
        );
        let shown = fixture.pass(&format!("{content_type:?}"), &sent).await;
        assert_eq!(shown["event_type"], "push", "{content_type:?}");
        let key = shown["ordering_key"].as_str().unwrap_or_default();
        assert!(key.ends_with("refs/heads/™ a+b"), "{content_type:?}: {key}");
        assert_eq!(shown["body"]["parsed"], true, "{content_type:?}");
    }
    fixture.gateway.shutdown().await;
}

/// Every malformed signature gets the same answer, and the gateway continues (A05, S02 in docs/CASES.md).
#[tokio::test]
async fn a_malformed_signature_gets_the_same_401_as_a_wrong_one() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    let before = every_count(&pool).await;
    let right = hmac(GITHUB_SECRET.as_bytes(), r#"{"n":1}"#);
    let hex = hex::encode(&right);
    let malformed: Vec<Vec<u8>> = vec![
        "sha256".into(),
        "sha256=".into(),
        "=ab".into(),
        "".into(),
        " ".into(),
        hex.clone().into(),
        format!("sha256={}", &hex[1..]).into(),
        format!("sha256={hex}0").into(),
        format!("sha256= {hex}").into(),
        format!("sha256=sha256={hex}").into(),
        format!("sha256={hex},sha256={hex}").into(),
        format!("sha256={}", "z".repeat(64)).into(),
        format!("sha256={}é{}", &hex[..31], &hex[33..]).into(),
        [b"sha256=\xff\xfe", hex.as_bytes()].concat(),
        format!("md5={}", &hex[..32]).into(),
        format!("sha512={hex}").into(),
        format!("sha256={}", STANDARD.encode(&right)).into(),
        format!("sha256={}", "a".repeat(30_000)).into(),
    ];
    for signature in malformed {
        let shown = String::from_utf8_lossy(&signature[..signature.len().min(80)]).into_owned();
        let answer = github_with(signature).send(to).await;
        assert_eq!(
            (answer.status, answer.text.as_str()),
            (401, "unauthorized"),
            "{shown}"
        );
    }
    // A valid legacy SHA-1 signature (computed with openssl) must not make up for a wrong SHA-256 signature.
    let downgrade = github_with(format!("sha256={}", "0".repeat(64)));
    let downgrade = downgrade.with(
        "x-hub-signature",
        "sha1=b7e00281b35415494471d73be6512a3ba454079d",
    );
    assert_eq!(downgrade.send(to).await.status, 401);
    assert_eq!(every_count(&pool).await, before, "a refusal left a row");
    assert_eq!(
        github_with(format!("sha256={hex}")).send(to).await.status,
        202,
        "the right one, by hand"
    );
    gateway.shutdown().await;
}

/// Requests signed with an empty or blank key are refused (A06 in docs/CASES.md). `config::secrets` tests that
/// configuring a blank secret fails at startup.
#[tokio::test]
async fn a_request_signed_with_an_empty_or_blank_key_gets_401() {
    let database = database().await;
    let gateway = start(&database, "", vec![]).await;
    for key in ["", " ", "null", "undefined", "\0"] {
        let forged = github_with(format!(
            "sha256={}",
            hex::encode(hmac(key.as_bytes(), r#"{"n":1}"#))
        ));
        assert_eq!(
            forged.send(gateway.ingest_addr().unwrap()).await.status,
            401,
            "{key:?}"
        );
    }
    gateway.shutdown().await;
}

/// Builds a Stripe event with the current time. `entries` writes the signature header's entries, and is given a
/// function that returns the `v1=` entry for a secret.
fn stripe(id: &str, entries: impl Fn(&dyn Fn(&str) -> String) -> String) -> Signed {
    let (now, body) = (
        Utc::now().timestamp(),
        format!("{{\"id\":{id:?},\"type\":\"a.b\"}}"),
    );
    let signature = |secret: &str| {
        format!(
            "v1={}",
            hex::encode(hmac(secret.as_bytes(), format!("{now}.{body}")))
        )
    };
    let header = format!("t={now},{}", entries(&signature));
    Signed {
        source: "stripe",
        headers: [("stripe-signature", header)].into_iter().collect(),
        body: body.into(),
    }
}

/// During secret rotation, a request is accepted only if at least one of its signatures matches an active secret
/// (A08 in docs/CASES.md).
#[tokio::test]
async fn during_a_secret_rotation_any_signature_from_a_configured_secret_is_accepted() {
    let database = database().await;
    let pool = database.pool().await;
    let rotating = |secrets: &[&str]| {
        let secrets: Vec<_> = secrets
            .iter()
            .map(|secret| format!("{{ literal = {secret:?} }}"))
            .collect();
        format!(
            "[source.rotating]\nprovider = \"stripe\"\nsecrets = [{}]\n",
            secrets.join(", ")
        )
    };
    let during = start(&database, &rotating(&["new-secret", "old-secret"]), vec![]).await;
    let after = start(
        &database,
        &rotating(&["newer-secret", "new-secret"]),
        vec![],
    )
    .await;
    let wrong = format!("v1={}", "0".repeat(64));
    let status = async |gateway: &hookgate::Running, sent: Signed| {
        sent.to("rotating")
            .send(gateway.ingest_addr().unwrap())
            .await
            .status
    };
    for (n, (secret, number)) in [("new-secret", 0), ("old-secret", 1)]
        .into_iter()
        .enumerate()
    {
        let ways: [&dyn Fn(String) -> String; 4] = [
            &|right| right,
            &|right| format!("{wrong},{right}"),
            &|right| format!("{right},{wrong}"),
            &|right| format!("v0=abc,{wrong},{right},v2=x"),
        ];
        for (way, written) in ways.into_iter().enumerate() {
            let id = format!("evt_{n}_{way}");
            let sent = stripe(&id, |sign| written(sign(secret)));
            assert_eq!(status(&during, sent).await, 202, "{secret}, way {way}");
            let matched = count(
                &pool,
                &format!("deliveries where provider_id = '{id}' and secret = {number}"),
            )
            .await;
            assert_eq!(
                matched, 1,
                "{secret}, way {way}: which secret it was is not recorded"
            );
        }
    }
    let crowd = stripe("crowd", |sign| {
        format!("{}{}", format!("{wrong},").repeat(200), sign("new-secret"))
    });
    assert_eq!(status(&during, crowd).await, 401, "two hundred signatures");
    for (secret, expected) in [
        ("old-secret", 401),
        ("new-secret", 202),
        ("newer-secret", 202),
    ] {
        let sent = stripe(&format!("after-{secret}"), |sign| sign(secret));
        assert_eq!(
            status(&after, sent).await,
            expected,
            "{secret} after the rotation"
        );
    }
    during.shutdown().await;
    after.shutdown().await;
}

/// A signed time must be within the tolerance, before or after now, and written as plain seconds
/// (A09 in docs/CASES.md).
#[tokio::test]
async fn a_valid_signature_with_a_malformed_or_out_of_tolerance_timestamp_gets_401() {
    let database = database().await;
    let gateway = start(&database, "", vec![]).await;
    let (now, body) = (Utc::now().timestamp(), r#"{"id":"evt_1","type":"a.b"}"#);
    let status = async |time: &str, header: &dyn Fn(&str) -> String| {
        let signature = hex::encode(hmac(STRIPE_SECRET.as_bytes(), format!("{time}.{body}")));
        let headers = [("stripe-signature", header(&signature))]
            .into_iter()
            .collect();
        Signed {
            source: "stripe",
            headers,
            body: body.into(),
        }
        .send(gateway.ingest_addr().unwrap())
        .await
        .status
    };
    // Stripe's tolerance is 300 s. The offsets stay 30 s away from that limit, to allow for a busy machine.
    for (off, expected) in [
        (-270, 202),
        (270, 202),
        (-330, 401),
        (330, 401),
        (-86_400, 401),
        (86_400 * 365, 401),
    ] {
        let time = (now + off).to_string();
        assert_eq!(
            status(&time, &|signature| format!("t={time},v1={signature}")).await,
            expected,
            "{off} s"
        );
    }
    let odd = [
        "abc",
        "12abc",
        "",
        "-1",
        "0",
        "9000000000000000000",
        "99999999999999999999999",
        "1e400",
        "1.7e9",
    ];
    let other = [
        (now * 1000).to_string(),
        format!("+{now}"),
        format!(" {now}"),
        format!("{now}.0"),
    ];
    for time in odd.into_iter().chain(other.iter().map(String::as_str)) {
        assert_eq!(
            status(time, &|signature| format!("t={time},v1={signature}")).await,
            401,
            "t={time}"
        );
    }
    let twice = |signature: &str| format!("t={now},t={now},v1={signature}");
    assert_eq!(
        status(&now.to_string(), &twice).await,
        401,
        "the time twice"
    );
    gateway.shutdown().await;
}

/// Builds a LiveKit request with a JWT made from `header` and `claims`. The JWT is signed with HMAC, whichever
/// algorithm `header` declares.
fn livekit(header: &Value, claims: &Value, key: &str, body: &str) -> Signed {
    let part =
        |json: &Value| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(json.to_string());
    let signed = format!("{}.{}", part(header), part(claims));
    let signature =
        base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(hmac(key.as_bytes(), &signed));
    let signature = if header["alg"] == "none" {
        String::new()
    } else {
        signature
    };
    let headers: Headers = [("authorization", format!("{signed}.{signature}"))]
        .into_iter()
        .collect();
    Signed {
        source: "calls",
        headers: headers.clone(),
        body: body.into(),
    }
}

/// A JWT is valid only for the body whose hash it contains, and its `alg` header can't change the verification
/// algorithm (A12 in docs/CASES.md).
#[tokio::test]
async fn a_jwt_is_valid_only_for_its_own_body_and_cannot_choose_its_algorithm() {
    let database = database().await;
    let source = "[source.calls]\nprovider = \"livekit\"\nsecrets = [{ literal = \"APIkey:s3cret-of-livekit\" }]\n";
    let gateway = start(&database, source, vec![]).await;
    let (body, now) = (
        r#"{"id":"EV_1","event":"room_started"}"#,
        Utc::now().timestamp(),
    );
    let hash = STANDARD.encode(Sha256::digest(body));
    let header = json!({"alg": "HS256", "typ": "JWT"});
    let claims = json!({"iss": "APIkey", "nbf": now - 5, "exp": now + 300, "sha256": hash});
    let with = |name: &str, value: Value| {
        let mut claims = claims.clone();
        claims[name] = value;
        claims
    };
    let none = json!({"alg": "none"});
    let key = "s3cret-of-livekit";
    let refused = [
        (
            "another body",
            livekit(
                &header,
                &claims,
                key,
                r#"{"id":"EV_2","event":"room_started"}"#,
            ),
        ),
        ("no algorithm", livekit(&none, &claims, key, body)),
        (
            "another algorithm",
            livekit(&json!({"alg": "HS512"}), &claims, key, body),
        ),
        (
            "a public name for a key",
            livekit(&header, &claims, "APIkey", body),
        ),
        (
            "no hash of the body",
            livekit(&header, &with("sha256", Value::Null), key, body),
        ),
        (
            "past its end",
            livekit(&header, &with("exp", json!(now - 3600)), key, body),
        ),
        (
            "another issuer",
            livekit(&header, &with("iss", json!("other")), key, body),
        ),
    ];
    for (what, sent) in refused {
        assert_eq!(
            sent.send(gateway.ingest_addr().unwrap()).await.status,
            401,
            "{what}"
        );
    }
    let right = livekit(&header, &claims, key, body)
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(right.status, 200, "{}", right.text);
    gateway.shutdown().await;
}

/// Mailgun signs a token instead of the body, so an attacker could attach a captured token and signature to any body. A
/// second event with the same token therefore must not run (A12 in docs/CASES.md).
#[tokio::test]
async fn a_different_event_with_a_reused_mailgun_token_is_parked() {
    let mut fixture = PassThroughFixture::open(
        "[source.mail]\nprovider = \"mailgun\"\nsecrets = [{ literal = \"mailgun-key\" }]\n",
    )
    .await;
    let (now, token) = (Utc::now().timestamp(), "a".repeat(50));
    let signature = hex::encode(hmac(b"mailgun-key", format!("{now}{token}")));
    let event = |event: &str| {
        let body = json!({
            "signature": {"timestamp": now.to_string(), "token": token, "signature": signature},
            "event-data": {"event": event},
        });
        let headers = [("content-type", "application/json")].into_iter().collect();
        Signed {
            source: "mail",
            headers,
            body: body.to_string().into(),
        }
    };
    fixture.pass("the first", &event("delivered")).await;
    assert_eq!(fixture.send(&event("unsubscribed")).await.status, 200);
    let pool = fixture.database.pool().await;
    assert_eq!(
        count(&pool, "deliveries where conflict_with is not null").await,
        1,
        "it is kept for an operator"
    );
    fixture.gateway.shutdown().await;
    assert!(!fixture.destination.has_more(), "it was handled");
}

/// Adyen joins its fields without escaping them, though its documentation once said that colons and backslashes are
/// escaped (S03 in docs/CASES.md).
#[tokio::test]
async fn an_adyen_reference_with_a_colon_and_a_backslash_is_verified_unescaped() {
    let secret = "44782DEF547AAA06C910C43932B1EB0C71FC68D9D0C057550C48EC2ACF6BA056";
    let source =
        format!("[source.pay]\nprovider = \"adyen\"\nsecrets = [{{ literal = {secret:?} }}]\n");
    let mut fixture = PassThroughFixture::open(&source).await;
    let item = |reference: &str, signed: &str| {
        let message = format!("7914073381342284::Account:{signed}:1130:EUR:AUTHORISATION:true");
        let signature = STANDARD.encode(hmac(&hex::decode(secret).unwrap(), message));
        let item = json!({
            "pspReference": "7914073381342284", "merchantAccountCode": "Account", "merchantReference": reference,
            "amount": {"value": 1130, "currency": "EUR"}, "eventCode": "AUTHORISATION", "success": "true",
            "additionalData": {"hmacSignature": signature},
        });
        let body =
            json!({"live": "false", "notificationItems": [{"NotificationRequestItem": item}]});
        let headers = [("content-type", "application/json")].into_iter().collect();
        Signed {
            source: "pay",
            headers,
            body: body.to_string().into(),
        }
    };
    let escaped = item(r"order:7\8", r"order\:7\\8");
    assert_eq!(fixture.send(&escaped).await.status, 401);
    fixture
        .pass("as it is", &item(r"order:7\8", r"order:7\8"))
        .await;
    fixture.gateway.shutdown().await;
}

/// With each signature scheme, a binary body is verified and forwarded unchanged. This generalises A01 to A03 in
/// docs/CASES.md.
#[tokio::test]
async fn every_signature_scheme_accepts_a_binary_body() {
    let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let providers = ["shopify", "slack", "svix", "gitlab"];
    let sources: String = providers
        .iter()
        .map(|name| {
            format!(
                "[source.{name}]\nprovider = {name:?}\nsecrets = [{{ literal = {secret:?} }}]\n"
            )
        })
        .collect();
    let mut fixture = PassThroughFixture::open(&sources).await;
    let ingest = fixture.gateway.ingest_addr().unwrap();
    for source in providers {
        let body: Vec<u8> = (0..=255).cycle().take(5_000).collect();
        let (url, secret) = (
            format!("http://{ingest}/in/{source}"),
            Secret::new(secret).unwrap(),
        );
        let now = Utc::now().timestamp();
        let mut headers: Headers = [("content-type", "application/octet-stream")]
            .into_iter()
            .collect();
        let unsigned = Unsigned {
            method: "POST",
            url: &url,
            headers: &headers,
            body: &body,
            id: "id-1",
            now,
        };
        let added = sign(find(source).unwrap(), &unsigned, &secret).unwrap();
        headers.extend(added.iter());
        fixture
            .pass(
                source,
                &Signed {
                    source,
                    headers,
                    body,
                },
            )
            .await;
    }
    fixture.gateway.shutdown().await;
}
