//! Models how unfinished jobs return to the queue, either released by their worker or recovered after a crash. Also
//! models the passage of time and the deletion of idle lanes.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::{Attempt, Handler, Held, JobId, LaneState, Policy, Reason, Reference, State, When};
use hookgate_store::sql::Token;

impl Reference {
    fn running_in(&self, held: Held) -> Option<JobId> {
        match held {
            Held::Lane(key) => self
                .in_lane(key)
                .find(|(_, job)| job.state == State::Running)
                .map(|(id, _)| *id),
            Held::Job(id) => Some(id),
        }
    }

    /// Releases a claim, and requeues its unfinished job.
    pub(crate) fn unclaim(&mut self, held: Held, token: Token, back: Reason) {
        if self.holder(held) != Some(token) {
            return self.hit("fenced, handing back");
        }
        let running = self.running_in(held);
        if let Some(job) = running.and_then(|id| self.jobs.get_mut(&id)) {
            (job.state, job.holder) = (State::Ready, None);
            match back {
                Reason::NotStarted(when) => {
                    job.attempt -= 1;
                    if when == When::Later && job.lane.is_none() {
                        job.due = When::Later;
                    }
                    self.hit("running → ready, not started");
                }
                Reason::Interrupted => {
                    self.hit("running → ready, interrupted");
                    self.lose(running);
                }
            }
        }
        if let Held::Lane(key) = held {
            self.end_claim(
                key,
                if back == Reason::NotStarted(When::Later) {
                    When::Later
                } else {
                    When::Now
                },
                false,
            );
        }
    }

    /// Notes that a worker has got a new row.
    pub(crate) fn register(&mut self, worker: Uuid) {
        self.registered.push(worker);
    }

    /// Releases the claim of a worker that shuts down. Its job is marked dead if it has been interrupted too often.
    pub(crate) fn stop(&mut self, held: Held, token: Token) {
        // The order of registration serves as a clock: an attempt with `began < born` started before this worker did.
        let born = self
            .registered
            .iter()
            .rposition(|worker| *worker == token.worker)
            .map_or(0, |place| place + 1);

        // Count the consecutive lost attempts that started before this worker did, plus the current attempt.
        let is_endless = |id: &JobId| {
            let earlier = (1..self.jobs[id].attempt).rev().map(|number| (*id, number));
            let lost = earlier.take_while(|key| {
                self.attempts
                    .get(key)
                    .is_some_and(|one| one.outcome == "lost")
            });
            lost.filter(|key| self.began[key] < born).count() + 1 >= Handler::CUT_OFF
        };

        let running = self
            .running_in(held)
            .filter(|_| self.holder(held) == Some(token));
        let Some(id) = running.filter(is_endless) else {
            return self.unclaim(held, token, Reason::Interrupted);
        };
        self.lose(running);
        let halts = self.poison(held, id);
        if let Held::Lane(key) = held {
            self.end_claim(key, When::Now, halts);
        }
    }

    /// Marks a running job dead as poison. Returns whether its lane halts.
    fn poison(&mut self, held: Held, id: JobId) -> bool {
        let seq = self.jobs[&id].seq;
        self.mark_dead(id, "poison");
        self.hit("running → dead, poison");
        let Held::Lane(key) = held else { return false };
        self.ended_in(key, seq);
        self.halted_by.insert(key, id);
        self.policy == Policy::Halt
    }

    /// Records the attempt as lost, meaning that its outcome is unknown.
    fn lose(&mut self, id: Option<JobId>) {
        if let Some(id) = id
            && let Some(job) = self.jobs.get(&id)
        {
            let lost = Attempt {
                outcome: "lost",
                out_of_order: false,
                seq: job.seq,
            };
            self.attempts.insert((id, job.attempt), lost);
        }
    }

    /// Returns the claimed lanes and jobs whose claim token satisfies `is_meant`.
    pub(crate) fn held_by(&self, is_meant: impl Fn(Token) -> bool) -> Vec<(Held, Token)> {
        let lanes = self
            .lanes
            .iter()
            .filter_map(|(key, lane)| Some((Held::Lane(*key), lane.holder?)));
        let jobs = self
            .jobs
            .iter()
            .filter_map(|(id, job)| Some((Held::Job(*id), job.holder?)));
        lanes
            .chain(jobs)
            .filter(|(_, token)| is_meant(*token))
            .collect()
    }

    /// Models crash recovery: revokes the claims of workers whose heartbeats have stopped. Skips lanes and jobs that
    /// another transaction has locked.
    pub(crate) fn rescue(&mut self, is_silent: impl Fn(Uuid) -> bool, locked: &BTreeSet<Held>) {
        for (held, _) in self.held_by(|token| is_silent(token.worker)) {
            if locked.contains(&held) {
                self.hit("rescue passed by what was being stored");
                continue;
            }
            let running = self.running_in(held);
            self.lose(running);
            let mut halts = false;
            if let Some(id) = running
                && let Some(job) = self.jobs.get_mut(&id)
            {
                if job.rescues + 1 >= Handler::RESCUES {
                    halts = self.poison(held, id);
                } else {
                    (job.state, job.holder) = (State::Ready, None);
                    job.rescues += 1;
                    self.hit("running → ready, rescued");
                }
            }
            if let Held::Lane(key) = held {
                self.end_claim(key, When::Now, halts);
            }
        }
    }

    pub(crate) fn pass_time(&mut self) {
        for job in self.jobs.values_mut() {
            if job.state != State::Held {
                job.due = When::Now;
            }
            job.snoozed_until = job.snoozed_until.map(|_| When::Now);
        }
        for lane in self.lanes.values_mut() {
            lane.due = When::Now;
        }
    }

    pub(crate) fn purge(&mut self) {
        let before = self.lanes.len();
        // Keep an idle lane if a dead job still refers to it.
        let kept: BTreeSet<_> = self.dead.values().filter_map(|dead| dead.lane).collect();
        self.lanes
            .retain(|key, lane| lane.state != LaneState::Idle || kept.contains(key));
        if self.lanes.len() < before {
            self.hit("lane idle → purged");
        }
    }
}
