//! An HTTP server whose answers a test computes from each request, and which keeps the requests.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::response::IntoResponse;
use bytes::Bytes;
use http::HeaderMap;
use tokio::net::TcpListener;

#[derive(Debug, Clone)]
pub struct ReceivedRequest {
    /// How many requests came before this one.
    pub index: usize,
    pub method: String,
    /// The path and the query, as they were sent.
    pub target: String,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl ReceivedRequest {
    /// Empty if there is no such header.
    pub fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().expect("a header of text"))
    }
}

pub struct ScriptedServer {
    pub addr: SocketAddr,
    asked: Arc<Mutex<Vec<ReceivedRequest>>>,
}

impl ScriptedServer {
    pub async fn start<F>(
        answer: impl Fn(ReceivedRequest) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output: IntoResponse> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let server = Self {
            addr: listener.local_addr().expect("an address"),
            asked: Arc::default(),
        };
        let all = Arc::clone(&server.asked);
        let take = move |request: Request| async move {
            let (head, body) = request.into_parts();
            let body = axum::body::to_bytes(body, usize::MAX)
                .await
                .expect("a body");
            let asked = {
                let mut all = all.lock().expect("no panic");
                let (method, target) = (head.method.to_string(), head.uri.to_string());
                let asked = ReceivedRequest {
                    index: all.len(),
                    method,
                    target,
                    headers: head.headers,
                    body,
                };
                all.push(asked.clone());
                asked
            };
            answer(asked).await.into_response()
        };
        tokio::spawn(
            async move { axum::serve(listener, axum::Router::new().fallback(take)).await },
        );
        server
    }

    pub fn asked(&self) -> Vec<ReceivedRequest> {
        self.asked.lock().expect("no panic").clone()
    }

    /// The value of this header in each request so far.
    pub fn headers(&self, name: &str) -> Vec<String> {
        self.asked()
            .iter()
            .map(|asked| asked.header(name).to_owned())
            .collect()
    }
}
