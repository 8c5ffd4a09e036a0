//! Sends batches to one broker. Those that arrive while a request is under way share the next one, so an idle forward
//! adds no delay. Nothing here sends a batch twice.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hookgate_base::batcher::{self, Awaited, Batcher, Batches};
use hookgate_base::supervisor;
use hookgate_base::with_causes;
use hookgate_config::kinds::kafka::TLS_SCHEME;
use hookgate_config::{ForwardSettings, show_duration};
use hookgate_net::{Dialer, left};
use tokio::sync::{Mutex, oneshot};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::connection::{Connection, RequestError};
use super::login::log_in;
use super::protocol::{Address, Code, PartitionResponse, Produce, Request};
use crate::http::Credentials;
use crate::shared_connection::until_moved;

/// The size of a request without `max_request`. Azure Event Hubs hangs up above 1,046,528 bytes:
/// <https://learn.microsoft.com/en-us/azure/event-hubs/apache-kafka-configurations>.
const DEFAULT_MAX_REQUEST_BYTES: usize = 1_000_000;

/// The bytes that are reserved for a request's header and for one batch's topic and partition.
const FRAMING: usize = 320;

/// The most batches that are taken from the queue at once.
const MAX_DEQUEUED_BATCHES: usize = 4096;

/// The longest pause for a quota. If a broker wants more, it lets the next request wait.
const MAX_THROTTLE: Duration = Duration::from_secs(30);

/// A batch on its way to a partition.
#[derive(Clone)]
pub(super) struct EncodedBatch {
    pub(super) topic: String,
    pub(super) partition: usize,
    pub(super) batch: Bytes,
    /// How long the broker may wait for its replicas. `None` if it is not numbered, and so has only this one try.
    pub(super) replica_timeout: Option<Duration>,
    /// The only [`Broker::session`] in which its number counts.
    pub(super) session: Option<u64>,
    pub(super) is_retry: bool,
    pub(super) deadline: Instant,
}

type Waiting = Awaited<EncodedBatch, Result<PartitionResponse, RequestError>>;

/// The largest batch that fits into a request.
pub(super) fn room(forward: &ForwardSettings) -> usize {
    forward
        .max_request
        .map_or(DEFAULT_MAX_REQUEST_BYTES, |size| size.0)
        .saturating_sub(FRAMING)
}

/// Waits until somebody has stopped waiting for one of these replies.
pub(super) async fn any_abandoned<T>(replies: &mut [oneshot::Sender<T>]) {
    let mut each = |cx: &mut Context<'_>| {
        replies
            .iter_mut()
            .any(|reply| reply.poll_closed(cx).is_ready())
    };

    // Without `unconstrained`, polling many channels would use up the task's cooperative scheduling budget in Tokio.
    unconstrained(poll_fn(|cx| {
        if each(cx) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }))
    .await;
}

pub(super) struct Broker {
    link: Arc<Link>,
    /// The batches that are waiting to be sent. The forward's concurrency limits their number.
    queue: Batcher<Waiting>,
    _sender: AbortOnDropHandle<()>,
}

impl Broker {
    /// Connects only when it is used.
    pub(super) fn new(
        address: Address,
        forward: &Arc<ForwardSettings>,
        dialer: &Arc<Dialer>,
        credentials: &Arc<Credentials>,
    ) -> Self {
        let forward = Arc::clone(forward);
        let dialer = Arc::clone(dialer);
        let link = Arc::new(Link {
            address,
            forward,
            dialer,
            credentials: Arc::clone(credentials),
            session: AtomicU64::default(),
            kept: Mutex::default(),
        });
        let (queue, batches) = batcher::queue(batcher::UNLIMITED, MAX_DEQUEUED_BATCHES);
        let state = (Arc::clone(&link), batches.into_shared());
        let sender = supervisor::spawn("kafka_broker", &state, |(link, batches)| async move {
            let mut batches = batches.lock().await;
            send_all(link, &mut batches).await;
        });
        Self {
            link,
            queue,
            _sender: AbortOnDropHandle::new(sender),
        }
    }

    /// Returns a random id of the latest connection, by which a partition detects a reconnect.
    pub(super) fn session(&self) -> u64 {
        self.link.session.load(Ordering::Relaxed)
    }

    /// Asks something that has no effect. `None` if the broker does not know such requests.
    pub(super) async fn call_if_supported<R: Request>(
        &self,
        request: &R,
    ) -> Result<Option<R::Response>, RequestError> {
        let mut kept = self.link.kept.lock().await;
        let mut open = self.link.usable(kept.take()).await?;
        let response = if open.connection.takes::<R>() {
            Some(open.connection.call(request).await?)
        } else {
            None
        };
        *kept = Some(open);
        Ok(response)
    }

    /// If this future is dropped before the batch's turn, it is not sent. If later, its connection is reset.
    pub(super) async fn produce(
        &self,
        encoded: EncodedBatch,
    ) -> Result<PartitionResponse, RequestError> {
        let receipt = self
            .queue
            .submit(encoded)
            .map_err(|_| RequestError::Unsent("its connection has ended".to_owned()))?;
        receipt.await.unwrap_or_else(|_| {
            Err(RequestError::Unanswered(
                "its connection has ended".to_owned(),
            ))
        })
    }
}

/// The way to a broker.
struct Link {
    address: Address,
    forward: Arc<ForwardSettings>,
    dialer: Arc<Dialer>,
    credentials: Arc<Credentials>,
    session: AtomicU64,
    /// The connection is taken out for each request, so that a failed or cancelled request closes it.
    kept: Mutex<Option<Open>>,
}

struct Open {
    connection: Connection,
    /// Ends when the broker's name has moved.
    watch: AbortOnDropHandle<()>,
}

impl Link {
    async fn usable(&self, kept: Option<Open>) -> Result<Open, RequestError> {
        if let Some(mut open) = kept
            && !open.watch.is_finished()
            && open.connection.is_usable()
        {
            return Ok(open);
        }

        let limit = self.forward.connection.connect_timeout;
        let late = |_| {
            Err(format!(
                "it did not answer within {} (`connect_timeout`)",
                show_duration(limit)
            ))
        };
        timeout(limit, self.connect())
            .await
            .unwrap_or_else(late)
            .map_err(RequestError::Unsent)
    }

    async fn connect(&self) -> Result<Open, String> {
        let (Address { host, port }, forward) = (&self.address, &self.forward);
        let is_tls = forward.to.scheme() == TLS_SCHEME;
        let dialed = self
            .dialer
            .connect(host, *port, is_tls, &forward.connection)
            .await;
        let stream = dialed.map_err(|error| with_causes(&*error))?;
        let mut connection = Connection::over(stream).await.map_err(|lost| {
            let hint = if is_tls {
                "whether it needs `tls.client_cert`"
            } else {
                "whether it needs kafka+tls://"
            };
            format!("{}: check the port, and {hint}", lost.why())
        })?;
        log_in(&mut connection, forward, &self.credentials).await?;
        self.session.store(rand::random(), Ordering::Relaxed);
        let watch = tokio::spawn(until_moved(
            self.dialer.resolver.clone(),
            vec![host.clone()],
        ));
        Ok(Open {
            connection,
            watch: AbortOnDropHandle::new(watch),
        })
    }

    /// Sends one request with as many of the waiting batches as fit. Returns the pause that the broker asks for.
    async fn send_some(&self, waiting: &mut Vec<Waiting>) -> Option<Duration> {
        let mut kept = self.kept.lock().await;
        let mut open = match self.usable(kept.take()).await {
            Ok(open) => open,
            Err(lost) => {
                fail(waiting.drain(..).map(|(_, reply)| reply), &lost);
                return None;
            }
        };

        // Reject batches whose producer id belongs to an earlier connection. The error makes `partition.rs` get a new
        // id.
        let session = self.session.load(Ordering::Relaxed);
        for (_, reply) in waiting.extract_if(.., |(encoded, _)| {
            encoded.session.is_some_and(|own| own != session)
        }) {
            reply
                .send(Ok(PartitionResponse {
                    message: "said by hookgate, because the connection is a new one".to_owned(),
                    ..Code::UnknownProducerId.into()
                }))
                .ok();
        }

        let (parcels, mut replies): (Vec<_>, Vec<_>) =
            choose(waiting, room(&self.forward)).into_iter().unzip();
        let Some(mut patience) = parcels.iter().map(|encoded| left(encoded.deadline)).min() else {
            *kept = Some(open);
            return None;
        };

        // `patience` is our own timeout. The broker's is shorter, so that it can still respond and report which
        // partitions have stored their batches.
        let mut request = Produce {
            batches: BTreeMap::new(),
            timeout: patience.mul_f64(0.8),
        };
        let half = self.forward.policy.timeout / 2;
        if parcels
            .iter()
            .all(|encoded| encoded.replica_timeout.is_some())
        {
            // Batches with sequence numbers are safe to resend. So wait for at most half of the forward's timeout, and
            // keep the rest for a new connection. A retried job gets all of the time, in case the broker is just slow.
            patience = if parcels.iter().any(|encoded| encoded.is_retry) {
                patience
            } else {
                patience.min(half)
            };
            request.timeout = parcels
                .iter()
                .filter_map(|encoded| encoded.replica_timeout)
                .max()
                .unwrap_or(half)
                .min(patience / 2);
        }

        for EncodedBatch {
            topic,
            partition,
            batch,
            ..
        } in &parcels
        {
            request
                .batches
                .entry(topic)
                .or_default()
                .push((*partition, batch.clone()));
        }

        let answered = tokio::select! {
            biased;
            () = any_abandoned(&mut replies) => None,
            answered = timeout(patience, open.connection.call(&request)) => answered.ok(),
        };
        let mut produced = match answered.unwrap_or_else(|| {
            Err(RequestError::Unanswered(
                "it did not answer in time".to_owned(),
            ))
        }) {
            Ok(produced) => produced,
            Err(lost) => {
                drop(open);
                fail(replies, &lost);
                return None;
            }
        };
        *kept = Some(open);
        for (
            EncodedBatch {
                topic, partition, ..
            },
            reply,
        ) in parcels.into_iter().zip(replies)
        {
            let omitted = || RequestError::Unanswered("its answer omits the partition".to_owned());
            reply
                .send(
                    produced
                        .verdicts
                        .remove(&(topic, partition))
                        .ok_or_else(omitted),
                )
                .ok();
        }
        produced.throttle
    }
}

async fn send_all(link: Arc<Link>, batches: &mut Batches<Waiting>) {
    while let Some(mut waiting) = batches.next().await {
        while !waiting.is_empty() {
            batches.top_up(&mut waiting).await;
            if let Some(pause) = link.send_some(&mut waiting).await {
                tokio::time::sleep(pause.min(MAX_THROTTLE)).await;
            }
        }
    }
}

fn fail(
    replies: impl IntoIterator<Item = oneshot::Sender<Result<PartitionResponse, RequestError>>>,
    lost: &RequestError,
) {
    for reply in replies {
        reply.send(Err(lost.clone())).ok();
    }
}

/// Takes the batches for one request: at least one, unless nobody waits for any. A partition awaits one at a time.
fn choose(waiting: &mut Vec<Waiting>, room: usize) -> Vec<Waiting> {
    waiting.retain(|(encoded, reply)| !reply.is_closed() && !left(encoded.deadline).is_zero());
    let mut size = 0;
    let fitting = waiting.iter().take_while(|(encoded, _)| {
        size += FRAMING + encoded.batch.len();
        size <= room
    });
    let count = fitting.count().max(1).min(waiting.len());
    waiting.drain(..count).collect()
}
