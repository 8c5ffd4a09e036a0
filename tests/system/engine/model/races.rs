//! Races two transactions in a fixed order. The test holds the first transaction open, either directly or by blocking
//! it with a lock. The second transaction runs until it finishes or waits for a lock. Then the first continues.
//!
//! Each public method executes the `Operation` of the same name. It returns `false` if the race is not possible in the
//! current state. The strings passed to `hit` are labels for the coverage report.

use std::time::Duration;

use super::operation::{End, Operation, Sending, Subscribers};
use super::reference::{self, EventState, Handler, Held, Key, State, Violation, When, Work};
use super::world::{Beside, Doing, Message, Observed, World, text};
use hookgate_operations::lanes::LaneAction;
use hookgate_receive::arrival::Arrival;
use hookgate_receive::response::Status;
use hookgate_store::registry::RoutingTable;
use hookgate_store::sql::record::{self, NewRows};
use sqlx::PgConnection;

/// Blocks any transaction that records the attempt of a running job, by inserting conflicting rows without committing
/// them. The races need the blocked transaction to hold the lock on its lane or job already. Locking the whole table
/// `attempts` would not achieve that, because the transaction would block before it takes its own lock.
const STOP_AT_ATTEMPTS: &str = "begin;
    insert into hookgate.attempts (retention, delivery, event, subscription, run, attempt, outcome, started_at, ended_at)
    select retention, delivery, event, subscription, run, attempt, 'ok', now(), now() from hookgate.jobs where state = 'running'";
/// Blocks any transaction that requeues a dead job, by inserting conflicting rows without committing them.
const STOP_AT_JOBS: &str = "begin;
    insert into hookgate.jobs (delivery, event, subscription, run, retention, class)
    select delivery, event, subscription, run, retention, 0 from hookgate.dead";
/// Blocks an operator's transaction at its write to the audit log, after it has locked and changed the lane.
const STOP_AT_AUDIT: &str = "begin; lock table hookgate.audit in share mode";
const GO_ON: &str = "rollback";

/// How the second operation of a race behaved while the first operation was blocked.
enum Overlap {
    /// There was no race: the first operation never blocked, or the second was not possible.
    Alone,
    WithoutWaiting,
    /// The second operation had to wait for the first operation's lock.
    After,
}

impl World<'_> {
    /// Polls until the operation finishes (returns `true`), or until at least `waiting` transactions are blocked on
    /// locks.
    async fn until_it_waits(&mut self, doing: &Doing, waiting: i64) -> Result<bool, Violation> {
        loop {
            // Polling without a pause would take processor time from the transactions.
            tokio::time::sleep(Duration::from_micros(200)).await;
            if self.is_done(doing) {
                return Ok(true);
            }
            if self.fixture.waiting().await? >= waiting {
                return Ok(self.is_done(doing));
            }
        }
    }

    /// Runs `beside` while the operation `stopped` is blocked and holds the lock on `held`. Then lets both finish.
    async fn run_beside(
        &mut self,
        stopped: Doing,
        held: Held,
        beside: &Operation,
    ) -> Result<Overlap, Violation> {
        let is_done = self.until_it_waits(&stopped, 1).await?;
        let (mut going_on, mut ran) = (vec![stopped], Overlap::Alone);
        if !is_done && let Some(other) = self.start(beside).await? {
            if self.until_it_waits(&other, 2).await? {
                let observed = self.finish(other).await?;
                // Check the result of `beside` first. That result may refer to a running task by its index in the
                // process's `slots`. Checking `stopped` may remove a task from that list, which would shift the index.
                self.judge(
                    observed,
                    &Beside {
                        locked: [held].into(),
                        others: false,
                    },
                )
                .await?;
                ran = Overlap::WithoutWaiting;
            } else {
                going_on.push(other);
                ran = Overlap::After;
            }
        }
        self.fixture.hold(GO_ON).await?;
        for doing in going_on {
            let observed = self.finish(doing).await?;
            self.judge(observed, &Beside::default()).await?;
        }
        Ok(ran)
    }

    /// Runs `beside` while the transaction that records the requests `held` is open. That transaction is called T1,
    /// because it is the first of an event's three transactions.
    pub(super) async fn beside_t1(
        &mut self,
        held: &[Sending],
        beside: &Operation,
    ) -> Result<bool, Violation> {
        let prepared = self.prepare(held)?;
        let (messages, arrivals): (Vec<Message>, Vec<Arrival>) = prepared.into_iter().unzip();
        self.fixture.hold("begin").await?;
        write(&mut self.fixture.holder, &self.fixture.table, &arrivals).await?;
        let keys = messages
            .iter()
            .map(|message| &self.reference.events[message.event]);
        let ordered = keys.filter(|event| Handler::Ordered.takes(event.subscribers));
        let locked = ordered.map(|event| Held::Lane(event.key)).collect();
        let other = match self.start(beside).await? {
            Some(doing) => {
                let done = self.until_it_waits(&doing, 1).await?;
                Some((doing, done))
            }
            None => None,
        };

        // Update the model in commit order. If `beside` finished without waiting (`true`), it came first.
        match other {
            Some((doing, true)) => {
                let observed = self.finish(doing).await?;
                self.judge(
                    observed,
                    &Beside {
                        locked,
                        others: false,
                    },
                )
                .await?;
                self.fixture.hold("commit").await?;
                self.judge_new(&messages).await?;
                self.reference
                    .ledger
                    .hit("beside a recording, without waiting");
            }
            Some((doing, false)) => {
                self.fixture.hold("commit").await?;
                let observed = self.finish(doing).await?;
                self.judge_new(&messages).await?;
                self.judge(observed, &Beside::default()).await?;
                self.reference.ledger.hit(match beside {
                    Operation::Receive(_) => "a recording waited for a recording",
                    Operation::Store(..) => "a result waited for a recording",
                    _ => "a replay waited for a recording",
                });
            }
            None => {
                self.fixture.hold("commit").await?;
                self.judge_new(&messages).await?;
            }
        }
        // Notify the workers of the new jobs, as the real gateway does after a commit.
        self.fixture.wakes[0].notify();
        Ok(true)
    }

    pub(super) async fn beside_store(
        &mut self,
        slot: usize,
        end: End,
        beside: &Operation,
    ) -> Result<bool, Violation> {
        let Some((process, at)) = self.find(slot) else {
            return Ok(false);
        };
        // Two `Store` operations would block at the same point and resume in an unpredictable order. So replace the
        // second with `Rescue`.
        let beside = if matches!(beside, Operation::Store(..)) {
            &Operation::Rescue
        } else {
            beside
        };
        let work = self.processes[process].slots[at].work.clone();
        if *beside == Operation::Rescue {
            let lapsed = self.lapsed.clone();
            let others = self.reference.held_by(|token| {
                lapsed.contains(&token.worker) || token.worker == work.token.worker
            });
            if others.iter().any(|(held, _)| *held != work.held) {
                return Ok(false);
            }
            self.silence(work.token.worker).await?;
        }
        self.fixture.hold(STOP_AT_ATTEMPTS).await?;
        let Some(storing) = self.start(&Operation::Store(slot, end)).await? else {
            return Ok(false);
        };
        let hit = match (self.run_beside(storing, work.held, beside).await?, beside) {
            (Overlap::Alone, _) => return Ok(true),
            (Overlap::WithoutWaiting, _) => "beside a result, without waiting",
            (_, Operation::Receive(_)) => "a recording or a redelivery waited for a result",
            (_, Operation::Lane(..)) => "an operator waited for a result",
            _ => "a replay waited for a result",
        };
        self.reference.ledger.hit(hit);
        Ok(true)
    }

    /// Starts crash recovery for the worker that owns `work`, and blocks the recovery at the point of recording the
    /// attempt. Returns `None` if the claim is already lost, or if recovery would also affect another worker.
    async fn stop_a_rescue(&mut self, work: &Work) -> Result<Option<Doing>, Violation> {
        let lapsed = self.lapsed.clone();
        let others = self
            .reference
            .held_by(|token| token.worker != work.token.worker && lapsed.contains(&token.worker));
        if !others.is_empty() || !self.reference.holds(work) {
            return Ok(None);
        }
        self.silence(work.token.worker).await?;
        self.fixture.hold(STOP_AT_ATTEMPTS).await?;
        self.start(&Operation::Rescue).await
    }

    pub(super) async fn beside_rescue(&mut self, slot: usize, end: End) -> Result<bool, Violation> {
        let Some((process, at)) = self.find(slot) else {
            return Ok(false);
        };
        let work = self.processes[process].slots[at].work.clone();
        let attempt = self
            .reference
            .jobs
            .get(&work.job)
            .map_or(0, |job| job.attempt);
        let Some(rescue) = self.stop_a_rescue(&work).await? else {
            return Ok(false);
        };
        self.until_it_waits(&rescue, 1).await?;
        let Some(storing) = self.start(&Operation::Store(slot, end)).await? else {
            return Ok(false);
        };
        self.until_it_waits(&storing, 2).await?;
        self.fixture.hold(GO_ON).await?;
        let rescued = self.finish(rescue).await?;
        let stored = self.finish(storing).await?;

        // The attempt's outcome shows which transaction won, because crash recovery records it as lost.
        let subscription = self.fixture.names.subscription(work.job.handler);
        let outcome: Option<String> = sqlx::query_scalar(
            "select outcome from hookgate.attempts
              where delivery = $1 and subscription = $2 and run = $3 and attempt = $4",
        )
        .bind(self.reference.events[work.job.event].delivery)
        .bind(subscription)
        .bind(work.job.run)
        .bind(attempt)
        .fetch_optional(&mut self.fixture.observer)
        .await
        .map_err(text)?;
        if outcome.as_deref() == Some("lost") {
            self.judge(rescued, &Beside::default()).await?;
            self.judge(stored, &Beside::default()).await?;
            self.reference
                .ledger
                .hit("a result waited for a rescue, and was fenced");
        } else {
            self.judge(stored, &Beside::default()).await?;
            self.judge(rescued, &Beside::default()).await?;
            self.reference
                .ledger
                .hit("a result was sooner than a rescue");
        }
        Ok(true)
    }

    pub(super) async fn beside_act(
        &mut self,
        key: Key,
        act: LaneAction,
        beside: &Operation,
    ) -> Result<bool, Violation> {
        if !self.reference.lanes.contains_key(&key) {
            return Ok(false);
        }
        let held = Held::Lane(key);
        if *beside == Operation::Rescue
            && let Some((_, token)) = self
                .reference
                .held_by(|_| true)
                .into_iter()
                .find(|(other, _)| *other == held)
        {
            self.silence(token.worker).await?;
        }
        self.fixture.hold(STOP_AT_AUDIT).await?;
        let acting = self
            .start(&Operation::Lane(key, act))
            .await?
            .ok_or("no lane to act on")?;
        let hit = match (self.run_beside(acting, held, beside).await?, beside) {
            (Overlap::Alone, _) => return Ok(true),
            (Overlap::WithoutWaiting, _) => "beside an operator, without waiting",
            (_, Operation::Receive(_)) => "a recording waited for an operator",
            _ => "a result waited for an operator",
        };
        self.reference.ledger.hit(hit);
        Ok(true)
    }

    pub(super) async fn act_beside_rescue(
        &mut self,
        slot: usize,
        act: LaneAction,
    ) -> Result<bool, Violation> {
        let Some((process, at)) = self.find(slot) else {
            return Ok(false);
        };
        let work = self.processes[process].slots[at].work.clone();
        let Held::Lane(key) = work.held else {
            return Ok(false);
        };
        let Some(rescue) = self.stop_a_rescue(&work).await? else {
            return Ok(false);
        };
        if let Overlap::After = self
            .run_beside(rescue, work.held, &Operation::Lane(key, act))
            .await?
        {
            self.reference.ledger.hit("an operator waited for a rescue");
        }
        Ok(true)
    }

    pub(super) async fn beside_redrive(&mut self, slot: usize) -> Result<bool, Violation> {
        let Some((process, at)) = self.find(slot) else {
            return Ok(false);
        };
        let held = self.processes[process].slots[at].work.held;
        let dead = self
            .reference
            .dead
            .iter()
            .find(|(_, dead)| dead.lane.map(Held::Lane) == Some(held));
        let Some(event) = dead.map(|(id, _)| self.nth_recorded(id.event)) else {
            return Ok(false);
        };
        self.fixture.hold(STOP_AT_JOBS).await?;
        let replay = self
            .start(&Operation::Replay {
                event,
                force: false,
            })
            .await?
            .ok_or("nothing to replay")?;
        self.until_it_waits(&replay, 1).await?;
        let storing = self
            .start(&Operation::Store(slot, End::Ok))
            .await?
            .ok_or("nothing to store")?;
        self.until_it_waits(&storing, 2).await?;
        self.fixture.hold(GO_ON).await?;
        let (replayed, stored) = (self.finish(replay).await?, self.finish(storing).await?);
        self.judge(replayed, &Beside::default()).await?;
        self.judge(stored, &Beside::default()).await?;
        self.reference.ledger.hit("a result waited for a redrive");
        Ok(true)
    }

    /// The event's index among the recorded events, which is how `Operation::Replay` selects an event.
    fn nth_recorded(&self, event: usize) -> usize {
        let before = self.reference.events.iter().take(event);
        before
            .filter(|event| event.state == EventState::Recorded)
            .count()
    }

    /// Checks that recording locks lanes in a consistent order. While lane `m` is locked, one transaction records
    /// events for `x, m, y` and another for `y, m, x`. If they locked the lanes in those orders, they would deadlock.
    pub(super) async fn cross(&mut self, [x, m, y]: [u8; 3]) -> Result<(), Violation> {
        let new = |key: u8| Sending::New {
            key,
            subscribers: Subscribers::Ordered,
        };
        let held = self.prepare(&[new(m)])?;
        let there = self.prepare(&[new(x), new(m), new(y)])?;
        let back = self.prepare(&[new(y), new(m), new(x)])?;
        let (held, first): (Vec<Message>, Vec<Arrival>) = held.into_iter().unzip();
        let (there, second): (Vec<Message>, Vec<Arrival>) = there.into_iter().unzip();
        let (back, third): (Vec<Message>, Vec<Arrival>) = back.into_iter().unzip();
        self.fixture.hold("begin").await?;
        write(&mut self.fixture.holder, &self.fixture.table, &first).await?;
        let mut tasks = Vec::new();
        for arrivals in [second, third] {
            let (table, mut conn) = (
                self.fixture.table.clone(),
                self.fixture.crossing.pop().ok_or("no connection is left")?,
            );
            tasks.push(tokio::spawn(async move {
                write(&mut conn, &table, &arrivals).await.map(|()| conn)
            }));
            // Wait until the transaction that was just spawned blocks or finishes. It has then taken its locks before
            // the loop starts the next transaction.
            while self.fixture.waiting().await? < tasks.len() as i64
                && !tasks.iter().any(|task| task.is_finished())
            {}
        }
        self.fixture.hold("commit").await?;
        for task in tasks {
            self.fixture.crossing.push(task.await.map_err(text)??);
        }

        // The sequence numbers in lane `m` show which of the two transactions committed first.
        let rows = self.rows().await?;
        let seq = |messages: &[Message]| {
            let job = rows
                .jobs
                .iter()
                .find(|(id, _)| id.event == messages[1].event);
            job.and_then(|(_, job)| job.seq)
        };
        let order = if seq(&there) < seq(&back) {
            [held, there, back]
        } else {
            [held, back, there]
        };
        for messages in order {
            self.judge_new(&messages).await?;
        }
        self.reference.ledger.hit("two T1s in opposite order");
        self.fixture.wakes[0].notify();
        Ok(())
    }

    pub(super) async fn two_copies(&mut self, event: usize) -> Result<bool, Violation> {
        let Some(event) = self.recorded(event) else {
            return Ok(false);
        };
        let both = Operation::Receive(vec![Sending::Again(event), Sending::Again(event)]);
        let Some(doing) = self.start(&both).await? else {
            return Ok(false);
        };
        let observed = self.finish(doing).await?;
        self.judge(observed, &Beside::default()).await?;
        self.reference.ledger.hit("two redeliveries at once");
        Ok(true)
    }

    pub(super) async fn copy_and_replay(&mut self, event: usize) -> Result<bool, Violation> {
        let Some(event) = self.recorded(event) else {
            return Ok(false);
        };
        let nth = self.nth_recorded(event);
        let copy = self
            .start(&Operation::Receive(vec![Sending::Again(event)]))
            .await?;
        let replay = self
            .start(&Operation::Replay {
                event: nth,
                force: false,
            })
            .await?;
        let (Some(copy), Some(replay)) = (copy, replay) else {
            return Ok(false);
        };
        let (copied, replayed) = (self.finish(copy).await?, self.finish(replay).await?);
        let requeued = matches!(&copied, Observed::Received(answers)
            if answers.iter().any(|(_, answer)| answer.as_ref().is_ok_and(|r| r.status == Status::Requeued)));
        let Observed::Replayed { event, plan, done } = replayed else {
            return Ok(false);
        };
        let planned = plan
            .iter()
            .filter(|(_, act)| *act == reference::Act::Redrive)
            .count();
        // Find out from the failure count whether the replay or the duplicate ran first. Whichever runs first cuts
        // short the job's retry delay. If that is the replay, it also lowers the job's failure count by one.
        let failures: i64 = sqlx::query_scalar(
            "select coalesce(sum(failures), 0)::bigint from hookgate.jobs where delivery = $1",
        )
        .bind(self.reference.events[event].delivery)
        .fetch_one(&mut self.fixture.observer)
        .await
        .map_err(text)?;
        let jobs: Vec<_> = self
            .reference
            .jobs
            .iter()
            .filter(|(id, _)| id.event == event)
            .map(|(_, job)| job)
            .collect();
        let tells = jobs
            .iter()
            .any(|job| job.state == State::Waiting && job.due == When::Later && job.failures > 0);
        let known: i64 = jobs.iter().map(|job| i64::from(job.failures)).sum();
        let copy_came_first = if tells {
            failures == known
        } else {
            requeued || planned == 0
        };
        if copy_came_first {
            self.judge(copied, &Beside::default()).await?;
            // The replay may have read the jobs before or after the duplicate committed.
            let plan = if done.redriven.len() == planned {
                plan
            } else {
                self.reference.plan(event, false)
            };
            self.judge(Observed::Replayed { event, plan, done }, &Beside::default())
                .await?;
        } else {
            self.judge(Observed::Replayed { event, plan, done }, &Beside::default())
                .await?;
            self.judge(copied, &Beside::default()).await?;
        }
        self.reference
            .ledger
            .hit("a redelivery and a replay at once");
        Ok(true)
    }

    pub(super) async fn two_polls(&mut self) -> Result<bool, Violation> {
        let (one, two) = (
            self.start(&Operation::Poll(0)).await?,
            self.start(&Operation::Poll(1)).await?,
        );
        let both = one.is_some() && two.is_some();
        let mut observed = Vec::new();
        for doing in [one, two].into_iter().flatten() {
            observed.push(self.finish(doing).await?);
        }
        for observed in observed {
            self.judge(
                observed,
                &Beside {
                    others: true,
                    ..Beside::default()
                },
            )
            .await?;
        }
        // Each worker may have skipped jobs that the other had locked. Mark both as woken, so that they search again.
        self.heard = [true; 2];
        if both {
            self.reference.ledger.hit("two polls at once");
        }
        Ok(both)
    }
}

/// Stores these events and their jobs, using the transaction that is open on `conn`.
async fn write(
    conn: &mut PgConnection,
    table: &RoutingTable,
    arrivals: &[Arrival],
) -> Result<(), Violation> {
    let source = table.source("s").ok_or("the source is gone")?;
    let mut batch = NewRows::default();
    for arrival in arrivals {
        arrival.push_into(&mut batch, source, table);
    }
    let written = record::record(&mut *conn, table.generation, &batch, None)
        .await
        .map_err(|error| format!("recording: {error}"))?;
    match written.new.len() == arrivals.len() {
        true => Ok(()),
        false => Err(format!(
            "recording found {} of {} new",
            written.new.len(),
            arrivals.len()
        )),
    }
}
