//! Stores refused requests in the **quarantine**, a database table where operators can inspect and release them.
//!
//! Promise: the quarantine never delays a response, because refused requests are queued and written in the background.
//! If the queue is full or the source's quarantine rate is exceeded, a request is counted but not stored. So a flood of
//! bad requests neither delays good ones nor fills the disk.
//!
//! A full quarantine deletes its oldest requests, so that old junk leaves room for a current incident. A flood can thus
//! push real requests out, but dropping new requests instead would lose real ones too.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_base::batcher::{self, Batcher, Batches};
use hookgate_base::redact;
use hookgate_base::sealing::{DataKeys, TooLarge};
use hookgate_base::sqlstate::is_transient_error;
use hookgate_base::supervisor::Supervisor;
use hookgate_config as config;
use hookgate_providers::{Headers, Provider};
use hookgate_store::database::{begin, with_timeout};
use hookgate_store::outage;
use hookgate_store::sql::config::configuration;
use hookgate_store::sql::ordering::ordering_keys;
use hookgate_store::sql::requests::refusals::{self as store, NewRefusal};
use hookgate_store::sql::retention::partitions;
use hookgate_store::sql::storable;
use hookgate_telemetry as telemetry;
use sqlx::PgPool;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use uuid::Uuid;

use crate::arrival::RawRequest;
use crate::rejected::sender::Sender;
use crate::routing::stored_keys;
use crate::sources::source::Source;

/// The size limit for a quarantined request. Without it, a few large requests could push all of their source's other
/// requests out of the quarantine.
const MAX_REQUEST_BYTES: usize = 1 << 20;
/// The maximum number of requests and bytes that wait to be written.
const MAX_QUEUED_REQUESTS: usize = 1024;
const MAX_QUEUED_BYTES: usize = 8 << 20;
/// The maximum number of requests in one transaction.
const MAX_BATCH_SIZE: usize = 64;
/// The timeout for one write transaction.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// A write is retried for as long as the database is busy or unavailable. The queue's limits bound what waits for it.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// A refused request of a known source. It has no `Debug`, since it may hold secrets.
pub(crate) struct RejectedRequest {
    /// The request's id and arrival time.
    pub(crate) stamp: (Uuid, DateTime<Utc>),
    pub(crate) reason: &'static str,
    pub(crate) sender: Sender,
    pub(crate) peer: IpAddr,
    /// The scheme and host of the URL that the sender requested, if a trusted proxy reports them.
    pub(crate) base: Option<String>,
    pub(crate) raw: RawRequest,
    /// The redacted path, if it was wrong.
    pub(crate) wrong_path: Option<String>,
}

/// A refused request that waits to be written.
struct QueuedRefusal {
    source: Arc<str>,
    provider: Provider,
    refused: RejectedRequest,
    _room: OwnedSemaphorePermit,
}

/// The queue of refused requests.
#[derive(Debug)]
pub struct Quarantine {
    queue: Batcher<QueuedRefusal>,
    room: Arc<Semaphore>,
}

/// The background task that writes queued refused requests to the database.
pub struct Writer {
    queue: Batches<QueuedRefusal>,
    pool: PgPool,
    keys: Arc<DataKeys>,
    limits: config::Quarantine,
}

impl Quarantine {
    /// Creates the queue and its writer. Once the `Quarantine` value is dropped, the writer stores the queued requests
    /// and exits.
    pub fn new(pool: PgPool, keys: Arc<DataKeys>, limits: config::Quarantine) -> (Self, Writer) {
        let (sender, queue) = batcher::queue(MAX_QUEUED_REQUESTS, MAX_BATCH_SIZE);
        (
            Self {
                queue: sender,
                room: Arc::new(Semaphore::new(MAX_QUEUED_BYTES)),
            },
            Writer {
                queue,
                pool,
                keys,
                limits,
            },
        )
    }

    /// Queues a refused request, if its source uses the quarantine and the size, rate and queue limits allow it.
    pub(crate) fn enqueue(
        &self,
        source: &Source,
        headers: &Headers,
        body: usize,
        refused: impl FnOnce() -> RejectedRequest,
    ) {
        let Some(limiter) = &source.quarantine_limiter else {
            return;
        };

        let size = body
            + headers
                .iter()
                .map(|(name, value)| name.len() + value.len())
                .sum::<usize>();
        if size > MAX_REQUEST_BYTES {
            return count(&source.name, "too_large", 1);
        }

        if limiter.take(Instant::now()).is_err() {
            return count(&source.name, "rate", 1);
        }
        let waiting = |_room| {
            let mut refused = refused();
            let raw = &mut refused.raw;
            redact::rejected_request(&source.provider, &raw.target, &mut raw.headers);
            QueuedRefusal {
                source: Arc::clone(&source.name),
                provider: source.provider,
                refused,
                _room,
            }
        };

        let room = Arc::clone(&self.room).try_acquire_many_owned(size as u32);
        if !room.is_ok_and(|room| self.queue.push(|| waiting(room)).is_ok()) {
            count(&source.name, "queue", 1);
        }
    }
}

impl Writer {
    /// Starts the task. Requests stay queued until the database may be used.
    pub fn start(self, tasks: &mut Supervisor) {
        let writer = Arc::new(Mutex::new(self));
        tasks.spawn_after_startup("quarantine", &writer, |writer| async move {
            writer.lock().await.run().await;
        });
    }

    /// Writes queued requests until the `Quarantine` value is dropped.
    async fn run(&mut self) {
        while let Some(batch) = self.queue.next().await {
            let mut sources: BTreeMap<Arc<str>, Vec<QueuedRefusal>> = BTreeMap::new();
            for waiting in batch {
                sources
                    .entry(Arc::clone(&waiting.source))
                    .or_default()
                    .push(waiting);
            }

            for (source, waiting) in sources {
                let all = waiting.len() as u64;
                let ids: Vec<Uuid> = waiting.iter().map(|one| one.refused.stamp.0).collect();
                let provider = waiting.last().map(|last| last.provider);
                let kept = self.write(&source, waiting).await;
                outage::record_result("quarantine", &kept);
                match kept {
                    Ok(kept) => {
                        count(&source, "kept", kept);
                        count(&source, "rate", all.saturating_sub(kept));
                        // If this fails, the next erasure or legal hold reads the keys.
                        let reading =
                            stored_keys::read_refusals(&self.pool, &self.keys, Some(&ids), |_| {
                                provider
                            });
                        outage::record_result(
                            "quarantine_keys",
                            &with_timeout(TIME_LIMIT, reading).await,
                        );
                    }
                    Err(_) => count(&source, "failed", all),
                }
            }
        }
    }

    /// Stores as many of one source's requests as the rate limit allows, and returns how many were stored. Retries
    /// transient errors, because a request may be the only copy of its event.
    async fn write(&self, source: &str, waiting: Vec<QueuedRefusal>) -> sqlx::Result<u64> {
        let rate = self.limits.rate;
        let Some(now) = waiting.last().map(|last| last.refused.stamp.1) else {
            return Ok(0);
        };

        let since = now
            .checked_sub_signed(TimeDelta::from_std(rate.per).unwrap_or_default())
            .unwrap_or(now);
        let (_rooms, rows): (Vec<_>, Vec<_>) = waiting
            .into_iter()
            .map(|QueuedRefusal { refused, _room, .. }| (_room, row(refused, &self.keys)))
            .unzip();
        let rows = rows
            .into_iter()
            .collect::<Result<Vec<_>, _>>()
            .map_err(|why| sqlx::Error::Encode(why.into()))?;

        // A retry can't store a request twice, because its id is the primary key.
        loop {
            let result = with_timeout(TIME_LIMIT, self.insert(source, since, &rows)).await;
            let is_stopping = self.queue.is_closed();
            if !result.as_ref().is_err_and(is_transient_error) || is_stopping {
                return result;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Inserts the rows that the rate limit allows in the period that began at `since`. The same transaction deletes the
    /// source's oldest requests if they exceed the count or size limit.
    async fn insert(
        &self,
        source: &str,
        since: DateTime<Utc>,
        rows: &[NewRefusal],
    ) -> sqlx::Result<u64> {
        let rate = self.limits.rate;
        let mut tx = begin(&self.pool).await?;
        ordering_keys::without_jit(&mut tx).await?;
        store::lock(&mut tx).await?;
        let since = partitions::first_id_at(since);
        let kept = store::insert(&mut tx, source, (rate.jobs.into(), since), rows).await?;
        let (requests, bytes) = configuration::limits(&mut tx).await?.quarantine();
        store::trim(&mut tx, source, requests, bytes).await?;
        tx.commit().await?;

        Ok(kept)
    }
}

fn row(
    RejectedRequest {
        stamp: (id, received_at),
        reason,
        sender,
        peer,
        base,
        raw,
        wrong_path,
    }: RejectedRequest,
    keys: &DataKeys,
) -> Result<NewRefusal, TooLarge> {
    let RawRequest {
        method,
        target,
        headers,
        body,
        ..
    } = raw;
    let mut target = storable(&target, usize::MAX);
    let (headers, body, data_key) = match keys.seal_request(id, &target, &headers, &body)? {
        None => (headers, body, None),
        Some(sealed) => {
            // Store only the path unencrypted, as for accepted requests. The query string may contain secrets.
            target.truncate(target.find('?').unwrap_or(target.len()));
            (sealed.head, sealed.body.into(), Some(sealed.data_key))
        }
    };
    Ok(NewRefusal {
        id,
        received_at,
        reason,
        sender: sender.as_str(),
        peer: peer.to_string(),
        method,
        base,
        target,
        headers,
        body,
        data_key,
        wrong_path,
    })
}

fn count(source: &str, outcome: &'static str, requests: u64) {
    if requests > 0 {
        metrics::counter!(telemetry::QUARANTINED, "source" => config::declared_name(source).to_owned(), "outcome" => outcome)
            .increment(requests);
    }
}

#[cfg(test)]
mod tests {
    use sqlx::postgres::PgPoolOptions;

    use super::*;
    use hookgate_config::{Mode, Settings};

    #[tokio::test]
    async fn requests_that_wait_are_bounded_in_bytes_and_number() {
        let toml = "[quarantine]\nrate = \"100000/s\"\n[source.github]\nprovider = \"github\"\nsecrets = [\"s3cret-of-github\"]";
        let config = Settings::from_toml(toml, &BTreeMap::new(), Mode::Dev).unwrap();
        let source = Source::new(config.sources.values().next().unwrap(), &config);
        let pool = PgPoolOptions::new()
            .connect_lazy("postgres://nobody@127.0.0.1:1/nothing")
            .unwrap();
        let (quarantine, writer) = Quarantine::new(pool, Arc::default(), config.quarantine);
        let keep = |size| {
            quarantine.enqueue(&source, &Headers::new(), size, || RejectedRequest {
                stamp: (Uuid::nil(), DateTime::UNIX_EPOCH),
                reason: "signature_mismatch",
                sender: Sender::Provider,
                peer: [127, 0, 0, 1].into(),
                base: None,
                wrong_path: None,
                raw: RawRequest::new("POST", "/in/github", &Headers::new(), bytes::Bytes::new()),
            });
        };
        keep(MAX_REQUEST_BYTES + 1);
        assert_eq!(writer.queue.waiting(), 0);
        (0..20).for_each(|_| keep(1_000_000));
        assert_eq!(writer.queue.waiting(), MAX_QUEUED_BYTES / 1_000_000);
        (0..2 * MAX_QUEUED_REQUESTS).for_each(|_| keep(1));
        assert_eq!(writer.queue.waiting(), MAX_QUEUED_REQUESTS);
    }
}
