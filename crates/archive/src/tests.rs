//! Tests the format against the files in `samples/`. They are never written again: every later release must read them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hookgate_base::headers;
use hookgate_base::sealing::{DataKeys, SealedRequest, SealingKey, sealed_text};

use super::*;

fn sample(name: &str) -> Bytes {
    std::fs::read(format!("{}/src/samples/{name}", env!("CARGO_MANIFEST_DIR")))
        .unwrap()
        .into()
}

/// The sample's sealing key has the bytes from 0 to 31.
fn sealing(first: u8) -> SealingKeys {
    let key = BASE64_STANDARD.encode(Vec::from_iter(first..first + 32));
    SealingKeys::new(SealingKey::parse(&key).ok(), Vec::new())
}

fn manifest() -> Manifest {
    Manifest::parse("sample", &sample("format-1.manifest.json")).unwrap()
}

/// A batch with a binary body, a sealed request, and an erased one.
fn records() -> [Record; 3] {
    let records = Reader::new("sample", sample("format-1.ndjson.zst")).unwrap();
    records
        .collect::<Result<Vec<_>, _>>()
        .unwrap()
        .try_into()
        .unwrap()
}

#[test]
fn format_1_archive_can_be_read_with_only_the_sealing_key() {
    let (manifest, [plain, sealed, erased]) = (manifest(), records());
    assert_eq!(
        manifest.contents.sha256,
        lines::checksum(&sample("format-1.ndjson.zst"))
    );
    assert_eq!(
        (
            manifest.contents.deliveries,
            manifest.contents.attempts,
            manifest.contents.erased
        ),
        (3, 3, 1)
    );

    let request = plain.request();
    let headers = headers::decode(&request.headers);
    assert_eq!(
        Vec::from_iter(headers.iter()),
        [("x-tag", &b"a"[..]), ("x-tag", &b"\xff"[..])]
    );
    assert_eq!(
        (&*request.body, &*plain.target),
        (&b"\x00alice\xff"[..], "/in/shop?who=alice")
    );
    assert_eq!(
        (plain.origins.unwrap().0, &*plain.dead[0].handler),
        (vec![7; 32], "billing")
    );

    let cipher = DataKeys::new(sealing(0), false)
        .learn(&manifest.data_keys[0].clone().into())
        .unwrap();
    let record::Request {
        headers: head,
        body,
        data_key,
    } = sealed.request();
    let opened = cipher
        .open_request(
            sealed.id,
            &SealedRequest {
                data_key: data_key.unwrap(),
                head,
                body,
            },
        )
        .unwrap();
    assert_eq!(
        (&*opened.0, &*opened.2, sealed.body_size),
        ("/in/shop?who=bob", &b"{\"bob\": 1}"[..], 10)
    );
    let (_, error) = sealed_text(sealed.attempts[0].error.as_deref().unwrap()).unwrap();
    assert_eq!(cipher.open_text(sealed.id, &error).unwrap(), "no bob");

    assert!(erased.erased_at.is_some() && erased.request().body.is_empty());
}

#[test]
fn manifest_is_rejected_if_modified_or_its_key_or_format_is_unknown() {
    assert_eq!(manifest().authenticate(&sealing(0)), Some(Ok(())));
    assert!(matches!(manifest().authenticate(&sealing(1)), Some(Err(_))));
    let mut forged = manifest();
    forged.contents.sha256 = lines::checksum(b"another object");
    assert!(matches!(forged.authenticate(&sealing(0)), Some(Err(_))));
    assert!(matches!(
        Manifest::parse("m", br#"{"format": 2}"#),
        Err(ArchiveError::UnsupportedFormat { format: 2, .. })
    ));
}

#[test]
fn merge_does_not_restore_erased_content() {
    let [plain, ..] = records();
    let mut line = plain.clone();
    assert!(!line.merge(&plain));
    line.erase(plain.received_at);
    let mut replayed = plain.clone();
    replayed.attempts[0].run = 1;
    assert!(line.merge(&replayed));
    assert_eq!(line.attempts.len(), 2);
    assert!(!serde_json::to_string(&line).unwrap().contains("alice") && line.body.base64.is_none());
}

#[test]
fn truncated_or_foreign_object_fails_without_quoting_its_content() {
    let whole = sample("format-1.ndjson.zst");
    let foreign = zstd::encode_all(&b"{\"id\": \"alice\"}\n"[..], 1).unwrap();
    for bytes in [
        whole.slice(..whole.len() - 2),
        foreign.into(),
        Bytes::from_static(b"alice"),
    ] {
        let error = Reader::new("o", bytes)
            .unwrap()
            .find_map(Result::err)
            .unwrap()
            .to_string();
        assert!(
            error.contains("damaged") && !error.contains("alice"),
            "{error}"
        );
    }
}
