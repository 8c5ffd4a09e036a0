//! The one connection that a forward keeps to its server. It is opened for the first message, and shared by all.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hookgate_base::outbound::Resolver;
use hookgate_base::{locked, with_causes};
use hookgate_config::ForwardSettings;
use hookgate_net::{BoxError, Dialer, Failure, Reset, left};
use reqwest::Url;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

/// The time for a message, as a fraction of what is left of its attempt. The rest is for reporting a failure.
const TIMEOUT_FRACTION: f64 = 0.9;

/// When to give up on a message whose attempt ends at `deadline`.
pub(super) fn shortly_before(deadline: Instant) -> Instant {
    Instant::now() + left(deadline).mul_f64(TIMEOUT_FRACTION)
}

/// How long the other messages on a connection may still take, once it is given up. If the server is well, they need no
/// retry.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);

/// A connection that many messages use at once.
pub(super) trait Shared: Send + Sync {
    /// Whether it can still be used, as far as it knows itself.
    fn is_open(&self) -> bool;

    fn reset(&self) -> &Reset;
}

/// Resets a connection unless the server has answered, also if the attempt is dropped.
struct InFlight<'a, T: Shared> {
    cache: &'a ConnectionCache<T>,
    connection: Option<&'a Arc<T>>,
}

impl<T: Shared> Drop for InFlight<'_, T> {
    fn drop(&mut self) {
        if let Some(connection) = self.connection {
            self.cache.forget(connection);
            connection.reset().now();
        }
    }
}

/// Holds a connection of type `T`, which must close when it is dropped. A connection that is replaced stays open until
/// the messages in flight on it have ended.
pub(super) struct ConnectionCache<T> {
    /// The servers, for messages.
    shown: String,
    hosts: Vec<String>,
    resolver: Resolver,
    current: Mutex<Option<Current<T>>>,
    /// Locked while a connection is opened. Holds when and why that last failed.
    opening: tokio::sync::Mutex<Option<(Instant, String)>>,
}

struct Current<T> {
    connection: Arc<T>,
    /// Ends when the name of a server has moved.
    watch: AbortOnDropHandle<()>,
}

impl<T: Shared> ConnectionCache<T> {
    pub(super) fn new(forward: &ForwardSettings, dialer: &Dialer) -> Self {
        Self::for_servers(forward.servers(), forward.shown_servers(), dialer)
    }

    pub(super) fn for_servers(servers: &[Url], shown: String, dialer: &Dialer) -> Self {
        Self {
            shown,
            hosts: servers
                .iter()
                .filter_map(Url::host_str)
                .map(str::to_owned)
                .collect(),
            resolver: dialer.resolver.clone(),
            current: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
        }
    }

    /// Runs `work` on the connection, and ends shortly before `deadline`. Awaits `open` only if there is no connection.
    /// Unless the server answered, the connection is given up, because it may be dead although it looks open.
    pub(super) async fn using<R, F: Future<Output = Result<R, Failure>>>(
        &self,
        deadline: Instant,
        open: impl Future<Output = Result<T, BoxError>>,
        work: impl FnOnce(Arc<T>) -> F,
    ) -> Result<R, Failure> {
        let limit = shortly_before(deadline);
        let connection = match self.current() {
            Some(connection) => connection,
            None => {
                let opened = timeout_at(limit, Box::pin(self.open(open))).await;
                let opened =
                    opened.unwrap_or_else(|_| Err("it was not ready within `timeout`".to_owned()));
                opened.map_err(|why| {
                    Failure::Unreachable(format!("no connection to {}: {why}", self.shown))
                })?
            }
        };

        let late = |_| {
            Err(Failure::TimedOut(format!(
                "{} did not confirm the event in time",
                self.shown
            )))
        };
        let mut in_flight = InFlight {
            cache: self,
            connection: Some(&connection),
        };
        let result = timeout_at(limit, work(Arc::clone(&connection)))
            .await
            .unwrap_or_else(late);
        if matches!(
            result,
            Err(Failure::Unreachable(_) | Failure::Unanswered(_) | Failure::TimedOut(_))
        ) {
            self.forget(&connection);
            if Arc::strong_count(&connection) > 1 && connection.is_open() {
                tokio::time::sleep(DRAIN_TIMEOUT.min(left(deadline) / 2)).await;
            }
        } else {
            in_flight.connection.take();
        }
        result
    }

    fn forget(&self, connection: &Arc<T>) {
        // Another message may have replaced it already.
        locked(&self.current).take_if(|current| Arc::ptr_eq(&current.connection, connection));
    }

    pub(super) fn current(&self) -> Option<Arc<T>> {
        let mut current = locked(&self.current);
        current.take_if(|it| it.watch.is_finished() || !it.connection.is_open());
        current.as_ref().map(|it| Arc::clone(&it.connection))
    }

    /// Messages that wait for a connection share the result of one try, instead of each trying in turn.
    async fn open(
        &self,
        open: impl Future<Output = Result<T, BoxError>>,
    ) -> Result<Arc<T>, String> {
        let asked = Instant::now();
        let mut failure = self.opening.lock().await;
        if let Some(connection) = self.current() {
            return Ok(connection);
        }
        if let Some((_, why)) = failure.as_ref().filter(|(at, _)| *at > asked) {
            return Err(why.clone());
        }

        let opened = open.await.map_err(|error| with_causes(&*error));
        *failure = opened
            .as_ref()
            .err()
            .map(|why| (Instant::now(), why.clone()));
        let connection = Arc::new(opened?);
        let watch = AbortOnDropHandle::new(tokio::spawn(until_moved(
            self.resolver.clone(),
            self.hosts.clone(),
        )));
        *locked(&self.current) = Some(Current {
            connection: Arc::clone(&connection),
            watch,
        });
        Ok(connection)
    }
}

/// Waits until one of the names has lost an address that it has now.
pub(super) async fn until_moved(resolver: Resolver, hosts: Vec<String>) {
    let mut known = Vec::new();
    for host in hosts {
        let addresses = resolver.resolve_host(&host).await.unwrap_or_default();
        known.push((host, addresses));
    }
    loop {
        tokio::time::sleep(resolver.recheck()).await;
        for (host, addresses) in &known {
            if resolver.has_moved(host, addresses).await {
                return;
            }
        }
    }
}
