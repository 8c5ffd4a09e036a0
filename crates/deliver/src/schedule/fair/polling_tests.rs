//! Tests the shares of a handler with few sources, whose claims poll every queue.

use std::collections::BTreeMap;

use super::*;

/// The number of waiting jobs in each queue. Like the real query, `claim` reads the queues in the requested order.
type Backlog = BTreeMap<(i32, i16, bool), i64>;

const LIVE: [u32; 3] = [6, 3, 1];

fn work(waiting: &[((i32, i16, bool), i64)]) -> Backlog {
    waiting.iter().copied().collect()
}

fn key(queue: Queue) -> (i32, i16, bool) {
    (queue.subscription, queue.class, queue.in_lanes)
}

/// Simulates one claim query. Returns the number of jobs taken from each queue.
fn claim(
    scheduler: &mut FairScheduler,
    sources: &[(i32, u16)],
    slots: i64,
    work: &mut Backlog,
) -> Backlog {
    throttled_claim(scheduler, sources, slots, slots, work)
}

/// Simulates a claim that is planned for `slots` jobs, of which a rate limit allows only `tokens`.
fn throttled_claim(
    scheduler: &mut FairScheduler,
    sources: &[(i32, u16)],
    slots: i64,
    tokens: i64,
    work: &mut Backlog,
) -> Backlog {
    let sources = weights(sources);
    let (mut read, mut taken, mut left) = (Vec::new(), Backlog::new(), tokens);
    for (queue, at_most) in scheduler.plan_polling(&sources, slots) {
        if left == 0 {
            break;
        }
        let there = work.entry(key(queue)).or_default();
        let got = at_most.min(*there).min(left);
        (*there, left) = (*there - got, left - got);
        read.push(ScanResult {
            queue,
            jobs: got,
            may_have_more: got >= at_most || left == 0,
        });
        taken.extend((got > 0).then_some((key(queue), got)));
    }
    scheduler.record_polling(&sources, &read, tokens < slots);
    taken
}

fn weights(sources: &[(i32, u16)]) -> HashMap<i32, f64> {
    sources
        .iter()
        .map(|(id, weight)| (*id, f64::from(*weight)))
        .collect()
}

/// Claims repeatedly, cycling through `sizes`, until a total of `until` jobs has been claimed.
fn taken(sources: &[(i32, u16)], sizes: &[i64], until: i64, work: &mut Backlog) -> Backlog {
    let mut scheduler = FairScheduler::new(LIVE);
    let mut taken = Backlog::new();
    for size in sizes.iter().cycle() {
        let left = until - taken.values().sum::<i64>();
        if left <= 0 {
            break;
        }
        let now = claim(&mut scheduler, sources, (*size).min(left), work);
        assert!(
            !now.is_empty(),
            "there is work, and a place for it: {work:?}"
        );
        for (queue, n) in now {
            *taken.entry(queue).or_default() += n;
        }
    }
    taken
}

#[test]
fn each_class_gets_its_share_while_all_have_work() {
    for sizes in [&[1][..], &[10], &[3, 1, 7]] {
        let mut work = work(&[
            ((1, 0, false), 9_999),
            ((1, 1, false), 9_999),
            ((1, 2, false), 9_999),
        ]);
        let taken = taken(&[(1, 1)], sizes, 1_000, &mut work);
        for (class, share) in [(0, 600), (1, 300), (2, 100)] {
            let got = taken[&(1, class, false)];
            assert!(
                (got - share).abs() <= 10,
                "class {class} of claims of {sizes:?}: {got} of {share}"
            );
        }
    }
}

#[test]
fn idle_class_share_is_split_proportionally_among_the_others() {
    let mut work = work(&[((1, 1, true), 9_999), ((1, 2, true), 9_999)]);
    let taken = taken(&[(1, 1)], &[4], 1_000, &mut work);
    assert!((taken[&(1, 1, true)] - 750).abs() <= 8, "{taken:?}");
}

#[test]
fn idle_classes_do_not_reduce_the_claim_size() {
    let mut scheduler = FairScheduler::new(LIVE);
    let mut work = work(&[((1, 0, true), 100)]);
    for _ in 0..10 {
        assert_eq!(
            claim(&mut scheduler, &[(1, 1)], 10, &mut work)
                .values()
                .sum::<i64>(),
            10
        );
    }
}

#[test]
fn sources_are_served_by_weight_in_lanes_and_outside() {
    let sources = [(1, 3), (2, 1)];
    for sizes in [&[1][..], &[8], &[5, 2]] {
        let mut work = work(&[((1, 0, true), 9_999), ((2, 0, false), 9_999)]);
        let taken = taken(&sources, sizes, 1_000, &mut work);
        assert!(
            (taken[&(1, 0, true)] - 750).abs() <= 8,
            "{sizes:?}: {taken:?}"
        );
    }
}

#[test]
fn source_with_more_job_classes_does_not_get_a_larger_share() {
    let sources = [(1, 1), (2, 1)];
    let all = [0, 1, 2].map(|class| [((1, class, true), 9_999), ((1, class, false), 9_999)]);
    let mut work = work(&all.concat());
    work.insert((2, 0, true), 9_999);
    let taken = taken(&sources, &[10, 1, 1], 1_000, &mut work);
    assert!((taken[&(2, 0, true)] - 500).abs() <= 10, "{taken:?}");
}

#[test]
fn small_source_is_served_promptly_beside_a_large_backlog() {
    let sources = [(1, 1), (2, 1)];
    let mut scheduler = FairScheduler::new(LIVE);
    let mut work = work(&[((1, 0, false), 200_000)]);
    for _ in 0..500 {
        claim(&mut scheduler, &sources, 4, &mut work);
    }
    work.insert((2, 0, false), 10);
    let mut claims = 0;
    while work[&(2, 0, false)] > 0 {
        claim(&mut scheduler, &sources, 4, &mut work);
        claims += 1;
    }
    assert!(claims <= 6, "10 jobs took {claims} claims of 4");
}

#[test]
fn idle_source_does_not_accumulate_credit() {
    let sources = [(1, 1), (2, 1)];
    let mut scheduler = FairScheduler::new(LIVE);
    let mut work = work(&[((1, 0, false), 99_999)]);
    for _ in 0..5_000 {
        claim(&mut scheduler, &sources, 1, &mut work);
    }
    work.insert((2, 0, false), 99_999);
    let mut first = 0;
    for _ in 0..100 {
        first += claim(&mut scheduler, &sources, 1, &mut work)
            .get(&(1, 0, false))
            .copied()
            .unwrap_or_default();
    }
    assert!((first - 50).abs() <= 2, "the first got {first} of 100");
}

#[test]
fn sources_share_evenly_when_there_are_fewer_slots_than_sources() {
    let sources: Vec<(i32, u16)> = (1..=7).map(|id| (id, 1)).collect();
    let mut work: Backlog = sources
        .iter()
        .map(|(id, _)| ((*id, 0, true), 9_999))
        .collect();
    let taken = taken(&sources, &[2], 700, &mut work);
    assert!(
        taken.values().all(|got| (98..=102).contains(got)),
        "{taken:?}"
    );
}

#[test]
fn polling_plan_requests_at_least_one_job_from_every_queue() {
    let mut scheduler = FairScheduler::new(LIVE);
    let sources = [(1, 1), (2, 100)];
    for slots in [1, 2, 50] {
        let queues = scheduler.plan_polling(&weights(&sources), slots);
        assert_eq!(queues.len(), 12);
        assert!(queues.iter().all(|(_, at_most)| *at_most >= 1));
        scheduler.record_polling(
            &weights(&sources),
            &queues
                .iter()
                .map(|(queue, _)| ScanResult {
                    queue: *queue,
                    jobs: 1,
                    may_have_more: true,
                })
                .collect::<Vec<_>>(),
            false,
        );
    }
}

#[test]
fn a_new_weight_counts_from_the_next_claim() {
    let mut scheduler = FairScheduler::new(LIVE);
    let mut work = work(&[((1, 0, true), 9_999), ((2, 0, true), 9_999)]);
    for _ in 0..200 {
        claim(&mut scheduler, &[(1, 1), (2, 1)], 2, &mut work);
    }
    let mut first = 0;
    for _ in 0..200 {
        first += claim(&mut scheduler, &[(1, 9), (2, 1)], 2, &mut work)
            .get(&(1, 0, true))
            .copied()
            .unwrap_or_default();
    }
    assert!((first - 360).abs() <= 6, "the first got {first} of 400");
}

#[test]
fn a_large_claim_leaves_room_for_a_source_that_had_work_in_the_claim_before() {
    let sources = [(1, 1), (2, 1)];
    let mut scheduler = FairScheduler::new(LIVE);
    let mut work = work(&[((1, 0, false), 9_999)]);
    claim(&mut scheduler, &sources, 4, &mut work);
    work.insert((2, 0, false), 10);
    claim(&mut scheduler, &sources, 4, &mut work);
    claim(&mut scheduler, &sources, 500, &mut work);
    assert_eq!(work[&(2, 0, false)], 0);
}

#[test]
fn a_busy_source_gets_every_slot_that_idle_sources_leave() {
    let sources: Vec<(i32, u16)> = (1..=20).map(|id| (id, 1)).collect();
    let mut scheduler = FairScheduler::new(LIVE);
    let mut work: Backlog = sources
        .iter()
        .map(|(id, _)| ((*id, 0, false), if *id == 7 { 9_999 } else { 1 }))
        .collect();
    let sizes: Vec<i64> = (0..8)
        .map(|_| {
            claim(&mut scheduler, &sources, 100, &mut work)
                .values()
                .sum()
        })
        .collect();
    assert_eq!(sizes[4..], [100; 4], "{sizes:?}");
}

#[test]
fn a_source_that_used_idle_slots_is_not_shut_out_afterwards() {
    let sources = [(1, 1), (2, 1)];
    let mut scheduler = FairScheduler::new(LIVE);
    let mut work = work(&[((1, 0, false), 9_999)]);
    for _ in 0..2 {
        claim(&mut scheduler, &sources, 64, &mut work);
    }
    work.insert((2, 0, false), 9_999);
    let first = (0..20)
        .filter(|_| claim(&mut scheduler, &sources, 1, &mut work).contains_key(&(1, 0, false)))
        .count();
    assert!(first.abs_diff(10) <= 1, "the first got {first} of 20");
}

#[test]
fn weights_hold_for_claims_of_any_size_and_any_number_of_busy_classes() {
    for sizes in [&[10][..], &[1, 8, 2, 3, 3, 8, 1], &[100, 1]] {
        let mut work = work(&[0, 1, 2].map(|class| ((1, class, false), 9_999)));
        work.insert((2, 0, false), 9_999);
        let taken = taken(&[(1, 1), (2, 3)], sizes, 4_000, &mut work);
        for (queue, share) in [
            ((2, 0, false), 3_000),
            ((1, 0, false), 600),
            ((1, 1, false), 300),
        ] {
            assert!((taken[&queue] - share).abs() <= 30, "{sizes:?}: {taken:?}");
        }
    }
}

#[test]
fn busy_classes_share_each_large_claim() {
    let mut scheduler = FairScheduler::new(LIVE);
    let mut work = work(&[0, 1, 2].map(|class| ((1, class, false), 9_999)));
    let last = (0..20)
        .map(|_| claim(&mut scheduler, &[(1, 1)], 100, &mut work))
        .last()
        .unwrap();
    for (class, share) in [(0, 60), (1, 30), (2, 10)] {
        assert!((last[&(1, class, false)] - share).abs() <= 2, "{last:?}");
    }
}

#[test]
fn a_steady_trickle_gets_only_its_share_of_a_rate_limit() {
    let mut scheduler = FairScheduler::new(LIVE);
    let mut work = work(&[((1, 0, false), 9_999)]);
    claim(&mut scheduler, &[(1, 9), (2, 1)], 3, &mut work);

    for _ in 0..200 {
        *work.entry((2, 0, false)).or_default() += 2;
        throttled_claim(&mut scheduler, &[(1, 9), (2, 1)], 32, 3, &mut work);
    }

    let taken = 400 - work[&(2, 0, false)];
    assert!((taken - 60).abs() <= 6, "the second got {taken} of 600");
}

#[test]
fn polling_forgets_removed_subscriptions_and_tenants() {
    let mut scheduler = FairScheduler::new(LIVE);
    for queue in Queue::for_subscription(1) {
        scheduler.add(
            Queue {
                subscription: 2,
                ..queue
            },
            1.0,
        );
        scheduler.add(
            Queue {
                tenant_key: Some(7),
                ..queue
            },
            1.0,
        );
    }

    let expected: Vec<_> = Queue::for_subscription(1)
        .map(|queue| (queue, 10))
        .collect();
    assert_eq!(scheduler.plan_polling(&weights(&[(1, 1)]), 10), expected);
    assert!(scheduler.is_empty() && scheduler.order.is_empty());
}
