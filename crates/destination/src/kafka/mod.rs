//! Produces events to a topic of Kafka.
//!
//! Guarantees:
//!
//! - An event is done when all replicas that are in sync have it.
//! - A key's events go to the partition that Java clients choose for that key.
//! - An attempt sends a record again only if a broker has answered that it did not store it, or would recognise it.
//! - Every broker, also one that the cluster advertises, is reached only at addresses that `outbound` allows.
//!
//! A record goes to its `partition`, whose batches go to their `broker`.
//! docs/contributing/design/libraries.md says why no library does this.

mod broker;
mod cluster;
mod connection;
mod errors;
mod login;
mod partition;
mod protocol;
mod record;
mod sequence;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use hookgate_base::locked;
use hookgate_config::ForwardSettings;
use hookgate_config::kinds::kafka as settings;
use hookgate_net::{BoxError, Dialer, Failure, left};
use tokio::time::{Instant, timeout_at};

use crate::http::Credentials;
use crate::shared_connection::shortly_before;
use crate::{Accepted, Destination, Message};
use cluster::Cluster;
use connection::RequestError;
use partition::{Entry, Partition, Receipt, WriteOutcome};
use protocol::{Address, Code, PartitionResponse, Topic};
use record::{Record, partition_of};

/// The pauses before an attempt looks for a leader again, in milliseconds. After the last, the job's retries take over.
const PAUSES: [u64; 5] = [0, 50, 100, 200, 400];

/// Takes each event to the leader of its partition.
struct Producer {
    forward: Arc<ForwardSettings>,
    cluster: Arc<Cluster>,
    partitions: Mutex<HashMap<(String, usize), Arc<Partition>>>,
}

pub(super) fn open(
    forward: &Arc<ForwardSettings>,
    dialer: &Arc<Dialer>,
) -> Result<Box<dyn Destination>, BoxError> {
    if forward.to.scheme() == settings::TLS_SCHEME {
        dialer.tls(forward.connection.tls.as_ref())?;
    }
    let cluster = Arc::new(Cluster::new(
        forward,
        dialer,
        Credentials::new(forward, dialer)?,
    ));
    Ok(Box::new(Producer {
        forward: Arc::clone(forward),
        cluster,
        partitions: Mutex::default(),
    }))
}

/// An event during one attempt.
struct Sending<'a> {
    topic: String,
    key: Option<&'a str>,
    record: Arc<Record>,
    deadline: Instant,
    /// The brokers that this attempt could not reach, each with the reason.
    unreachable: Vec<(Address, String)>,
}

/// Why a try has failed.
enum TryError {
    /// The record is certainly not stored, and the partition may have another leader by now.
    Passing(Failure),
    Final(Failure),
}

#[async_trait]
impl Destination for Producer {
    async fn send(&self, message: Message<'_>) -> Result<Accepted, Failure> {
        let topic = self.topic_of(&message)?;
        let key = message.ordering_key();
        let record = Arc::new(Record::new(&message));
        let deadline = shortly_before(message.deadline);
        self.deliver(Sending {
            topic,
            key,
            record,
            deadline,
            unreachable: Vec::new(),
        })
        .await?;
        Ok(Accepted::PLAIN)
    }
}

impl Producer {
    fn topic_of(&self, message: &Message<'_>) -> Result<String, Failure> {
        let mut topic = message.place(self.forward.topic.as_deref().unwrap_or_default())?;
        if message.route.subject.is_none() {
            // Event types such as `orders/create` are no names of topics.
            topic = topic.replace(|c| !settings::is_legal(c), "_");
        }
        let Err(why) = settings::check_name(&topic) else {
            return Ok(topic);
        };
        let shown: String = topic.chars().take(80).collect();
        Err(Failure::Unsendable(format!(
            "the topic {shown:?} {why}: change `topic`, or the script's `subject`"
        )))
    }

    async fn deliver(&self, mut sending: Sending<'_>) -> Result<(), Failure> {
        let mut pauses = PAUSES.into_iter().map(Duration::from_millis);
        loop {
            let described = timeout_at(sending.deadline, self.cluster.topic(&sending.topic)).await;
            let described =
                described.unwrap_or_else(|_| Err("no broker answered in time".to_owned()));
            let topic = described.map_err(|why| self.unreachable(&why))?;
            let Err(setback) = self.try_once(&mut sending, &topic).await else {
                return Ok(());
            };
            self.cluster.forget(&sending.topic, &topic);
            match (setback, pauses.next()) {
                (TryError::Passing(_), Some(pause)) if pause * 2 < left(sending.deadline) => {
                    tokio::time::sleep(pause).await;
                }
                (TryError::Passing(failure) | TryError::Final(failure), _) => return Err(failure),
            }
        }
    }

    async fn try_once(&self, sending: &mut Sending<'_>, topic: &Topic) -> Result<(), TryError> {
        let (partition, leader) = self.leader(sending, topic)?;
        let writer = self.partition(&sending.topic, partition);
        let entry = |is_alone| Entry {
            record: Arc::clone(&sending.record),
            leader: leader.clone(),
            topic_id: Arc::clone(&topic.id),
            is_alone,
            deadline: sending.deadline,
        };
        let Receipt {
            mut outcome,
            was_shared,
        } = writer.append(entry(false)).await;

        let is_record_error = match &outcome {
            WriteOutcome::Answered(verdict) => {
                !verdict.is_appended && verdict.error.is_some_and(errors::is_record_error)
            }
            other => matches!(other, WriteOutcome::TooLarge(..)),
        };
        if was_shared && is_record_error {
            // Nothing of the batch is stored. Alone, only the record that is to blame fails.
            outcome = writer.append(entry(true)).await.outcome;
        }
        Err(match outcome {
            WriteOutcome::Answered(PartitionResponse { error: None, .. }) => return Ok(()),
            WriteOutcome::Answered(verdict) => self.refused(sending, &verdict),
            WriteOutcome::TooLarge(size, Some((limit, whose))) => {
                TryError::Final(Failure::too_large(size, limit, &whose))
            }
            WriteOutcome::TooLarge(size, None) => TryError::Final(Failure::above(&format!(
                "it has {size} bytes, which is above `max.message.bytes` or `segment.bytes` of the topic `{}`",
                sending.topic
            ))),
            WriteOutcome::RequestError(RequestError::Unsent(why)) => {
                let origin = if self.cluster.is_configured(leader) {
                    ""
                } else {
                    " (its `advertised.listeners`)"
                };
                let why =
                    format!("the leader of partition {partition} is at {leader}{origin}: {why}");
                let failure = self.unreachable(&why);
                sending.unreachable.push((leader.clone(), why));
                TryError::Passing(failure)
            }
            WriteOutcome::RequestError(RequestError::Unanswered(why)) => TryError::Final(
                Failure::Unanswered(format!("broker {leader} did not confirm the event: {why}")),
            ),
        })
    }

    fn partition(&self, topic: &str, index: usize) -> Arc<Partition> {
        let new = || Arc::new(Partition::new(topic, index, &self.cluster));
        Arc::clone(
            locked(&self.partitions)
                .entry((topic.to_owned(), index))
                .or_insert_with(new),
        )
    }

    /// The record's partition and its leader. Without a key, that is any partition whose leader may be up.
    fn leader<'t>(
        &self,
        sending: &Sending<'_>,
        topic: &'t Topic,
    ) -> Result<(usize, &'t Address), TryError> {
        let refused = |error: Code| self.refused(sending, &error.into());
        if let Some(error) = topic.error {
            return Err(refused(error));
        }
        let own = sending
            .key
            .and_then(|key| partition_of(key, topic.leaders.len()));
        let led = topic
            .leaders
            .iter()
            .enumerate()
            .filter(|(partition, _)| own.is_none_or(|own| own == *partition));
        let failed = |leader: &Address| {
            sending
                .unreachable
                .iter()
                .find(|(address, _)| address == leader)
        };

        let (up, down): (Vec<_>, Vec<_>) = led
            .filter_map(|(partition, leader)| Some((partition, leader.as_ref()?)))
            .partition(|(_, leader)| failed(leader).is_none());
        // A retry goes where its record would be recognised.
        let chosen = partition_of(&sending.record.id, up.len()).and_then(|index| up.get(index));
        chosen.copied().ok_or_else(
            || match down.first().and_then(|(_, leader)| failed(leader)) {
                Some((_, why)) => TryError::Final(self.unreachable(why)),
                None => refused(Code::LeaderNotAvailable),
            },
        )
    }

    fn refused(&self, sending: &Sending<'_>, verdict: &PartitionResponse) -> TryError {
        let failure = errors::failure(&sending.topic, verdict, &self.forward.permanent);
        if verdict.error.is_some_and(errors::is_retriable) && !verdict.is_appended {
            TryError::Passing(failure)
        } else {
            TryError::Final(failure)
        }
    }

    fn unreachable(&self, why: &str) -> Failure {
        Failure::Unreachable(format!(
            "no connection to {}: {why}",
            self.forward.shown_servers()
        ))
    }
}
