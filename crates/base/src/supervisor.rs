//! Runs background tasks, and restarts a task that panics. Without this, one bug would silently stop crash recovery or
//! partition creation until the process is restarted.
//!
//! A task consists of a name, a state, and a function that takes a clone of the state. A task that returns has finished,
//! and is not restarted. A panic drops the function's local variables, and leaves the state. So:
//!
//! - Keep the receiving end of a queue in the state (see [`crate::batcher::Batches::into_shared`]). Queued items then
//!   wait for the next run. The batch in progress is dropped, and its senders must treat the result as unknown.
//! - Create connections, transactions and leases inside the function. They are then closed, rolled back or left to
//!   expire, as if the process had crashed.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{Backoff, Startup};

/// The metric that counts restarts after a panic. Label: `task`.
pub const TASK_RESTARTS: &str = "hookgate_task_restarts_total";

/// The cap is low, because requests and heartbeats wait for some tasks.
const RESTART_BACKOFF: Backoff =
    Backoff::doubling(Duration::from_millis(100), Duration::from_secs(5));

/// A task that has run this long without a panic gets the shortest delay again.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

/// A group of background tasks that stop together. Dropping it aborts them.
#[derive(Debug, Default)]
pub struct Supervisor {
    tasks: JoinSet<()>,
    startup: Startup,
}

impl Supervisor {
    pub fn new(startup: Startup) -> Self {
        Self {
            tasks: JoinSet::new(),
            startup,
        }
    }

    /// Starts a task now. `name` appears in the log and as a metric label.
    pub fn spawn<S, F>(
        &mut self,
        name: &'static str,
        state: &S,
        run: impl Fn(S) -> F + Send + 'static,
    ) where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(Task::new(name, state, run).supervise());
    }

    /// Starts a task once the database may be used, and not at all if the gateway fails to start.
    pub fn spawn_after_startup<S, F>(
        &mut self,
        name: &'static str,
        state: &S,
        run: impl Fn(S) -> F + Send + 'static,
    ) where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let task = Task::new(name, state, run);
        self.tasks.spawn(self.startup.then(task.supervise()));
    }

    /// Starts a task now, and drops it when `stop` is cancelled.
    pub fn spawn_until<S, F>(
        &mut self,
        stop: &CancellationToken,
        name: &'static str,
        state: &S,
        run: impl Fn(S) -> F + Send + 'static,
    ) where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let task = Task::new(name, state, run);
        let stop = stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(task.supervise()).await;
        });
    }

    /// Waits until every task has finished by itself.
    pub async fn wait(&mut self) {
        while self.tasks.join_next().await.is_some() {}
    }

    /// Aborts all tasks, and waits until they and their states are dropped.
    pub async fn shutdown(&mut self) {
        self.tasks.shutdown().await;
    }
}

/// Starts a supervised task that belongs to no group. Use it for a task that ends with its owner, such as the writer
/// of a forward that a reload may replace.
pub fn spawn<S, F>(
    name: &'static str,
    state: &S,
    run: impl Fn(S) -> F + Send + 'static,
) -> JoinHandle<()>
where
    S: Clone + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    tokio::spawn(Task::new(name, state, run).supervise())
}

struct Task {
    name: &'static str,
    start: Box<dyn FnMut() -> BoxFuture<'static, ()> + Send>,
}

impl Task {
    fn new<S, F>(name: &'static str, state: &S, run: impl Fn(S) -> F + Send + 'static) -> Self
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        // Prometheus sees the first restart as an increase only if the series already exists.
        metrics::counter!(TASK_RESTARTS, "task" => name).increment(0);

        let state = state.clone();
        Self {
            name,
            start: Box::new(move || run(state.clone()).boxed()),
        }
    }

    /// Runs the task until it returns.
    async fn supervise(mut self) {
        let mut recent_panics = 0_u32;
        loop {
            let started_at = Instant::now();
            let result = AssertUnwindSafe(self.run_once()).catch_unwind().await;
            if result.is_ok() {
                return;
            }

            if started_at.elapsed() >= BACKOFF_RESET_AFTER {
                recent_panics = 0;
            }
            let delay = RESTART_BACKOFF.delay(recent_panics);
            recent_panics = recent_panics.saturating_add(1);

            // The panic's message is left out, because it may quote a payload. The panic hook logs its location.
            tracing::error!(
                task = self.name,
                ?delay,
                "task.crashed: this is a bug in hookgate; the task restarts after the delay"
            );
            metrics::counter!(TASK_RESTARTS, "task" => self.name).increment(1);
            tokio::time::sleep(delay).await;
        }
    }

    async fn run_once(&mut self) {
        (self.start)().await;
    }
}

#[cfg(test)]
mod tests;
