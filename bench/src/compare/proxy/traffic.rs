//! Both ends of the `proxy` scenario: the clients, and an API that answers at once and counts its requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::try_join_all;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::BoxError;
use crate::compare::outcome::Outcome;
use crate::load::connect;

const CHARGE: &str =
    r#"{"amount":4900,"currency":"eur","customer":"cus_1","description":"order 1042"}"#;
pub(super) const ANSWER: &str = r#"{"id":"ch_1","object":"charge","amount":4900,"currency":"eur","customer":"cus_1","description":"order 1042","paid":true,"status":"succeeded"}"#;

#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Read,
    Write,
}

/// Each connection waits for a response before it sends its next request, like a client of pgbench.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) connections: usize,
    pub(super) seconds: u64,
}

/// Stops listening when it is dropped.
pub(super) struct Api {
    pub(super) address: SocketAddr,
    requests: Arc<AtomicU64>,
    _serving: JoinSet<()>,
}

impl Api {
    pub(super) async fn start() -> Result<Self, BoxError> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, requests, mut serving) =
            (listener.local_addr()?, Arc::default(), JoinSet::new());
        serving.spawn(serve(listener, Arc::clone(&requests)));
        Ok(Self {
            address,
            requests,
            _serving: serving,
        })
    }

    /// Returns the requests a second that this API answers through `proxy`, and notes the checks in `outcome`.
    pub(super) async fn measure(
        &self,
        proxy: SocketAddr,
        kind: Kind,
        load: Load,
        outcome: &mut Outcome,
    ) -> Result<f64, BoxError> {
        let connections = try_join_all((0..load.connections).map(|_| connect(proxy))).await?;
        let (before, started) = (self.requests(), Instant::now());
        let deadline = started + Duration::from_secs(load.seconds);
        let clients: JoinSet<_> = connections
            .into_iter()
            .map(|it| client(it, kind, deadline))
            .collect();
        let (mut answered, mut wrong) = (0, 0);
        for counts in clients.join_all().await {
            let (right, others) = counts?;
            (answered, wrong) = (answered + right, wrong + others);
        }
        let (elapsed, arrived) = (started.elapsed(), self.requests() - before);
        outcome.check(
            "every request gets the API's response",
            wrong == 0,
            format!("{wrong} got another"),
        );
        outcome.check(
            "each request reaches the API once",
            arrived == answered,
            format!("{arrived} for {answered}"),
        );
        Ok(answered as f64 / elapsed.as_secs_f64())
    }

    /// Whether a write that is sent twice through `proxy` is answered twice and arrives once.
    pub(super) async fn is_replayed_by(&self, proxy: SocketAddr) -> Result<bool, BoxError> {
        let (mut connection, key, before) =
            (connect(proxy).await?, Uuid::new_v4(), self.requests());
        let first = exchange(&mut connection, Kind::Write, key).await?;
        Ok(first
            && exchange(&mut connection, Kind::Write, key).await?
            && self.requests() == before + 1)
    }

    fn requests(&self) -> u64 {
        self.requests.load(Ordering::SeqCst)
    }
}

async fn serve(listener: TcpListener, requests: Arc<AtomicU64>) {
    while let Ok((stream, _)) = listener.accept().await {
        let _ = stream.set_nodelay(true);
        let requests = Arc::clone(&requests);
        let service = service_fn(move |request| answer(request, Arc::clone(&requests)));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn answer(
    request: Request<Incoming>,
    requests: Arc<AtomicU64>,
) -> Result<Response<Full<Bytes>>, BoxError> {
    request.into_body().collect().await?;
    requests.fetch_add(1, Ordering::SeqCst);
    Ok(Response::builder()
        .header("content-type", "application/json")
        .body(Full::from(ANSWER))?)
}

/// Sends at least one request. Returns how many got the API's response, and how many another.
async fn client(
    mut connection: SendRequest<Full<Bytes>>,
    kind: Kind,
    deadline: Instant,
) -> Result<(u64, u64), BoxError> {
    let (mut right, mut wrong) = (0, 0);
    loop {
        if exchange(&mut connection, kind, Uuid::new_v4()).await? {
            right += 1;
        } else {
            wrong += 1;
        }
        if Instant::now() >= deadline {
            return Ok((right, wrong));
        }
    }
}

/// Returns whether the response is the API's.
async fn exchange(
    connection: &mut SendRequest<Full<Bytes>>,
    kind: Kind,
    key: Uuid,
) -> Result<bool, BoxError> {
    let (request, body) = match kind {
        Kind::Read => (Request::get("/v1/charges/ch_1"), ""),
        Kind::Write => {
            let request = Request::post("/v1/charges").header("content-type", "application/json");
            (request.header("idempotency-key", key.to_string()), CHARGE)
        }
    };
    let request = request
        .header("host", "127.0.0.1")
        .header("authorization", "Bearer bench")
        .body(Full::from(body))?;
    connection.ready().await?;
    let (head, body) = connection.send_request(request).await?.into_parts();
    Ok(body.collect().await?.to_bytes() == ANSWER && head.status.is_success())
}
