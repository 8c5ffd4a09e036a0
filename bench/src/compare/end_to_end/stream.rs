//! Generates the load for the `end-to-end` benchmark. The senders go only as fast as their events reach the
//! destination, so the measured rate is one that the system can sustain without a backlog.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::SendRequest;
use hyper::{HeaderMap, Request, Uri};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::events::Events;
use crate::load::connect;
use crate::processor::process_tree_cpu_time;
use crate::tally::{EVENT, KEY, number};
use crate::{BoxError, sink};

pub(super) const CONNECTIONS: usize = 64;
/// The longest wait for an answer.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// How to send.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    /// The most events that may have been sent and not yet forwarded.
    pub(super) window: usize,
    /// The number of ordering keys or tenants, which take turns.
    pub(super) keys: usize,
    /// One in this many events is sent twice. With 0, none is.
    pub(super) twice: usize,
    /// The time before the measurement, which fills the window and warms up compilers, pools and plans.
    pub(super) warming: Duration,
    pub(super) length: Duration,
}

/// What happened in the measured time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Measurement {
    /// Events a second.
    pub(super) rate: f64,
    /// The CPU time of each of the two processes with its children, in microseconds per event.
    pub(super) cpu_us_per_event: [f64; 2],
}

/// What the senders and the destination share.
#[derive(Debug)]
struct Counts {
    room: Semaphore,
    next: AtomicUsize,
    acked: AtomicU64,
    arrived: AtomicU64,
    /// The numbers of the events that arrived with one.
    numbers: Mutex<Vec<u64>>,
}

/// A destination, and the events that are sent towards it.
#[derive(Debug)]
pub(super) struct Stream {
    plan: Plan,
    counts: Arc<Counts>,
    pub(super) destination: SocketAddr,
    _serving: JoinSet<()>,
}

impl Stream {
    pub(super) async fn open(plan: Plan) -> Result<Self, BoxError> {
        let counts = Arc::new(Counts {
            room: Semaphore::new(plan.window),
            next: AtomicUsize::new(0),
            acked: AtomicU64::new(0),
            arrived: AtomicU64::new(0),
            numbers: Mutex::default(),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (destination, shared, mut serving) =
            (listener.local_addr()?, Arc::clone(&counts), JoinSet::new());
        serving.spawn(sink::serve(listener, move |_, headers: &HeaderMap| {
            if let Ok(mut numbers) = shared.numbers.lock() {
                numbers.extend(number(headers, EVENT));
            }
            shared.arrived.fetch_add(1, Relaxed);
            shared.room.add_permits(1);
        }));
        Ok(Self {
            plan,
            counts,
            destination,
            _serving: serving,
        })
    }

    /// Sends to the system at `to`, and measures its rate and the CPU time of `processes`. Events may still be on their
    /// way afterwards. The `paths` are used in rotation.
    pub(super) async fn send(
        &self,
        events: &Arc<Events>,
        to: SocketAddr,
        paths: &[Uri],
        processes: [u32; 2],
    ) -> Result<Measurement, BoxError> {
        let mut senders = JoinSet::new();
        for _ in 0..CONNECTIONS {
            senders.spawn(sender(
                to,
                paths.to_vec(),
                Arc::clone(events),
                Arc::clone(&self.counts),
                self.plan,
            ));
        }
        let counted =
            || [&self.counts.acked, &self.counts.arrived].map(|count| count.load(Relaxed));
        sleep(self.plan.warming).await;
        let cpu_before = processes.map(process_tree_cpu_time);
        let (before, began) = (counted(), Instant::now());
        sleep(self.plan.length).await;
        let cpu_after = processes.map(process_tree_cpu_time);
        let (after, length) = (counted(), began.elapsed());
        self.counts.room.close();
        while let Some(sent) = senders.join_next().await {
            sent??;
        }
        // The lesser count gains nothing from a window that fills or empties meanwhile.
        let count = (after[0] - before[0]).min(after[1] - before[1]) as f64;
        Ok(Measurement {
            rate: count / length.as_secs_f64(),
            cpu_us_per_event: std::array::from_fn(|process| {
                let used = cpu_after[process].saturating_sub(cpu_before[process]);
                used.as_micros() as f64 / count.max(1.0)
            }),
        })
    }

    /// The number of events sent so far, including those of the warm-up.
    pub(super) fn sent(&self) -> usize {
        self.counts.next.load(Relaxed)
    }

    /// Says what is wrong, unless each acknowledged event has arrived once. `skipped` is the number of events that the
    /// system reports as replaced by newer ones. Exactly that many must be missing, and none may be the newest of its key.
    pub(super) fn fault(&self, has_numbers: bool, skipped: u64) -> Option<String> {
        let (acked, arrived) = (
            self.counts.acked.load(Relaxed),
            self.counts.arrived.load(Relaxed),
        );
        let mut numbers = self
            .counts
            .numbers
            .lock()
            .map(|numbers| numbers.clone())
            .unwrap_or_default();
        numbers.sort_unstable();
        numbers.dedup();

        if arrived + skipped != acked {
            return Some(format!(
                "forwarded {arrived} requests and skipped {skipped} for {acked} events"
            ));
        }
        if !has_numbers {
            return None;
        }
        if numbers.len() as u64 != arrived || numbers.iter().any(|event| *event >= acked) {
            return Some("repeated one event and left out another".to_owned());
        }

        // The keys are used in rotation, so the last events are the newest of their keys.
        let mut newest = acked.saturating_sub(self.plan.keys as u64)..acked;
        let missing = newest.find(|event| numbers.binary_search(event).is_err())?;
        Some(format!("skipped event {missing}, the newest of its key"))
    }
}

async fn sender(
    to: SocketAddr,
    paths: Vec<Uri>,
    events: Arc<Events>,
    counts: Arc<Counts>,
    Plan { keys, twice, .. }: Plan,
) -> Result<(), BoxError> {
    let mut connection = connect(to).await?;
    while let Ok(room) = counts.room.acquire().await {
        room.forget();
        let event = counts.next.fetch_add(1, Relaxed);
        let mut request = events.request(event)?;
        *request.uri_mut() = paths[event % paths.len()].clone();
        request.headers_mut().insert(EVENT, event.into());
        request.headers_mut().insert(KEY, (event % keys).into());
        let again = (twice > 0 && event.is_multiple_of(twice)).then(|| request.clone());
        for request in std::iter::once(request).chain(again) {
            let posting = timeout(TIME_LIMIT, post(&mut connection, to, request));
            posting
                .await
                .map_err(|_| format!("event {event} got no answer in {TIME_LIMIT:?}"))??;
        }
        counts.acked.fetch_add(1, Relaxed);
    }
    Ok(())
}

async fn post(
    connection: &mut SendRequest<Full<Bytes>>,
    to: SocketAddr,
    request: Request<Full<Bytes>>,
) -> Result<(), BoxError> {
    // A server may close a connection that waited long for room.
    if connection.ready().await.is_err() {
        *connection = connect(to).await?;
    }
    let answer = connection.send_request(request).await?;
    let status = answer.status();
    answer.into_body().collect().await?;
    if status.is_success() {
        Ok(())
    } else {
        Err(format!("an event was answered {status}").into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payloads::Payload;

    /// Sends straight to the destination, which is a system that does not deduplicate.
    async fn fault_with(twice: usize) -> Option<String> {
        let plan = Plan {
            window: 10,
            keys: 1,
            twice,
            warming: Duration::ZERO,
            length: Duration::ZERO,
        };
        let stream = Stream::open(plan).await.unwrap();
        let events = Arc::new(Events::new(&[Payload::from_issue("{}".to_owned())], 0, 0).unwrap());
        let sending = tokio::spawn(sender(
            stream.destination,
            vec![Uri::from_static("/0")],
            events,
            Arc::clone(&stream.counts),
            plan,
        ));
        while stream.counts.acked.load(Relaxed) < 30 && !sending.is_finished() {
            tokio::task::yield_now().await;
        }
        stream.counts.room.close();
        sending.await.unwrap().unwrap();
        stream.fault(true, 0)
    }

    #[tokio::test]
    async fn duplicate_that_reaches_the_destination_is_a_fault() {
        assert_eq!(fault_with(0).await, None);
        assert!(fault_with(20).await.is_some());
    }

    #[tokio::test]
    async fn only_older_events_that_are_reported_as_skipped_may_be_missing() {
        let plan = Plan {
            window: 10,
            keys: 2,
            twice: 0,
            warming: Duration::ZERO,
            length: Duration::ZERO,
        };
        let stream = Stream::open(plan).await.unwrap();
        stream.counts.acked.store(4, Relaxed);
        let fault = |arrived: &[u64], skipped: u64| {
            stream.counts.arrived.store(arrived.len() as u64, Relaxed);
            *stream.counts.numbers.lock().unwrap() = arrived.to_vec();
            stream.fault(true, skipped)
        };

        assert_eq!(fault(&[1, 3, 2], 1), None);
        assert!(fault(&[1, 2, 3], 0).unwrap().contains("for 4 events"));
        assert!(fault(&[2, 2, 3], 1).unwrap().contains("repeated"));
        assert!(fault(&[0, 1, 3], 1).unwrap().contains("skipped event 2"));
    }
}
