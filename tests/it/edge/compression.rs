//! Compressed bodies. The signature may cover the compressed or the plain form. Handlers read the plain form, and
//! forwards get the received bytes.

use std::io::Write;
use std::time::{Duration, Instant};

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use hookgate::{Context, Order, on};
use hookgate_providers::Headers;
use serde_json::json;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;

use super::pass_through::PassThroughFixture;
use crate::support::controlled_handler::controlled_handler;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    STRIPE_SECRET, Signed, config, enable_housekeeping, start, start_receiving, start_with,
};
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::raw_http::exchange;
use crate::support::rows::{count, every_count};

/// The JSON event `plain` of this file's first test, compressed with Google's Brotli encoder and written in hex.
const BROTLI: &str = "1b4f00d01c0976ecc87af1c99d112a1d6a73a91fdd5865a0e1cb30c860881573532c3a1e70d12fadd34e9c98950a333c4dd03254e41e14245f3bd0bf92e83663751420c2e101295c0fe0e7dd05";

fn gzip(plain: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(plain.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn zlib(plain: &str) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(plain.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

/// A zstd frame with one block that is not compressed, which the format allows.
fn zstd(plain: &str) -> Vec<u8> {
    let block = (1 | (plain.len() as u32) << 3).to_le_bytes();
    [
        &[0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x10],
        &block[..3],
        plain.as_bytes(),
    ]
    .concat()
}

/// Builds a 320 kB zstd decompression bomb that expands to 10 GB of spaces. Each block expands to 128 KiB.
fn bomb() -> Vec<u8> {
    let block = |last: u32| [&(last | 1 << 1 | (128 << 10) << 3).to_le_bytes()[..3], b" "].concat();
    let blocks = (0..80_000).map(|_| block(0)).chain([block(1)]);
    std::iter::once(vec![0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x38])
        .chain(blocks)
        .flatten()
        .collect()
}

fn encoded(coding: &str, body: Vec<u8>) -> Signed {
    Signed::stripe(body).with("content-encoding", coding)
}

/// By default, the compressed bytes are signed, stored and forwarded. The event's type, id and ordering key are read
/// from the decompressed body (B05 in docs/CASES.md).
#[tokio::test]
async fn a_compressed_body_is_forwarded_unchanged_and_its_type_id_and_key_are_extracted() {
    let mut fixture =
        PassThroughFixture::open("when = [{ json = \"/data/object/paid\", equals = true }]\n")
            .await;
    let plain =
        r#"{"id":"evt_1","type":"invoice.paid","data":{"object":{"id":"in_7","paid":true}}}"#;
    let shown = fixture.pass("gzip", &encoded("gzip", gzip(plain))).await;
    assert_eq!(
        (&shown["provider_id"], &shown["event_type"]),
        (&json!("evt_1"), &json!("invoice.paid"))
    );
    assert!(
        shown["ordering_key"]
            .as_str()
            .unwrap_or_default()
            .contains("in_7"),
        "{shown}"
    );
    assert_eq!(
        (&shown["body"]["preview"], &shown["body"]["parsed"]),
        (&json!(plain), &json!(true))
    );
    let again = [
        ("deflate", zlib(plain)),
        ("br", hex::decode(BROTLI).unwrap()),
        ("zstd", zstd(plain)),
        ("identity", plain.into()),
        ("utf-8", plain.into()),
        // Simulate a proxy that decompressed the body but kept the `Content-Encoding` header.
        ("gzip", plain.into()),
    ];
    for (coding, body) in again {
        let answer = fixture.send(&encoded(coding, body)).await;
        assert_eq!(
            answer.outcome(),
            "duplicate",
            "{coding}: the same event was not recognised"
        );
    }
    let unpaid = gzip(&plain.replace("evt_1", "evt_2").replace("true", "false"));
    assert_eq!(
        fixture.send(&encoded("gzip", unpaid)).await.outcome(),
        "filtered",
        "its condition was not read"
    );
    fixture.gateway.shutdown().await;
}

#[derive(serde::Deserialize)]
struct Invoice {
    id: String,
    customer: String,
}

/// A handler receives the decompressed payload, and its custom ordering key is read from that payload too
/// (B05 in docs/CASES.md).
#[tokio::test]
async fn a_handler_gets_the_decompressed_payload_and_its_ordering_key() {
    let database = database().await;
    let (told, mut runs) = unbounded_channel();
    let handler = on("stripe", &["*"])
        .name("book")
        .order(Order::Lane)
        .ordering_key(&["json:/customer"]);
    let handler = handler.run(move |invoice: Invoice, cx: &mut Context| {
        let _ = told.send((
            invoice.id,
            invoice.customer,
            cx.delivery().ordering_key().map(str::to_owned),
        ));
        async { Ok(()) }
    });
    let gateway = start(&database, "", vec![handler]).await;
    let sent = encoded("gzip", gzip(r#"{"id":"evt_1","customer":"cus_3"}"#));
    assert_eq!(
        sent.send(gateway.ingest_addr().unwrap()).await.outcome(),
        "accepted"
    );
    let run = tokio::time::timeout(std::time::Duration::from_secs(20), runs.recv())
        .await
        .expect("it ran")
        .unwrap();
    assert_eq!(
        run,
        (
            "evt_1".to_owned(),
            "cus_3".to_owned(),
            Some("cus_3".to_owned())
        )
    );
    gateway.shutdown().await;
}

/// A request that is signed over the plain body and sent with the compressed one.
fn signed_before(source: &'static str, plain: &str, coding: &str, body: Vec<u8>) -> Signed {
    Signed {
        body,
        ..Signed::stripe(plain)
            .to(source)
            .with("content-encoding", coding)
    }
}

/// With `signed = "decoded"`, only a signature over the decompressed body is accepted (B05 in docs/CASES.md).
#[tokio::test]
async fn with_signed_decoded_only_a_signature_of_the_decompressed_body_is_accepted() {
    let source = format!(
        "[source.before]\nprovider = \"stripe\"\nsigned = \"decoded\"\nsecrets = [{{ literal = {STRIPE_SECRET:?} }}]\n"
    );
    let mut fixture = PassThroughFixture::open(&source).await;
    let plain = r#"{"id":"evt_1","type":"a.b"}"#;

    // The rejected requests come first, because a worker goes on writing for some seconds after it has run a job.
    let pool = fixture.database.pool().await;
    let before = every_count(&pool).await;
    let blanks = " ".repeat(1 << 20);
    let refused = [
        (
            "signed compressed",
            encoded("gzip", gzip(plain)).to("before"),
        ),
        (
            "damaged",
            signed_before("before", plain, "gzip", gzip(plain)[..20].to_vec()),
        ),
        (
            "with a tail",
            signed_before("before", plain, "gzip", [gzip(plain), gzip("x")].concat()),
        ),
        (
            "not what it says",
            signed_before("before", plain, "br", gzip(plain)),
        ),
        ("a bomb", signed_before("before", &blanks, "zstd", bomb())),
    ];
    for (what, sent) in refused {
        let answer = fixture.send(&sent).await;
        assert_eq!(
            (answer.status, answer.text.as_str()),
            (401, "unauthorized"),
            "{what}"
        );
    }
    assert_eq!(every_count(&pool).await, before, "a refusal left a row");

    let shown = fixture
        .pass("gzip", &signed_before("before", plain, "gzip", gzip(plain)))
        .await;
    assert_eq!(shown["provider_id"], "evt_1");
    fixture
        .pass(
            "not compressed",
            &Signed::stripe(plain.replace('1', "2")).to("before"),
        )
        .await;
    fixture.gateway.shutdown().await;
}

/// With `signed = "decoded"`, hookgate must decompress a body before authenticating it. Decompression bombs must not
/// delay other senders (B05 in docs/CASES.md).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "system: puts the gateway under load"]
async fn decompression_bombs_do_not_delay_other_senders() {
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let source = format!(
        "[source.before]\nprovider = \"stripe\"\nsigned = \"decoded\"\nsecrets = [{{ literal = {STRIPE_SECRET:?} }}]\n"
    );
    let gateway = start_receiving(&database, &source).await;
    let to = gateway.ingest_addr().unwrap();
    let mut strangers: JoinSet<_> = (0..24)
        .map(|_| async move { encoded("zstd", bomb()).to("before").send(to).await.status })
        .collect();
    // By the time that one bomb has been opened and refused, the others wait for their turn.
    let first = strangers.join_next().await.unwrap().unwrap();
    let asked = Instant::now();
    for n in 0..5 {
        let (other, small) = (
            format!(r#"{{"id":"evt_{n}"}}"#),
            format!(r#"{{"id":"evt_{n}{n}"}}"#),
        );
        assert_eq!(Signed::stripe(other).send(to).await.status, 202);
        let answer = signed_before("before", &small, "gzip", gzip(&small))
            .send(to)
            .await;
        assert_eq!(answer.status, 202, "not even at the same source");
    }
    assert!(
        asked.elapsed() < Duration::from_secs(5),
        "{:?}",
        asked.elapsed()
    );
    let answers = [vec![first], strangers.join_all().await].concat();
    assert!(
        answers.iter().all(|status| matches!(status, 401 | 503)),
        "{answers:?}"
    );
    gateway.shutdown().await;
}

/// If the compressed bytes are signed, a body that can't be decompressed is still authentic (B05 in docs/CASES.md).
#[tokio::test]
async fn a_damaged_body_or_decompression_bomb_is_stored_and_marked_as_not_parsed() {
    let mut fixture = PassThroughFixture::open("").await;
    let damaged = gzip(r#"{"id":"evt_1","type":"a.b"}"#)[..20].to_vec();
    for (what, coding, body) in [
        ("damaged", "gzip", damaged),
        ("no gzip", "gzip", b"\0\xff".to_vec()),
        ("a bomb", "zstd", bomb()),
    ] {
        let shown = fixture.pass(what, &encoded(coding, body)).await;
        assert_eq!(
            (&shown["event_type"], &shown["body"]["parsed"]),
            (&json!(null), &json!(false)),
            "{what}"
        );
    }
    fixture.gateway.shutdown().await;
}

/// A request with an unsupported `Content-Encoding` is refused before its body arrives. The response lists the
/// supported encodings (B05 in docs/CASES.md).
#[tokio::test]
async fn an_unknown_or_stacked_content_encoding_gets_415() {
    let database = database().await;
    let pool = database.pool().await;
    let gateway = start(&database, "", vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    let before = every_count(&pool).await;
    for lines in [
        "content-encoding: compress",
        "content-encoding: gzip, gzip",
        "content-encoding: gzip\r\ncontent-encoding: br",
        "content-encoding: aws-chunked",
        "content-encoding: \u{e9}",
    ] {
        let request = format!(
            "POST /in/stripe HTTP/1.1\r\nhost: x\r\n{lines}\r\ncontent-length: 1000\r\n\r\n"
        );
        let answer = exchange(to, request.as_bytes()).await;
        assert_eq!(
            (answer.status, answer.header("accept-encoding")),
            (415, Some("gzip, deflate, br, zstd")),
            "{lines}"
        );
    }
    assert_eq!(every_count(&pool).await, before);
    let twice: Headers = [
        ("content-encoding", "identity"),
        ("content-encoding", "gzip"),
    ]
    .into_iter()
    .collect();
    let mut sent = Signed::stripe(gzip(r#"{"id":"evt_1"}"#));
    sent.headers.extend(twice.iter());
    assert_eq!(sent.send(to).await.status, 202, "identity is none");
    assert_eq!(
        count(&pool, "deliveries where provider_id = 'evt_1'").await,
        1
    );
    gateway.shutdown().await;
}

/// A few kilobytes that unpack to this many megabytes.
fn padded(id: &str, megabytes: usize) -> Signed {
    let padding = " ".repeat(megabytes << 20);
    encoded(
        "gzip",
        gzip(&format!(
            r#"{{"id":"{id}","type":"a.b","data":{{"object":{{"id":"{id}"}}}}{padding}}}"#
        )),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "system: puts the gateway under load"]
async fn memory_limits_count_the_decompressed_size_of_a_body() {
    use_fresh_databases();
    enable_housekeeping();
    let database = database().await;
    let pool = database.pool().await;
    let mut config = config(&database, "");
    // Running jobs get a quarter.
    (config.server.bytes_in_flight, config.server.max_body) = (6 << 20, 1 << 20);
    let (handler, mut calls) = controlled_handler(on("stripe", &["*"]).name("book"));
    let gateway = start_with(config, vec![handler]).await;
    let to = gateway.ingest_addr().unwrap();
    assert_eq!(padded("evt_huge", 4).send(to).await.status, 503);
    let forged = Signed {
        body: padded("evt_forged", 4).body,
        ..padded("evt_1", 1)
    };
    assert_eq!(
        forged.send(to).await.status,
        401,
        "a forgery is not unpacked"
    );

    assert_eq!(padded("evt_1", 1).send(to).await.status, 202);
    let first = calls.next().await;
    assert_eq!(padded("evt_2", 1).send(to).await.status, 202);
    eventually("both are claimed", 2, async || {
        count(&pool, "jobs where state = 'running'").await
    })
    .await;
    for id in ["evt_3", "evt_4", "evt_5"] {
        assert_eq!(padded(id, 0).send(to).await.status, 202);
        let small = calls.next().await;
        assert_eq!(
            small.object, id,
            "the second large one waits for memory, and no small one does"
        );
        small.succeed();
    }
    first.succeed();
    let second = calls.next().await;
    assert_eq!(second.object, "evt_2");
    second.succeed();
    gateway.shutdown().await;
}
