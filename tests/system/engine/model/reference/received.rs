//! Models how new events, duplicate requests and replays change jobs and lanes.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::operated::CANCELLED;
use super::{
    Act, Dead, EventState, Handler, Job, JobId, Key, Lane, LaneState, Reference, State, Violation,
    When,
};

impl Reference {
    /// Adds these events and their jobs to the model, in order. `seq` looks up the sequence number that the database
    /// gave a job.
    pub(crate) fn record(
        &mut self,
        events: &[(usize, Uuid)],
        seq: impl Fn(JobId) -> Option<Option<i64>>,
    ) -> Result<(), Violation> {
        let mut touched = BTreeSet::new();
        for (event, delivery) in events {
            self.events[*event].state = EventState::Recorded;
            self.events[*event].delivery = *delivery;
            for handler in self.events[*event].handlers() {
                let id = JobId {
                    event: *event,
                    handler,
                    run: 0,
                };
                let given = seq(id).ok_or_else(|| {
                    format!("nothing lost: {id:?} was acknowledged and is not there")
                })?;
                let lane = handler.has_lanes().then_some(self.events[*event].key);
                if let Some(key) = lane {
                    let before = self.highest.get(&key).copied();
                    if given <= before {
                        return Err(format!(
                            "seq = commit order: {id:?} has {given:?} after {before:?}"
                        ));
                    }
                    self.highest.extend(given.map(|given| (key, given)));
                    touched.insert(key);
                }
                self.jobs.insert(id, Job::new(0, lane, given));
                self.hit("received → ready");
            }
        }

        for key in touched {
            let fresh = !self.lanes.contains_key(&key);
            let lane = self.lanes.entry(key).or_insert_with(Lane::idle);
            if lane.state == LaneState::Idle || lane.snoozed > 0 {
                lane.due = When::Now;
            }
            let was = lane.state;
            lane.wake();
            self.hit(match (fresh, was) {
                (true, _) => "lane made",
                (false, LaneState::Idle) => "lane idle → ready, by a recording",
                (false, LaneState::Ready) => "lane ready, and a recording",
                (false, LaneState::Claimed) => "lane claimed, and a recording",
                (false, LaneState::Halted) => "lane halted, and a recording",
                (false, LaneState::Paused) => "lane paused, and a recording",
            });
        }
        Ok(())
    }

    /// Applies a redelivery: requeues dead jobs, unless an operator cancelled them, and makes waiting jobs due now.
    /// Returns whether any dead job was requeued, and whether any waiting job was made due.
    pub(crate) fn copy(&mut self, event: usize) -> (bool, bool) {
        self.lock(event, &[]);
        let may_run =
            |_, dead: &Dead| ![CANCELLED, "poison", "transaction_escaped"].contains(&dead.reason);
        let redriven = self.redrive(event, may_run, "dead → ready, by a redelivery");
        let made_due = self.run_now(event, &Handler::ALL, false);
        if !redriven && !made_due {
            self.hit("duplicate noted");
        }
        (redriven, made_due)
    }

    /// Models how the gateway locks the lanes of this event's dead jobs and the lanes in `more`. If such a lane's row
    /// has been deleted, locking creates it again in the idle state.
    fn lock(&mut self, event: usize, more: &[Key]) {
        let lost = self
            .dead
            .iter()
            .filter(|(id, _)| id.event == event)
            .filter_map(|(_, dead)| dead.lane);
        for key in lost.chain(more.iter().copied()).collect::<Vec<_>>() {
            self.lanes.entry(key).or_insert_with(Lane::idle);
        }
    }

    /// Requeues the event's dead jobs that satisfy `is_meant`, and returns whether there were any. `how` is the label
    /// for the coverage report.
    pub(super) fn redrive(
        &mut self,
        event: usize,
        is_meant: impl Fn(Handler, &Dead) -> bool,
        how: &'static str,
    ) -> bool {
        let wanted = self
            .dead
            .iter()
            .filter(|(id, dead)| id.event == event && is_meant(id.handler, dead));
        let tickets: Vec<JobId> = wanted.map(|(id, _)| *id).collect();
        for id in &tickets {
            let Some(dead) = self.dead.remove(id) else {
                continue;
            };
            let mut job = Job {
                attempt: dead.attempt,
                ..Job::new(1, dead.lane, dead.seq)
            };
            if let Some(key) = dead.lane {
                let was_marked = self
                    .attempts
                    .iter()
                    .any(|((of, _), attempt)| of == id && attempt.out_of_order);
                job.out_of_order = self.queue_in(key, dead.seq) || was_marked;
            }
            self.jobs.insert(*id, job);
            self.snoozes.remove(id);
            self.hit(how);
        }
        !tickets.is_empty()
    }

    /// Wakes a lane because a job was requeued in it. Returns whether the job is out of order, meaning that a later job
    /// has already finished.
    fn queue_in(&mut self, key: Key, seq: Option<i64>) -> bool {
        let lane = self.lanes.entry(key).or_insert_with(Lane::idle);
        lane.wake();
        lane.due = When::Now;
        seq.is_some_and(|seq| lane.done_seq > seq)
    }

    /// Makes the event's waiting jobs due now, and returns whether there were any. `by_hand` is true for an operator's
    /// replay, and false for a provider's redelivery.
    fn run_now(&mut self, event: usize, handlers: &[Handler], by_hand: bool) -> bool {
        let mut any = false;
        let wanted = |id: &JobId| id.event == event && handlers.contains(&id.handler);
        for (_, job) in self
            .jobs
            .iter_mut()
            .filter(|(id, job)| wanted(id) && job.state == State::Waiting)
        {
            // A manual retry does not count towards the job's retry limit. So subtract one failure now, to offset the
            // one that is added if this retry fails.
            if by_hand && job.due == When::Later {
                job.failures = job.failures.saturating_sub(1).max(0);
            }
            (job.due, job.snoozed_until, any) = (When::Now, None, true);
            if let Some(lane) = job.lane.and_then(|key| self.lanes.get_mut(&key))
                && lane.state == LaneState::Ready
            {
                lane.due = When::Now;
            }
        }
        if any {
            self.hit("waiting, and made due");
        }
        any
    }

    /// Predicts the action that a replay of this event takes for each handler, based on the current state of its jobs.
    pub(crate) fn plan(&self, event: usize, force: bool) -> Vec<(Handler, Act)> {
        let of = |handler| move |id: &JobId| (id.event, id.handler) == (event, handler);
        let act = |handler| {
            if self.jobs.keys().any(of(handler)) {
                Act::RunNow
            } else if self.dead.keys().any(of(handler)) {
                Act::Redrive
            } else if force {
                let attempts = self.attempts.iter().filter(|((id, _), _)| of(handler)(id));
                Act::Repeat {
                    seq: attempts.map(|(_, attempt)| attempt.seq).max().flatten(),
                }
            } else {
                Act::Leave
            }
        };
        self.events[event]
            .handlers()
            .map(|handler| (handler, act(handler)))
            .collect()
    }

    /// Carries out a replay's plan. Returns how many jobs it queued, and how many it made due.
    pub(crate) fn replay(
        &mut self,
        event: usize,
        plan: &[(Handler, Act)],
        run: Option<i32>,
    ) -> (usize, usize) {
        let key = self.events[event].key;
        let repeats = |(handler, act): &&(Handler, Act)| {
            matches!(act, Act::Repeat { .. }) && handler.has_lanes()
        };
        let more = if plan.iter().any(|part| repeats(&part)) {
            vec![key]
        } else {
            vec![]
        };
        self.lock(event, &more);

        let dead: Vec<Handler> = plan
            .iter()
            .filter(|(_, act)| *act == Act::Redrive)
            .map(|(handler, _)| *handler)
            .collect();
        self.redrive(
            event,
            |handler, _| dead.contains(&handler),
            "dead → ready, by an operator",
        );

        let (mut queued, mut made_due) = (0, 0);
        for (handler, act) in plan {
            match act {
                Act::Redrive | Act::Leave => {}
                Act::RunNow => made_due += usize::from(self.run_now(event, &[*handler], true)),
                Act::Repeat { seq } => {
                    queued += 1;
                    let id = JobId {
                        event,
                        handler: *handler,
                        run: run.unwrap_or_default(),
                    };
                    let lane = handler.has_lanes().then_some(key);
                    let mut job = Job::new(2, lane, *seq);
                    if let Some(key) = lane {
                        job.out_of_order = self.queue_in(key, *seq);
                    }
                    self.jobs.insert(id, job);
                    self.hit("done → ready, as a run of its own");
                }
            }
        }
        (queued, made_due)
    }
}
