//! Divides a handler's free slots among its queues, on three levels. First, sources get slots by weight. Each source's
//! slots are then shared among first attempts, retries and replays. Finally, each share is split evenly between lanes
//! and unordered jobs. This module does no I/O.
//!
//! Each level uses start-time fair queueing. Every member has a counter that grows by `1 / weight` with each job that it
//! gets, and the member with the lowest counter goes first. An idle member earns no credit: its counter is raised to
//! the value at which the most recently served member began.
//!
//! The worker can't know in advance which queues have work. So the claim query tries all queues in this order, and each
//! queue can fill only the slots that are still free.

use std::collections::HashMap;

use crate::store::pick::Queue;

/// The scheduling state of a handler's queues.
#[derive(Debug)]
pub(super) struct Shares {
    /// The weights of first attempts, retries and replays. All are positive.
    classes: [u32; 3],
    root: Account,
}

/// The scheduling state of a handler, or of one of its sources, classes or queues.
#[derive(Debug, Default)]
struct Account {
    counter: f64,
    /// The value to which the counters of idle members are raised.
    floor: f64,
    members: HashMap<i32, Account>,
}

/// Identifies a queue's source, class and kind, each among the members of the level above.
fn path(queue: Queue) -> [i32; 3] {
    [queue.subscription, queue.class.into(), (!queue.in_lanes).into()]
}

impl Account {
    /// The queue's sort key. A counter is never negative, so its bits sort in the same order as its value.
    fn rank(&self, queue: Queue) -> [(u64, i32); 3] {
        let mut account = Some(self);
        path(queue).map(|id| {
            let floor = account.map_or(0.0, |account| account.floor);
            account = account.and_then(|account| account.members.get(&id));
            (account.map_or(floor, |member| member.counter.max(floor)).to_bits(), id)
        })
    }

    /// Advances the members' counters on this level and on the levels below. `taken` has one entry for each job.
    fn charge(&mut self, level: usize, taken: &[Queue], weights: &impl Fn(Queue) -> [f64; 3]) {
        let floor = self.floor;
        for jobs in taken.chunk_by(|a, b| path(*a)[level] == path(*b)[level]) {
            let member = self.members.entry(path(jobs[0])[level]).or_default();
            let start = member.counter.max(floor);
            self.floor = self.floor.max(start);
            member.counter = start + jobs.len() as f64 / weights(jobs[0])[level];
            if level < 2 {
                member.charge(level + 1, jobs, weights);
            }
        }
    }
}

impl Shares {
    pub(super) fn new(classes: [u32; 3]) -> Self {
        Self { classes, root: Account::default() }
    }

    /// Returns all queues in the order in which to read them, each with the most jobs that it may supply. `sources`
    /// maps each subscription to its weight.
    pub(super) fn order(&self, sources: &HashMap<i32, f64>, slots: i64) -> Vec<(Queue, i64)> {
        // A source whose counter is above the floor had work recently. Other sources leave a part of the slots to it.
        let is_busy = |id: &i32| self.root.members.get(id).is_some_and(|source| source.counter > self.root.floor);
        let busy: f64 = sources.iter().filter(|(id, _)| is_busy(id)).map(|(_, weight)| weight).sum();
        let mut queues = Vec::new();
        for (&subscription, &weight) in sources {
            let total = if is_busy(&subscription) { busy } else { busy + weight };
            let at_most = (slots as f64 * weight / total).ceil() as i64;
            queues.extend((0..6).map(|n| (Queue { subscription, class: n / 2, in_lanes: n % 2 == 0 }, at_most)));
        }
        queues.sort_by_cached_key(|(queue, _)| self.root.rank(*queue));
        queues
    }

    /// Records a claim query's result. `taken` names the queue of each job or lane, in the order of [`Self::order`].
    pub(super) fn charge(&mut self, sources: &HashMap<i32, f64>, taken: &[Queue]) {
        let weights = |queue: Queue| [sources[&queue.subscription], self.classes[queue.class as usize].into(), 1.0];
        self.root.charge(0, taken, &weights);
    }
}

#[cfg(test)]
mod tests;
