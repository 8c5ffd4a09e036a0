//! Limits for the size of a body, and for all bodies together.

use std::time::Duration;

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{GITHUB_SECRET, Signed, config, start_with};
use crate::support::metric;
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::raw_http::{Connection, exchange};
use crate::support::rows::deliveries;

/// A body of exactly `max_body` bytes is accepted, and one more byte results in 413 (B01 in docs/CASES.md).
#[tokio::test]
async fn a_body_within_max_body_is_accepted_and_one_byte_more_gets_413() {
    metric::counting();
    let database = database().await;
    let limited = format!(
        "[source.limited]\nprovider = \"github\"\nmax_body = \"100kB\"\nsecrets = [{{ literal = {GITHUB_SECRET:?} }}]\n"
    );
    let mut config = config(&database, &limited);
    // Raise the timeouts, because hashing 25 MB is slow in a debug build on a busy machine.
    for time in [
        &mut config.server.body_timeout,
        &mut config.server.stall_timeout,
        &mut config.recorder.timeout,
    ] {
        *time = Duration::from_secs(120);
    }
    let gateway = start_with(config, vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    let body = |size: usize| format!("\"{}\"", "x".repeat(size - 2));
    let mut sent = Vec::new();
    for size in [99_000, 101_000, 1_900_000, 2_100_000, 25 << 20] {
        let event = Signed::github(&format!("size-{size}"), "push", body(size));
        // On a busy machine, the largest insert can exceed the statement timeout.
        assert_eq!(event.send_with_retries(to).await.status, 202, "{size}");
        sent.push(event.sha256());
    }
    let limit = Signed::github("limit", "push", body(100 << 10)).to("limited");
    assert_eq!(limit.send(to).await.status, 202);
    sent.push(limit.sha256());
    for (source, limit) in [("github", 25 << 20), ("limited", 100 << 10)] {
        let mut sender = Connection::open(to).await;
        let chunk = format!("{:x}\r\n{}\r\n", limit + 1, body(limit + 1));
        sender
            .send(format!(
                "POST /in/{source} HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n{chunk}"
            ))
            .await;
        assert_eq!(sender.read_response().await.status, 413, "{source}");
    }
    let kept: Vec<_> = deliveries(&database.pool().await)
        .await
        .into_iter()
        .map(|stored| stored.sha256)
        .collect();
    assert_eq!(kept, sent);
    assert_eq!(
        metric::counter("hookgate_refusals_total{source=\"limited\",reason=\"too_large\"}"),
        1
    );
    gateway.shutdown().await;
}

/// Bodies count against `server.bytes_in_flight` even before their signature is verified. The memory is released when
/// the request ends (B03 in docs/CASES.md).
#[tokio::test]
async fn a_body_that_exceeds_bytes_in_flight_gets_503_until_memory_is_free() {
    let mut config = config(&database().await, "");
    (config.server.max_body, config.server.bytes_in_flight) = (32 << 10, 64 << 10);
    let gateway = start_with(config, vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    let forged = |sent: usize| {
        format!(
            "POST /in/github HTTP/1.1\r\nhost: x\r\ncontent-length: 32768\r\n\r\n{}",
            "x".repeat(sent)
        )
    };
    let mut holds = Connection::open(to).await;
    holds.send(forged(30 << 10)).await;
    let whole = forged(32 << 10);
    let status = async || exchange(to, whole.as_bytes()).await.status;
    eventually("there is no room for another", 503, status).await;
    assert_eq!(
        Signed::github("small", "push", "{}").send(to).await.status,
        202,
        "small ones are not kept out"
    );
    drop(holds);
    eventually("there is room again", 401, status).await;
    gateway.shutdown().await;
}

/// A body of the maximum size arrives unchanged (B01 in docs/CASES.md).
#[tokio::test]
#[ignore = "system: puts the gateway under load"]
async fn the_largest_body_reaches_its_destination_intact() {
    use_fresh_databases();
    let database = database().await;
    let mut destination = Destination::answering(&[]).await;
    let forward = format!(
        "[[forward]]\nname = \"app\"\nfrom = \"github\"\nto = {:?}\nsign = \"none\"\n",
        destination.url()
    );
    let mut config = config(&database, &forward);
    for time in [
        &mut config.server.body_timeout,
        &mut config.server.stall_timeout,
        &mut config.recorder.timeout,
    ] {
        *time = Duration::from_secs(120);
    }
    let gateway = start_with(config, vec![]).await;
    let sent = Signed::github(
        "largest",
        "push",
        format!("\"{}\"", "x".repeat((25 << 20) - 2)),
    );
    assert_eq!(
        sent.send_with_retries(gateway.ingest_addr().unwrap())
            .await
            .status,
        202
    );
    assert_eq!(destination.next().await.sha256(), sent.sha256());
    gateway.shutdown().await;
}
