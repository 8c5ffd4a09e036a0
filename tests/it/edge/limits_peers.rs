//! Tests the limits for a single sender, and the list of addresses that may send.

use std::net::SocketAddr;

use hookgate::Running;
use serde_json::Value;

use crate::support::gateway::{GITHUB_SECRET, Signed, client, config, start_with};
use crate::support::postgres::database;
use crate::support::raw_http::{Connection, exchange};

const GET: &str = "GET /in/nobody HTTP/1.1\r\nhost: x\r\n\r\n";

/// Starts a gateway with a source named `door` that has these settings. The gateway trusts localhost as a proxy.
async fn gateway(settings: &str) -> (Running, SocketAddr) {
    let source = format!(
        "[source.door]\nprovider = \"github\"\nsecrets = [{{ literal = {GITHUB_SECRET:?} }}]\n{settings}\n"
    );
    let mut config = config(&database().await, &source);
    config.server.trusted_proxies = vec!["127.0.0.1".parse().unwrap()];
    let gateway = start_with(config, vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    (gateway, to)
}

fn event(id: &str, client: &str) -> Signed {
    Signed::github(id, "push", "{}")
        .to("door")
        .with("x-forwarded-for", client)
}

async fn last_refusal(gateway: &Running) -> (String, String) {
    let url = format!(
        "http://{}/api/v1/refusals?limit=1",
        gateway.operator_addr().unwrap()
    );
    let refusals: Value = client()
        .get(url)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    let text = |name: &str| {
        refusals["items"][0][name]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    (text("reason"), text("peer"))
}

/// When a peer reaches its connection limit, its idle connections are closed to make room for new requests
/// (B04 in docs/CASES.md).
#[tokio::test]
async fn the_per_peer_connection_limit_closes_idle_connections_but_not_active_ones() {
    let mut config = config(&database().await, "");
    config.server.connections_per_peer = 3;
    let gateway = start_with(config, vec![]).await;
    let to = gateway.ingest_addr().unwrap();
    let mut silent = Vec::new();
    for _ in 0..3 {
        let mut connection = Connection::open(to).await;
        connection.send(GET).await;
        assert_eq!(connection.read_response().await.status, 404);
        silent.push(connection);
    }
    assert_eq!(exchange(to, GET.as_bytes()).await.status, 404);
    silent.remove(0).end().await;

    let mut busy = Vec::new();
    for _ in 0..3 {
        let mut connection = Connection::open(to).await;
        connection
            .send("POST /in/github HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 2\r\n\r\n")
            .await;
        assert_eq!(connection.read_response().await.status, 100);
        busy.push(connection);
    }
    assert_eq!(
        Connection::open(to).await.end().await,
        "",
        "three requests are all that a peer may have"
    );
    for mut connection in busy {
        connection.send("{}").await;
        assert_eq!(connection.read_response().await.status, 401);
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_peer_over_peer_rate_gets_429_and_other_peers_do_not() {
    let (gateway, to) = gateway("peer_rate = \"2/h\"").await;
    let forged = |client: &str| {
        let head = format!(
            "POST /in/door HTTP/1.1\r\nhost: x\r\nx-forwarded-for: {client}\r\ncontent-length: 2\r\n\r\n{{}}"
        );
        async move { exchange(to, head.as_bytes()).await }
    };
    for expected in [401, 401, 429, 429] {
        let answer = forged("198.51.100.1").await;
        assert_eq!(answer.status, expected);
        let wait = answer
            .header("retry-after")
            .map(|wait| wait.parse::<u64>().unwrap());
        assert_eq!(
            wait.is_some_and(|wait| (1700..=1800).contains(&wait)),
            expected == 429,
            "{wait:?}"
        );
    }
    assert_eq!(
        last_refusal(&gateway).await,
        ("peer_rate".to_owned(), "198.51.100.1".to_owned())
    );
    assert_eq!(event("other", "198.51.100.2").send(to).await.status, 202);
    // IPv6 addresses in the same /64 network count as one peer, because one customer usually controls a whole /64.
    for (client, expected) in [
        ("2001:db8::1", 401),
        ("2001:db8::2", 401),
        ("2001:db8::3", 429),
    ] {
        assert_eq!(forged(client).await.status, expected, "{client}");
    }
    gateway.shutdown().await;
}

/// Only verified requests count against a source's rate limit. Otherwise anyone who knows the URL could exhaust the
/// limit and block the provider.
#[tokio::test]
async fn a_sources_rate_limit_counts_only_verified_requests() {
    let (gateway, to) = gateway("rate = \"2/h\"").await;
    let forged = event("forged", "198.51.100.1").with("x-hub-signature-256", "sha256=00");
    for _ in 0..5 {
        assert_eq!(forged.send(to).await.status, 401);
    }
    for (id, expected) in [("a", 202), ("b", 202), ("c", 429)] {
        let answer = event(id, "198.51.100.1").send(to).await;
        assert_eq!(answer.status, expected, "{id}");
        assert_eq!(answer.headers.contains_key("retry-after"), expected == 429);
    }
    assert_eq!(last_refusal(&gateway).await.0, "rate");
    gateway.shutdown().await;
}

/// `allow_from` checks the address that the trusted proxy appends to the header, and ignores addresses that the sender
/// supplied (A13 in docs/CASES.md).
#[tokio::test]
async fn an_address_outside_allow_from_gets_the_same_404_as_an_unknown_source() {
    let (gateway, to) = gateway("allow_from = [\"192.0.2.0/24\", \"2001:db8::/32\"]").await;
    let unknown = Signed::github("unknown", "push", "{}")
        .to("nobody")
        .send(to)
        .await;
    let strangers = [
        "198.51.100.1",
        "192.0.2.1, 198.51.100.1",
        "unknown",
        "192.0.2.1, unknown",
        "2001:db9::1",
    ];
    for client in strangers {
        let answer = event("stranger", client).send(to).await;
        assert_eq!(
            (answer.status, &answer.text),
            (404, &unknown.text),
            "{client}"
        );
        assert_eq!(answer.headers.len(), unknown.headers.len(), "{client}");
        assert_eq!(last_refusal(&gateway).await.0, "address_not_allowed");
    }
    // The attacker crafts a `host` value that looks like another `Forwarded` entry with an allowed address.
    for hop in [
        r#"for=198.51.100.1;host="x,for=192.0.2.1;b=""#,
        "for=198.51.100.1;host=x;for=192.0.2.1",
    ] {
        let answer = Signed::github("stranger", "push", "{}")
            .to("door")
            .with("forwarded", hop)
            .send(to)
            .await;
        assert_eq!(answer.status, 404, "{hop}");
    }
    for client in [
        "192.0.2.1",
        "198.51.100.1, 192.0.2.7",
        "::ffff:192.0.2.9",
        "2001:db8::9",
    ] {
        assert_eq!(event(client, client).send(to).await.status, 202, "{client}");
    }
    gateway.shutdown().await;
}

/// If the forwarding headers are ambiguous, the request is refused. Falling back to the proxy's address would admit
/// anyone when `allow_from` includes the proxy.
#[tokio::test]
async fn ambiguous_forwarding_headers_do_not_pass_allow_from() {
    let (gateway, to) = gateway("allow_from = [\"127.0.0.0/8\"]").await;
    let stranger = event("stranger", "198.51.100.1");
    assert_eq!(
        stranger
            .clone()
            .with("forwarded", "for=192.0.2.1")
            .send(to)
            .await
            .status,
        404
    );
    // Simulate a proxy that appends the client's address to an `X-Forwarded-For` value that is not valid UTF-8.
    let head = b"POST /in/door HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\nx-forwarded-for: \xff, 198.51.100.1\r\n\r\n";
    assert_eq!(exchange(to, head).await.status, 404);
    assert_eq!(
        last_refusal(&gateway).await,
        ("address_not_allowed".to_owned(), "198.51.100.1".to_owned())
    );
    assert_eq!(
        Signed::github("own", "push", "{}")
            .to("door")
            .send(to)
            .await
            .status,
        202,
        "the proxy's machine itself"
    );
    gateway.shutdown().await;
}
