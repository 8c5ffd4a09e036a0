//! Queues a forward's rows for a few writer tasks. Rows that are queued at the same time share a transaction, but a
//! writer never waits for more rows.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hookgate_base::batcher::{self, Batcher, Batches, UNLIMITED};
use hookgate_base::supervisor;
use hookgate_base::with_causes;
use hookgate_config::ForwardSettings;
use hookgate_net::{BoxError, Dialer, Failure};
use hookgate_store::database::{Addresses, Route};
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

struct Table {
    place: Arc<TargetTable>,
    dialer: Arc<Dialer>,
    /// The writers start with the first event, and end when this is dropped.
    queue: OnceCell<Batcher<Waiting>>,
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
    let table = forward
        .table
        .clone()
        .ok_or("`table` is missing: write it in the configuration")?;
    let target = forward
        .database()
        .map_err(|why| format!("`to` {why}"))?
        .target;
    Route::check_files_of(&target).map_err(|why| format!("`to` can't be used: {why}"))?;
    let place = Arc::new(TargetTable {
        forward: Arc::clone(forward),
        table,
        target,
    });
    Ok(Box::new(Table {
        place,
        dialer: Arc::clone(dialer),
        queue: OnceCell::new(),
    }))
}

#[async_trait]
impl Destination for Table {
    async fn send(&self, message: Message<'_>) -> Result<Accepted, Failure> {
        let queue = self
            .queue
            .get_or_try_init(|| async { self.start() })
            .await?;
        let (reply, result) = oneshot::channel();
        let deadline = shortly_before(message.deadline);

        // If there are no writers, `reply` is dropped.
        let _ = queue.push(|| Waiting {
            row: Row::new(&message),
            deadline,
            reply,
        });
        let stopped = |_| {
            Err(Failure::Unanswered(
                "the table's writer has stopped".to_owned(),
            ))
        };
        result
            .await
            .unwrap_or_else(stopped)
            .map(|()| Accepted::PLAIN)
    }
}

impl Table {
    fn start(&self) -> Result<Batcher<Waiting>, Failure> {
        let dialer = Arc::clone(&self.dialer);
        let allowed: Addresses = Box::new(move |host, port| {
            let dialer = Arc::clone(&dialer);
            Box::pin(async move {
                dialer
                    .addresses(&host, port)
                    .await
                    .map_err(|error| with_causes(&*error))
            })
        });
        let route = Route::to_destination(&self.place.target, allowed).map_err(|error| {
            Failure::Unreachable(format!(
                "no connection to {}: {error}",
                self.place.forward.shown_servers()
            ))
        })?;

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

async fn work(mut writer: Writer, batches: &Mutex<Batches<Waiting>>) {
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
                let mut writing = pin!(write(&mut writer, batch));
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
