//! The destination of a forward: a server with scripted answers that passes every request to the test.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::extract::{DefaultBodyLimit, State};
use bytes::Bytes;
use hookgate_providers::Headers;
use http::{HeaderMap, StatusCode, Uri, header};
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::eventually::TIME_LIMIT;

/// One request as it arrived.
#[derive(Debug, Clone)]
pub struct ForwardedRequest {
    pub method: String,
    pub path: String,
    /// Empty if there is none.
    pub query: String,
    pub headers: Headers,
    pub body: Bytes,
}

impl ForwardedRequest {
    /// The value of a header as text, if it is there. Fails if the header is repeated.
    pub fn header(&self, name: &str) -> Option<String> {
        let value = self
            .headers
            .single(name)
            .unwrap_or_else(|_| panic!("{name} is repeated"))?;
        Some(String::from_utf8(value.to_vec()).expect("a header of text"))
    }

    pub fn sha256(&self) -> Vec<u8> {
        Sha256::digest(&self.body).to_vec()
    }
}

/// A mock HTTP destination that listens on a free port until the test ends.
#[derive(Debug)]
pub struct Destination {
    addr: SocketAddr,
    arrivals: UnboundedReceiver<ForwardedRequest>,
}

#[derive(Debug)]
struct Script {
    statuses: Mutex<VecDeque<StatusCode>>,
    arrived: UnboundedSender<ForwardedRequest>,
}

impl Destination {
    /// Answers with these statuses, one after another, and then with 204. A 3xx points at `/elsewhere` of this server.
    pub async fn answering(statuses: &[u16]) -> Self {
        let statuses = statuses
            .iter()
            .map(|status| StatusCode::from_u16(*status).expect("a status"))
            .collect();
        let (arrived, arrivals) = unbounded_channel();
        let script = Arc::new(Script {
            statuses: Mutex::new(statuses),
            arrived,
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addr = listener.local_addr().expect("an address");
        let router = axum::Router::new()
            .fallback(answer)
            .layer(DefaultBodyLimit::disable())
            .with_state(script);
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { addr, arrivals }
    }

    pub fn url(&self) -> String {
        format!("http://{}/hooks", self.addr)
    }

    /// Waits for the next request.
    pub async fn next(&mut self) -> ForwardedRequest {
        let arrived = tokio::time::timeout(TIME_LIMIT, self.arrivals.recv()).await;
        arrived.expect("no request came").expect("the server runs")
    }

    /// Whether there is a request that the test has not read.
    pub fn has_more(&mut self) -> bool {
        !self.arrivals.is_empty()
    }
}

async fn answer(
    State(script): State<Arc<Script>>,
    method: http::Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> (StatusCode, [(header::HeaderName, &'static str); 1]) {
    let headers = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_bytes()))
        .collect();
    let (path, query) = (
        uri.path().to_owned(),
        uri.query().unwrap_or_default().to_owned(),
    );
    let arrived = ForwardedRequest {
        method: method.to_string(),
        path,
        query,
        headers,
        body,
    };
    let _ = script.arrived.send(arrived);
    let status = script
        .statuses
        .lock()
        .expect("no panic")
        .pop_front()
        .unwrap_or(StatusCode::NO_CONTENT);
    (status, [(header::LOCATION, "/elsewhere")])
}
