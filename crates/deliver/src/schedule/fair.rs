//! Divides a handler's free slots fairly among its queues. This module does no I/O.
//!
//! Sources get slots by weight. Each endpoint and each tenant counts as a source. A source's slots are shared among
//! first attempts, retries and replays (the *classes*), and each class's evenly between lanes and unordered jobs.
//!
//! This is stride scheduling: every source and queue has a counter that grows by `1 / weight` with each job, and the
//! lowest counter goes first. The scheduler tracks only *busy* queues, which probably have due jobs. A queue leaves
//! when a claim has emptied it, so it can't save up turns while it is idle.
//!
//! There are two ways to learn that a queue is busy:
//!
//! - With few sources, every claim also polls the idle queues, which needs no extra statement. See
//!   [`FairScheduler::plan_polling`].
//! - With many, `discovery.rs` reports the busy queues, and a claim reads only the first few. See
//!   [`FairScheduler::plan_discovered`].

use std::collections::{BTreeSet, HashMap};

use hookgate_store::sql::claim::{Owner, Queue};

/// A claim tries at least this many discovered sources, because other processes may have emptied some.
const MIN_SOURCES_TRIED: usize = 128;

/// The busy queues of one handler.
#[derive(Debug)]
pub(crate) struct FairScheduler {
    /// The weights of first attempts, retries and replays.
    class_weights: [f64; 3],
    sources: HashMap<Owner, BusySource>,
    /// The sources in the order in which they are served.
    order: BTreeSet<Rank>,
    /// The sum of the sources' weights.
    total_weight: f64,
    /// The counter with which a source starts when it becomes busy. It keeps up with the first source in `order`.
    floor: f64,
    /// A logical clock, which advances with each change.
    clock: u64,
}

/// A source's sort key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// `f64` is not `Ord`. Counters are never negative, so their bits sort correctly.
    counter_bits: u64,
    changed_at: u64,
    owner: Owner,
}

/// A busy subscription, or a busy tenant of one.
#[derive(Debug)]
struct BusySource {
    weight: f64,
    rank: Rank,
    queues: Vec<BusyQueue>,
}

#[derive(Debug, Clone, Copy)]
struct BusyQueue {
    queue: Queue,
    counter: f64,
    /// When the queue was last reported to have work.
    found_at: u64,
}

/// The discovered queues that one claim reads.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The queues in the order in which to read them, each with the most jobs that it may supply.
    pub(crate) queues: Vec<(Queue, i64)>,
    /// Whether sources were left out that could have had a slot.
    pub(crate) is_partial: bool,
    pub(crate) planned_at: u64,
}

/// What a claim got from a queue that it reached.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ScanResult {
    pub(crate) queue: Queue,
    pub(crate) jobs: i64,
    /// Whether the scan stopped at a limit.
    pub(crate) may_have_more: bool,
}

/// A source or queue that competes for slots in [`divide`].
struct Contender {
    counter: f64,
    /// By how much one job advances the counter.
    stride: f64,
}

/// Gives out slots one at a time, each to the lowest counter. Returns how many each contender got.
fn divide(slots: i64, mut contenders: Vec<Contender>) -> Vec<i64> {
    let mut shares = vec![0; contenders.len()];
    for _ in 0..slots {
        let lowest = contenders
            .iter_mut()
            .zip(&mut shares)
            .min_by_key(|(contender, _)| contender.counter.to_bits());
        let Some((contender, share)) = lowest else {
            break;
        };
        contender.counter += contender.stride;
        *share += 1;
    }
    shares
}

impl Rank {
    fn counter(self) -> f64 {
        f64::from_bits(self.counter_bits)
    }
}

impl BusySource {
    fn position(&self, queue: Queue) -> Option<usize> {
        self.queues.iter().position(|busy| busy.queue == queue)
    }

    /// By how much one job advances the counter of this queue.
    fn stride(&self, class_weights: &[f64; 3], queue: Queue) -> f64 {
        let in_class = self
            .queues
            .iter()
            .filter(|busy| busy.queue.class == queue.class);
        in_class.count() as f64 / class_weight(class_weights, queue)
    }

    /// Divides slots among the source's queues, and returns them lowest counter first. Some may get no slot.
    fn split(&self, class_weights: &[f64; 3], slots: i64) -> Vec<(Queue, i64)> {
        let mut queues = self.queues.clone();
        queues.sort_by_key(|busy| busy.counter.to_bits());

        let contenders = queues.iter().map(|busy| Contender {
            counter: busy.counter,
            stride: self.stride(class_weights, busy.queue),
        });
        let shares = divide(slots, contenders.collect());
        queues.iter().map(|busy| busy.queue).zip(shares).collect()
    }
}

fn class_weight(class_weights: &[f64; 3], queue: Queue) -> f64 {
    class_weights
        .get(queue.class as usize)
        .copied()
        .unwrap_or(1.0)
}

impl FairScheduler {
    pub(crate) fn new(class_weights: [u32; 3]) -> Self {
        Self {
            class_weights: class_weights.map(f64::from),
            sources: HashMap::new(),
            order: BTreeSet::new(),
            total_weight: 0.0,
            floor: 0.0,
            clock: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    pub(crate) fn owners(&self) -> impl Iterator<Item = Owner> {
        self.sources.keys().copied()
    }

    fn sources_in_order(&self) -> impl Iterator<Item = &BusySource> {
        self.order.iter().map(|rank| &self.sources[&rank.owner])
    }

    /// Marks a queue as busy. Returns whether it was idle.
    pub(crate) fn add(&mut self, queue: Queue, weight: f64) -> bool {
        self.clock += 1;
        let rank = Rank {
            counter_bits: self.floor.to_bits(),
            changed_at: self.clock,
            owner: queue.owner(),
        };
        let source = self.sources.entry(rank.owner).or_insert_with(|| {
            self.order.insert(rank);
            BusySource {
                weight: 0.0,
                rank,
                queues: Vec::with_capacity(1),
            }
        });
        self.total_weight += weight - source.weight;
        source.weight = weight;

        if let Some(index) = source.position(queue) {
            source.queues[index].found_at = self.clock;
            return false;
        }

        let counters = source.queues.iter().map(|busy| busy.counter);
        let counter = counters.reduce(f64::min).unwrap_or(0.0);
        source.queues.push(BusyQueue {
            queue,
            counter,
            found_at: self.clock,
        });
        true
    }

    /// Plans a claim that tries every queue of the subscriptions in `weights`. Returns the queues in the order in which
    /// to read them, each with the most jobs that it may supply. The claim stops reading once it has `slots` jobs.
    pub(crate) fn plan_polling(
        &mut self,
        weights: &HashMap<i32, f64>,
        slots: i64,
    ) -> Vec<(Queue, i64)> {
        self.set_weights(weights);

        // Idle queues go first, so that a new event does not wait behind a backlog. Most of them are empty, so the busy
        // queues are planned as if they had all the slots.
        let mut queues = self.idle_queues(weights, slots);

        let contenders = self.sources_in_order().map(|source| Contender {
            counter: source.rank.counter(),
            stride: 1.0 / source.weight,
        });
        let shares = divide(slots, contenders.collect());
        for (source, share) in self.sources_in_order().zip(shares) {
            queues.extend(source.split(&self.class_weights, share));
        }

        // A queue that got no slot goes last, and supplies one job if the others leave a slot free.
        queues.sort_by_key(|(_, limit)| *limit == 0);
        for (_, limit) in &mut queues {
            *limit = (*limit).max(1);
        }
        queues
    }

    /// Applies changed weights, and forgets the sources that are not polled any more.
    fn set_weights(&mut self, weights: &HashMap<i32, f64>) {
        self.sources.retain(|(subscription, tenant), _| {
            tenant.is_none() && weights.contains_key(subscription)
        });
        self.order
            .retain(|rank| self.sources.contains_key(&rank.owner));

        for ((subscription, _), source) in &mut self.sources {
            source.weight = weights[subscription];
        }
        self.total_weight = self.sources.values().map(|source| source.weight).sum();
    }

    /// The idle queues with their limits. Each may use its source's whole share of the slots, or only its class's part
    /// of that share if the source has a busy queue.
    fn idle_queues(&self, weights: &HashMap<i32, f64>, slots: i64) -> Vec<(Queue, i64)> {
        let all_sources: f64 = weights.values().sum();
        let all_classes: f64 = self.class_weights.iter().sum();

        let mut queues = Vec::new();
        for (&subscription, weight) in weights {
            let share = slots as f64 * weight / all_sources;
            let busy_source = self.sources.get(&(subscription, None));
            for queue in Queue::for_subscription(subscription) {
                let limit = match busy_source {
                    Some(source) if source.position(queue).is_some() => continue,
                    Some(_) => share * class_weight(&self.class_weights, queue) / all_classes,
                    None => share,
                };
                queues.push((queue, limit.ceil() as i64));
            }
        }

        queues.sort_by_key(|(queue, _)| queue.subscription);
        queues
    }

    /// Records the result of a claim that [`Self::plan_polling`] planned.
    ///
    /// `was_throttled` says that a rate limit allowed fewer jobs than were planned. A queue can then exceed its share
    /// without reaching its limit. So every queue that supplied a job counts as busy, and has to wait for its turn.
    pub(crate) fn record_polling(
        &mut self,
        weights: &HashMap<i32, f64>,
        results: &[ScanResult],
        was_throttled: bool,
    ) {
        let planned_at = self.clock;
        for result in results {
            if result.may_have_more || (was_throttled && result.jobs > 0) {
                self.add(result.queue, weights[&result.queue.subscription]);
            }
        }
        self.charge(planned_at, results);
    }

    /// Plans a claim of `slots` jobs from the first busy sources. `capacity(owner, free)` says how many of `free` slots
    /// a source may take.
    pub(crate) fn plan_discovered(&self, slots: i64, capacity: impl Fn(Owner, i64) -> i64) -> Plan {
        let mut eligible = self
            .sources_in_order()
            .filter(|source| capacity(source.rank.owner, slots) > 0);
        let max_sources = MIN_SOURCES_TRIED.max(2 * slots as usize);
        let tried: Vec<&BusySource> = eligible.by_ref().take(max_sources).collect();
        let tried_weight: f64 = tried.iter().map(|source| source.weight).sum();

        let mut plan = Plan {
            queues: Vec::new(),
            is_partial: eligible.next().is_some(),
            planned_at: self.clock,
        };
        let mut free = slots;
        for source in tried {
            let by_weight = (slots as f64 * source.weight / tried_weight).ceil() as i64;
            // Ask for at least two jobs, so that the usual queue with a single job is seen to be empty.
            let share = by_weight.max(2).min(capacity(source.rank.owner, free));

            let mut queues = source.split(&self.class_weights, share);
            queues.retain(|(_, limit)| *limit > 0);
            plan.is_partial |= queues.len() < source.queues.len();
            plan.queues.extend(queues);
            free = (free - share).max(0);
        }
        plan
    }

    /// Records the result of a claim that [`Self::plan_discovered`] planned.
    pub(crate) fn record_discovered(&mut self, planned_at: u64, results: &[ScanResult]) {
        let previous_floor = self.floor;
        let total_weight = self.total_weight.max(1.0);
        let jobs = self.charge(planned_at, results);

        // A stream of newly discovered sources would hold the floor down, and starve a source with a backlog. So the
        // floor advances at least like the counter of a source that always gets exactly its share.
        self.floor = self.floor.max(previous_floor + jobs as f64 / total_weight);
    }

    /// Advances the counters and removes the emptied queues. Returns how many jobs the busy sources supplied.
    ///
    /// A queue that was added after `planned_at` stays, because the claim may not have seen its work.
    fn charge(&mut self, planned_at: u64, results: &[ScanResult]) -> i64 {
        // A source may lag by one claim, in which others took its slots. It can't save up more, for example while it has
        // all the slots that it may hold.
        let claimed: i64 = results.iter().map(|result| result.jobs).sum();
        let min_counter = self.floor - claimed as f64;

        let mut charged = 0;
        for result in results {
            let owner = result.queue.owner();
            let Some(source) = self.sources.get_mut(&owner) else {
                continue;
            };
            charged += result.jobs;

            if let Some(index) = source.position(result.queue) {
                let stride = source.stride(&self.class_weights, result.queue);
                source.queues[index].counter += result.jobs as f64 * stride;
                if !result.may_have_more && source.queues[index].found_at <= planned_at {
                    source.queues.remove(index);
                }
            }

            if source.queues.is_empty() {
                self.order.remove(&source.rank);
                self.total_weight -= source.weight;
                self.sources.remove(&owner);
            } else if result.jobs > 0 {
                let counter =
                    source.rank.counter().max(min_counter) + result.jobs as f64 / source.weight;
                self.clock += 1;
                self.order.remove(&source.rank);
                source.rank = Rank {
                    counter_bits: counter.to_bits(),
                    changed_at: self.clock,
                    owner,
                };
                self.order.insert(source.rank);
            }
        }

        if let Some(first) = self.order.first() {
            self.floor = self.floor.max(first.counter());
        }
        charged
    }
}

#[cfg(test)]
mod discovery_tests;
#[cfg(test)]
mod polling_tests;
