//! Turns the messages that handlers and applications published into deliveries of the source [`OUTBOX`]. Jobs, retries, ordering,
//! breakers and replays then work as for any other event.
//!
//! Promise: a message is recorded exactly once if the publishing transaction committed, and never otherwise.
//! Messages with the same key are recorded in the order in which they were published. An application's message counts
//! as published when its transaction commits (`migrations/0055_publish.sql`).
//!
//! Every gateway runs this task (the relay), but only the gateway that gets the lock proceeds. That gateway
//! records a batch of messages and deletes their outbox rows in one transaction. If anybody later publishes the same
//! message again, the stored receipt identifies the copy as a duplicate.
//!
//! The publishing transaction only inserts a row. Creating the jobs there would lock lanes, and two handlers that
//! publish to the same keys in opposite order would deadlock.

use std::sync::Arc;
use std::time::Duration;

use hookgate_base::sealing::DataKeys;
use hookgate_config::OUTBOX;
use hookgate_store::database::{begin, single, with_poll_timeout, with_timeout};
use hookgate_store::hashes::receipt_key;
use hookgate_store::outage;
use hookgate_store::poller::{Poller, WorkFlag};
use hookgate_store::registry::{self, RoutingTable};
use hookgate_store::sql::record;
use hookgate_store::sql::requests::outbox as store;
use hookgate_store::sql::retention::erase;
use hookgate_store::sql::system::session;
use hookgate_store::wake::Wake;
use hookgate_telemetry::traces::Tracer;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::arrival::Arrival;
use crate::database::clock::DatabaseClock;
use crate::observe::request_spans::Spans;
use crate::record::recorder::Recorded;
use crate::response::Status;

/// How often to poll for messages that another process published, or left behind when it exited.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often to poll while a handler takes messages. An application's `hookgate.publish` wakes nobody: see `wake.rs` for
/// why a transaction that writes must not notify.
const ACTIVE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for recording one batch of messages.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The maximum number of messages in one batch. A batch is also limited to about `MAX_BATCH_BYTES` bytes.
const MAX_BATCH_SIZE: i64 = 200;
const MAX_BATCH_BYTES: i64 = 4 << 20;

/// Turns outbox messages into deliveries, until the future is dropped.
pub async fn run(pool: PgPool, data_keys: Arc<DataKeys>, wake: Arc<Wake>, tracer: Option<Tracer>) {
    let relay = Relay {
        pool,
        data_keys,
        wake,
        tracer,
    };

    let mut table = None;
    let mut batch_size = MAX_BATCH_SIZE;
    loop {
        let next = with_timeout(TIME_LIMIT, relay.relay_batch(&mut table, batch_size)).await;

        // On a slow machine, a full batch can exceed the database's time limits at every try.
        batch_size = if next.is_ok() {
            MAX_BATCH_SIZE.min(batch_size * 2)
        } else {
            1
        };
        outage::record_result("outbox", &next);
        let pause = match next {
            Ok(NextPoll::Now) => continue,
            Ok(NextPoll::Soon) => ACTIVE_POLL_INTERVAL,
            Ok(NextPoll::Later) | Err(_) => POLL_INTERVAL,
        };
        tokio::select! {
            () = until_messages(&relay.wake.poller, pause), if next.is_ok() => {}
            () = tokio::time::sleep(pause), if next.is_err() => {}
            // Wake early if a handler in this process publishes a message.
            () = relay.wake.published() => {}
        }
    }
}

/// Waits until there may be messages. `pause` is the time until the first look.
async fn until_messages(poller: &Poller, mut pause: Duration) {
    while let Some(seen) = poller
        .poll(&[WorkFlag::Messages, WorkFlag::MessageSubscribers], pause)
        .await
        && !seen.result.has_flag(WorkFlag::Messages)
    {
        pause = if seen.result.has_flag(WorkFlag::MessageSubscribers) {
            ACTIVE_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        };
    }
}

/// Whether the relay should try to record another batch at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextPoll {
    /// There may be more messages, or the batch must be repeated because the registry of sources and handlers changed.
    Now,
    /// There is nothing to do now, but handlers wait for messages.
    Soon,
    Later,
}

struct Relay {
    pool: PgPool,
    data_keys: Arc<DataKeys>,
    wake: Arc<Wake>,
    tracer: Option<Tracer>,
}

impl Relay {
    async fn relay_batch(
        &self,
        table: &mut Option<RoutingTable>,
        batch_size: i64,
    ) -> sqlx::Result<NextPoll> {
        let look =
            with_poll_timeout(async { store::poll(&mut *single(&self.pool).await?).await }).await?;
        if !look.has_messages {
            return Ok(if look.has_takers {
                NextPoll::Soon
            } else {
                NextPoll::Later
            });
        }

        let current = match table.take() {
            Some(current) => current,
            None => self.routing_table().await?,
        };

        let next = self.record(&current, batch_size).await?;
        // Keep `current`, the copy of the registry, for the next batch. If `next` is `None`, the registry has changed,
        // so drop the copy. The next batch then loads a new one.
        if next.is_some() {
            *table = Some(current);
        }
        Ok(next.unwrap_or(NextPoll::Now))
    }

    /// Loads the registry, and declares the source `@outbox` if it is missing.
    async fn routing_table(&self) -> sqlx::Result<RoutingTable> {
        let table = registry::load(&self.pool).await?;
        if table.source(OUTBOX).is_some() {
            return Ok(table);
        }
        registry::declare(&self.pool, &[registry::internal_source(OUTBOX)], &[], 0).await?;
        registry::load(&self.pool).await
    }

    /// Transaction: inserts the deliveries and their jobs, and deletes the messages from the outbox. Returns `None` if
    /// the registry has changed.
    async fn record(
        &self,
        table: &RoutingTable,
        batch_size: i64,
    ) -> sqlx::Result<Option<NextPoll>> {
        let Some(source) = table.source(OUTBOX) else {
            return Ok(None);
        };

        let mut tx = begin(&self.pool).await?;
        session::plan_by_index(&mut tx).await?;
        let Some(now) = store::lock_relay(&mut tx).await? else {
            return Ok(Some(NextPoll::Soon));
        };

        let messages = store::oldest(&mut tx, &self.data_keys, batch_size, MAX_BATCH_BYTES).await?;
        let clock = DatabaseClock::new(now);
        let ids = messages
            .iter()
            .map(|message| message.id)
            .collect::<Vec<_>>();
        let mut arrivals = Vec::with_capacity(messages.len());
        for message in messages {
            let mut arrival = Arrival::published(clock.stamp(), OUTBOX.into(), message);
            arrival
                .prepare(table, &self.data_keys)
                .map_err(|why| sqlx::Error::Encode(why.into()))?;
            arrivals.push(arrival);
        }

        let mut batch = record::NewRows::default();
        for arrival in &arrivals {
            arrival.push_into(&mut batch, source, table);
        }

        let written = record::record(&mut tx, table.generation, &batch, None).await?;
        if written.generation != table.generation {
            tx.rollback().await?;
            return Ok(None);
        }
        store::remove(&mut tx, &ids).await?;
        tx.commit().await?;
        self.wake.notify();
        for arrival in &arrivals {
            let recorded = Recorded {
                delivery: arrival.id,
                event: 0,
                status: Status::Accepted,
                responder: None,
            };
            Spans::begin(self.tracer.as_ref(), arrival, None).recorded(&Ok(recorded));
        }
        Ok(Some(NextPoll::Now))
    }
}

/// Finds the recorded messages and compensations of these deliveries. Returns pairs of (parent, child).
pub async fn children(conn: &mut PgConnection, ids: &[Uuid]) -> sqlx::Result<Vec<(Uuid, Uuid)>> {
    let messages = erase::messages_of(&mut *conn, ids).await?;
    if messages.is_empty() {
        return Ok(Vec::new());
    }
    let (of, keys): (Vec<Uuid>, Vec<_>) = messages
        .into_iter()
        .map(|(of, message)| (of, receipt_key(&message.to_string()).to_vec()))
        .unzip();
    erase::recorded(conn, OUTBOX, &of, &keys).await
}
