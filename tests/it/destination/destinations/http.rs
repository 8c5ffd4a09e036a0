//! Forwards to an HTTP endpoint. `tests/it/forwards/` has the tests of HTTP alone.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::State;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use tokio::net::TcpListener;

use super::faulty_proxy::{FaultyProxy, Loss};
use super::{Fault, Received, SECRET, Server};

super::conformance::conformance!(Endpoint);
super::conformance::conformance!(Endpoint, the_breaker_of_a_former_address_is_forgotten);

struct Endpoint {
    proxy: FaultyProxy,
    taken: Taken,
}

/// The accepted requests. `None` while the endpoint refuses.
type Taken = Arc<Mutex<Option<Vec<(HeaderMap, Bytes)>>>>;

async fn take(State(taken): State<Taken>, headers: HeaderMap, body: Bytes) -> StatusCode {
    let mut taken = taken.lock().unwrap();
    let Some(taken) = taken.as_mut() else {
        return StatusCode::SERVICE_UNAVAILABLE;
    };
    taken.push((headers, body));
    StatusCode::OK
}

impl Server for Endpoint {
    const UNREACHABLE: &str = "nothing is listening at 127.0.0.1:";
    const DEDUPLICATES: bool = false;
    const HAS_CASE: bool = false;
    const KEY_TTL: Duration = Duration::from_secs(24 * 3600);
    const STORES: bool = false;
    const FALLS_SILENT: bool = true;

    async fn with(fault: Fault) -> Option<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = FaultyProxy::losing(
            listener.local_addr().unwrap(),
            fault,
            Loss {
                is_silent: true,
                ..Loss::USUAL
            },
        );
        let taken = Arc::new(Mutex::new((fault != Fault::Refusing).then(Vec::new)));
        let router = axum::Router::new()
            .fallback(take)
            .with_state(Arc::clone(&taken));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Some(Self { proxy, taken })
    }

    async fn recover(&mut self) {
        self.proxy.open();
        self.taken.lock().unwrap().get_or_insert_default();
    }

    fn settings(&self) -> String {
        "to = { env = 'URL' }\nsign = 'none'".to_owned()
    }

    fn variables(&self) -> Vec<(String, String)> {
        vec![(
            "URL".to_owned(),
            format!("http://{}/{SECRET}?token={SECRET}", self.proxy.addr),
        )]
    }

    fn proxies(&self) -> &[FaultyProxy] {
        std::slice::from_ref(&self.proxy)
    }

    async fn received(&self) -> Vec<Received> {
        let received = |(headers, body): &(HeaderMap, Bytes)| Received {
            headers: headers
                .iter()
                .map(|(name, value)| (name.to_string(), value.to_str().unwrap().into()))
                .collect(),
            body: body.to_vec(),
        };
        self.taken
            .lock()
            .unwrap()
            .iter()
            .flatten()
            .map(received)
            .collect()
    }
}
