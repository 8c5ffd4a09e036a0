//! Writes claims and responses in batches, so that the requests of one moment share a statement and a commit.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hookgate_base::batcher::{self, Awaited, Batcher, Batches, UNLIMITED};
use hookgate_base::supervisor;
use hookgate_base::{Backoff, locked};
use hookgate_config::Retention;
use hookgate_store::database::{Pools, Replication, acquire, polled, query, single_on};
use hookgate_store::outage;
use hookgate_store::sql::config::configuration;
use sqlx::pool::PoolConnection;
use sqlx::{PgConnection, PgPool, Postgres};
use tokio::sync::{Mutex as AsyncMutex, oneshot};
use uuid::Uuid;

use crate::sql::proxy_keys::{self as store, Claim, ClaimRow};

/// The name under which failures are logged.
pub(super) const STEP: &str = "proxy_keys";
/// The tasks for claims, and as many for responses. The pool has one more connection, for all else.
const TASKS: u32 = (hookgate_store::database::PROXY - 1) / 2;
/// The most items of a batch. A claim may take two subtransactions, and Postgres gets slow above 64:
/// <https://www.postgresql.org/docs/current/subxacts.html>
const MOST: usize = 32;
/// The most bytes that one statement sends, unless one item has more.
const HEAVIEST: usize = 4 << 20;
/// How long an idle task keeps its connection. Returning it to the pool costs two round trips.
const LINGER: Duration = Duration::from_millis(200);
/// How long a claim may wait in the queue. During an outage, its caller gets an answer instead.
const QUEUED: Duration = Duration::from_secs(4);
/// How long the retention in force is used before it is read again.
const FRESH: Duration = Duration::from_secs(5);
/// How often, and after which first and longest pause, a write that ends an attempt is tried.
const RETRIES: (u32, Backoff) = (
    200,
    Backoff::doubling(Duration::from_millis(50), Duration::from_secs(3)),
);

type End = Arc<store::End>;
type Queue<T, R> = Arc<AsyncMutex<Batches<Awaited<T, R>>>>;
type KnownRetention = Arc<Mutex<Option<(Instant, Retention)>>>;

#[derive(Debug)]
pub(super) struct Writers {
    pool: PgPool,
    claims: Batcher<Awaited<(Arc<Claim>, Instant), ClaimRow>>,
    ends: Batcher<Awaited<End, ()>>,
}

impl Writers {
    pub(super) fn start(pools: &Pools) -> Self {
        let (claims, claim_queue) = batcher::queue(UNLIMITED, MOST);
        let (ends, end_queue) = batcher::queue(UNLIMITED, MOST);
        let (claim_queue, end_queue) = (
            Arc::new(AsyncMutex::new(claim_queue)),
            Arc::new(AsyncMutex::new(end_queue)),
        );
        let session = |pools: &Pools| Session {
            pool: pools.proxy.clone(),
            replication: pools.replication.clone(),
            conn: None,
        };
        let retention = KnownRetention::default();
        for _ in 0..TASKS {
            let state = (pools.clone(), claim_queue.clone());
            supervisor::spawn("proxy_claim_writer", &state, move |(pools, queue)| {
                write_claims(session(&pools), queue)
            });

            let state = (pools.clone(), end_queue.clone(), retention.clone());
            supervisor::spawn(
                "proxy_result_writer",
                &state,
                move |(pools, queue, retention)| write_ends(session(&pools), queue, retention),
            );
        }
        Self {
            pool: pools.proxy.clone(),
            claims,
            ends,
        }
    }

    pub(super) fn pool(&self) -> &PgPool {
        &self.pool
    }

    /// Returns `None` if the database failed.
    pub(super) async fn claim(&self, claim: Arc<Claim>) -> Option<ClaimRow> {
        self.claims.submit((claim, Instant::now())).ok()?.await.ok()
    }

    pub(super) async fn finish(&self, end: End) -> sqlx::Result<()> {
        if self.pool.is_closed() {
            return Err(sqlx::Error::PoolClosed);
        }
        let stored = self.ends.submit(end).map_err(|_| sqlx::Error::PoolClosed)?;
        stored.await.map_err(|_| {
            io::Error::other("the response of a proxied request is not stored yet").into()
        })
    }
}

async fn write_claims(mut session: Session, queue: Queue<(Arc<Claim>, Instant), ClaimRow>) {
    while let Some(mut batch) = session.next(&queue).await {
        batch.retain(|((_, since), reply)| !reply.is_closed() && since.elapsed() < QUEUED);
        batch.sort_by_key(|((claim, _), _)| claim.name);
        for part in by_weight(batch, |((claim, _), _)| {
            claim.request.len() + claim.body.as_ref().map_or(0, Vec::len)
        }) {
            let claims: Vec<&Claim> = part.iter().map(|((claim, _), _)| &**claim).collect();
            if !session.connect().await {
                continue;
            }
            let mut outcomes = session
                .write(Write::Claims(&claims))
                .await
                .unwrap_or_default()
                .into_iter();
            let mut unsent = Vec::new();
            for ((claim, _), reply) in part {
                let is_told = match outcomes.next() {
                    Some(outcome) => reply
                        .send(outcome)
                        .map_or_else(|outcome| outcome.state != "claimed", |()| true),
                    None => false,
                };
                unsent.extend((!is_told).then_some((claim.name, claim.owner, claim.lease)));
            }
            take_back(&session.pool, unsent);
        }
    }
}

/// Frees the keys of claims that may have committed, although nobody will send their requests.
fn take_back(pool: &PgPool, unsent: Vec<(Uuid, Uuid, f64)>) {
    for (name, owner, lease) in unsent {
        let pool = pool.clone();
        drop(persist(move || {
            polled(async move {
                query(&pool, async move |conn| {
                    store::delete_if_new(conn, name, owner, lease).await
                })
                .await
            })
        }));
    }
}

async fn write_ends(mut session: Session, queue: Queue<End, ()>, retention: KnownRetention) {
    while let Some(mut batch) = session.next(&queue).await {
        batch.sort_by_key(|(end, _)| end.attempt.key);
        for part in by_weight(batch, |(end, _)| {
            end.kept.answer.as_ref().map_or(0, Vec::len)
        }) {
            let ends: Vec<&store::End> = part.iter().map(|(end, _)| &**end).collect();
            if session.connect().await
                && session
                    .write(Write::Ends(&ends, &retention))
                    .await
                    .is_some()
            {
                for (_, reply) in part {
                    let _ = reply.send(());
                }
            }
        }
    }
}

/// Splits a batch into parts of at most [`HEAVIEST`] bytes.
fn by_weight<T>(batch: Vec<T>, weight: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let mut parts = Vec::<Vec<T>>::new();
    let mut sum = 0;
    for item in batch {
        sum += weight(&item);
        match parts.last_mut().filter(|_| sum <= HEAVIEST) {
            Some(part) => part.push(item),
            None => {
                sum = weight(&item);
                parts.push(vec![item]);
            }
        }
    }
    parts
}

/// The statement of a batch.
#[derive(Clone, Copy)]
enum Write<'a> {
    Claims(&'a [&'a Claim]),
    Ends(&'a [&'a store::End], &'a KnownRetention),
}

impl Write<'_> {
    async fn run(self, conn: &mut PgConnection) -> sqlx::Result<Vec<ClaimRow>> {
        let (ends, known) = match self {
            Self::Claims(claims) => return store::claim(conn, claims).await,
            Self::Ends(ends, known) => (ends, known),
        };
        let fresh = locked(known).clone().filter(|(at, _)| at.elapsed() < FRESH);
        let retention = match fresh {
            Some((_, retention)) => retention,
            None => {
                let retention = configuration::limits(conn).await?.retention();
                *locked(known) = Some((Instant::now(), retention.clone()));
                retention
            }
        };
        let owners = store::finish(conn, ends, &retention).await?;
        for store::End { attempt, .. } in ends
            .iter()
            .filter(|end| !owners.contains(&end.attempt.owner))
        {
            tracing::warn!(id = %attempt.key, "proxy.fenced: a response is not stored, because its key was settled or taken over");
        }
        Ok(Vec::new())
    }
}

/// The connection of one task.
struct Session {
    pool: PgPool,
    replication: Replication,
    conn: Option<PoolConnection<Postgres>>,
}

impl Session {
    /// Waits for a batch. Meanwhile, the connection goes back to the pool.
    async fn next<T, R>(&mut self, queue: &Queue<T, R>) -> Option<Vec<Awaited<T, R>>> {
        let mut next = std::pin::pin!(async { queue.lock().await.next().await });
        if let Ok(batch) = tokio::time::timeout(LINGER, &mut next).await {
            return batch;
        }
        self.conn = None;
        next.await
    }

    async fn connect(&mut self) -> bool {
        if self.conn.is_none() {
            match polled(acquire(&self.pool)).await {
                Ok(conn) => self.conn = Some(conn),
                failed => outage::noted(STEP, &failed),
            }
        }
        self.conn.is_some()
    }

    /// Commits one statement, and waits for a standby if the database must be replicated. Returns `None` after a
    /// failure, when the statement may have committed or not.
    async fn write(&mut self, write: Write<'_>) -> Option<Vec<ClaimRow>> {
        let mut conn = self.conn.take()?;
        let written = polled(async {
            let mut session = single_on(&self.pool, &mut conn).await?;
            let examined = self.replication.examine(&mut session).await?;
            let outcomes = write.run(&mut session).await?;
            session.done().await?;
            self.replication
                .confirm(&self.pool, &mut conn, examined)
                .await
                .map(|()| outcomes)
        })
        .await;
        outage::noted(STEP, &written);
        match written {
            Ok(_) => self.conn = Some(conn),
            Err(_) => drop(conn.detach()),
        }
        written.ok()
    }
}

/// Repeats a write in a task of its own until it succeeds, for some minutes. If it never does, the key's lease ends,
/// and the key is uncertain. Each try gets a clone of `write`.
pub(super) fn persist<F>(
    write: impl FnOnce() -> F + Clone + Send + 'static,
) -> oneshot::Receiver<()>
where
    F: Future<Output = sqlx::Result<()>> + Send,
{
    let (done, stored) = oneshot::channel();
    tokio::spawn(async move {
        let (tries, pauses) = RETRIES;
        for earlier in 0..tries {
            let writing = write.clone()();
            match writing.await {
                Ok(()) => return done.send(()).unwrap_or_default(),
                Err(sqlx::Error::PoolClosed) => return,
                failed => outage::noted(STEP, &failed),
            }
            tokio::time::sleep(pauses.delay(earlier)).await;
        }
    });
    stored
}
