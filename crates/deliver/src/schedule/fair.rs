//! Divides a handler's free slots among the queues that `schedule/discovery.rs` has found to have work. A claim costs the same
//! however many sources the handler has, and however many of them are busy. This module does no I/O.
//!
//! The shares are those of `schedule/share.rs`: sources by weight, then classes, then lanes and unordered jobs evenly. Each
//! endpoint is a source with its template's weight, and each tenant one with its source's.
//! Busy sources stand in a line, ordered by a counter that grows by
//! `1 / weight` with each job. A claim reads the first few of them. A queue leaves when a claim has emptied it.

use std::collections::{BTreeSet, HashMap};

use hookgate_store::sql::claim::{Owner, Queue};

/// A claim tries at least this many sources, because some may have been emptied by other processes.
const FEWEST_TRIED: usize = 128;

/// The busy queues of one handler.
#[derive(Debug)]
pub(crate) struct Rotation {
    /// The weights of first attempts, retries and replays.
    classes: [f64; 3],
    members: HashMap<Owner, Member>,
    line: BTreeSet<Rank>,
    /// The sum of the members' weights.
    weight: f64,
    /// The counter of a source that has always had exactly its share. A source that becomes busy starts here, so it
    /// can't save up turns, and a stream of newcomers can't starve a source with a backlog.
    floor: f64,
    /// Grows with each change, and so orders the changes.
    clock: u64,
}

/// The bits of a member's counter, when it took its place, and its owner. Counters are never negative, so their
/// bits have their order.
type Rank = (u64, u64, Owner);

/// A busy subscription, or tenant of one.
#[derive(Debug)]
struct Member {
    weight: f64,
    place: Rank,
    queues: Vec<Account>,
}

#[derive(Debug, Clone, Copy)]
struct Account {
    queue: Queue,
    counter: f64,
    /// When the queue was last reported to have work.
    found_at: u64,
}

/// What one claim reads.
#[derive(Debug)]
pub(crate) struct Turn {
    /// The queues in the order in which to read them, each with the most jobs that it may supply.
    pub(crate) queues: Vec<(Queue, i64)>,
    /// Whether sources were left out that could have had a slot.
    pub(crate) is_partial: bool,
    pub(crate) planned_at: u64,
}

impl Member {
    /// By how much one job advances the counter of this queue.
    fn stride(&self, classes: &[f64; 3], queue: Queue) -> f64 {
        let kinds = self
            .queues
            .iter()
            .filter(|account| account.queue.class == queue.class)
            .count();
        kinds as f64 / classes.get(queue.class as usize).copied().unwrap_or(1.0)
    }

    /// Shares out slots among the member's queues, lowest counter first.
    fn split(&self, classes: &[f64; 3], slots: i64) -> Vec<(Queue, i64)> {
        let mut shares: Vec<(Account, i64)> =
            self.queues.iter().map(|account| (*account, 0)).collect();
        shares.sort_by_key(|(account, _)| account.counter.to_bits());
        for _ in 0..slots {
            if let Some((account, share)) = shares
                .iter_mut()
                .min_by_key(|(account, _)| account.counter.to_bits())
            {
                account.counter += self.stride(classes, account.queue);
                *share += 1;
            }
        }
        shares
            .into_iter()
            .filter(|(_, share)| *share > 0)
            .map(|(account, share)| (account.queue, share))
            .collect()
    }
}

impl Rotation {
    pub(crate) fn new(classes: [u32; 3]) -> Self {
        let (members, line) = (HashMap::new(), BTreeSet::new());
        Self {
            classes: classes.map(f64::from),
            members,
            line,
            weight: 0.0,
            floor: 0.0,
            clock: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn owners(&self) -> impl Iterator<Item = Owner> {
        self.members.keys().copied()
    }

    /// Notes that a queue has work. Returns whether that is news.
    pub(crate) fn add(&mut self, queue: Queue, weight: f64) -> bool {
        self.clock += 1;
        let place = (self.floor.to_bits(), self.clock, queue.owner());
        let member = self.members.entry(queue.owner()).or_insert_with(|| {
            self.line.insert(place);
            Member {
                weight: 0.0,
                place,
                queues: Vec::with_capacity(1),
            }
        });
        self.weight += weight - member.weight;
        member.weight = weight;
        if let Some(account) = member
            .queues
            .iter_mut()
            .find(|account| account.queue == queue)
        {
            account.found_at = self.clock;
            return false;
        }
        let counter = member
            .queues
            .iter()
            .map(|account| account.counter)
            .reduce(f64::min)
            .unwrap_or(0.0);
        member.queues.push(Account {
            queue,
            counter,
            found_at: self.clock,
        });
        true
    }

    /// Plans a claim of `slots` jobs. `room(owner, free)` says how many of `free` slots a member may take.
    pub(crate) fn turn(&self, slots: i64, room: impl Fn(Owner, i64) -> i64) -> Turn {
        let room = |member: &Member, free| room(member.place.2, free);
        let mut able = self
            .line
            .iter()
            .map(|(_, _, id)| &self.members[id])
            .filter(|member| room(member, slots) > 0);
        let tried: Vec<&Member> = able
            .by_ref()
            .take(FEWEST_TRIED.max(2 * slots as usize))
            .collect();
        let total: f64 = tried.iter().map(|member| member.weight).sum();
        let mut turn = Turn {
            queues: Vec::new(),
            is_partial: able.next().is_some(),
            planned_at: self.clock,
        };
        let mut free = slots;
        for member in tried {
            // Ask for at least two jobs, so that the usual queue with a single job is seen to be empty.
            let share = ((slots as f64 * member.weight / total).ceil() as i64)
                .max(2)
                .min(room(member, free));
            let queues = member.split(&self.classes, share);
            turn.is_partial |= queues.len() < member.queues.len();
            turn.queues.extend(queues);
            free = (free - share).max(0);
        }
        turn
    }

    /// Records a claim's result. `read` has a `(queue, jobs, may_have_more)` entry for each scan that it reached. A queue
    /// that was reported to have work after `planned_at` stays, because the claim may not have seen that work.
    pub(crate) fn charge(&mut self, planned_at: u64, read: &[(Queue, i64, bool)]) {
        // A source may lag by one claim, in which others took its slots. It can't save up more, for example while it has
        // all the slots that it may hold.
        let lowest = self.floor - read.iter().map(|(_, jobs, _)| jobs).sum::<i64>() as f64;
        let weight = self.weight.max(1.0);
        for &(queue, jobs, may_have_more) in read {
            let Some(member) = self.members.get_mut(&queue.owner()) else {
                continue;
            };
            let stride = member.stride(&self.classes, queue);
            member.queues.retain_mut(|account| {
                if account.queue != queue {
                    return true;
                }
                account.counter += jobs as f64 * stride;
                may_have_more || account.found_at > planned_at
            });
            self.floor += jobs as f64 / weight;
            self.line.remove(&member.place);
            if member.queues.is_empty() {
                self.weight -= member.weight;
                self.members.remove(&queue.owner());
                continue;
            }
            if jobs > 0 {
                self.clock += 1;
                let counter =
                    f64::from_bits(member.place.0).max(lowest) + jobs as f64 / member.weight;
                member.place = (counter.to_bits(), self.clock, queue.owner());
            }
            self.line.insert(member.place);
        }
        if let Some((first, ..)) = self.line.first() {
            self.floor = self.floor.max(f64::from_bits(*first));
        }
    }
}

#[cfg(test)]
mod tests;
