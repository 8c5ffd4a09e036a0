//! Divides a handler's free slots among its queues, on three levels. First, sources get slots by weight. Each source's
//! slots are then shared among first attempts, retries and replays. Finally, each share is split evenly between lanes
//! and unordered jobs. This module does no I/O.
//!
//! Each level uses stride scheduling among its members (sources, classes or queues). Every member has a counter that
//! grows by `1 / weight` with each job that it gets, and the member with the lowest counter goes first. An idle member
//! can't save up turns: when it has work again, its counter is raised to the lowest counter of the busy members.
//!
//! The worker can't know in advance which queues have work. So the claim query tries all queues, lowest counters first.
//! Each queue can fill only the slots that the earlier queues left free. With many sources that is too slow,
//! and `schedule/fair.rs` takes over.

use std::collections::{BTreeMap, HashMap};

use hookgate_store::sql::claim::Queue;

/// The scheduling state of a handler's queues.
#[derive(Debug)]
pub(crate) struct Shares {
    /// The weights of first attempts, retries and replays. All are positive.
    classes: [f64; 3],
    root: Account,
}

/// The scheduling state of a handler, or of one of its sources, classes or queues.
#[derive(Debug, Clone, Default)]
struct Account {
    counter: f64,
    /// Whether more jobs are probably waiting in any queue that this `Account` covers. This is assumed if the last
    /// claim query stopped reading the queue because it reached a limit.
    is_busy: bool,
    /// An idle entry of `members` has its counter raised to this value, so that it can't save up turns.
    floor: f64,
    members: BTreeMap<i32, Account>,
}

/// A queue's position in the tree of `Account`s: its source, its class, and its kind (lanes or unordered jobs). Each
/// entry is an `(id, weight)` pair, where `id` is the key in the parent's `members`.
type Path = [(i32, f64); 3];

impl Account {
    /// A queue's sort key, with one entry for each level. If two counters are equal, the idle member goes first. `f64`
    /// is not `Ord`, so counters are compared by their bits. That gives the right order, because they are never
    /// negative.
    fn rank(&self, path: &Path) -> [(u64, bool, i32); 3] {
        let mut account = Some(self);
        path.map(|(id, _)| {
            let floor = account.map_or(0.0, |account| account.floor);
            account = account.and_then(|account| account.members.get(&id));
            let (counter, is_busy) =
                account.map_or((0.0, false), |member| (member.counter, member.is_busy));
            (counter.max(floor).to_bits(), is_busy, id)
        })
    }

    /// Advances the counters along `path` by this number of jobs, and marks the queue as busy or idle.
    fn charge(&mut self, path: &[(i32, f64)], jobs: i64, is_busy: bool) {
        if let [(id, weight), below @ ..] = path {
            let member = self.members.entry(*id).or_default();
            member.counter = member.counter.max(self.floor) + jobs as f64 / weight;
            member.charge(below, jobs, is_busy);
        }
        self.is_busy = is_busy || self.members.values().any(|member| member.is_busy);
    }

    /// Raises `floor` in this account and all accounts below it. The new floor is the lowest counter among the busy
    /// members, or the highest counter if all members are idle.
    fn raise_floors(&mut self) {
        let busy = self
            .members
            .values()
            .filter(|member| member.is_busy)
            .map(|member| member.counter)
            .reduce(f64::min);
        let highest = self
            .members
            .values()
            .map(|member| member.counter)
            .fold(0.0, f64::max);
        self.floor = self.floor.max(busy.unwrap_or(highest));
        self.members.values_mut().for_each(Self::raise_floors);
    }
}

impl Shares {
    pub(crate) fn new(classes: [u32; 3]) -> Self {
        Self {
            classes: classes.map(f64::from),
            root: Account::default(),
        }
    }

    fn path(
        &self,
        sources: &HashMap<i32, f64>,
        Queue {
            subscription,
            class,
            in_lanes,
            ..
        }: Queue,
    ) -> Path {
        [
            (subscription, sources[&subscription]),
            (class.into(), self.classes[class as usize]),
            ((!in_lanes).into(), 1.0),
        ]
    }

    /// Returns all queues in the order in which to read them, each with the most jobs that it may supply. `sources`
    /// maps each subscription to its weight.
    pub(crate) fn order(&mut self, sources: &HashMap<i32, f64>, slots: i64) -> Vec<(Queue, i64)> {
        self.root.members.retain(|id, _| sources.contains_key(id));
        let mut queues: Vec<(Queue, i64)> = sources
            .keys()
            .copied()
            .flat_map(Queue::all_of)
            .map(|queue| (queue, 0))
            .collect();
        queues.sort_by_cached_key(|(queue, _)| self.root.rank(&self.path(sources, *queue)));
        let total = sources.values().sum::<f64>();
        let mut busy = Vec::new();
        for (queue, at_most) in &mut queues {
            let path = self.path(sources, *queue);
            // Set the limits of the idle queues, which may have got new jobs. Such a queue may use its source's whole
            // share of the slots. If the source also has a busy queue, the idle queue may use only its class's part of
            // that share.
            let share = slots as f64 * path[0].1 / total;
            match self.root.rank(&path).map(|(_, is_busy, _)| is_busy) {
                [.., true] => busy.push((path, at_most)),
                [true, ..] => {
                    *at_most = (share * path[1].1 / self.classes.iter().sum::<f64>()).ceil() as i64
                }
                _ => *at_most = share.ceil() as i64,
            }
        }
        // Give the slots to the busy queues one at a time, lowest counters first. Use a copy of the accounts, because
        // the real counters must advance only for jobs that the query finds.
        let mut copy = self.root.clone();
        for _ in 0..slots {
            let Some((path, at_most)) = busy.iter_mut().min_by_key(|(path, _)| copy.rank(path))
            else {
                break;
            };
            **at_most += 1;
            copy.charge(path, 1, true);
        }
        // A busy queue that got no slot goes last, with a limit of one. So it gets a job only if all other queues leave
        // a slot free.
        queues.sort_by_key(|(_, at_most)| *at_most == 0);
        queues
            .into_iter()
            .map(|(queue, at_most)| (queue, at_most.max(1)))
            .collect()
    }

    /// Records a claim query's result. `read` has a `(queue, jobs, may_have_more)` entry for each queue that the query
    /// reached, where `jobs` is the number of jobs that the queue supplied.
    pub(crate) fn charge(&mut self, sources: &HashMap<i32, f64>, read: &[(Queue, i64, bool)]) {
        for &(queue, jobs, may_have_more) in read {
            self.root
                .charge(&self.path(sources, queue), jobs, may_have_more);
        }
        self.root.raise_floors();
    }
}

#[cfg(test)]
mod tests;
