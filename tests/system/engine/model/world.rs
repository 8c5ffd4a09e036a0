//! Runs the production code and the reference side by side. The production code carries out each operation, the
//! reference checks the result, and then all rows are compared.
//!
//! An operation that can take part in a race has three phases. `start` returns a `Doing`, `finish` waits for it and
//! returns an `Observed`, and `judge` checks that against the reference. `races.rs` interleaves these phases.

mod judged;
mod operated;
mod started;
mod workers;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::fixture::ModelFixture;
use super::operation::{End, Operation, Sending, Subscribers};
use super::process::{Command, LEASE, PLACES, Polled, Process, Slot, Started};
use super::reference::{
    self, Act, Event, EventState, Handler, Held, JobId, Key, Policy, Reference, State, Violation,
    Went, Work,
};
use super::rows::{self, Rows};
use hookgate_deliver::introduce;
use hookgate_operations::lanes::{self, LaneError};
use hookgate_operations::replay::ReplayError;
use hookgate_operations::replay::api::Replayed;
use hookgate_receive::record::recorder::{NotDurable, Recorded};
use hookgate_store::sql as store;

/// The timeout for one operation. It is long enough for a very slow machine.
const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Limits the loop that runs the remaining jobs at the end of a test case. Exceeding the limit indicates a bug.
const MAX_ROUNDS: usize = 200;

pub(super) struct World<'s> {
    pub(super) fixture: &'s mut ModelFixture,
    pub(super) processes: [Process; 2],
    pub(super) reference: Reference,
    /// The workers whose lease has expired because they sent no heartbeats.
    pub(super) lapsed: BTreeSet<Uuid>,
    /// Whether each process has been woken since its last search for work.
    pub(super) heard: [bool; 2],
    /// For each process, whether the last operation should have notified it of new jobs.
    owed: [bool; 2],
    /// Whether workers also search for work without being woken.
    polls: bool,
    /// Whether the test is running its remaining jobs to completion. In this phase, the database is compared with the
    /// model only at the end.
    ending: bool,
}

/// A request that was sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Message {
    pub(super) event: usize,
    pub(super) delivery: Uuid,
    kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Fresh,
    Copy,
    Conflict,
}

/// An operation in progress, whose result the test collects later.
pub(super) enum Doing {
    Receive(Vec<(Message, JoinHandle<Result<Recorded, NotDurable>>)>),
    Poll(usize, JoinHandle<sqlx::Result<Polled>>),
    Store {
        process: usize,
        slot: usize,
        end: End,
    },
    Rescue(JoinHandle<sqlx::Result<usize>>),
    Replay {
        event: usize,
        plan: Vec<(Handler, Act)>,
        task: JoinHandle<Result<Replayed, ReplayError>>,
    },
    Lane {
        key: Key,
        act: lanes::LaneAction,
        task: JoinHandle<Result<i64, LaneError>>,
    },
}

/// The result of a finished operation.
pub(super) enum Observed {
    Received(Vec<(Message, Result<Recorded, NotDurable>)>),
    Polled {
        process: usize,
        /// The free slots of each handler before the poll, in the order of `Handler::ALL`.
        places: [usize; 2],
        found: Vec<(Slot, Started)>,
        /// Whether the worker found nothing and would now sleep.
        rests: bool,
    },
    Stored {
        process: usize,
        slot: usize,
        end: End,
        next: Option<Started>,
    },
    Rescued,
    Replayed {
        event: usize,
        plan: Vec<(Handler, Act)>,
        done: Replayed,
    },
    Lane {
        key: Key,
        act: lanes::LaneAction,
        /// The number of jobs that the action cancelled.
        left: Result<i64, LaneError>,
    },
}

/// Other transactions that ran at the same time as an operation.
#[derive(Debug, Default)]
pub(super) struct Beside {
    /// The lanes and jobs that another transaction kept locked throughout the operation.
    pub(super) locked: BTreeSet<Held>,
    /// Whether another worker was claiming concurrently, so that this worker may have skipped some jobs.
    pub(super) others: bool,
}

impl<'s> World<'s> {
    pub(super) async fn begin(
        fixture: &'s mut ModelFixture,
        polls: bool,
        policy: Policy,
    ) -> Result<Self, Violation> {
        fixture.clear().await?;
        fixture.declare(policy).await.map_err(text)?;
        for wake in &fixture.wakes {
            while wake.notified().now_or_never().is_some() {}
        }
        let processes = [0, 1].map(|n: usize| fixture.process(n));
        for process in &processes {
            introduce(&process.worker, &fixture.pool)
                .await
                .map_err(|error| error.to_string())?;
        }
        let (reference, lapsed) = (Reference::new(policy), BTreeSet::new());
        Ok(Self {
            fixture,
            processes,
            reference,
            lapsed,
            heard: [true; 2],
            owed: [false; 2],
            polls,
            ending: false,
        })
    }

    /// Executes one operation, then checks that the right workers were notified and that the database matches the
    /// model. Returns `false` if the operation was not possible in the current state.
    pub(super) async fn step(&mut self, operation: &Operation) -> Result<bool, Violation> {
        let step = async {
            let happened = self.carry_out(operation).await?;
            if happened {
                self.hear()?;
                if !self.ending {
                    self.rows().await?.compare(&self.reference)?;
                }
            }
            Ok(happened)
        };
        tokio::time::timeout(TIME_LIMIT, step)
            .await
            .map_err(|_| "it hangs".to_owned())?
    }

    pub(super) async fn rows(&mut self) -> Result<Rows, Violation> {
        Rows::read(&mut self.fixture.observer, &self.fixture.names).await
    }

    /// Records which processes were notified of new jobs. Fails if an expected notification is missing.
    fn hear(&mut self) -> Result<(), Violation> {
        let notified =
            [0, 1].map(|n: usize| self.fixture.wakes[n].notified().now_or_never().is_some());
        for n in [0, 1] {
            if std::mem::take(&mut self.owed[n]) && !notified[n] {
                return Err(format!(
                    "wake-up: work was committed, and process {n} was not told"
                ));
            }
            // Assume that waking process 0 also wakes process 1. Production uses LISTEN for this, which is not tested
            // here.
            self.heard[n] |= notified[n] || notified[0];
        }
        Ok(())
    }

    async fn carry_out(&mut self, operation: &Operation) -> Result<bool, Violation> {
        match operation {
            Operation::Receive(_)
            | Operation::Poll(_)
            | Operation::Store(..)
            | Operation::Rescue
            | Operation::Replay { .. }
            | Operation::Lane(..) => {
                let Some(doing) = self.start(operation).await? else {
                    return Ok(false);
                };
                let observed = self.finish(doing).await?;
                self.judge(observed, &Beside::default()).await?;
            }
            Operation::ReceiveReadOnly(sending) => return self.receive_read_only(*sending).await,
            Operation::PollInVain { process, later } => {
                return self.poll_in_vain(*process, *later).await;
            }
            Operation::Write(slot) => return self.write(*slot).await,
            Operation::Silence(process) => self.silence(self.processes[*process].id()).await?,
            Operation::Beat(process) => self.beat(*process).await?,
            Operation::Crash(process) => self.crash(*process).await?,
            Operation::LoseTask(slot) => return self.lose_task(*slot).await,
            Operation::Stop(process) => self.stop(*process).await?,
            Operation::PassTime => self.pass_time().await?,
            Operation::Purge => {
                // A purge skips locked lanes. A refused action returns before its rollback frees the lane, so wait.
                sqlx::query("select from hookgate.lanes where state = 'idle' for update")
                    .execute(&mut self.fixture.observer)
                    .await
                    .map_err(text)?;
                store::queue::lanes::purge_idle(
                    &mut self.fixture.observer,
                    0..1 << 20,
                    (Duration::ZERO, Duration::ZERO),
                    100,
                )
                .await
                .map_err(text)?;
                self.reference.purge();
            }
            Operation::BesideT1 { held, beside } => return self.beside_t1(held, beside).await,
            Operation::BesideStore { slot, end, beside } => {
                return self.beside_store(*slot, *end, beside).await;
            }
            Operation::BesideRescue { slot, end } => return self.beside_rescue(*slot, *end).await,
            Operation::BesideRedrive(slot) => return self.beside_redrive(*slot).await,
            Operation::Decide { job, approves } => return self.decide(*job, *approves).await,
            Operation::PauseHandler(pauses) => return self.pause_handler(*pauses).await,
            Operation::BesideAct { key, act, beside } => {
                return self.beside_act(*key, *act, beside).await;
            }
            Operation::ActBesideRescue(slot, act) => {
                return self.act_beside_rescue(*slot, *act).await;
            }
            Operation::Cross(keys) => self.cross(*keys).await?,
            Operation::TwoCopies(event) => return self.two_copies(*event).await,
            Operation::CopyAndReplay(event) => return self.copy_and_replay(*event).await,
            Operation::TwoPolls => return self.two_polls().await,
        }
        Ok(true)
    }

    /// Ends the test case by running all remaining jobs.
    pub(super) async fn end(&mut self) -> Result<(), Violation> {
        (self.polls, self.ending) = (false, true);
        // First run jobs without polling, to check that notifications alone lead the workers to all claimable jobs.
        let mut rounds = 0;
        while self.heard != [false; 2] || self.find(0).is_some() {
            rounds += 1;
            if rounds > MAX_ROUNDS {
                return Err("wake-up: polls lead to polls, and to nothing else".to_owned());
            }
            self.work_off().await?;
        }
        for handler in Handler::ALL {
            let left = self.reference.claimable(handler);
            if !left.is_empty() {
                return Err(format!("wake-up: nobody was told of {left:?}"));
            }
        }
        self.reference
            .ledger
            .hit("all that was ready was found by whoever was told");

        // Then finish the jobs that need crash recovery, more time or an operator.
        let mut rounds = 0;
        while !self.reference.jobs.is_empty() {
            rounds += 1;
            if rounds > MAX_ROUNDS {
                return Err(format!(
                    "nothing lost: {:?} never end",
                    self.reference.jobs.keys()
                ));
            }
            for operation in [
                Operation::Beat(0),
                Operation::Beat(1),
                Operation::Rescue,
                Operation::PassTime,
            ] {
                self.step(&operation).await?;
            }
            self.resume_all().await?;
            self.work_off().await?;
        }
        self.rows().await?.compare(&self.reference)?;
        self.leave().await
    }

    /// Aborts the running jobs, and checks that no job was lost or completed twice.
    pub(super) async fn leave(&mut self) -> Result<(), Violation> {
        for slot in self
            .processes
            .iter_mut()
            .flat_map(|process| std::mem::take(&mut process.slots))
        {
            slot.task.abort();
            let _ = slot.task.await;
        }
        self.pause_handler(false).await?;
        rows::compare_what_was_done(
            &mut self.fixture.observer,
            &self.fixture.names,
            &self.reference,
        )
        .await?;
        self.nothing_lost()
    }

    /// Lets both workers poll, and then completes every running job successfully.
    async fn work_off(&mut self) -> Result<(), Violation> {
        for process in [0, 1] {
            self.step(&Operation::Poll(process)).await?;
        }
        while self.find(0).is_some() {
            self.step(&Operation::Store(0, End::Ok)).await?;
        }
        Ok(())
    }

    /// Checks that each job of an acknowledged event succeeded exactly once, is dead, or is still unfinished.
    fn nothing_lost(&mut self) -> Result<(), Violation> {
        for (n, event) in self.reference.events.iter().enumerate() {
            for handler in event
                .handlers()
                .filter(|_| event.state == EventState::Recorded)
            {
                let id = JobId {
                    event: n,
                    handler,
                    run: 0,
                };
                let ok = self
                    .reference
                    .attempts
                    .iter()
                    .filter(|((of, _), attempt)| *of == id && attempt.outcome == "ok");
                let left = [
                    self.reference.dead.contains_key(&id),
                    self.reference.jobs.contains_key(&id),
                ];
                match (ok.count(), left) {
                    (1, [false, false]) | (0, [true, false] | [false, true]) => {}
                    (done, [dead, queued]) => {
                        return Err(format!(
                            "{id:?} was done {done} times; dead: {dead}, queued: {queued}"
                        ));
                    }
                }
            }
        }
        Ok(())
    }
}

pub(super) fn text(error: impl std::fmt::Display) -> Violation {
    error.to_string()
}
