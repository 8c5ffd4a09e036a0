//! Sends records to one broker. Those that arrive while a request is under way share the next one, so an idle forward
//! adds no delay. Nothing here sends a record twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chrono::Utc;
use hookgate_base::batcher::{self, Awaited, Batcher, Batches};
use hookgate_base::with_causes;
use hookgate_config::kinds::kafka::TLS_SCHEME;
use hookgate_config::{ForwardSettings, Login, show_duration};
use hookgate_net::{Dialer, left};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::connection::{Connection, Lost};
use super::login::log_in;
use super::protocol::{Address, Produce, Record, Request, Verdict};
use crate::kept::until_moved;

/// Records are combined up to this size for one partition, which is half of Kafka's default limit.
const LARGEST_BATCH: usize = 512 << 10;

/// A request takes no more records once it has this size.
const LARGEST_REQUEST: usize = 4 << 20;

/// The most records that are taken from the queue at once.
const MOST_RECORDS: usize = 4096;

/// The longest pause for a quota. If a broker wants more, it lets the next request wait.
const LONGEST_THROTTLE: Duration = Duration::from_secs(30);

/// A record on its way to a partition.
pub(super) struct Parcel {
    pub(super) topic: String,
    pub(super) partition: usize,
    pub(super) record: Record,
    /// Whether it needs a batch of its own.
    pub(super) is_alone: bool,
    pub(super) deadline: Instant,
}

/// What became of a record's batch. A broker takes or refuses a batch as a whole.
pub(super) struct Receipt {
    pub(super) verdict: Verdict,
    /// Whether the batch had other records too.
    pub(super) was_shared: bool,
}

type Waiting = Awaited<Parcel, Result<Receipt, Lost>>;

pub(super) struct Broker {
    link: Arc<Link>,
    /// The forward's concurrency limits its length.
    queue: Batcher<Waiting>,
    _sender: AbortOnDropHandle<()>,
}

impl Broker {
    /// Connects only when it is used.
    pub(super) fn new(address: Address, forward: &Arc<ForwardSettings>, dialer: &Arc<Dialer>) -> Self {
        let forward = Arc::clone(forward);
        let dialer = Arc::clone(dialer);
        let link = Arc::new(Link { address, forward, dialer, kept: Mutex::default() });
        let (queue, batches) = batcher::queue(batcher::UNLIMITED, MOST_RECORDS);
        let sender = tokio::spawn(send_all(Arc::clone(&link), batches));
        Self { link, queue, _sender: AbortOnDropHandle::new(sender) }
    }

    /// Asks something that has no effect. `None` if the broker does not know such requests.
    pub(super) async fn ask_if_known<R: Request>(&self, request: &R) -> Result<Option<R::Response>, Lost> {
        let mut kept = self.link.kept.lock().await;
        let mut open = self.link.usable(kept.take()).await?;
        let response = if open.connection.takes::<R>() { Some(open.connection.ask(request).await?) } else { None };
        *kept = Some(open);
        Ok(response)
    }

    /// If this future is dropped before the record's turn, the record is not sent.
    pub(super) async fn produce(&self, parcel: Parcel) -> Result<Receipt, Lost> {
        let receipt = self.queue.submit(parcel).map_err(|_| Lost::Unsent("its connection has ended".to_owned()))?;
        receipt.await.unwrap_or_else(|_| Err(Lost::Unanswered("its connection has ended".to_owned())))
    }
}

/// The way to a broker.
struct Link {
    address: Address,
    forward: Arc<ForwardSettings>,
    dialer: Arc<Dialer>,
    /// The connection is taken out for each request, so that a failed or cancelled request closes it.
    kept: Mutex<Option<Open>>,
}

struct Open {
    connection: Connection,
    /// Ends when the broker's name has moved.
    watch: AbortOnDropHandle<()>,
}

impl Link {
    async fn usable(&self, kept: Option<Open>) -> Result<Open, Lost> {
        if let Some(mut open) = kept
            && !open.watch.is_finished()
            && open.connection.is_usable()
        {
            return Ok(open);
        }
        let limit = self.forward.connection.connect_timeout;
        let late = |_| Err(format!("it did not answer within {} (`connect_timeout`)", show_duration(limit)));
        timeout(limit, self.connect()).await.unwrap_or_else(late).map_err(Lost::Unsent)
    }

    async fn connect(&self) -> Result<Open, String> {
        let (Address { host, port }, forward) = (&self.address, &self.forward);
        let is_tls = forward.to.scheme() == TLS_SCHEME;
        let dialed = self.dialer.connect(host, *port, is_tls, &forward.connection).await;
        let stream = dialed.map_err(|error| with_causes(&*error))?;
        let mut connection = Connection::over(stream).await.map_err(|lost| {
            let hint = if is_tls { "whether it needs `tls.client_cert`" } else { "whether it needs kafka+tls://" };
            format!("{}: check the port, and {hint}", lost.why())
        })?;
        if let (Some(sasl), Some(Login::Password { user, password })) = (forward.sasl, forward.login()) {
            log_in(&mut connection, sasl, &user, &password).await?;
        }
        let watch = tokio::spawn(until_moved(self.dialer.resolver.clone(), vec![host.clone()]));
        Ok(Open { connection, watch: AbortOnDropHandle::new(watch) })
    }

    /// Sends one request with as many of the waiting records as fit. Returns the pause that the broker asks for.
    async fn send_some(&self, waiting: &mut Vec<Waiting>) -> Option<Duration> {
        let mut kept = self.kept.lock().await;
        let mut open = match self.usable(kept.take()).await {
            Ok(open) => open,
            Err(lost) => {
                fail(std::mem::take(waiting), &lost);
                return None;
            }
        };
        let chosen = choose(waiting);
        let Some(deadline) = chosen.iter().map(|(parcel, _)| parcel.deadline).max() else {
            *kept = Some(open);
            return None;
        };
        let mut request =
            Produce { batches: BTreeMap::new(), timeout: left(deadline), now: Utc::now().timestamp_millis() };
        for (Parcel { topic, partition, record, .. }, _) in &chosen {
            request.batches.entry(topic.as_str()).or_default().entry(*partition).or_default().push(record);
        }
        let late = |_| Err(Lost::Unanswered("it did not answer in time".to_owned()));
        let produced = match timeout_at(deadline, open.connection.ask(&request)).await.unwrap_or_else(late) {
            Ok(produced) => produced,
            Err(lost) => {
                fail(chosen, &lost);
                return None;
            }
        };
        *kept = Some(open);
        let receipt = |Parcel { topic, partition, .. }: &Parcel| {
            let verdict = produced.verdicts.get(topic)?.get(partition)?.clone();
            Some(Receipt { verdict, was_shared: request.batches.get(topic.as_str())?.get(partition)?.len() > 1 })
        };
        let receipts: Vec<_> = chosen.iter().map(|(parcel, _)| receipt(parcel)).collect();
        for ((_, reply), receipt) in chosen.into_iter().zip(receipts) {
            let omitted = || Lost::Unanswered("its answer omits the partition".to_owned());
            reply.send(receipt.ok_or_else(omitted)).ok();
        }
        produced.throttle
    }
}

async fn send_all(link: Arc<Link>, mut batches: Batches<Waiting>) {
    while let Some(mut waiting) = batches.next().await {
        while !waiting.is_empty() {
            if let Some(pause) = link.send_some(&mut waiting).await {
                tokio::time::sleep(pause.min(LONGEST_THROTTLE)).await;
            }
        }
    }
}

fn fail(all: Vec<Waiting>, lost: &Lost) {
    for (_, reply) in all {
        reply.send(Err(lost.clone())).ok();
    }
}

/// Takes the records for one request, which has one batch for each partition. The rest keep their order, and records
/// for which nobody waits any more are dropped.
fn choose(waiting: &mut Vec<Waiting>) -> Vec<Waiting> {
    waiting.retain(|(_, reply)| !reply.is_closed());
    let mut rooms = BTreeMap::new();
    let mut total = 0;
    let fits = waiting.iter().map(|(parcel, _)| {
        let size = parcel.record.size();
        // `None` while the partition's batch is empty: the first record always fits.
        let room: &mut Option<usize> = rooms.entry((parcel.topic.as_str(), parcel.partition)).or_default();
        let fits = total < LARGEST_REQUEST && room.is_none_or(|room| !parcel.is_alone && size <= room);
        *room = Some(if fits && !parcel.is_alone { room.unwrap_or(LARGEST_BATCH).saturating_sub(size) } else { 0 });
        total += if fits { size } else { 0 };
        fits
    });
    let mut fits = fits.collect::<Vec<_>>().into_iter();
    waiting.extract_if(.., |_| fits.next() == Some(true)).collect()
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn records_share_a_batch_in_their_order_unless_they_are_large_alone_or_given_up() {
        // The partition, the size, whether it goes alone, and whether somebody waits.
        let records = [
            (0, 1, false, true),
            (1, LARGEST_BATCH, false, true),
            (0, 2, false, false),
            (0, 3, false, true),
            (1, 4, false, true),
            (0, 5, true, true),
            (0, 6, false, true),
        ];
        let mut senders = Vec::new();
        let mut waiting = Vec::new();
        let start = Instant::now();
        for (number, (partition, size, is_alone, is_awaited)) in (0..).zip(records) {
            let (reply, receipt) = oneshot::channel();
            senders.extend(is_awaited.then_some(receipt));
            let (record, deadline) = (Record::new(None, &vec![0; size], &[]), start + Duration::from_secs(number));
            waiting.push((Parcel { topic: "t".to_owned(), partition, record, is_alone, deadline }, reply));
        }
        let mut next =
            || choose(&mut waiting).iter().map(|(it, _)| (it.deadline - start).as_secs()).collect::<Vec<_>>();
        assert_eq!([next(), next(), next(), next()], [vec![0, 1, 3], vec![4, 5], vec![6], vec![]]);
    }
}
