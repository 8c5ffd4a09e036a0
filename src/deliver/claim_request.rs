//! Decides what the next claim query asks for on behalf of one handler: how many jobs, and from which queues. After the
//! query, its result is recorded here for the next decision.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::DateTime;

use super::active_handler::ActiveHandler;
use super::low_water::LowWater;
use super::share::Shares;
use super::{sooner, suspects};
use crate::breaker::{Availability, Breakers};
use crate::handler::Handler;
use crate::job::Policy;
use crate::lock::locked;
use crate::registry::RoutingTable;
use crate::store::pick::{Group, Picked, Scan};

/// The minimum interval between two early retries. An early retry cuts a job's retry delay short, to test a failing
/// destination (see [`ClaimRequest::needs_early_retry`]). It may have to be repeated, if that job can't be claimed.
const EARLY_RETRY_EVERY: Duration = Duration::from_secs(5);

/// The delay before the next search, if a search reached a row limit and may therefore have missed runnable jobs.
const SEARCH_AGAIN: Duration = Duration::from_millis(25);

/// The facts that a worker remembers from its earlier claim queries for one handler.
#[derive(Debug)]
pub(super) struct Schedule {
    shares: Shares,
    low_water: LowWater,
    /// Until this time, the handler's rate limit or breaker prevents jobs from starting.
    blocked_until: Option<Instant>,
    /// Whether the next query first fills up to half of the slots with fresh jobs: those that became due in the last
    /// ten seconds. During a backlog, every second query does so, so that new events need not wait for the whole
    /// backlog.
    favours_fresh: bool,
    /// The last time that a job's retry delay was cut short.
    retried_early: Option<Instant>,
    /// The last time that a job was claimed or an early retry became due. An early retry cuts a job's retry delay
    /// short, to test a failing destination. The wait for the next early retry is measured from this time.
    last_tried: Instant,
}

impl Schedule {
    pub(super) fn new(shares: [u32; 3]) -> Self {
        let (shares, low_water, last_tried) = (Shares::new(shares), LowWater::default(), Instant::now());
        Self { shares, low_water, blocked_until: None, favours_fresh: false, retried_early: None, last_tried }
    }
}

/// The part of a claim query that belongs to one handler.
#[derive(Debug)]
pub(super) struct ClaimRequest {
    pub(super) active: Arc<ActiveHandler>,
    /// The weight of each of the handler's subscriptions.
    pub(super) sources: HashMap<i32, f64>,
    pub(super) group: Group,
    /// The name of the handler's circuit breaker, if the next job would be that breaker's probe.
    pub(super) probes: Option<Arc<str>>,
    /// The number of jobs that the claim transaction has started.
    pub(super) started: usize,
    /// How long the handler's rate limit or circuit breaker blocks further jobs. The claim transaction sets this.
    pub(super) blocked_for: Option<Duration>,
    made_at: Instant,
}

impl ClaimRequest {
    /// Prepares a query for up to `slots` jobs. Returns `Err` if the handler can't take any job now. The error holds
    /// the delay before trying again, if known.
    pub(super) fn new(
        active: &Arc<ActiveHandler>,
        slots: usize,
        table: &RoutingTable,
        breakers: &Breakers,
        now: Instant,
    ) -> Result<Self, Option<Duration>> {
        let (handler, mut schedule) = (&active.handler, locked(&active.schedule));
        let probes = match handler.breaker.as_ref().map(|name| breakers.availability(name)) {
            Some(Availability::Open(left)) => return Err(Some(left)),
            Some(Availability::Due) => handler.breaker.clone(),
            _ => None,
        };
        if let Some(until) = schedule.blocked_until.filter(|until| *until > now) {
            return Err(Some(until - now));
        }
        let sources: HashMap<i32, f64> = table.of_handler(&handler.name).map(|s| (s.id, s.weight.into())).collect();
        // Claim a probe only if a slot is free, so that it starts at once. A breaker allows one probe at a time, so a
        // probe that waited for a slot would keep other gateways from testing the destination.
        let slots = if probes.is_some() { active.slots.free(0).min(slots).min(1) } else { slots } as i64;
        if slots == 0 || sources.is_empty() {
            return Err(None);
        }
        let queues = schedule.shares.order(&sources, slots);
        let fresh = queues.iter().filter(|(queue, _)| schedule.favours_fresh && queue.class == 0);
        let fresh = fresh.map(|&(queue, _)| Scan { queue, at_most: (slots + 1) / 2, from: None });
        // A queue without a low-water mark is scanned from its front.
        let from = |queue| schedule.low_water.of(queue, now).or(Some(DateTime::UNIX_EPOCH));
        let scans = fresh.chain(queues.iter().map(|&(queue, at_most)| Scan { queue, at_most, from: from(queue) }));
        let group = Group { slots, rescues_below: suspects::threshold(handler), scans: scans.collect() };
        Ok(Self { active: Arc::clone(active), sources, group, probes, started: 0, blocked_for: None, made_at: now })
    }

    /// Whether to cut one job's retry delay short, so that the job tests a failing destination. The destination may
    /// have recovered long before the next retry is due.
    pub(super) fn needs_early_retry(&self, breakers: &Breakers) -> bool {
        let (Handler { policy, breaker, .. }, mut schedule) = (&self.active.handler, locked(&self.active.schedule));
        // While the breaker is closed, retry early only if the handler uses the defaults for the four retry settings
        // below. A custom retry schedule is cut short only when an open breaker needs a probe.
        let times = |of: &Policy| (of.attempts, of.backoff_base, of.backoff_cap, of.retry.len());
        let name = breaker.as_ref().filter(|_| times(policy) == times(&Policy::default()));
        let interval = name.and_then(|name| breakers.retest_interval(name));
        let is_due = interval.is_some_and(|interval| schedule.last_tried.elapsed() >= interval);
        if is_due || self.started > 0 {
            schedule.last_tried = Instant::now();
        }
        let is_allowed =
            self.group.slots > 0 && schedule.retried_early.is_none_or(|last| last.elapsed() >= EARLY_RETRY_EVERY);
        let is_needed = self.started == 0 && is_allowed && (is_due || self.probes.is_some());
        if is_needed {
            schedule.retried_early = Some(Instant::now());
        }
        is_needed
    }

    /// Records the rows that the claim query returned, and how long it took.
    pub(super) fn record(&self, picked: &[Picked], took: Duration) -> NextSearch {
        let mine: Vec<&Picked> = picked.iter().filter(|row| self.sources.contains_key(&row.subscription)).collect();
        let mut schedule = locked(&self.active.schedule);
        schedule.favours_fresh = !schedule.favours_fresh && mine.iter().any(|row| row.is_old && row.queue().class == 0);
        schedule.blocked_until = self.blocked_for.and_then(|wait| Instant::now().checked_add(wait));
        // Work out which queues the query reached, and how many jobs each supplied. The query read the queues in order,
        // until it had filled all slots.
        let mut left = self.group.slots - mine.iter().filter(|row| row.is_fresh).count() as i64;
        let (mut read, mut front_in) = (Vec::new(), None);
        for scan in self.group.scans.iter().filter(|scan| scan.from.is_some()) {
            if left <= 0 {
                break;
            }
            let due = mine.iter().filter(|row| !row.is_fresh && row.queue() == scan.queue).map(|row| row.due);
            let jobs = due.clone().count() as i64;
            left -= jobs;
            read.push((scan.queue, jobs, jobs >= scan.at_most || left == 0));
            front_in = front_in.max(schedule.low_water.learn(scan.queue, due.min(), self.made_at, took));
        }
        schedule.shares.charge(&self.sources, &read);
        let is_cut = (left <= 0 && !mine.is_empty()) || read.iter().any(|(_, _, may_have_more)| *may_have_more);
        NextSearch { again_in: sooner(self.blocked_for, is_cut.then_some(SEARCH_AGAIN)), front_in }
    }
}

/// When another search is worthwhile for one handler.
pub(super) struct NextSearch {
    /// The delay until a search may find more work, if known.
    pub(super) again_in: Option<Duration>,
    /// If this search skipped the front of some queues, the delay until a search will read all of them from the front.
    pub(super) front_in: Option<Duration>,
}
