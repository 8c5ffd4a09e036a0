//! Tests compressed bodies, signed either before or after compression. Values are read from the decompressed body, and
//! a body that declares a huge size must not cause a huge allocation.

use std::io::Write;

use allocation_counter::measure;
use flate2::Compression;
use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};
use hookgate_providers::{
    Coding, Event, Headers, Provider, Reject, Request, Secret, SignedForm, Unsigned, Verdict, find,
    resign, sign, verify,
};
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use crate::signed::NOW;

const PLAIN: &[u8] = br#"{"id":"evt_1","type":"order.paid","order":{"id":"or_7"}}"#;
/// `PLAIN` compressed with Google's Brotli encoder, in hex. It is precomputed because no dependency can encode Brotli.
const BROTLI: &str = "8b1b807b226964223a226576745f31222c2274797065223a226f726465722e70616964222c226f72646572223a7b226964223a226f725f37227d7d03";

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn every_coding() -> Vec<(&'static str, Vec<u8>)> {
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::default());
    zlib.write_all(PLAIN).unwrap();
    let mut bare = DeflateEncoder::new(Vec::new(), Compression::default());
    bare.write_all(PLAIN).unwrap();
    vec![
        ("gzip", gzip(PLAIN)),
        ("X-GZIP", gzip(PLAIN)),
        ("deflate", zlib.finish().unwrap()),
        ("deflate", bare.finish().unwrap()),
        ("br", hex::decode(BROTLI).unwrap()),
        ("zstd", compress_to_vec(PLAIN, CompressionLevel::Fastest)),
    ]
}

fn encoding_headers(coding: &str) -> Headers {
    [("content-encoding", coding)].into_iter().collect()
}

#[test]
fn each_content_encoding_decodes_and_rejects_truncated_or_trailing_data() {
    for (name, body) in every_coding() {
        let coding = Coding::of(&encoding_headers(name)).unwrap();
        assert_eq!(coding.decode(&body, 1000).as_deref(), Some(PLAIN), "{name}");
        assert_eq!(
            coding.decode(&body, PLAIN.len()).as_deref(),
            Some(PLAIN),
            "{name}"
        );
        assert_eq!(
            coding.decode(&body, PLAIN.len() - 1),
            None,
            "{name}: more than was allowed"
        );
        assert_eq!(
            coding.decode(&body[..body.len() - 4], 1000),
            None,
            "{name}: cut"
        );
        assert_eq!(
            coding.decode(&[&body[..], b"{}"].concat(), 1000),
            None,
            "{name}: followed by something"
        );
        assert_eq!(
            coding.decode(&[&body[..], &body].concat(), 1000),
            None,
            "{name}: twice"
        );
        assert_eq!(
            coding.decode(PLAIN, 1000),
            None,
            "{name}: not compressed at all"
        );
        assert!(
            PLAIN.starts_with(&coding.decode_beginning(&body[..body.len() / 2], 10)),
            "{name}"
        );
    }
}

#[test]
fn missing_encoding_is_identity_and_unknown_or_stacked_encodings_are_rejected() {
    for nothing in ["", "identity", "Identity , identity", "utf-8", "UTF8"] {
        assert_eq!(
            Coding::of(&encoding_headers(nothing)),
            Some(Coding::Identity),
            "{nothing}"
        );
    }
    assert_eq!(Coding::of(&Headers::new()), Some(Coding::Identity));
    assert_eq!(
        Coding::of(&encoding_headers("gzip, identity")),
        Some(Coding::Gzip)
    );
    for unknown in [
        "gzip, gzip",
        "compress",
        "aws-chunked",
        "gzip;q=1",
        "g zip",
        "*",
    ] {
        assert_eq!(Coding::of(&encoding_headers(unknown)), None, "{unknown}");
    }
    let twice: Headers = [("content-encoding", "gzip"), ("content-encoding", "br")]
        .into_iter()
        .collect();
    assert_eq!(Coding::of(&twice), None);
}

/// A 320 kB frame that decompresses to ten gigabytes. Each block repeats one byte for 128 KiB.
fn bomb() -> Vec<u8> {
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x38];
    let block = |is_last: u32| (is_last | 1 << 1 | (128 << 10) << 3).to_le_bytes();
    for _ in 0..80_000 {
        frame.extend_from_slice(&block(0)[..3]);
        frame.push(b' ');
    }
    frame.extend_from_slice(&block(1)[..3]);
    frame.push(b' ');
    frame
}

#[test]
fn decompression_bomb_is_rejected_with_bounded_memory() {
    let bomb = bomb();
    let cost = measure(|| assert_eq!(Coding::Zstd.decode(&bomb, 1 << 20), None));
    assert!(cost.bytes_max < 24 << 20, "{}", cost.bytes_max);
    // Each of these streams declares a larger decompression window than HTTP allows. They must be refused before memory
    // for that window is allocated.
    let zstd = [0x28, 0xb5, 0x2f, 0xfd, 0x00, 0xa0, 0x01, 0x00, 0x00];
    let brotli = [0x11, 0x1e, 0x00, 0x00, 0x00];
    let cost = measure(|| {
        assert!(
            Coding::Zstd
                .decode(&zstd, 1 << 20)
                .or(Coding::Brotli.decode(&brotli, 1))
                .is_none()
        )
    });
    assert!(cost.bytes_max < 1 << 20, "{}", cost.bytes_max);
}

/// A compressed request that was signed either before or after compression.
struct Compressed {
    provider: Provider,
    headers: Headers,
    body: Vec<u8>,
}

impl Compressed {
    fn new(signed: SignedForm, body: Vec<u8>) -> Self {
        let provider = Provider {
            signed,
            ..*find("stripe").unwrap()
        };
        let mut headers = encoding_headers("gzip");
        let unsigned = Unsigned {
            method: "POST",
            url: "",
            headers: &headers,
            body: &body,
            id: "",
            now: NOW,
        };
        let added = sign(&provider, &unsigned, &Secret::new("s").unwrap()).unwrap();
        headers.extend(added.iter());
        Self {
            provider,
            headers,
            body,
        }
    }

    fn judge(&self, provider: &Provider, secret: &str) -> Result<Event, Reject> {
        let request = Request {
            method: "POST",
            url: "",
            headers: &self.headers,
            body: &self.body,
        };
        match verify(provider, &request, &[Secret::new(secret).unwrap()], NOW)? {
            Verdict::Delivery(verified) => Ok(verified.into_events().remove(0)),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn signature_covers_the_compressed_or_decoded_body_as_the_provider_declares() {
    for signed in [SignedForm::Received, SignedForm::Decoded] {
        let request = Compressed::new(signed, gzip(PLAIN));
        let event = request.judge(&request.provider, "s").unwrap();
        assert_eq!(event.delivery_id.as_deref(), Some("evt_1"), "{signed:?}");
        assert_eq!(
            event.event_type.as_deref(),
            Some("order.paid"),
            "{signed:?}"
        );
        let other = if signed == SignedForm::Received {
            SignedForm::Decoded
        } else {
            SignedForm::Received
        };
        let crossed = request.judge(
            &Provider {
                signed: other,
                ..request.provider
            },
            "s",
        );
        assert_eq!(crossed, Err(Reject::SignatureMismatch), "{signed:?}");
    }
}

#[test]
fn resigned_compressed_request_verifies_at_the_destination() {
    for signed in [SignedForm::Received, SignedForm::Decoded] {
        let received = Compressed::new(signed, gzip(PLAIN));
        let Compressed {
            provider,
            headers,
            body,
        } = &received;
        let unsigned = Unsigned {
            method: "POST",
            url: "https://app.example.com",
            headers,
            body,
            id: "",
            now: NOW + 60,
        };
        let headers = resign(provider, &unsigned, &Secret::new("theirs").unwrap()).unwrap();
        let sent = Compressed {
            headers,
            ..received
        };
        assert!(sent.judge(&sent.provider, "theirs").is_ok(), "{signed:?}");
    }
}

#[test]
fn recompressed_retry_has_the_same_fingerprint() {
    let slow = |level| {
        let mut encoder = flate2::GzBuilder::new()
            .mtime(level)
            .write(Vec::new(), Compression::new(level));
        encoder.write_all(PLAIN).unwrap();
        Compressed::new(SignedForm::Received, encoder.finish().unwrap())
    };
    let (one, other) = (slow(1), slow(9));
    assert_ne!(one.body, other.body);
    let fingerprint =
        |request: &Compressed| request.judge(&request.provider, "s").unwrap().fingerprint;
    assert_eq!(fingerprint(&one), fingerprint(&other));
}

#[test]
fn undecodable_body_is_accepted_only_if_the_signature_covers_the_raw_bytes() {
    let damaged = Compressed::new(SignedForm::Received, gzip(PLAIN)[..20].to_vec());
    assert_eq!(
        damaged.judge(&damaged.provider, "s").unwrap().delivery_id,
        None
    );
    // A proxy decompressed the body but kept the `Content-Encoding` header. The body must still be readable.
    let mislabelled = Compressed::new(SignedForm::Received, PLAIN.to_vec());
    assert_eq!(
        mislabelled
            .judge(&mislabelled.provider, "s")
            .unwrap()
            .delivery_id
            .as_deref(),
        Some("evt_1")
    );
    let damaged = Compressed::new(SignedForm::Decoded, gzip(PLAIN)[..20].to_vec());
    assert_eq!(
        damaged.judge(&damaged.provider, "s"),
        Err(Reject::BodyUndecodable)
    );
}

#[test]
fn decoded_length_is_measured_up_to_a_limit() {
    assert_eq!(
        hookgate_providers::Coding::Zstd.decoded_len(&bomb(), 1 << 20),
        1 << 20
    );
    assert_eq!(
        hookgate_providers::Coding::Identity.decoded_len(b"abc", 1 << 20),
        3
    );
    assert_eq!(
        hookgate_providers::Coding::Gzip.decoded_len(b"no gzip", 1 << 20),
        0
    );
}

#[test]
fn body_is_not_decompressed_if_its_signature_is_invalid() {
    // Sixteen times the memory that is allowed below.
    let large = Compressed::new(SignedForm::Received, gzip(&vec![b' '; 1 << 20]));
    let cost = measure(|| {
        assert_eq!(
            large.judge(&large.provider, "another"),
            Err(Reject::SignatureMismatch)
        )
    });
    assert!(cost.bytes_total < 1 << 16, "{}", cost.bytes_total);
}
