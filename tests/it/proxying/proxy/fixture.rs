//! A gateway with one proxy, and the API behind it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use hookgate::Running;
use hookgate::config::{Mode, Settings};
use http::{HeaderMap, Method};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{Mutex as AsyncMutex, mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::support::eventually::eventually;
use crate::support::gateway;
use crate::support::gateway::gateway_builder;
use crate::support::postgres::{TestDatabase, database};

/// Only a test that fails waits this long.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, future)
        .await
        .unwrap_or_else(|_| panic!("{what} did not come"))
}

/// A request that the API has received and not answered.
pub(crate) struct Call {
    pub(crate) method: Method,
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    reply: oneshot::Sender<Response>,
}

impl Call {
    pub(crate) fn answer(self, status: u16, body: &str) {
        self.respond(
            Response::builder()
                .status(status)
                .body(Body::from(body.to_owned()))
                .unwrap(),
        );
    }

    pub(crate) fn respond(self, response: Response) {
        let _ = self.reply.send(response);
    }

    /// Closes the connection before the response is complete.
    pub(crate) fn break_off(self) {
        let broken = futures_util::stream::iter([Err::<Bytes, _>(std::io::Error::other("broken"))]);
        self.respond(Response::new(Body::from_stream(broken)));
    }

    /// Waits until the proxy has closed the connection.
    pub(crate) async fn abandoned(mut self) {
        soon("the end of the call", self.reply.closed()).await;
    }
}

/// A response, read to its end.
#[derive(Debug)]
pub(crate) struct FullResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl FullResponse {
    pub(crate) fn said(&self) -> (u16, &str) {
        (self.status, std::str::from_utf8(&self.body).unwrap())
    }

    pub(crate) fn is_replayed(&self) -> bool {
        self.headers.contains_key("idempotent-replayed")
    }

    /// The status and the name of an error of the proxy's own.
    #[track_caller]
    pub(crate) fn assert_problem(&self, status: u16, name: &str) {
        let problem: Value =
            serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("{self:?}"));
        assert_eq!(
            (self.status, problem["error"]["code"].as_str()),
            (status, Some(name)),
            "{problem}"
        );
    }

    pub(crate) fn advises_retry(&self) -> bool {
        self.headers["x-should-retry"] == "true"
    }
}

/// Sends a request in the background.
pub(crate) fn begin(request: RequestBuilder) -> JoinHandle<FullResponse> {
    tokio::spawn(async move {
        let response = soon("the response", request.send()).await.unwrap();
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        FullResponse {
            status,
            headers,
            body: response.bytes().await.unwrap(),
        }
    })
}

pub(crate) struct ProxyFixture {
    pub(crate) gateway: Running,
    pub(crate) api: SocketAddr,
    pub(crate) calls: Calls,
    /// The file that a reload reads.
    pub(crate) file: Arc<Mutex<String>>,
    client: reqwest::Client,
}

pub(crate) struct Calls(AsyncMutex<mpsc::UnboundedReceiver<Call>>);

impl Calls {
    pub(crate) async fn next(&self) -> Call {
        soon("a call to the API", async {
            self.0.lock().await.recv().await.unwrap()
        })
        .await
    }
}

impl ProxyFixture {
    /// `options` follow `listen` and `to` in `[proxy.pay]`.
    pub(crate) async fn start(options: &str) -> Self {
        Self::on(&database().await, options).await
    }

    pub(crate) async fn on(database: &TestDatabase, options: &str) -> Self {
        let (called, calls) = mpsc::unbounded_channel();
        let router = Router::new().fallback(move |request: Request| {
            let called = called.clone();
            async move {
                let ((parts, body), (reply, response)) = (request.into_parts(), oneshot::channel());
                let body = to_bytes(body, usize::MAX).await.unwrap();
                let target = parts.uri.to_string();
                let _ = called.send(Call {
                    method: parts.method,
                    target,
                    headers: parts.headers,
                    body,
                    reply,
                });
                response.await.unwrap_or_default()
            }
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, router).await });
        let table =
            format!("[proxy.pay]\nlisten = '127.0.0.1:0'\nto = 'http://{api}'\n{options}\n");
        let file = Arc::new(Mutex::new(
            gateway::toml(database, &table).replace("grace = \"5s\"", "grace = \"60s\""),
        ));
        let read = Arc::clone(&file);
        let load = move || Settings::from_toml(&read.lock().unwrap(), &BTreeMap::new(), Mode::Dev);
        let gateway = gateway_builder()
            .settings(load().unwrap())
            .reload_settings_with(load)
            .start()
            .await
            .unwrap();
        // This installs the provider of cryptography.
        gateway::client();
        let client = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only([])
            .redirect(reqwest::redirect::Policy::none())
            .build()
            .unwrap();
        Self {
            gateway,
            api,
            calls: Calls(AsyncMutex::new(calls)),
            file,
            client,
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.gateway.proxy_addr("pay").unwrap()
    }

    pub(crate) fn request(&self, method: Method, target: &str) -> RequestBuilder {
        self.client
            .request(method, format!("http://{}{target}", self.address()))
    }

    /// A POST of JSON, without a key.
    pub(crate) fn post(&self, target: &str, body: &str) -> RequestBuilder {
        self.request(Method::POST, target)
            .header("content-type", "application/json")
            .body(body.to_owned())
    }

    pub(crate) fn charge(&self, key: &str) -> RequestBuilder {
        self.post("/charges", r#"{"order":"A/1","amount":5}"#)
            .header("idempotency-key", key)
    }

    /// Sends a request that must reach the API, which gives this answer.
    pub(crate) async fn sent(
        &self,
        request: RequestBuilder,
        status: u16,
        body: &str,
    ) -> FullResponse {
        let mut response = begin(request);
        tokio::select! {
            call = self.calls.next() => call.answer(status, body),
            got = &mut response => panic!("the API was not called: {got:?}"),
        }
        response.await.unwrap()
    }

    /// Sends a request that must not reach the API.
    pub(crate) async fn unsent(&self, request: RequestBuilder) -> FullResponse {
        tokio::select! {
            call = self.calls.next() => panic!("the API got {} {}", call.method, call.target),
            got = begin(request) => got.unwrap(),
        }
    }

    /// Decides on the only request that waits for a person, and returns it as it was shown.
    pub(crate) async fn decide(&self, act: &str) -> Value {
        let held = format!(
            "http://{}/api/v1/held",
            self.gateway.operator_addr().unwrap()
        );
        let list: Value = self
            .client
            .get(&held)
            .send()
            .await
            .unwrap()
            .json()
            .await
            .unwrap();
        let [hold] = list["items"].as_array().unwrap().as_slice() else {
            panic!("{list}")
        };
        let decided = self
            .client
            .post(format!("{held}/{}/{act}", hold["id"]))
            .json(&json!({"reason": "checked"}));
        assert_eq!(decided.send().await.unwrap().status(), 200);
        hold["request"].clone()
    }

    /// Waits for a finding of this kind.
    pub(crate) async fn finds(&self, kind: &str) {
        let url = format!(
            "http://{}/api/v1/attention",
            self.gateway.operator_addr().unwrap()
        );
        let is_found = async || {
            self.client
                .get(&url)
                .send()
                .await
                .unwrap()
                .text()
                .await
                .unwrap()
                .contains(kind)
        };
        eventually(kind, true, is_found).await;
    }

    /// Replaces a text in the file, and reloads.
    pub(crate) async fn change(&self, from: &str, to: &str) -> Result<Vec<String>, String> {
        let before = self.file.lock().unwrap().clone();
        assert!(before.contains(from), "{from}");
        *self.file.lock().unwrap() = before.replacen(from, to, 1);
        self.gateway
            .reload()
            .await
            .map_err(|error| error.to_string())
    }
}
