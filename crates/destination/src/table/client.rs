//! Queues a forward's rows for a few writer tasks. Rows that are queued at the same time share a transaction, but a
//! writer never waits for more rows.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hookgate_base::batcher::{self, Batcher, Batches, UNLIMITED};
use hookgate_base::supervisor;
use hookgate_config::ForwardSettings;
use hookgate_net::{BoxError, Dialer, Failure};
use tokio::sync::{Mutex, OnceCell, oneshot};
use tokio::time::{Instant, timeout};

use super::failure::WriteError;
use super::row::Row;
use super::writer::{TargetTable, Writer};
use crate::shared_connection::shortly_before;
use crate::{Accepted, Destination, Message};

/// The most connections of one forward in one process.
const MAX_WRITERS: usize = 2;
/// How long a writer works alone, before another takes the rows that wait. A transaction costs the server more than a
/// row does, so one large batch is faster than two small ones.
const SECOND_WRITER_DELAY: Duration = Duration::from_millis(5);
/// The most rows in one transaction.
const MAX_BATCH_ROWS: usize = 128;
/// A row with a larger body is written alone, which limits the size of a statement.
const MAX_BATCHED_BODY_BYTES: usize = 256 * 1024;
/// How long an unused connection stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// What waits in a [`WriteQueue`]: an event's row, or a change of an object's state.
#[async_trait]
pub(super) trait Queued: Sized + Send + 'static {
    /// Writes the items, and replies to each.
    async fn write(writer: &mut Writer, batch: Vec<Self>);
}

pub(super) struct WriteQueue<T> {
    place: Arc<TargetTable>,
    /// The writers start with the first event, and end when this is dropped.
    queue: OnceCell<Batcher<T>>,
}

struct Waiting {
    row: Row,
    deadline: Instant,
    reply: oneshot::Sender<Result<(), Failure>>,
}

pub(crate) fn open(
    forward: &Arc<ForwardSettings>,
    dialer: &Arc<Dialer>,
) -> Result<Box<dyn Destination>, BoxError> {
    Ok(Box::new(WriteQueue::<Waiting>::new(TargetTable::new(
        forward, dialer,
    )?)))
}

#[async_trait]
impl Destination for WriteQueue<Waiting> {
    async fn send(&self, message: Message<'_>) -> Result<Accepted, Failure> {
        let row = Row::new(&message);
        let deadline = shortly_before(message.deadline);
        self.submit(move |reply| Waiting {
            row,
            deadline,
            reply,
        })
        .await?;
        Ok(Accepted::PLAIN)
    }
}

#[async_trait]
impl Queued for Waiting {
    async fn write(writer: &mut Writer, batch: Vec<Self>) {
        write(writer, batch).await;
    }
}

impl<T: Queued> WriteQueue<T> {
    pub(super) fn new(place: Arc<TargetTable>) -> Self {
        Self {
            place,
            queue: OnceCell::new(),
        }
    }

    /// Queues an item, and waits for the writer's reply.
    pub(super) async fn submit<R>(
        &self,
        item: impl FnOnce(oneshot::Sender<Result<R, Failure>>) -> T,
    ) -> Result<R, Failure> {
        let queue = self
            .queue
            .get_or_try_init(|| async { self.start() })
            .await?;
        let (reply, result) = oneshot::channel();

        // If there are no writers, `reply` is dropped.
        let _ = queue.push(|| item(reply));
        let stopped = |_| {
            Err(Failure::Unanswered(
                "the table's writer has stopped".to_owned(),
            ))
        };
        result.await.unwrap_or_else(stopped)
    }

    fn start(&self) -> Result<Batcher<T>, Failure> {
        let route = self.place.route()?;
        let (queue, batches) = batcher::queue(UNLIMITED, MAX_BATCH_ROWS);
        let shared = Arc::new((Mutex::new(batches), route));
        for _ in 0..MAX_WRITERS.min(self.place.forward.policy.concurrency) {
            let state = (Arc::clone(&self.place), Arc::clone(&shared));
            supervisor::spawn("table_writer", &state, |(place, shared)| async move {
                let (batches, route) = &*shared;
                work(Writer::new(place, route.options()), batches).await;
            });
        }
        Ok(queue)
    }
}

async fn work<T: Queued>(mut writer: Writer, batches: &Mutex<Batches<T>>) {
    loop {
        let next = async {
            let mut turn = batches.lock().await;
            turn.next().await.map(|batch| (turn, batch))
        };
        let next = if writer.is_connected() {
            timeout(IDLE_TIMEOUT, next).await
        } else {
            Ok(next.await)
        };
        match next {
            Ok(Some((mut turn, mut batch))) => {
                turn.top_up(&mut batch).await;
                let mut writing = T::write(&mut writer, batch);
                if timeout(SECOND_WRITER_DELAY, &mut writing).await.is_err() {
                    drop(turn);
                    writing.await;
                }
            }
            Ok(None) => return writer.close().await,
            Err(_) => writer.close().await,
        }
    }
}

async fn write(writer: &mut Writer, batch: Vec<Waiting>) {
    // The row of an attempt that has ended might overtake a later one.
    let wanted = batch.into_iter().filter(|one| !one.reply.is_closed());
    let (mut shared, mut alone): (Vec<_>, Vec<_>) = wanted
        .partition(|one| !one.row.replaces && one.row.content().len() <= MAX_BATCHED_BODY_BYTES);
    if let Some(deadline) = shared
        .iter()
        .map(|one| one.deadline)
        .min()
        .filter(|_| shared.len() > 1)
    {
        let rows: Vec<&Row> = shared.iter().map(|one| &one.row).collect();
        let written = writer.write(&rows, deadline).await;
        if !written.as_ref().is_err_and(WriteError::may_be_row_error) {
            for one in shared.drain(..) {
                let _ = one.reply.send(
                    written
                        .as_ref()
                        .copied()
                        .map_err(|fault| writer.explain(fault)),
                );
            }
        }
    }
    shared.append(&mut alone);
    for Waiting {
        mut row,
        deadline,
        reply,
    } in shared
    {
        if !reply.is_closed() {
            let written = writer.write_alone(&mut row, deadline).await;
            let _ = reply.send(written.map_err(|fault| writer.explain(&fault)));
        }
    }
}
