//! Plays the part of the gateways and their queue. Every decision is made by the product's own pure functions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use super::scenario::{Answer, MINUTE, Ms, Order, SECOND, Scenario};
use crate::breaker::endpoints::Endpoints;
use crate::handler_state::breaker::{self, Breaker, Failure, HealthReport, State};
use crate::handler_state::choice::{Candidate, choose};
use crate::handler_state::hangs::{Hangs, TypeKey};
use crate::handler_state::outage::{
    DOWN_AFTER, FailingJob, HandlerState, Observation, RESOLVE_AFTER,
};
use crate::handler_state::{Cause, MAX_PASSED_JOBS};
use crate::job::{self, History, Outcome, Transition};
use crate::sql::Token;

pub(super) const TIMEOUT: Ms = 30 * SECOND;
const CONCURRENCY: usize = 10;
const RESPONSE_TIME: Ms = 2;
const CHECK_INTERVAL: Ms = 5 * SECOND;
const BREAKER: breaker::Policy = breaker::Policy {
    failures: 10,
    within: Duration::from_secs(60),
    open_for: Duration::from_secs(5),
    longest: Duration::from_secs(20),
};

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) event: usize,
    pub(super) began_at: Ms,
    pub(super) ended_at: Ms,
    pub(super) answer: Answer,
    pub(super) is_probe: bool,
    gateway: usize,
    token: i64,
    /// The gateway's last success before the request.
    succeeded_at: Option<Ms>,
}

/// What an observer of the gateways would have seen.
#[derive(Debug, Default)]
pub(super) struct Run {
    /// In the order in which they ended.
    pub(super) requests: Vec<Request>,
    /// Each with its cause, which is `None` for a share of failures.
    pub(super) alerts: Vec<(Ms, Option<Cause>)>,
    /// The checks that found the handler down, or its breaker open.
    pub(super) down_at: Vec<Ms>,
}

#[derive(Debug, Default, Clone)]
struct Job {
    due: Ms,
    started_at: Ms,
    failures: u32,
    failure: Option<FailingJob>,
    earliest_retry: Option<Ms>,
    lets_others_pass: bool,
}

#[derive(Debug, Default, Clone)]
struct Lane {
    jobs: VecDeque<usize>,
    /// Its key in `Gateways::ready`.
    due: Option<Ms>,
    is_claimed: bool,
    last_done: usize,
}

struct Gateway {
    running: usize,
    hangs: Hangs,
    endpoints: Endpoints,
    succeeded_at: Option<Ms>,
    paused_until: Ms,
    pauses: u32,
}

pub(super) struct Gateways<'s> {
    scenario: &'s Scenario,
    policy: job::Policy,
    rng: StdRng,
    epoch: Instant,
    now: Ms,
    gateways: Vec<Gateway>,
    jobs: Vec<Job>,
    lanes: Vec<Lane>,
    ready: BTreeSet<(Ms, usize)>,
    failing: BTreeSet<(DateTime<Utc>, usize)>,
    running: BTreeMap<(Ms, usize), Request>,
    claims: i64,
    breaker: Breaker,
    /// The handler's stored state.
    stored: Observation,
    first_attempts: VecDeque<(Ms, bool)>,
    recovered_jobs: usize,
    tested_at: Option<DateTime<Utc>>,
    incident_seen_at: Option<Ms>,
    run: Run,
}

fn time(ms: Ms) -> DateTime<Utc> {
    DateTime::from_timestamp_millis(ms).unwrap()
}

fn duration(ms: Ms) -> Duration {
    Duration::from_millis(ms.unsigned_abs())
}

fn token(n: i64) -> Token {
    let worker = Uuid::nil();
    Token { worker, n }
}

impl<'s> Gateways<'s> {
    pub(super) fn run(scenario: &'s Scenario, seed: u64) -> Run {
        let gateway = |_| Gateway {
            running: 0,
            hangs: Hangs::new(CONCURRENCY, duration(TIMEOUT)),
            endpoints: Endpoints::default(),
            succeeded_at: None,
            paused_until: 0,
            pauses: 0,
        };
        let lanes = scenario.events.iter().map(|it| it.lane + 1).max().unwrap();
        let mut all = Self {
            scenario,
            policy: job::Policy {
                block_for: (scenario.order == Order::LaneWithBlockFor).then(|| duration(MINUTE)),
                ends_deferral: true,
                ..job::Policy::default()
            },
            rng: StdRng::seed_from_u64(seed),
            epoch: Instant::now(),
            now: 0,
            gateways: (0..scenario.gateways).map(gateway).collect(),
            jobs: Vec::new(),
            lanes: vec![Lane::default(); lanes],
            ready: BTreeSet::new(),
            failing: BTreeSet::new(),
            running: BTreeMap::new(),
            claims: 0,
            breaker: Breaker::default(),
            stored: Observation::default(),
            first_attempts: VecDeque::new(),
            recovered_jobs: 0,
            tested_at: None,
            incident_seen_at: None,
            run: Run::default(),
        };
        while all.now < scenario.ends_at {
            all.step();
        }
        all.run
    }

    /// Does what is due now, and moves the clock to the next thing that can happen.
    fn step(&mut self) {
        let events = &self.scenario.events;
        while events
            .get(self.jobs.len())
            .is_some_and(|it| it.arrives_at <= self.now)
        {
            self.receive();
        }
        while let Some(first) = self
            .running
            .first_entry()
            .filter(|it| it.key().0 <= self.now)
        {
            let request = first.remove();
            self.finish(request);
        }
        let needs_checks = !self.failing.is_empty() || self.stored.open_outage().is_some();
        if needs_checks && self.now % CHECK_INTERVAL == 0 {
            self.check();
        }
        while self.claim() {}

        let next = [
            events.get(self.jobs.len()).map(|it| it.arrives_at),
            self.running.keys().next().map(|(at, _)| *at),
            self.ready.first().map(|(due, _)| *due),
            self.breaker.open_until.map(|at| at.timestamp_millis() + 1),
            needs_checks.then(|| (self.now / CHECK_INTERVAL + 1) * CHECK_INTERVAL),
        ];
        let pauses = self.gateways.iter().map(|it| it.paused_until);
        let times = next.into_iter().flatten().chain(pauses);
        self.now = times.filter(|at| *at > self.now).min().unwrap_or(Ms::MAX);
    }

    fn receive(&mut self) {
        let id = self.jobs.len();
        self.jobs.push(Job {
            due: self.now,
            ..Job::default()
        });
        let lane = self.scenario.events[id].lane;
        self.lanes[lane].jobs.push_back(id);
        self.schedule(lane, 0);
    }

    /// The lane's first job that later ones must wait for.
    fn head(&self, lane: usize) -> Option<usize> {
        let mut jobs = self.lanes[lane].jobs.iter().copied();
        if self.scenario.order == Order::Latest {
            return jobs.next_back();
        }
        jobs.find(|id| !self.jobs[*id].lets_others_pass || self.jobs[*id].due <= self.now)
    }

    /// Queues the lane for when it can next run a job, but not before `earliest`.
    fn schedule(&mut self, lane: usize, earliest: Ms) {
        if let Some(due) = self.lanes[lane].due.take() {
            self.ready.remove(&(due, lane));
        }
        let head = self.head(lane);
        let ahead = self.lanes[lane]
            .jobs
            .iter()
            .take_while(|id| Some(**id) != head);
        let ahead = ahead.filter(|id| self.jobs[**id].lets_others_pass).copied();
        let due = ahead
            .chain(head)
            .map(|id| self.jobs[id].due.max(earliest))
            .min();
        if let Some(due) = due.filter(|_| !self.lanes[lane].is_claimed) {
            self.lanes[lane].due = Some(due);
            self.ready.insert((due, lane));
        }
    }

    /// Returns whether to try again.
    fn claim(&mut self) -> bool {
        let can_claim = |it: &Gateway| it.running < CONCURRENCY && it.paused_until <= self.now;
        let count = self.gateways.len();
        let in_turn = (0..count).map(|n| (n + self.claims as usize) % count);
        let Some(gateway) = in_turn.into_iter().find(|n| can_claim(&self.gateways[*n])) else {
            return false;
        };

        let token = token(self.claims + 1);
        let probed =
            self.breaker
                .probed(token, time(self.now + TIMEOUT + 5 * SECOND), time(self.now));
        let lane = match self.ready.first() {
            _ if probed.is_some() => self.run_next(true),
            Some((due, lane)) if self.breaker.state == State::Closed && *due <= self.now => {
                Some(*lane)
            }
            _ => None,
        };
        let Some(lane) = lane else { return false };

        self.claims += 1;
        self.retry_before_later_jobs(lane);
        if self.start(lane, gateway, token.n, probed.is_some()) {
            self.breaker = probed.unwrap_or(self.breaker);
        }
        true
    }

    /// Like `sql/queue/handler_tests.rs`. Returns the chosen job's lane.
    fn run_next(&mut self, is_probe: bool) -> Option<usize> {
        let due_lanes = || self.ready.range(..(self.now + 1, 0)).filter(|_| is_probe);
        let ends = due_lanes().take(500).chain(due_lanes().rev().take(500));
        let ids = ends.filter_map(|(_, lane)| self.head(*lane));
        let candidates: Vec<_> = ids
            .chain(self.failing.iter().map(|(_, id)| *id))
            .map(|id| {
                let (job, event) = (&self.jobs[id], &self.scenario.events[id]);
                let failure = job.failure.as_ref();
                Candidate {
                    job: id,
                    event_type: Some(event.event_type.to_owned()),
                    owner: (0, event.tenant),
                    due: time(job.due),
                    failed_at: failure.map(|it| it.failed_at),
                    is_bad_event: failure
                        .is_some_and(|it| Some(it.failing_since) < self.stored.succeeded_at),
                }
            })
            .collect();
        let may_run = |it: &Candidate<usize>| {
            let (job, lane) = (&self.jobs[it.job], self.scenario.events[it.job].lane);
            let is_early =
                job.due > self.now && job.earliest_retry.is_some_and(|at| at <= self.now);
            let head = self.head(lane);
            let is_first =
                head == Some(it.job) || job.lets_others_pass && head.is_none_or(|id| id > it.job);
            !self.lanes[lane].is_claimed && is_first && (is_probe || is_early)
        };
        let id = choose(&candidates, may_run)?.job;
        self.make_due(id, self.now);
        Some(self.scenario.events[id].lane)
    }

    /// Ends a job's retry delay at `due`, without lengthening its backoff.
    fn make_due(&mut self, id: usize, due: Ms) {
        let job = &mut self.jobs[id];
        if due < job.due {
            (job.due, job.failures) = (due, job.failures.saturating_sub(1));
        }
        job.lets_others_pass = false;
        self.schedule(self.scenario.events[id].lane, 0);
    }

    /// The lane's first jobs that have not been overtaken.
    fn front(&self, lane: usize) -> impl Iterator<Item = usize> {
        let lane = &self.lanes[lane];
        lane.jobs.iter().copied().filter(|id| *id >= lane.last_done)
    }

    /// Like `sql/ordering/passed.rs`.
    fn retry_before_later_jobs(&mut self, lane: usize) {
        let mut jobs = self.lanes[lane].jobs.iter().copied();
        let last_due = jobs.rfind(|id| self.jobs[*id].due <= self.now);
        let front: Vec<_> = self.front(lane).take(MAX_PASSED_JOBS as usize).collect();
        for id in front {
            let job = &self.jobs[id];
            if job.lets_others_pass && job.due > self.now && Some(id) < last_due {
                self.make_due(id, job.earliest_retry.unwrap().max(self.now));
            }
        }
    }

    /// Starts the lane's next job, or returns the lane to the queue.
    fn start(&mut self, lane: usize, gateway: usize, token: i64, is_probe: bool) -> bool {
        let Some(id) = self.head(lane).filter(|id| self.jobs[*id].due <= self.now) else {
            self.schedule(lane, self.now + 1);
            return false;
        };
        let event = &self.scenario.events[id];
        let (key, age) = (
            TypeKey::new(Some(event.event_type)),
            duration(self.now - event.arrives_at),
        );
        let hangs = &mut self.gateways[gateway].hangs;
        if let Some(wait) = hangs.wait(key, age, time(self.now)).filter(|_| !is_probe) {
            self.schedule(lane, self.now + wait.as_millis() as Ms);
            return false;
        }
        hangs.start(key);
        while self.scenario.order == Order::Latest && self.lanes[lane].jobs[0] != id {
            self.remove(self.lanes[lane].jobs[0]);
        }

        self.lanes[lane].is_claimed = true;
        self.schedule(lane, 0);
        self.gateways[gateway].running += 1;
        self.jobs[id].started_at = self.now;
        let answer = self.scenario.answer(event, self.now, self.rng.random());
        let ended_at = self.now
            + if answer == Answer::Hang {
                TIMEOUT
            } else {
                RESPONSE_TIME
            };
        let request = Request {
            event: id,
            began_at: self.now,
            ended_at,
            answer,
            is_probe,
            gateway,
            token,
            succeeded_at: self.gateways[gateway].succeeded_at,
        };
        self.running.insert((ended_at, id), request);
        true
    }

    fn remove(&mut self, id: usize) {
        let jobs = &mut self.lanes[self.scenario.events[id].lane].jobs;
        jobs.remove(jobs.iter().position(|it| *it == id).unwrap());
        if let Some(failure) = self.jobs[id].failure.take() {
            self.failing.remove(&(failure.failing_since, id));
        }
    }

    /// Like `deliver/attempt`.
    fn finish(&mut self, request: Request) {
        let (id, now) = (request.event, self.now);
        let event = &self.scenario.events[id];
        let gateway = &mut self.gateways[request.gateway];
        gateway.running -= 1;
        let key = TypeKey::new(Some(event.event_type));
        gateway
            .hangs
            .end(key, duration(now - request.began_at), time(now));
        self.run.requests.push(request);

        let (outcome, status) = gateway.outcome(request.answer, now);
        let cause = Cause {
            text: format!("{:?}", request.answer),
            status,
            is_unreachable: request.answer == Answer::Refused,
            is_unanswered: request.answer == Answer::Hang,
            is_no_longer_handled: false,
        };
        let failing_since = self.jobs[id]
            .failure
            .as_ref()
            .map(|it| it.failing_since.timestamp_millis());
        let mut report = breaker::health_report(&outcome, status);
        if let HealthReport::Failed(failure) = &mut report
            && !cause.is_unreachable
        {
            *failure = Failure {
                failing_for: duration(failing_since.map_or(0, |at| now - at)),
                may_be_burst: failure.retry_after.is_none(),
                ..*failure
            };
        }
        let tenant = event
            .tenant
            .filter(|_| !request.is_probe && status != Some(429));
        let report = gateway
            .endpoints
            .weigh(tenant, report, self.epoch + duration(now), &BREAKER);
        self.breaker = self
            .breaker
            .after(report, token(request.token), time(now), &BREAKER);

        let history = History {
            failures: self.jobs[id].failures,
            failing: failing_since.map(|at| duration(request.began_at - at)),
            in_lane: self.scenario.order != Order::None,
            latest: self.scenario.order == Order::Latest,
            ..History::default()
        };
        let mut transition = job::decide(&outcome, history, &self.policy, self.rng.random());
        if let Transition::RetryAside { wait } = transition {
            let others = self
                .front(event.lane)
                .filter(|other| *other != id)
                .take(MAX_PASSED_JOBS as usize);
            let others = others
                .filter(|other| self.jobs[*other].failure.is_some())
                .count();
            let works_for_others = failing_since.is_some() && request.succeeded_at > failing_since;
            if !cause.may_be_passed(works_for_others, others as i64) {
                transition = Transition::Retry { wait };
            }
        }
        if failing_since.is_none() && status != Some(429) {
            self.first_attempts.push_back((now, transition.is_retry()));
        }
        self.store(request, &outcome, transition, cause);

        self.lanes[event.lane].is_claimed = false;
        let may_start = request.is_probe || self.breaker.state == State::Closed;
        if matches!(transition, Transition::RetryAside { .. }) && may_start {
            self.start(event.lane, request.gateway, request.token, request.is_probe);
        } else {
            self.schedule(event.lane, now);
        }
    }

    fn store(&mut self, request: Request, outcome: &Outcome, transition: Transition, cause: Cause) {
        let (id, now) = (request.event, time(self.now));
        let event = &self.scenario.events[id];
        let job = &mut self.jobs[id];
        let wait = match transition {
            Transition::Retry { wait }
            | Transition::RetryAside { wait }
            | Transition::Defer { wait, .. } => wait,
            _ => {
                assert_eq!(transition, Transition::Done);
                let has_recovered = job
                    .failure
                    .as_ref()
                    .is_some_and(|it| now - it.failing_since >= DOWN_AFTER);
                self.recovered_jobs += usize::from(has_recovered);
                (self.stored.succeeded_at, self.stored.first_failure) = (Some(now), None);
                self.gateways[request.gateway].succeeded_at = Some(self.now);
                self.lanes[event.lane].last_done = self.lanes[event.lane].last_done.max(id);
                return self.remove(id);
            }
        };

        let delivery = Uuid::from_u128(id as u128);
        if job.failure.is_none() && transition.is_retry() {
            self.stored.first_failure.get_or_insert((now, delivery));
        }
        let earliest_retry = job::earliest_retry(outcome, transition, &self.policy);
        job.earliest_retry = earliest_retry.map(|wait| self.now + wait.as_millis() as Ms);
        job.due = self.now + wait.as_millis() as Ms;
        job.failures += u32::from(transition.is_retry());
        job.lets_others_pass = matches!(transition, Transition::RetryAside { .. });
        let failure = job.failure.get_or_insert_with(|| FailingJob {
            delivery,
            event_type: Some(event.event_type.to_owned()),
            customer: event.tenant.map(|key| (0, Some(key))),
            failing_since: now,
            ..FailingJob::default()
        });
        failure.failed_at = now;
        failure.unreachable_since = failure
            .unreachable_since
            .or(Some(now))
            .filter(|_| cause.is_unreachable);
        failure.cause = Some(cause);
        self.failing.insert((failure.failing_since, id));
    }

    /// Like `sql/queue/observe_handlers.sql`.
    fn observe(&mut self) -> Observation {
        let mut observed = self.stored.clone();
        observed.now = time(self.now);
        for (_, id) in self.failing.iter().rev().take(100) {
            let job = &self.jobs[*id];
            let tried_at = time(
                job.started_at
                    .max(if job.due <= self.now { job.due } else { 0 }),
            );
            observed
                .failing
                .extend(job.failure.clone().map(|it| FailingJob { tried_at, ..it }));
        }
        while self
            .first_attempts
            .pop_front_if(|(at, _)| *at <= self.now - 2 * MINUTE)
            .is_some()
        {}
        for (at, has_failed) in &self.first_attempts {
            let minute = &mut observed.first_attempts[((self.now - at) / MINUTE) as usize];
            (minute.all, minute.failed) = (minute.all + 1, minute.failed + i64::from(*has_failed));
        }
        if let Some(outage) = self.stored.open_outage() {
            let until = outage
                .recovered_at
                .unwrap_or(observed.now)
                .timestamp_millis();
            let is_untried = |(_, id): &(_, usize)| {
                (outage.down_at.timestamp_millis() - TIMEOUT..=until)
                    .contains(&self.jobs[*id].started_at)
            };
            let is_due = self.ready.first().is_some_and(|(due, _)| *due <= until);
            observed.has_backlog = is_due || self.failing.iter().any(is_untried);
        }
        observed
    }

    /// Like `deliver/recovery/outages.rs`, and the alerts of `health`.
    fn check(&mut self) {
        let observed = self.observe();
        let state = observed.state();
        let is_down = matches!(state, HandlerState::Down(_));
        if is_down || self.breaker.state != State::Closed {
            self.run.down_at.push(self.now);
        }

        if let HandlerState::Down(outage) = &state {
            (self.stored.outage, self.stored.is_caught_up) = (Some(outage.clone()), false);
        } else if let Some(outage) = observed.recovered_outage() {
            let period = outage.down_at..outage.recovered_at.unwrap();
            for (failing_since, id) in self.failing.clone() {
                let job = &mut self.jobs[id];
                if let Some(earliest) = job.earliest_retry.filter(|at| job.due > self.now.max(*at))
                    && period.contains(&time(job.started_at).max(failing_since))
                {
                    job.failures = if failing_since >= outage.down_at {
                        2
                    } else {
                        job.failures + 1
                    };
                    self.make_due(id, earliest);
                }
            }
            let incident_recovered_at = outage.recovered_at.filter(|_| outage.is_incident);
            self.stored.incident_recovered_at =
                self.stored.incident_recovered_at.max(incident_recovered_at);
            (self.stored.outage, self.stored.is_caught_up) =
                (Some(outage), state == HandlerState::Healthy);
        }

        let is_degraded = observed.degraded().is_some();
        if is_degraded {
            self.stored.incident_recovered_at = Some(observed.now);
        }
        let incident = match &state {
            HandlerState::Down(it) | HandlerState::CatchingUp(it) => {
                Some(it).filter(|it| it.is_incident)
            }
            HandlerState::Healthy => None,
        };
        if incident.is_some() || is_degraded {
            let resolved_before = self.now - RESOLVE_AFTER.num_milliseconds();
            if self
                .incident_seen_at
                .replace(self.now)
                .is_none_or(|at| at < resolved_before)
            {
                self.run
                    .alerts
                    .push((self.now, incident.and_then(|it| it.cause.clone())));
            }
        }

        let recovered_jobs = std::mem::take(&mut self.recovered_jobs);
        let next_test =
            observed.next_test(BREAKER.longest - duration(CHECK_INTERVAL), self.tested_at);
        if recovered_jobs > 0 && state == HandlerState::Healthy {
            self.retry_few(10 * recovered_jobs);
        } else if next_test.is_some_and(|at| at <= observed.now) {
            self.tested_at = Some(observed.now);
            if self.breaker.state == State::Closed {
                self.run_next(false);
            }
        }
    }

    /// Like `sql/queue/retry_early.sql`.
    fn retry_few(&mut self, count: usize) {
        let mut ids: Vec<_> = self.failing.iter().map(|(_, id)| *id).collect();
        ids.retain(|id| {
            let job = &self.jobs[*id];
            let is_rested = job.started_at < self.now - DOWN_AFTER.num_milliseconds();
            is_rested && job.due > self.now && job.earliest_retry.is_some_and(|at| at <= self.now)
        });
        ids.sort_by_key(|id| self.jobs[*id].started_at);
        for id in ids.into_iter().take(count) {
            self.make_due(id, self.now);
        }
    }
}

impl Gateway {
    /// Also pauses after a 429, like `destination/pace.rs`.
    fn outcome(&mut self, answer: Answer, now: Ms) -> (Outcome, Option<u16>) {
        let (status, retry_after) = match answer {
            Answer::Ok => {
                self.pauses = 0;
                return (Outcome::Ok, Some(200));
            }
            Answer::Hang => return (Outcome::Timeout, None),
            Answer::Refused => (None, None),
            Answer::Status(status) => (Some(status), None),
            Answer::RetryAfter(status, wait) => (Some(status), Some(wait)),
        };
        if status != Some(429) {
            let retry_after = retry_after.map(duration);
            return (Outcome::Failed { retry_after }, status);
        }

        if self.paused_until <= now {
            self.paused_until =
                now + retry_after.unwrap_or((SECOND << self.pauses.min(5)).min(20 * SECOND));
            self.pauses += 1;
        }
        let wait = duration(self.paused_until - now);
        (Outcome::Deferred { wait }, status)
    }
}
