//! The idempotent producer for one partition. It sends one batch at a time, each with a sequence number.
//!
//! If it is unknown whether a batch was stored, it is sent again with the same number, so that the broker discards a
//! duplicate. Resending stops as soon as the attempt of one of its records ends, because another process may then send
//! that key's next event.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hookgate_base::batcher::{self, Awaited, Batcher, Batches};
use hookgate_base::supervisor;
use hookgate_config::Compression;
use hookgate_net::left;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::broker::{EncodedBatch, any_abandoned, room};
use super::cluster::Cluster;
use super::connection::RequestError;
use super::errors;
use super::protocol::{Address, Code, DescribeLimit, InitProducer, PartitionResponse};
use super::record::{self, Record};
use super::sequence::{SequenceNumber, Sequencer};

/// The default of `max.message.bytes`. <https://kafka.apache.org/documentation/#topicconfigs_max.message.bytes>
const DEFAULT_MAX_MESSAGE_BYTES: usize = 1_048_588;

/// Records are combined up to this size, which is about half of Kafka's default limit.
const MAX_BATCH_BYTES: usize = 512 << 10;

/// Encoding more than this would hold up other tasks.
const MAX_INLINE_ENCODE_BYTES: usize = 64 << 10;

/// The most records that are taken from the queue at once.
const MAX_DEQUEUED_RECORDS: usize = 4096;

/// The first and the longest pause before a batch is sent again.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));

/// How long a broker may wait for replicas to confirm a batch with a sequence number: on the first send, and on a
/// resend. Both are short, because the batches for the broker's other partitions wait meanwhile.
const REPLICA_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));

/// A record on its way to the partition.
pub(super) struct Entry {
    pub(super) record: Arc<Record>,
    pub(super) leader: Address,
    pub(super) topic_id: Arc<str>,
    /// Whether it needs a batch of its own.
    pub(super) is_alone: bool,
    pub(super) deadline: Instant,
}

/// What became of a batch. A broker takes or refuses it as a whole.
#[derive(Clone)]
pub(super) enum WriteOutcome {
    Answered(PartitionResponse),
    /// The batch is too large. The fields are its size in bytes and, if known, the limit and that limit's name.
    TooLarge(usize, Option<(usize, String)>),
    RequestError(RequestError),
}

impl WriteOutcome {
    fn is_stored(&self) -> bool {
        matches!(self, Self::Answered(PartitionResponse { error: None, .. }))
    }

    fn is_unknown(&self) -> bool {
        match self {
            Self::Answered(response) => errors::may_be_stored(response),
            other => matches!(other, Self::RequestError(RequestError::Unanswered(_))),
        }
    }
}

/// The result that one record's attempt gets. It is unrelated to the `receipts` table.
pub(super) struct Receipt {
    pub(super) outcome: WriteOutcome,
    /// Whether the batch had other records too.
    pub(super) was_shared: bool,
}

type Waiting = Awaited<Entry, Receipt>;

pub(super) struct Partition {
    /// The records that are waiting to be sent. The forward's concurrency limits their number.
    queue: Batcher<Waiting>,
    _writer: AbortOnDropHandle<()>,
}

impl Partition {
    pub(super) fn new(topic: &str, index: usize, cluster: &Arc<Cluster>) -> Self {
        let (queue, batches) = batcher::queue(batcher::UNLIMITED, MAX_DEQUEUED_RECORDS);
        let state = (topic.to_owned(), Arc::clone(cluster), batches.into_shared());
        let writer = supervisor::spawn(
            "kafka_partition",
            &state,
            move |(topic, cluster, batches)| async move {
                // After a panic the sequence numbers are unknown, so each run gets a new producer id.
                let writer = Writer {
                    topic,
                    index,
                    cluster,
                    producer: None,
                };
                let mut batches = batches.lock().await;
                writer.run(&mut batches).await;
            },
        );
        Self {
            queue,
            _writer: AbortOnDropHandle::new(writer),
        }
    }

    /// Ends at about the entry's deadline. If this future is dropped, the record is not sent any more.
    pub(super) async fn append(&self, entry: Entry) -> Receipt {
        let ended = || Receipt {
            outcome: WriteOutcome::RequestError(RequestError::Unanswered(
                "its writer has ended".to_owned(),
            )),
            was_shared: false,
        };
        let Ok(receipt) = self.queue.submit(entry) else {
            return ended();
        };
        receipt.await.unwrap_or_else(|_| ended())
    }
}

struct Writer {
    topic: String,
    index: usize,
    cluster: Arc<Cluster>,
    producer: Option<Producer>,
}

/// Each partition has a producer id of its own, so that no trouble of one changes the numbers of another.
struct Producer {
    /// The topic for which the producer id was obtained. A recreated cluster may give the same producer id to another
    /// client, and would then discard our batches as duplicates. So the id is dropped when the topic's id changes.
    topic_id: Arc<str>,
    /// The connection on which the producer id was obtained. A new connection may lead to a recreated cluster, so the
    /// id is then kept only while a batch is unconfirmed.
    session: u64,
    /// `None` if the cluster gives no id.
    sequencer: Option<Sequencer>,
}

impl Writer {
    async fn run(mut self, batches: &mut Batches<Waiting>) {
        while let Some(mut waiting) = batches.next().await {
            while !waiting.is_empty() {
                batches.top_up(&mut waiting).await;
                let (entries, mut replies): (Vec<_>, Vec<_>) =
                    self.choose(&mut waiting).into_iter().unzip();
                let Some(deadline) = entries.iter().map(|entry| entry.deadline).min() else {
                    continue;
                };
                let mut outcome = WriteOutcome::RequestError(RequestError::Unsent(
                    "it was not ready in time".to_owned(),
                ));
                tokio::select! {
                    biased;
                    () = any_abandoned(&mut replies) => {}
                    _ = timeout_at(deadline, self.write(&entries, deadline, &mut outcome)) => {}
                }
                for reply in replies {
                    reply
                        .send(Receipt {
                            outcome: outcome.clone(),
                            was_shared: entries.len() > 1,
                        })
                        .ok();
                }
            }
        }
    }

    /// Takes the records of the next batch. The rest keep their order.
    fn choose(&self, waiting: &mut Vec<Waiting>) -> Vec<Waiting> {
        let forward = &self.cluster.forward;

        // Fail records that have less than a tenth of their timeout left. If one timed out during the write, the
        // outcome of its whole batch would be unknown.
        let is_late = |(entry, reply): &mut Waiting| {
            reply.is_closed() || left(entry.deadline) < forward.policy.timeout / 10
        };
        for (_, reply) in waiting.extract_if(.., is_late) {
            let outcome = WriteOutcome::RequestError(RequestError::Unsent(
                "it did not confirm the records before this one in time".to_owned(),
            ));
            reply
                .send(Receipt {
                    outcome,
                    was_shared: false,
                })
                .ok();
        }

        // If all records of the unconfirmed batch are queued again, send exactly those. The batch then keeps its
        // sequence number, so the broker can detect a duplicate.
        let sequencer = self
            .producer
            .as_ref()
            .and_then(|producer| producer.sequencer.as_ref());
        if let Some(open) = sequencer
            .map(Sequencer::unconfirmed)
            .filter(|open| !open.is_empty())
        {
            let is_open = |(entry, _): &Waiting| !entry.is_alone && open.contains(&entry.record.id);
            if waiting.iter().filter(|one| is_open(one)).count() == open.len() {
                return waiting.extract_if(.., |one| is_open(one)).collect();
            }
        }

        // Otherwise take as many records as fit, and at least one.
        let mut size = 0;
        let sharing = waiting.iter().take_while(|(entry, _)| {
            size += entry.record.size();
            !entry.is_alone && size <= MAX_BATCH_BYTES.min(room(forward))
        });
        let count = sharing.count().max(1).min(waiting.len());
        waiting.drain(..count).collect()
    }

    /// Keeps `outcome` up to date at every await, because this future is dropped when an attempt ends.
    async fn write(&mut self, entries: &[Entry], deadline: Instant, outcome: &mut WriteOutcome) {
        let Some(newest) = entries.last() else { return };
        if let Err(refused) = self.ensure_producer_id(newest).await {
            *outcome = refused;
            return;
        }
        let before = self.sequencer().cloned();
        let number = self.sequencer().map(|it| {
            it.begin(
                entries
                    .iter()
                    .map(|entry| entry.record.id.clone())
                    .collect(),
            )
        });
        *outcome = match self.encode(entries, number, &newest.leader, deadline).await {
            Ok(batch) => {
                let encoded = EncodedBatch {
                    topic: self.topic.clone(),
                    partition: self.index,
                    batch,
                    is_retry: entries.iter().any(|entry| entry.record.is_retry),
                    replica_timeout: number.map(|_| REPLICA_TIMEOUTS.0),
                    // Tie the batch to the producer's connection, unless an earlier batch is still unconfirmed.
                    session: self.producer.as_ref().map(|it| it.session).filter(|_| {
                        before
                            .as_ref()
                            .is_some_and(|it| it.unconfirmed().is_empty())
                    }),
                    deadline,
                };
                self.send(encoded, &newest.leader, outcome).await
            }
            Err(unsent) => unsent,
        };

        self.update_producer(outcome, before);
    }

    /// Advances, rolls back or discards the sequence numbers after a write. `before` is their state before that write.
    fn update_producer(&mut self, outcome: &WriteOutcome, before: Option<Sequencer>) {
        match (outcome, self.sequencer().zip(before)) {
            (_, Some((sequencer, _))) if outcome.is_stored() => sequencer.confirm(),
            (_, None) if outcome.is_stored() => {}
            (WriteOutcome::RequestError(RequestError::Unsent(_)), Some((sequencer, before))) => {
                *sequencer = before
            }
            (
                WriteOutcome::Answered(PartitionResponse {
                    error: Some(error), ..
                }),
                Some(_),
            ) if errors::rejects_idempotence(*error) => {
                self.cluster.warn_of_repeats(&error.to_string());
                self.producer
                    .iter_mut()
                    .for_each(|producer| producer.sequencer = None);
            }
            (
                WriteOutcome::Answered(PartitionResponse {
                    error: Some(error), ..
                }),
                _,
            ) if errors::is_producer_error(*error) => self.producer = None,
            // Ask for a producer id again: whatever fixes this failure may also make one available.
            (_, None) => self.producer = None,
            _ => {}
        }
    }

    fn sequencer(&mut self) -> Option<&mut Sequencer> {
        self.producer.as_mut()?.sequencer.as_mut()
    }

    /// Asks for a producer id, unless there is a usable one.
    async fn ensure_producer_id(
        &mut self,
        Entry {
            leader, topic_id, ..
        }: &Entry,
    ) -> Result<(), WriteOutcome> {
        self.producer.take_if(|it| {
            it.topic_id != *topic_id || it.sequencer.as_ref().is_some_and(Sequencer::is_used_up)
        });
        let broker = self.cluster.broker(leader);
        self.producer.take_if(|it| {
            it.session != broker.session()
                && it
                    .sequencer
                    .as_ref()
                    .is_none_or(|it| it.unconfirmed().is_empty())
        });
        if self.producer.is_some() {
            return Ok(());
        }

        let given = broker.call_if_supported(&InitProducer).await;
        let given =
            given.map_err(|lost| WriteOutcome::RequestError(RequestError::Unsent(lost.why())))?;
        let sequencer = match given.unwrap_or(Err(Code::UnsupportedVersion)) {
            Ok(first) => Some(Sequencer::from(first)),
            Err(error) if error.is_retriable() => {
                return Err(WriteOutcome::Answered(
                    Code::CoordinatorLoadInProgress.into(),
                ));
            }
            Err(error) => {
                self.cluster.warn_of_repeats(&error.to_string());
                None
            }
        };
        self.producer = Some(Producer {
            topic_id: Arc::clone(topic_id),
            session: broker.session(),
            sequencer,
        });
        Ok(())
    }

    async fn encode(
        &self,
        entries: &[Entry],
        number: Option<SequenceNumber>,
        leader: &Address,
        deadline: Instant,
    ) -> Result<Bytes, WriteOutcome> {
        let forward = &self.cluster.forward;
        let records: Vec<_> = entries
            .iter()
            .map(|entry| Arc::clone(&entry.record))
            .collect();
        let size: usize = records.iter().map(|record| record.size()).sum();
        let needed = if size > room(forward) {
            Compression::Gzip
        } else {
            Compression::None
        };
        let compression = forward.compression.unwrap_or(needed);
        let encode = move || record::batch(&records, number, compression);
        let batch = if size > MAX_INLINE_ENCODE_BYTES {
            tokio::task::spawn_blocking(encode).await.ok().flatten()
        } else {
            encode()
        };

        let batch = batch.ok_or(WriteOutcome::TooLarge(size, None))?;
        // A broker hangs up on a request that is far too large.
        let limit = match batch.len() {
            size if size > room(forward) && forward.max_request.is_some() => Some((
                room(forward),
                "the room for a record within `max_request`".to_owned(),
            )),
            size if size > room(forward) => self.limit_below(size, leader, deadline).await,
            _ => None,
        };
        if limit.is_some() {
            Err(WriteOutcome::TooLarge(batch.len(), limit))
        } else {
            Ok(batch)
        }
    }

    /// Sends a batch, and resends it if it has a sequence number and its outcome is unknown. `so_far` holds the outcome
    /// to report if this future is dropped.
    async fn send(
        &self,
        encoded: EncodedBatch,
        leader: &Address,
        so_far: &mut WriteOutcome,
    ) -> WriteOutcome {
        *so_far = WriteOutcome::RequestError(RequestError::Unanswered(
            "it did not answer in time".to_owned(),
        ));
        *so_far = self
            .cluster
            .broker(leader)
            .produce(encoded.clone())
            .await
            .map_or_else(WriteOutcome::RequestError, WriteOutcome::Answered);
        let size = encoded.batch.len();
        match so_far {
            WriteOutcome::Answered(PartitionResponse {
                error: Some(error), ..
            }) if errors::is_too_large(*error) => {
                WriteOutcome::TooLarge(size, self.limit_below(size, leader, encoded.deadline).await)
            }
            _ if so_far.is_unknown() && encoded.replica_timeout.is_some() => {
                WriteOutcome::Answered(
                    self.resend_until_final(&EncodedBatch {
                        replica_timeout: Some(REPLICA_TIMEOUTS.1),
                        session: None,
                        ..encoded
                    })
                    .await,
                )
            }
            _ => so_far.clone(),
        }
    }

    /// Sends a batch that may be stored to whichever broker leads the partition, until one gives a final answer.
    async fn resend_until_final(&self, encoded: &EncodedBatch) -> PartitionResponse {
        let mut pause = PAUSES.0;
        loop {
            tokio::time::sleep(pause).await;
            pause = PAUSES.1.min(2 * pause);
            let Ok(topic) = self.cluster.refresh_topic(&self.topic).await else {
                continue;
            };
            let Some(Some(leader)) = topic.leaders.get(self.index) else {
                continue;
            };
            if self
                .producer
                .as_ref()
                .is_none_or(|producer| producer.topic_id != topic.id)
            {
                let message = "said by hookgate, because the topic was made anew".to_owned();
                return PartitionResponse {
                    is_appended: true,
                    message,
                    ..Code::UnknownProducerId.into()
                };
            }

            if let Ok(response) = self.cluster.broker(leader).produce(encoded.clone()).await
                && response.error.is_none_or(|error| !error.is_retriable())
            {
                return PartitionResponse {
                    is_appended: true,
                    ..response
                };
            }
        }
    }

    /// Returns the topic's size limit and its name, if `size` exceeds it. Returns `None` if the limit can't be read
    /// within half of the remaining time. A broker that does not support the query is assumed to have the default
    /// limit.
    async fn limit_below(
        &self,
        size: usize,
        leader: &Address,
        deadline: Instant,
    ) -> Option<(usize, String)> {
        let halfway = Instant::now() + left(deadline) / 2;
        let broker = self.cluster.broker(leader);
        let response = timeout_at(
            halfway,
            broker.call_if_supported(&DescribeLimit(&self.topic)),
        )
        .await
        .ok()?
        .ok()?;
        let limit = response
            .unwrap_or(Some(DEFAULT_MAX_MESSAGE_BYTES))
            .filter(|limit| size > *limit)?;
        Some((
            limit,
            format!("`max.message.bytes` of the topic `{}`", self.topic),
        ))
    }
}
