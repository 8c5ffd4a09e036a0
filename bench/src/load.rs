//! `load`: generates load over keep-alive connections. Each sender waits for a response before it sends its next signed
//! request.
//!
//! This is a closed loop, like pgbench's clients. Bodies are signed before the measurement starts. Each request can
//! still have its own event id, because the id is in a header and GitHub's signature covers only the body.

use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use hookgate_providers::{Headers, Secret, Unsigned, find, sign};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::payloads::{Payload, Payloads};
use crate::{BoxError, documents, processor};

/// The URL path of hookgate's webhook endpoint.
pub(crate) const HOOKGATE: &str = "/in/github";
/// The header with GitHub's signature.
pub(crate) const SIGNATURE: &str = "x-hub-signature-256";

/// The arguments of the `load` process.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[arg(long)]
    to: SocketAddr,
    #[arg(long, default_value = HOOKGATE)]
    path: Uri,
    #[arg(long, value_enum, default_value = "generated")]
    payloads: Payloads,
    #[arg(long)]
    connections: usize,
    #[arg(long)]
    seconds: u64,
}

/// The results of all senders.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sent {
    /// The number of requests that were answered with 202 `accepted`.
    pub(crate) acked: u64,
    /// The number of responses other than 202 `accepted`.
    pub(crate) refused: u64,
    /// The time from the first request to the last response.
    pub(crate) elapsed: Duration,
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
    /// Processor time of the senders.
    pub(crate) used: Duration,
}

/// Runs the load generator against the gateway at `to`, in a separate process.
pub(crate) async fn send(
    to: SocketAddr,
    connections: usize,
    seconds: u64,
) -> Result<Sent, BoxError> {
    send_to(to, HOOKGATE, Payloads::Generated, connections, seconds).await
}

/// Works like `send`, but posts to `path`. For gateways other than hookgate, any 2xx response counts as a success.
pub(crate) async fn send_to(
    to: SocketAddr,
    path: &str,
    payloads: Payloads,
    connections: usize,
    seconds: u64,
) -> Result<Sent, BoxError> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([
        "load",
        "--to",
        &to.to_string(),
        "--path",
        path,
        "--connections",
        &connections.to_string(),
    ]);
    command.args(["--payloads", payloads.name()]);
    command
        .args(["--seconds", &seconds.to_string()])
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .kill_on_drop(true);
    let output = command.output().await?;
    if !output.status.success() {
        return Err("the senders failed".into());
    }
    let numbers = String::from_utf8(output.stdout)?;
    let numbers: Vec<u64> = numbers
        .split_whitespace()
        .map(str::parse)
        .collect::<Result<_, _>>()?;
    let [acked, refused, elapsed, p50, p99, used] = numbers[..] else {
        return Err("the load generator did not print the expected six numbers".into());
    };
    let micros = Duration::from_micros;
    Ok(Sent {
        acked,
        refused,
        elapsed: micros(elapsed),
        p50: micros(p50),
        p99: micros(p99),
        used: micros(used),
    })
}

/// The entry point of the `load` subprocess. Sends requests for the given time, then prints the six fields of `Sent`,
/// with times in microseconds.
pub(crate) async fn run(options: &Options) -> Result<(), BoxError> {
    let signed = Arc::new(Signed::from_payloads(options.payloads.all().await?)?);
    let mut connections = Vec::with_capacity(options.connections);
    for _ in 0..options.connections {
        connections.push(connect(options.to).await?);
    }
    let before = processor::process_cpu_time(std::process::id());
    let started = Instant::now();
    let deadline = started + Duration::from_secs(options.seconds);
    let turn = Arc::new(AtomicUsize::new(0));
    let mut senders = JoinSet::new();
    for connection in connections {
        senders.spawn(sender(
            connection,
            options.path.clone(),
            Arc::clone(&signed),
            Arc::clone(&turn),
            deadline,
        ));
    }
    let (mut latencies, mut refused) = (Vec::new(), 0);
    while let Some(sender) = senders.join_next().await {
        let (acked, others) = sender??;
        latencies.extend(acked);
        refused += others;
    }
    let elapsed = started.elapsed().as_micros();
    let used = (processor::process_cpu_time(std::process::id()) - before).as_micros();
    latencies.sort_unstable();
    let (p50, p99) = (percentile(&latencies, 50), percentile(&latencies, 99));
    println!("{} {refused} {elapsed} {p50} {p99} {used}", latencies.len());
    Ok(())
}

/// Sends requests over one connection until the deadline. Returns the latency of each acknowledged request in
/// microseconds, and the number of other answers.
async fn sender(
    mut connection: SendRequest<Full<Bytes>>,
    path: Uri,
    signed: Arc<Signed>,
    turn: Arc<AtomicUsize>,
    deadline: Instant,
) -> Result<(Vec<u32>, u64), BoxError> {
    let (mut latencies, mut refused) = (Vec::with_capacity(4096), 0);
    loop {
        let number = turn.fetch_add(1, Ordering::Relaxed);
        let mut request = signed.request(number)?;
        *request.uri_mut() = path.clone();
        connection.ready().await?;
        let started = Instant::now();
        // On a slow machine, continue past the deadline until every sample payload has been sent once. The pgbench
        // baseline needs a stored row for each payload.
        if started >= deadline && number >= signed.0.len() {
            return Ok((latencies, refused));
        }
        let answer = connection.send_request(request).await?;
        let status = answer.status();
        let body = answer.into_body().collect().await?.to_bytes();
        let took = started.elapsed();
        let accepted = status == StatusCode::ACCEPTED && body.ends_with(br#""status":"accepted"}"#);
        if accepted || (path != HOOKGATE && status.is_success()) {
            latencies.push(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
        } else {
            refused += 1;
        }
    }
}

/// The results of [`one_by_one`].
#[derive(Debug, Default)]
pub(crate) struct Responses {
    /// The duration of each request, including the connect, in ascending order.
    pub(crate) took: Vec<Duration>,
    /// The number of requests that were answered with 202.
    pub(crate) acked: usize,
}

impl Responses {
    pub(crate) fn median(&self) -> Duration {
        self.took
            .get(self.took.len() / 2)
            .copied()
            .unwrap_or_default()
    }

    /// The 99th percentile.
    pub(crate) fn p99(&self) -> Duration {
        self.took
            .get((self.took.len() * 99).div_ceil(100).saturating_sub(1))
            .copied()
            .unwrap_or_default()
    }

    pub(crate) fn longest(&self) -> Duration {
        self.took.last().copied().unwrap_or_default()
    }
}

/// Sends ten signed requests a second, each over a connection of its own.
pub(crate) async fn one_by_one(to: SocketAddr, length: Duration) -> Result<Responses, BoxError> {
    let signed = Signed::new(documents::all())?;
    let mut answers = Responses::default();
    let mut beat = tokio::time::interval(Duration::from_millis(100));
    let deadline = Instant::now() + length;
    while Instant::now() < deadline {
        beat.tick().await;
        let started = Instant::now();
        let answer = connect(to)
            .await?
            .send_request(signed.request(answers.took.len())?)
            .await?;
        answers.took.push(started.elapsed());
        answers.acked += usize::from(answer.status() == StatusCode::ACCEPTED);
    }
    answers.took.sort_unstable();
    Ok(answers)
}

pub(crate) async fn connect(to: SocketAddr) -> Result<SendRequest<Full<Bytes>>, BoxError> {
    let stream = tokio::net::TcpStream::connect(to).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

/// Request bodies that are signed in advance, with their headers. `request` adds a new event id each time.
pub(crate) struct Signed(Vec<(Bytes, HeaderMap)>);

impl Signed {
    pub(crate) fn new(bodies: Vec<String>) -> Result<Self, BoxError> {
        Self::from_payloads(bodies.into_iter().map(Payload::from_issue).collect())
    }

    pub(crate) fn from_payloads(payloads: Vec<Payload>) -> Result<Self, BoxError> {
        let provider = find("github").ok_or("no provider github")?;
        let secret = Secret::new(documents::SECRET)?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() as i64;
        let documents = payloads.into_iter().map(|Payload { event, body }| {
            let mut headers = Headers::new();
            for (name, value) in [
                ("user-agent", "GitHub-Hookshot/044aadd"),
                ("accept", "*/*"),
                ("content-type", "application/json"),
                ("x-github-event", event.as_str()),
                ("x-github-hook-id", "292430182"),
                ("x-github-hook-installation-target-id", "79929171"),
                ("x-github-hook-installation-target-type", "repository"),
            ] {
                headers.push(name, value);
            }
            let unsigned = Unsigned {
                method: "POST",
                url: "http://127.0.0.1/in/github",
                headers: &headers,
                body: body.as_bytes(),
                id: "",
                now,
            };
            let signature = sign(provider, &unsigned, &secret)?;
            let mut map = HeaderMap::new();
            for (name, value) in headers.iter().chain(signature.iter()) {
                let name = HeaderName::from_bytes(name.as_bytes())?;
                map.append(name, HeaderValue::from_bytes(value)?);
            }
            Ok((Bytes::from(body), map))
        });
        documents.collect::<Result<_, BoxError>>().map(Self)
    }

    pub(crate) fn request(&self, turn: usize) -> Result<Request<Full<Bytes>>, BoxError> {
        let (body, headers) = &self.0[turn % self.0.len()];
        let mut request = Request::post(HOOKGATE)
            .header("host", "127.0.0.1")
            .body(Full::new(body.clone()))?;
        request.headers_mut().extend(headers.clone());
        let id = uuid::Uuid::new_v4().to_string();
        request
            .headers_mut()
            .insert("x-github-delivery", HeaderValue::from_str(&id)?);
        Ok(request)
    }
}

/// The value at this percentile of a sorted list, or zero if the list is empty.
pub(crate) fn percentile(sorted: &[u32], percent: usize) -> u32 {
    let at = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(at).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::percentile;

    #[test]
    fn percentiles_are_not_interpolated() {
        let hundred: Vec<u32> = (1..=100).collect();
        assert_eq!(
            (percentile(&hundred, 50), percentile(&hundred, 99)),
            (50, 99)
        );
        assert_eq!((percentile(&[7], 99), percentile(&[], 50)), (7, 0));
    }
}
