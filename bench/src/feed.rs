//! `feed`: sends a fixed number of signed, numbered events, either as fast as they are acknowledged or at a steady
//! rate.
//!
//! All events with the same ordering key use the same connection. A connection sends its next event only after the
//! previous one was acknowledged. So the gateway receives a key's events in the order of their numbers.

use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Uri;
use hyper::client::conn::http1::SendRequest;
use hyper::header::HeaderValue;
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::load::{Signed, connect};
use crate::tally::{BLOCKED, EVENT, KEY, SENT, micros};
use crate::{BoxError, documents};

/// The events to send.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Feed {
    #[arg(long)]
    pub(crate) events: usize,
    /// The number of the first event.
    #[arg(long, default_value_t = 0)]
    pub(crate) first: usize,
    /// The number of ordering keys, which are assigned round-robin. With 0, events have no key.
    #[arg(long, default_value_t = 0)]
    pub(crate) keys: usize,
    /// The send rate, in events per second. With 0, each event is sent as soon as the previous one is acknowledged.
    #[arg(long, default_value_t = 0.0)]
    pub(crate) rate: f64,
    /// Sends all events with the ordering key `blocked`, for which the handler always fails.
    #[arg(long)]
    pub(crate) blocked: bool,
    #[arg(long, default_value_t = 100)]
    pub(crate) connections: usize,
}

/// The arguments of the `feed` process.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[arg(long)]
    to: SocketAddr,
    #[arg(long)]
    path: String,
    #[command(flatten)]
    feed: Feed,
}

impl Feed {
    /// Creates a feed that sends this many events as fast as possible, without ordering keys.
    pub(crate) fn new(events: usize) -> Self {
        Self {
            events,
            first: 0,
            keys: 0,
            rate: 0.0,
            blocked: false,
            connections: 100,
        }
    }

    /// Sends the events from a separate process, and returns when all are acknowledged.
    pub(crate) async fn send(self, to: SocketAddr) -> Result<(), BoxError> {
        self.send_to(to, "/in/github").await
    }

    /// Sends the events from this process. Returns each event's acknowledgement latency in microseconds, ordered by
    /// event number.
    pub(crate) async fn timed(self, to: SocketAddr) -> Result<Vec<u32>, BoxError> {
        run(&Options {
            to,
            path: "/in/github".to_owned(),
            feed: self,
        })
        .await
    }

    /// Sends the events from this process, spread evenly over these paths and not in their order.
    pub(crate) async fn spread(self, to: SocketAddr, paths: &[String]) -> Result<(), BoxError> {
        // A prime step reaches every path before it repeats one.
        let path =
            |event: usize| paths[(self.first + event) * 1_000_003 % paths.len()].parse::<Uri>();
        send_all(
            to,
            self,
            (0..self.events).map(path).collect::<Result<_, _>>()?,
        )
        .await
        .map(drop)
    }

    /// Works like [`Self::send`], but posts to `path`, for gateways other than hookgate.
    pub(crate) async fn send_to(self, to: SocketAddr, path: &str) -> Result<(), BoxError> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args([
            "feed",
            "--to",
            &to.to_string(),
            "--path",
            path,
            "--events",
            &self.events.to_string(),
        ]);
        command.args(["--first", &self.first.to_string()]);
        command.args([
            "--keys",
            &self.keys.to_string(),
            "--rate",
            &self.rate.to_string(),
        ]);
        command.args(["--connections", &self.connections.to_string()]);
        if self.blocked {
            command.arg("--blocked");
        }
        let status = command
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .status()
            .await?;
        if status.success() {
            Ok(())
        } else {
            Err("an event was not acknowledged".into())
        }
    }

    /// Returns the index of the connection that sends `event`. Events with the same ordering key use the same
    /// connection.
    fn connection(&self, event: usize) -> usize {
        if self.keys == 0 {
            event % self.connections
        } else {
            event % self.keys % self.connections
        }
    }
}

/// Sends the events. Returns each event's acknowledgement latency in microseconds.
pub(crate) async fn run(options: &Options) -> Result<Vec<u32>, BoxError> {
    send_all(
        options.to,
        options.feed,
        Arc::new([options.path.parse::<Uri>()?]),
    )
    .await
}

/// Posts each event to the next of `paths`.
async fn send_all(to: SocketAddr, feed: Feed, paths: Arc<[Uri]>) -> Result<Vec<u32>, BoxError> {
    let signed = Arc::new(Signed::new(documents::all())?);
    let mut connections = Vec::with_capacity(feed.connections);
    for _ in 0..feed.connections {
        connections.push(connect(to).await?);
    }
    let started = Instant::now();
    let mut senders = JoinSet::new();
    for (number, connection) in connections.into_iter().enumerate() {
        senders.spawn(sender(
            number,
            connection,
            feed,
            Arc::clone(&signed),
            Arc::clone(&paths),
            started,
        ));
    }
    let mut times = vec![0; feed.events];
    while let Some(sent) = senders.join_next().await {
        for (event, took) in sent?? {
            times[event] = took;
        }
    }
    Ok(times)
}

async fn sender(
    number: usize,
    mut connection: SendRequest<Full<Bytes>>,
    feed: Feed,
    signed: Arc<Signed>,
    paths: Arc<[Uri]>,
    started: Instant,
) -> Result<Vec<(usize, u32)>, BoxError> {
    let mut times = Vec::new();
    for event in (0..feed.events).filter(|event| feed.connection(*event) == number) {
        let mut request = signed.request(event)?;
        *request.uri_mut() = paths[event % paths.len()].clone();
        // If an event is sent behind schedule, add that delay to its measured latency.
        let late = if feed.rate > 0.0 {
            let due = started + Duration::from_secs_f64(event as f64 / feed.rate);
            let late = due.elapsed();
            tokio::time::sleep_until(due.into()).await;
            late
        } else {
            Duration::ZERO
        };
        connection.ready().await?;
        let headers = request.headers_mut();
        headers.insert(EVENT, (feed.first + event).into());
        let sent = micros() - late.as_micros() as u64;
        headers.insert(SENT, sent.into());
        if feed.blocked {
            headers.insert(KEY, HeaderValue::from_static(BLOCKED));
        } else if feed.keys > 0 {
            headers.insert(KEY, (event % feed.keys).into());
        }
        let answer = connection.send_request(request).await?;
        let status = answer.status();
        answer.into_body().collect().await?;
        if !status.is_success() {
            return Err(format!("event {event} was answered {status}").into());
        }
        times.push((event, micros().saturating_sub(sent) as u32));
    }
    Ok(times)
}

#[cfg(test)]
mod tests {
    use super::Feed;

    #[test]
    fn all_events_of_a_key_use_the_same_connection() {
        let feed = Feed {
            keys: 30,
            connections: 7,
            ..Feed::new(900)
        };
        for event in 0..feed.events {
            assert_eq!(feed.connection(event), feed.connection(event % feed.keys));
        }
    }
}
