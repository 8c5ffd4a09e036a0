//! A mock destination whose response status the test can change at any time, even while a request is waiting.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use axum::extract::State;
use http::{StatusCode, Uri};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Notify};

/// The forward with this name always gets 204, and its requests are not counted.
pub(crate) const WELL: &str = "well";

/// A server on a port of its own. Ends with the test.
pub(crate) struct MockDestination {
    addr: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    /// The HTTP status to respond with. While it is 0, the server holds requests without responding.
    status: AtomicU16,
    retry_after: AtomicU16,
    arrived: AtomicUsize,
    changed: Notify,
    bodies: Mutex<Vec<String>>,
}

impl MockDestination {
    /// Starts a server that responds with `status` until the test changes it. A status of 0 makes requests wait for
    /// that change.
    pub(crate) async fn answering(status: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addr = listener.local_addr().expect("an address");
        let shared = Arc::new(Shared {
            status: status.into(),
            retry_after: 0.into(),
            arrived: 0.into(),
            changed: Notify::new(),
            bodies: Mutex::default(),
        });
        let router = axum::Router::new()
            .fallback(answer)
            .with_state(Arc::clone(&shared));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { addr, shared }
    }

    /// Scheme, host and port.
    pub(crate) fn origin(&self) -> String {
        format!("http://{}", self.addr)
    }

    /// The name of a forward's breaker.
    pub(crate) fn breaker(&self, forward: &str) -> String {
        format!("{}#{forward}", self.origin())
    }

    /// Returns TOML for a forward named `name` that posts to this destination.
    pub(crate) fn forward(&self, name: &str, more: &str) -> String {
        format!(
            "[[forward]]\nname = '{name}'\nfrom = 'stripe'\nto = '{}/{name}'\nsign = 'none'\nbackoff_base = '1ms'\n\
             backoff_cap = '1ms'\nattempts = 50\n{more}\n",
            self.origin()
        )
    }

    pub(crate) fn answer(&self, status: u16) {
        self.shared.status.store(status, Ordering::SeqCst);
        self.shared.changed.notify_waiters();
    }

    pub(crate) fn retry_after(&self, seconds: u16) {
        self.shared.retry_after.store(seconds, Ordering::SeqCst);
    }

    /// How many requests came so far.
    pub(crate) fn arrived(&self) -> usize {
        self.shared.arrived.load(Ordering::SeqCst)
    }

    /// The accepted requests' bodies, in order.
    pub(crate) async fn accepted(&self) -> Vec<String> {
        self.shared.bodies.lock().await.clone()
    }
}

async fn answer(
    State(shared): State<Arc<Shared>>,
    uri: Uri,
    body: String,
) -> (StatusCode, [(&'static str, String); 1]) {
    if uri.path().strip_prefix('/') == Some(WELL) {
        return (StatusCode::NO_CONTENT, [("retry-after", "0".to_owned())]);
    }
    shared.arrived.fetch_add(1, Ordering::SeqCst);
    let status = loop {
        let changed = shared.changed.notified();
        match shared.status.load(Ordering::SeqCst) {
            0 => changed.await,
            status => break StatusCode::from_u16(status).expect("a status"),
        }
    };
    if status.is_success() {
        shared.bodies.lock().await.push(body);
    }
    (
        status,
        [(
            "retry-after",
            shared.retry_after.load(Ordering::SeqCst).to_string(),
        )],
    )
}
