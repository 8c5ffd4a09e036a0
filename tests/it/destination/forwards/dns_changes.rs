//! Tests that a forward under steady traffic follows its destination's name to another address.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use axum::serve::ListenerExt as _;
use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::forward;
use crate::support::eventually::eventually;
use crate::support::fake_dns::{FakeDns, NEW, OLD, listen_on_both};
use crate::support::gateway::Signed;
use crate::support::postgres::each_case;
use crate::support::work::{database_with_effects, number, unfinished};

/// A server on two addresses. It answers the event `evt_slow` only once `release` is set.
struct Servers {
    port: u16,
    /// The address and the body of each request.
    seen: Arc<Mutex<Vec<(IpAddr, Bytes)>>>,
    connections: Arc<AtomicUsize>,
    release: watch::Sender<bool>,
}

impl Servers {
    async fn start() -> Self {
        let listeners = listen_on_both().await;
        let port = listeners[0].local_addr().unwrap().port();
        let servers = Self {
            port,
            seen: Arc::default(),
            connections: Arc::default(),
            release: watch::Sender::new(false),
        };
        listeners
            .into_iter()
            .for_each(|listener| servers.serve(listener));
        servers
    }

    fn serve(&self, listener: TcpListener) {
        let (at, seen, released) = (
            listener.local_addr().unwrap().ip(),
            self.seen.clone(),
            self.release.subscribe(),
        );
        let router = axum::Router::new().fallback(move |body: Bytes| {
            let (is_slow, mut released) = (
                String::from_utf8_lossy(&body).contains("evt_slow"),
                released.clone(),
            );
            seen.lock().unwrap().push((at, body));
            async move { drop(released.wait_for(|released| *released || !is_slow).await) }
        });
        let connections = self.connections.clone();
        let listener = listener.tap_io(move |_| {
            connections.fetch_add(1, Ordering::SeqCst);
        });
        tokio::spawn(async move { axum::serve(listener, router).await });
    }

    fn count(&self) -> usize {
        self.seen.lock().unwrap().len()
    }

    /// Sends a new event through the gateway, and returns the address at which it arrived.
    async fn reached(&self, ingest: SocketAddr) -> IpAddr {
        self.reached_by(&format!("evt_{}", self.count()), ingest)
            .await
    }

    async fn reached_by(&self, id: &str, ingest: SocketAddr) -> IpAddr {
        let before = self.count();
        Signed::stripe_event(id, "a.b", id)
            .send_with_retries(ingest)
            .await;
        eventually("it arrives", before + 1, async || self.count()).await;
        self.seen.lock().unwrap()[before].0
    }
}

/// `settings` makes the forward's URL and its other options from the servers' port.
async fn follows(settings: impl Fn(u16) -> (String, String)) {
    let ((database, pool), servers, name) = (
        database_with_effects().await,
        Servers::start().await,
        FakeDns::new(),
    );
    let (to, more) = settings(servers.port);
    let gateway = name.gateway(&database, &forward(&to, &more)).await;
    let ingest = gateway.ingest_addr().unwrap();
    let reached = async || {
        let at = servers.reached(ingest).await;
        eventually("only the slow one is left", 1, async || {
            unfinished(&pool).await
        })
        .await;
        at
    };
    assert_eq!(servers.reached_by("evt_slow", ingest).await, OLD);
    assert_eq!(reached().await, OLD);

    name.resolve_to(&[]);
    // A check may have been under way.
    let lookups = name.lookups();
    eventually("checks fail", true, async || {
        reached().await == OLD && name.lookups() > lookups + 2
    })
    .await;

    name.resolve_to(&[NEW]);
    eventually("it has moved", NEW, reached).await;
    servers.release.send_replace(true);
    eventually("all are done", 0, async || unfinished(&pool).await).await;
    assert_eq!(
        number(
            &pool,
            "select count(*) from hookgate.attempts where outcome <> 'ok'"
        )
        .await,
        0
    );
    assert_eq!(
        number(&pool, "select count(*) from hookgate.deliveries").await,
        servers.count() as i64
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn http1_follows_a_dns_change_and_survives_a_dns_failure() {
    follows(|port| (format!("http://app.test:{port}/"), String::new())).await;
}

#[tokio::test]
async fn http2_follows_a_dns_change_and_survives_a_dns_failure() {
    follows(|port| {
        (
            format!("http://app.test:{port}/"),
            "http2 = 'prior-knowledge'".to_owned(),
        )
    })
    .await;
}

#[tokio::test]
async fn the_connection_to_a_proxy_follows_a_dns_change() {
    follows(|port| {
        (
            "http://127.0.0.1:9/".to_owned(),
            format!("proxy = 'http://app.test:{port}'"),
        )
    })
    .await;
}

#[tokio::test]
async fn a_connection_is_reused_while_dns_is_unchanged_unless_a_proxy_resolves_the_host() {
    for is_proxied in each_case([false, true]) {
        let ((database, pool), servers) = (database_with_effects().await, Servers::start().await);
        let (name, at) = (FakeDns::new(), format!("http://app.test:{}", servers.port));
        let toml = if is_proxied {
            forward("http://far.test/", &format!("proxy = '{at}'"))
        } else {
            forward(&at, "")
        };
        let gateway = name.gateway(&database, &toml).await;
        eventually("some checks", true, async || {
            servers.reached(gateway.ingest_addr().unwrap()).await;
            eventually("it is done", 0, async || unfinished(&pool).await).await;
            name.lookups() > 8
        })
        .await;
        let connections = servers.connections.load(Ordering::SeqCst);
        assert_eq!(connections > 4, is_proxied, "{connections}");
        gateway.shutdown().await;
    }
}

#[tokio::test]
async fn trace_export_follows_a_dns_change_of_the_collector() {
    let ((database, _pool), servers, name) = (
        database_with_effects().await,
        Servers::start().await,
        FakeDns::new(),
    );
    let gateway = name
        .gateway(
            &database,
            &format!("[traces]\notlp = 'http://app.test:{}'", servers.port),
        )
        .await;
    let last_reached = async || {
        Signed::stripe_event("evt_1", "a.b", "in_1")
            .send(gateway.ingest_addr().unwrap())
            .await;
        servers.seen.lock().unwrap().last().map(|(at, _)| *at)
    };
    eventually("spans arrive", Some(OLD), &last_reached).await;
    name.resolve_to(&[NEW]);
    eventually("they have moved", Some(NEW), &last_reached).await;
    gateway.shutdown().await;
}
