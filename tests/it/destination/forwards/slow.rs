//! A request to a slow destination ends at the configured timeout, which frees its concurrency slot.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::{first_error, forward};
use crate::support::eventually::eventually;
use crate::support::gateway::{Signed, start};
use crate::support::work::{database_with_effects, number};

/// Returns a listener whose accept queue is full, so that the kernel does not answer new connections. Also returns the
/// connections that fill the queue.
async fn silent() -> (TcpListener, Vec<TcpStream>, String) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket
        .bind("127.0.0.1:0".parse().expect("an address"))
        .expect("a port");
    let listener = socket.listen(1).expect("to listen");
    let addr = listener.local_addr().expect("an address");
    let mut filling = Vec::new();
    // The queue is full when a new connection gets no answer.
    while let Ok(Ok(stream)) =
        tokio::time::timeout(Duration::from_millis(300), TcpStream::connect(addr)).await
    {
        filling.push(stream);
        assert!(filling.len() < 100, "the queue has no end");
    }
    (
        listener,
        filling,
        format!("http://{addr}/hooks?token=s3cret"),
    )
}

#[tokio::test]
async fn a_connection_that_is_never_accepted_hits_connect_timeout_and_is_retried() {
    let (_listener, _filling, to) = silent().await;
    let (database, pool) = database_with_effects().await;
    let gateway = start(
        &database,
        &forward(&to, "connect_timeout = '300ms'\ntimeout = '20s'"),
        vec![],
    )
    .await;
    Signed::stripe_event("evt_1", "a.b", "in_1")
        .send(gateway.ingest_addr().unwrap())
        .await;
    let failed = "select count(*) from hookgate.attempts where outcome = 'failed'";
    eventually("two attempts", true, async || {
        number(&pool, failed).await >= 2
    })
    .await;
    let error = first_error(&pool).await.expect("an error");
    assert!(
        error.contains("could not be reached within `connect_timeout`")
            && !error.contains("s3cret"),
        "{error}"
    );
    gateway.shutdown().await;
}

/// Begins an answer, and then sends headers byte by byte, without end.
async fn slow_header_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut request = [0; 4096];
                let _ = stream.read(&mut request).await;
                stream.write_all(b"HTTP/1.1 200 OK\r\nx-slow: ").await?;
                let mut pace = tokio::time::interval(Duration::from_millis(20));
                loop {
                    pace.tick().await;
                    stream.write_all(b"a").await?;
                }
                #[expect(unreachable_code, reason = "names the error's type")]
                std::io::Result::Ok(())
            });
        }
    });
    format!("http://{addr}/")
}

#[tokio::test]
async fn slow_response_headers_time_out_and_free_the_slot() {
    let (database, pool) = database_with_effects().await;
    let options = "timeout = '500ms'\nconcurrency = 1\nbackoff_base = '1h'\nbackoff_cap = '1h'";
    let forward = forward(&slow_header_server().await, "")
        .replace("backoff_base = '1ms'\nbackoff_cap = '1ms'", options);
    let gateway = start(&database, &forward, vec![]).await;
    for event in ["evt_1", "evt_2"] {
        Signed::stripe_event(event, "a.b", event)
            .send(gateway.ingest_addr().unwrap())
            .await;
    }
    let timeouts = "select count(distinct delivery) from hookgate.attempts where outcome = 'timeout' and status is null";
    eventually("each had its turn", 2, async || {
        number(&pool, timeouts).await
    })
    .await;
    let longest = "select max(extract(epoch from ended_at - started_at) * 1000)::bigint from hookgate.attempts";
    let longest = number(&pool, longest).await;
    assert!((400..10_000).contains(&longest), "{longest} ms");
    gateway.shutdown().await;
}
