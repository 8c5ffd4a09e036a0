//! Reads the payloads of claimed jobs. Small payloads are read ahead, many at a time. A large one is read when its job
//! runs, and only while there is memory for it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use sqlx::PgPool;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::Worker;
use crate::database::{Kept, answered, single};
use crate::job::Outcome;
use crate::sealing::DataKeys;
use crate::sqlstate::Refusal;
use crate::store::deliveries::{self, Stored};
use crate::store::jobs::Job;
use crate::store::partitions;
use crate::telemetry::outage;

/// The largest body that is prefetched, in bytes. With many active claims, the limit is lowered to `TOGETHER` divided
/// by the number of claims.
const SMALL: usize = 32 * 1024;
const TOGETHER: usize = 16 * 1024 * 1024;

/// The most payloads that one query reads.
const MOST_PAYLOADS: usize = 250;

/// The stored request to pass to a job's handler. If it is unavailable, holds the outcome and error message to record
/// instead.
pub(crate) type Payload = Result<Stored, (Outcome, String)>;

/// A payload, and the memory that is reserved for it if it is large.
type Loaded = (Payload, Option<OwnedSemaphorePermit>);

/// Memory for the large payloads of running jobs, in kilobytes.
#[derive(Debug)]
pub(super) struct Memory {
    all: u32,
    free: Arc<Semaphore>,
}

impl Memory {
    pub(super) fn new(bytes: usize) -> Self {
        let all = u32::try_from(bytes / 1024).unwrap_or(u32::MAX).max(1);
        Self { all, free: Arc::new(Semaphore::new(all as usize)) }
    }

    /// Waits for memory and reserves `bytes` of it. A request larger than the whole budget reserves the whole budget.
    async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let reserved = u32::try_from(bytes / 1024 + 1).unwrap_or(u32::MAX).min(self.all);
        Arc::clone(&self.free).acquire_many_owned(reserved).await.ok()
    }
}

/// Reads small payloads. All requests that arrive while one query runs share the next query.
#[derive(Debug, Clone)]
pub(super) struct Reader(mpsc::UnboundedSender<Wanted>);

#[derive(Debug)]
struct Wanted {
    delivery: Uuid,
    retention: String,
    reply: oneshot::Sender<Stored>,
}

impl Reader {
    /// Starts the reading task, which exits when the last `Reader` is dropped. `claims` is used to count active claims.
    pub(super) fn start(pool: &PgPool, keys: Arc<DataKeys>, timeout: Duration, claims: TaskTracker) -> Self {
        let (sender, wanted) = mpsc::unbounded_channel();
        tokio::spawn(read_all(Kept::new(pool), keys, timeout, claims, wanted));
        Self(sender)
    }

    /// Requests a job's payload. If the payload is large or can't be read, the channel closes without a value. Pass
    /// the channel to [`receive`], which then reads the payload alone.
    pub(super) fn request(&self, job: &Job) -> oneshot::Receiver<Stored> {
        let (reply, payload) = oneshot::channel();
        let wanted = Wanted { delivery: job.delivery, retention: job.retention.clone(), reply };
        // Ignore the error: if the reader task has exited, the caller sees a closed channel.
        let _ = self.0.send(wanted);
        payload
    }
}

async fn read_all(
    mut kept: Kept,
    keys: Arc<DataKeys>,
    timeout: Duration,
    claims: TaskTracker,
    mut requests: mpsc::UnboundedReceiver<Wanted>,
) {
    let mut batch = Vec::new();
    while requests.recv_many(&mut batch, MOST_PAYLOADS).await > 0 {
        let largest = (TOGETHER / claims.len().max(1)).min(SMALL);
        let mut tables: HashMap<String, Vec<Wanted>> = HashMap::new();
        for wanted in batch.drain(..) {
            if let Some(table) = partitions::of("deliveries", &wanted.retention, wanted.delivery) {
                tables.entry(table).or_default().push(wanted);
            }
        }
        for (table, wanted) in tables {
            let ids: Vec<Uuid> = wanted.iter().map(|wanted| wanted.delivery).collect();
            let reading = async {
                let mut conn = kept.single().await?;
                deliveries::load_small(&mut conn, &keys, &table, &ids, largest).await
            };
            let read = answered(timeout, reading).await;
            kept.note(&read);
            match read {
                Ok(small) => hand_out(wanted, small),
                Err(error) => tracing::debug!(%error, "payload.unread"),
            }
        }
        kept.rest(requests.is_empty());
    }
}

/// Sends payloads to the jobs that wait for them. Several handlers may have a job of the same delivery.
fn hand_out(wanted: Vec<Wanted>, small: Vec<Stored>) {
    let small: HashMap<Uuid, Stored> = small.into_iter().map(|stored| (stored.id, stored)).collect();
    for Wanted { delivery, reply, .. } in wanted {
        if let Some(stored) = small.get(&delivery) {
            // Ignore the error: the task that requested the payload may have ended.
            let _ = reply.send(stored.clone());
        }
    }
}

/// Waits for a job's payload after [`Reader::request`]. If the reader did not supply it, reads it with [`load`].
pub(super) async fn receive(
    worker: &Worker,
    job: &Job,
    requested: &mut oneshot::Receiver<Stored>,
) -> sqlx::Result<Loaded> {
    if let Ok(stored) = requested.await {
        return Ok((Ok(stored), None));
    }
    let loaded = Box::pin(load(worker, job)).await;
    outage::noted("payload", &loaded);
    loaded
}

/// Reads a job's payload, and reserves memory if the payload is large. Holds no connection while waiting for memory. An
/// outer `Err` means that the payload itself is not at fault, so the error does not count against the job.
async fn load(worker: &Worker, job: &Job) -> sqlx::Result<Loaded> {
    let measured = async { deliveries::size(&mut *single(&worker.pool).await?, job.delivery, &job.retention).await };
    let size = answered(worker.timeout(), measured).await?.unwrap_or_default().unsigned_abs() as usize;
    let reserved = if size > SMALL { worker.memory.reserve(size).await } else { None };
    let loading = async {
        let mut conn = single(&worker.pool).await?;
        deliveries::load(&mut conn, &worker.data_keys, job.delivery, Some(&job.retention)).await
    };
    match answered(worker.timeout(), loading).await {
        Ok(stored) => {
            Ok((stored.ok_or_else(|| (Outcome::Permanent, "the payload is past its retention".to_owned())), reserved))
        }
        // The payload will never become readable. Count a failed attempt, so that the job's retry limit applies.
        Err(error) if is_of_the_payload(&error) => {
            Ok((Err((Outcome::Failed { retry_after: None }, format!("the payload can't be read: {error}"))), None))
        }
        Err(error) => Err(error),
    }
}

/// Whether the payload itself caused the error, for example through damaged data or a wrong column type. Server
/// problems don't count against the job: a lost connection, a restart, a failover, a full disk, a lock, or a briefly
/// missing table or privilege.
fn is_of_the_payload(error: &sqlx::Error) -> bool {
    use Refusal::{Conflict, Locked, NoRight, NoTable, OtherState, Transaction};
    match Refusal::of(error) {
        Some(Conflict | Locked | NoRight | NoTable | OtherState | Transaction) => false,
        Some(refusal) => !refusal.is_outage(),
        None => matches!(error, sqlx::Error::ColumnDecode { .. } | sqlx::Error::Decode(_)),
    }
}
