//! Tests the shares of a handler whose busy queues are reported by queue discovery.

use super::*;

const CLASSES: [u32; 3] = [6, 3, 1];

/// A scheduler, and the number of jobs in each queue.
struct Backlog {
    scheduler: FairScheduler,
    waiting: HashMap<Queue, i64>,
    taken: HashMap<Queue, i64>,
}

fn queue(subscription: i32, class: i16) -> Queue {
    Queue {
        subscription,
        tenant_key: None,
        class,
        in_lanes: false,
    }
}

impl Backlog {
    fn new() -> Self {
        Self {
            scheduler: FairScheduler::new(CLASSES),
            waiting: HashMap::new(),
            taken: HashMap::new(),
        }
    }

    fn add(&mut self, queue: Queue, weight: f64, jobs: i64) {
        *self.waiting.entry(queue).or_default() += jobs;
        self.scheduler.add(queue, weight);
    }

    /// Simulates a claim query, and returns how many queues it asked for.
    fn claim(&mut self, slots: i64) -> usize {
        let plan = self.scheduler.plan_discovered(slots, |_, _| i64::MAX);
        let (mut read, mut left) = (Vec::new(), slots);
        for &(queue, at_most) in &plan.queues {
            if left == 0 {
                break;
            }
            let waiting = self.waiting.entry(queue).or_default();
            let got = at_most.min(*waiting).min(left);
            (*waiting, left) = (*waiting - got, left - got);
            *self.taken.entry(queue).or_default() += got;
            read.push(ScanResult {
                queue,
                jobs: got,
                may_have_more: got == at_most || left == 0,
            });
        }
        self.scheduler.record_discovered(plan.planned_at, &read);
        plan.queues.len()
    }

    /// The queue's part of all jobs that were taken.
    fn part(&self, queue: Queue) -> f64 {
        self.taken.get(&queue).copied().unwrap_or(0) as f64
            / self.taken.values().sum::<i64>() as f64
    }
}

#[test]
fn sources_share_by_weight_then_by_class_then_evenly() {
    let lanes = Queue {
        in_lanes: true,
        ..queue(1, 0)
    };
    let shares = [
        (queue(1, 0), 3.0, 0.225),
        (lanes, 3.0, 0.225),
        (queue(1, 1), 3.0, 0.225),
        (queue(1, 2), 3.0, 0.075),
        (queue(2, 2), 1.0, 0.25),
    ];
    for slots in [1, 2, 7, 100] {
        let mut backlog = Backlog::new();
        shares
            .iter()
            .for_each(|&(queue, weight, _)| backlog.add(queue, weight, 1_000_000));
        for _ in 0..1000 {
            backlog.claim(slots);
        }
        for (queue, _, share) in shares {
            assert!(
                (backlog.part(queue) - share).abs() < 0.02,
                "{slots} slots: {queue:?} got {}",
                backlog.part(queue)
            );
        }
    }
}

#[test]
fn new_queue_is_served_within_two_claims_despite_a_large_backlog() {
    let mut backlog = Backlog::new();
    backlog.add(queue(1, 0), 1.0, 1_000_000);
    for newcomer in 2..100 {
        backlog.add(queue(newcomer, 0), 1.0, 1);
        (0..2).for_each(|_| _ = backlog.claim(1));
        assert_eq!(backlog.waiting[&queue(newcomer, 0)], 0, "{newcomer}");
    }
}

#[test]
fn newcomers_that_could_fill_every_slot_do_not_starve_a_backlog() {
    let mut backlog = Backlog::new();
    backlog.add(queue(0, 0), 1.0, 1_000_000);
    let taken = [1..100, 100..500, 500..1000].map(|newcomers| {
        for newcomer in newcomers {
            backlog.add(queue(newcomer, 0), 1.0, 1);
            backlog.claim(1);
        }
        backlog.taken[&queue(0, 0)]
    });
    assert!(taken[0] < taken[1] && taken[1] < taken[2], "{taken:?}");
}

#[test]
fn claim_reads_a_bounded_number_of_queues_and_drops_empty_ones() {
    let mut backlog = Backlog::new();
    (0..2000).for_each(|subscription| backlog.add(queue(subscription, 0), 1.0, 1));
    for _ in 0..=200 {
        assert!(backlog.claim(10) <= MIN_SOURCES_TRIED);
    }
    assert_eq!(backlog.waiting.values().sum::<i64>(), 0);
    (0..3).for_each(|_| _ = backlog.claim(10));
    assert!(backlog.scheduler.is_empty() && backlog.scheduler.order.is_empty());
}

#[test]
fn a_queue_that_got_work_during_a_claim_stays() {
    let mut scheduler = FairScheduler::new(CLASSES);
    assert!(scheduler.add(queue(1, 0), 1.0));
    let plan = scheduler.plan_discovered(1, |_, _| 1);
    assert!(!scheduler.add(queue(1, 0), 1.0));
    scheduler.record_discovered(
        plan.planned_at,
        &[ScanResult {
            queue: queue(1, 0),
            jobs: 0,
            may_have_more: false,
        }],
    );
    assert!(!scheduler.is_empty());
}
