//! Collects prepared jobs into batches. The job that opens a batch leads it, and the others wait for its verdict.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use hookgate_base::locked;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use crate::handler::Batch;

/// A batch whose time is up stays open while jobs keep joining, at most this often for [`EXTENSION`]. The first of many
/// jobs that were claimed together would otherwise be a batch of its own.
const MAX_EXTENSIONS: usize = 10;
const EXTENSION: Duration = Duration::from_millis(1);

/// Retries, replays and large payloads need a query each, so their jobs join one by one. While such queries run, a batch
/// waits this long for its next job, and at most [`MAX_PAYLOAD_READ_WAIT`] in all.
const PAYLOAD_READ_WAIT: Duration = Duration::from_millis(100);
const MAX_PAYLOAD_READ_WAIT: Duration = Duration::from_secs(1);

/// A subscription, a tenant and a number of failures. So no batch mixes sources or tenants, or retries with first attempts.
type Group = (i32, Option<hookgate_store::tenant::TenantKey>, i32);

/// The open batches of one handler.
pub(crate) struct BatchCollector<M> {
    open: Mutex<HashMap<Group, Weak<OpenBatch<M>>>>,
}

/// A batch that has not started. Its leader owns it, so its members are dropped with the leader.
pub(super) struct OpenBatch<M> {
    group: Group,
    state: Mutex<State<M>>,
    /// Notified when the batch is full, or its deadline has come closer.
    changed: Notify,
}

struct State<M> {
    members: Vec<M>,
    bytes: usize,
    deadline: Instant,
    is_full: bool,
}

/// What decides on a job's batch.
#[derive(Clone, Copy)]
pub(super) struct Admission {
    pub(super) group: Group,
    pub(super) bytes: usize,
    /// When the job has waited long enough.
    pub(super) deadline: Instant,
    pub(super) runs_alone: bool,
}

impl<M> Default for BatchCollector<M> {
    fn default() -> Self {
        Self {
            open: Mutex::default(),
        }
    }
}

impl<M> std::fmt::Debug for BatchCollector<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gathering").finish_non_exhaustive()
    }
}

impl<M> BatchCollector<M> {
    /// Adds a member to the open batch of its group. If it has to begin a new one, returns that to lead.
    pub(super) fn join(
        &self,
        member: M,
        entry: Admission,
        limits: &Batch,
    ) -> Option<Arc<OpenBatch<M>>> {
        let Admission {
            group,
            bytes,
            deadline,
            runs_alone,
        } = entry;
        let is_full = runs_alone || limits.events == 1 || bytes >= limits.bytes;
        let mut open = locked(&self.open);
        if let Some(open_batch) = open
            .get(&group)
            .filter(|_| !is_full)
            .and_then(Weak::upgrade)
        {
            let mut state = locked(&open_batch.state);
            let fits = !state.is_full && state.bytes + bytes <= limits.bytes;
            state.is_full = !fits || state.members.len() + 1 >= limits.events;
            if state.is_full || deadline < state.deadline {
                open_batch.changed.notify_one();
            }

            if fits {
                state.members.push(member);
                state.bytes += bytes;
                state.deadline = state.deadline.min(deadline);
                return None;
            }
        }

        let state = Mutex::new(State {
            members: vec![member],
            bytes,
            deadline,
            is_full,
        });
        let open_batch = Arc::new(OpenBatch {
            group,
            state,
            changed: Notify::new(),
        });
        if !is_full {
            open.insert(group, Arc::downgrade(&open_batch));
        }
        Some(open_batch)
    }

    /// Takes the members of a batch, which none can join any more. Also says whether it was full.
    pub(super) fn close(&self, open_batch: &Arc<OpenBatch<M>>) -> (Vec<M>, bool) {
        let mut open = locked(&self.open);
        if open
            .get(&open_batch.group)
            .is_some_and(|it| it.ptr_eq(&Arc::downgrade(open_batch)))
        {
            open.remove(&open_batch.group);
        }

        let mut state = locked(&open_batch.state);
        (std::mem::take(&mut state.members), state.is_full)
    }
}

impl<M> OpenBatch<M> {
    /// Waits until the batch is full or its time is up. `claimed` counts the handler's jobs in this process,
    /// and `is_reading` says whether a job waits for a query about its payload.
    pub(super) async fn fill(&self, claimed: impl Fn() -> usize, is_reading: impl Fn() -> bool) {
        while let Some((_, deadline)) = self.unless_full() {
            if timeout_at(deadline, self.changed.notified()).await.is_err() {
                break;
            }
        }
        self.wait_for_reads(&claimed, is_reading).await;
        let mut before = 0;
        for _ in 0..MAX_EXTENSIONS {
            match self.unless_full() {
                Some((members, _)) if members > before && members < claimed() => before = members,
                _ => return,
            }

            let _elapsed = timeout(EXTENSION, self.changed.notified()).await;
        }
    }

    async fn wait_for_reads(&self, claimed: impl Fn() -> usize, is_reading: impl Fn() -> bool) {
        let began = Instant::now();
        let mut before = 0;
        let mut joined_at = began;
        while let Some((members, _)) = self
            .unless_full()
            .filter(|(members, _)| *members < claimed() && is_reading())
        {
            if members > before {
                (before, joined_at) = (members, Instant::now());
            }
            if joined_at.elapsed() >= PAYLOAD_READ_WAIT || began.elapsed() >= MAX_PAYLOAD_READ_WAIT
            {
                return;
            }

            let _elapsed = timeout(EXTENSION, self.changed.notified()).await;
        }
    }

    /// Something of each member so far.
    pub(super) fn map_members<T>(&self, of: impl Fn(&M) -> T) -> Vec<T> {
        locked(&self.state).members.iter().map(of).collect()
    }

    /// The number of members and the deadline, if there is room for more.
    fn unless_full(&self) -> Option<(usize, Instant)> {
        let state = locked(&self.state);
        (!state.is_full).then(|| (state.members.len(), state.deadline))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_respects_event_and_byte_limits_and_has_one_subscription() {
        let (gathering, limits) = (BatchCollector::default(), Batch::new().events(3).bytes(100));
        let jobs = [
            (1, 10),
            (2, 10),
            (1, 500),
            (1, 0),
            (1, 10),
            (1, 10),
            (1, 60),
            (1, 60),
            (1, 40),
        ];
        let led = jobs
            .into_iter()
            .enumerate()
            .filter_map(|(n, (subscription, bytes))| {
                gathering.join(
                    n,
                    Admission {
                        group: (subscription, None, 0),
                        bytes,
                        deadline: Instant::now(),
                        runs_alone: n == 3,
                    },
                    &limits,
                )
            });
        let led: Vec<_> = led.collect();
        let batches: Vec<Vec<usize>> = led
            .iter()
            .map(|open_batch| gathering.close(open_batch).0)
            .collect();
        assert_eq!(
            batches,
            [
                vec![0, 4, 5],
                vec![1],
                vec![2],
                vec![3],
                vec![6],
                vec![7, 8]
            ]
        );
        assert!(locked(&gathering.open).is_empty());
    }

    /// The size of an overdue batch for 50 claimed jobs, which join this many milliseconds apart.
    async fn size(apart: u64, is_reading: bool) -> usize {
        let (gathering, limits) = (BatchCollector::default(), Batch::new().events(25));
        let entry = Admission {
            group: (1, None, 1),
            bytes: 1,
            deadline: Instant::now(),
            runs_alone: false,
        };
        let open_batch = gathering.join(0, entry, &limits).unwrap();
        let joining = async {
            for n in 1..50 {
                tokio::time::sleep(Duration::from_millis(apart)).await;
                gathering.join(n, entry, &limits);
            }
        };
        tokio::select! {
            () = open_batch.fill(|| 50, || is_reading) => {}
            () = joining => {}
        }
        gathering.close(&open_batch).0.len()
    }

    #[tokio::test(start_paused = true)]
    async fn an_overdue_batch_waits_for_jobs_whose_payloads_are_being_read_but_not_for_long() {
        assert_eq!([size(10, true).await, size(10, false).await], [25, 1]);
        assert_eq!([size(90, true).await, size(200, true).await], [12, 1]);
    }
}
