//! Begins and commits handlers' transactions, and passes their connections from one handler to the next.
//!
//! The message that commits also resets and checks the session. A return to the pool would do that again, and add
//! sqlx's ping. So the connection goes to a handler that waits, or is kept for a moment in case one comes.
//!
//! sqlx can't take a connection out of a `Transaction`. So that value is passed on, and its next user sends BEGIN
//! itself. sqlx thus goes on making a savepoint of a nested `begin`, and rolls back when the value is dropped.
//!
//! A job with one insert thus takes three round trips: BEGIN, the insert and that message. BEGIN can't travel with the
//! insert, because sqlx waits for each answer. With the previous commit, it would set `now()` and the timeouts before
//! the job is known.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hookgate_base::locked;
use sqlx::{PgPool, Postgres, Transaction};
use tokio::sync::oneshot;

use super::connections::{begin_again, begin_with, is_pooled};
use super::pool_options::HEALTH_CHECK_TIMEOUT;
use super::with_timeout;
use crate::sql::system::session::{self, Commit};

/// How long a connection is kept for a handler that has not asked yet.
const LINGER: Duration = Duration::from_millis(5);
/// One connection returns to the pool this often, because only there does it expire. A handler waits this long for a
/// commit, and then asks the pool.
const RECYCLE_INTERVAL: Duration = Duration::from_millis(50);

pub(super) type HandlerTransaction = Transaction<'static, Postgres>;

/// The pool `Pools::handlers`, and its connections that are between two transactions.
#[derive(Debug)]
pub struct HandlersPool {
    pool: PgPool,
    linger: Duration,
    turn: Duration,
    /// Each [`Demand`] holds a clone.
    demands: Arc<()>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    spares: Vec<IdleConnection>,
    /// The handlers that wait for a commit. One whose channel is closed asks the pool.
    waiting: VecDeque<oneshot::Sender<IdleConnection>>,
    committed_at: Option<Instant>,
    turn_began: Instant,
}

/// While this exists, every connection returns to the pool after its commit.
#[derive(Debug)]
pub struct Demand {
    _counted: Arc<()>,
}

/// How [`HandlersPool::commit_after`] ended.
#[derive(Debug)]
pub enum CommitOutcome {
    Committed,
    /// The statement with the index `step` failed, so nothing was committed.
    Refused {
        transaction: HandlerTransaction,
        step: usize,
        error: sqlx::Error,
    },
}

/// A connection whose transaction has committed. It returns to the pool when it is dropped.
#[derive(Debug)]
struct IdleConnection {
    ended: Option<HandlerTransaction>,
    since: Instant,
}

impl Drop for IdleConnection {
    fn drop(&mut self) {
        let (Some(mut ended), Ok(runtime)) =
            (self.ended.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        // sqlx insists on ending a transaction, and Postgres logs a warning if there is none. After an error here, the
        // pool's own check decides what becomes of the connection.
        runtime.spawn(with_timeout(HEALTH_CHECK_TIMEOUT, async move {
            session::begin(&mut ended, "begin".to_owned()).await?;
            ended.commit().await
        }));
    }
}

impl HandlersPool {
    pub fn new(pool: &PgPool) -> Self {
        let state = State {
            spares: Vec::new(),
            waiting: VecDeque::new(),
            committed_at: None,
            turn_began: Instant::now(),
        };
        Self {
            pool: pool.clone(),
            linger: LINGER,
            turn: RECYCLE_INTERVAL,
            demands: Arc::default(),
            state: Mutex::new(state),
        }
    }

    /// Says that the caller needs connections from the pool itself, so that handlers do not keep them among themselves.
    pub fn demand(&self) -> Demand {
        Demand {
            _counted: Arc::clone(&self.demands),
        }
    }

    /// Begins a transaction, and runs these statements in the same round trip.
    pub async fn begin_with(&self, statements: &str) -> sqlx::Result<HandlerTransaction> {
        let (spare, next) = self.spare_or_next();
        let (spare, _demand) = match next {
            None if spare.is_some() => (spare, None),
            None => (None, Some(self.demand())),
            Some(next) => match tokio::time::timeout(self.turn, next).await {
                // Without a spare, a connection is on its way to the pool for this handler.
                Ok(passed) => (passed.ok(), None),
                Err(_) => (None, Some(self.demand())),
            },
        };
        match spare.and_then(|mut spare| spare.ended.take()) {
            Some(mut lent) => begin_again(&self.pool, &mut lent, statements)
                .await
                .map(|()| lent),
            None => begin_with(&self.pool, statements).await,
        }
    }

    /// Takes a spare connection. If there is none, and a commit is likely to free one first, joins the queue for that.
    ///
    /// A handler never waits in both queues. Leaving the pool's could abort a login, again and again under load.
    fn spare_or_next(
        &self,
    ) -> (
        Option<IdleConnection>,
        Option<oneshot::Receiver<IdleConnection>>,
    ) {
        let mut state = locked(&self.state);
        let spare = state
            .spares
            .pop()
            .filter(|spare| spare.since.elapsed() < self.linger);
        let is_used_up = self.pool.num_idle() == 0
            && self.pool.size() >= self.pool.options().get_max_connections();
        if spare.is_some()
            || !is_used_up
            || state
                .committed_at
                .is_none_or(|at| at.elapsed() >= self.turn)
        {
            return (spare, None);
        }
        let (pass, next) = oneshot::channel();
        state.waiting.push_back(pass);
        (None, Some(next))
    }

    /// Commits a transaction of this pool.
    pub async fn commit(self: &Arc<Self>, transaction: HandlerTransaction) -> sqlx::Result<()> {
        match self.commit_after(transaction, &[]).await? {
            CommitOutcome::Committed => Ok(()),
            CommitOutcome::Refused { error, .. } => Err(error),
        }
    }

    /// Runs the statements `steps` and commits, in one round trip. After `Err`, the outcome may be unknown.
    pub async fn commit_after(
        self: &Arc<Self>,
        mut transaction: HandlerTransaction,
        steps: &[String],
    ) -> sqlx::Result<CommitOutcome> {
        match session::commit_after(&mut transaction, steps, !is_pooled(&self.pool)).await? {
            Commit::Refused { step, error } => Ok(CommitOutcome::Refused {
                transaction,
                step,
                error,
            }),
            Commit::Done { is_usable } => {
                let spare = IdleConnection {
                    ended: Some(transaction),
                    since: Instant::now(),
                };
                if is_usable {
                    self.pass_on(spare);
                }
                Ok(CommitOutcome::Committed)
            }
        }
    }

    fn pass_on(self: &Arc<Self>, mut spare: IdleConnection) {
        let mut state = locked(&self.state);
        state.committed_at = Some(spare.since);
        while state
            .waiting
            .pop_front_if(|pass| pass.is_closed())
            .is_some()
        {}
        if Arc::strong_count(&self.demands) > 1 || self.pool.is_closed() {
            return;
        }
        if state.turn_began.elapsed() >= self.turn {
            state.turn_began = spare.since;
            state.waiting.pop_front();
            return;
        }
        while let Some(pass) = state.waiting.pop_front() {
            match pass.send(spare) {
                Ok(()) => return,
                Err(unwanted) => spare = unwanted,
            }
        }
        state.spares.push(spare);
        let this = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(this.linger).await;
            locked(&this.state)
                .spares
                .retain(|spare| spare.since.elapsed() < this.linger);
        });
    }
}

#[cfg(test)]
mod tests;
