//! Tests how a handler's slots and prefetched claims are shared between endpoints.

use hookgate_store::job::Outcome;

use super::*;

#[test]
fn full_slots_allow_prefetch_only_while_runs_keep_finishing() {
    let (slots, before) = (Slots::new(1, None), Instant::now());
    slots.record_run(Duration::ZERO);
    let later = Instant::now() + PREFETCH_WINDOW;
    assert!(slots.has_room(8, later));
    let _claim = Arc::clone(&slots.claims);
    assert!(slots.has_room(8, before) && !slots.has_room(8, later));
}

#[test]
fn short_runs_enable_prefetch_and_one_long_run_disables_it() {
    let slots = Slots::new(4, None);
    (0..MIN_RUNS_FOR_PREFETCH).for_each(|_| slots.record_run(Duration::from_millis(1)));
    assert_eq!(
        (slots.prefetch_limit(1), slots.prefetch_limit(10)),
        (400, 100)
    );
    slots.record_run(Duration::from_secs(1));
    assert_eq!(slots.prefetch_limit(1), 0);
}

#[test]
fn the_next_batch_is_claimed_once_a_quarter_of_the_prefetched_claims_have_ended() {
    let (slots, prefetch) = (Slots::new(4, None), 100);
    let mut claims = vec![Arc::clone(&slots.claims); 4 + 75];
    assert_eq!(slots.free(prefetch), 0);
    claims.pop();
    assert_eq!(slots.free(prefetch), 26);
}

#[tokio::test]
async fn an_endpoints_prefetched_claims_leave_slots_and_claims_for_others() {
    let (slots, stop, prefetch) = (Slots::new(4, None), CancellationToken::new(), 100);
    slots.record_health(&slots.for_endpoint(1), Duration::ZERO, &Outcome::Ok);
    let most = slots.room(&slots.held(), 1, 0, prefetch);
    let claims: Vec<_> = (0..most)
        .map(|_| (slots.for_endpoint(1), Arc::clone(&slots.claims)))
        .collect();
    assert_eq!(slots.room(&slots.held(), 1, 0, prefetch), 0);
    assert!(slots.free(prefetch) > 0);
    let mut running = Vec::new();
    for (own, _) in &claims[..5] {
        running.extend(slots.acquire_for(Some(own), Duration::ZERO, &stop).await);
    }
    assert_eq!(running.len(), 3);
    assert!(
        slots
            .acquire_for(Some(&slots.for_endpoint(2)), Duration::ZERO, &stop)
            .await
            .is_some()
    );
    drop(claims);
    assert!(slots.held().claims.is_empty());
}

#[tokio::test]
async fn busy_or_timing_out_endpoints_leave_a_slot_for_others() {
    for (endpoints, outcome, most) in [(3, Outcome::Ok, 9), (20, Outcome::Timeout, 7)] {
        let (slots, stop) = (Slots::new(10, None), CancellationToken::new());
        let mut running = Vec::new();
        for id in 1..=endpoints {
            slots.record_health(&slots.for_endpoint(id), Duration::ZERO, &outcome);
            for _ in 0..slots.room(&slots.held(), id, 0, 0) {
                let own = slots.for_endpoint(id);
                running.push((
                    slots
                        .acquire_for(Some(&own), Duration::ZERO, &stop)
                        .await
                        .unwrap(),
                    own,
                ));
            }
            assert!(
                slots
                    .acquire_for(Some(&slots.for_endpoint(id)), Duration::ZERO, &stop)
                    .await
                    .is_none()
            );
        }
        assert_eq!(
            (running.len(), slots.room(&slots.held(), 99, 0, 0)),
            (most, 1)
        );
        assert!(
            slots
                .acquire_for(Some(&slots.for_endpoint(99)), Duration::ZERO, &stop)
                .await
                .is_some()
        );
    }
}

#[tokio::test]
async fn extra_slot_is_not_claimed_while_another_endpoints_job_still_holds_it() {
    let (slots, stop) = (Slots::new(3, None), CancellationToken::new());
    let own = slots.for_endpoint(1);
    let first = slots
        .acquire_for(Some(&own), Duration::ZERO, &stop)
        .await
        .unwrap();
    let extra = slots
        .acquire_for(Some(&own), Duration::ZERO, &stop)
        .await
        .unwrap();
    drop(first);
    slots.record_health(&slots.for_endpoint(2), Duration::ZERO, &Outcome::Ok);
    slots.record_health(&own, Duration::ZERO, &Outcome::Ok);
    assert_eq!(
        [1, 2].map(|key| slots.room(&slots.held(), key, 0, 0)),
        [1, 1]
    );
    drop(extra);
    assert_eq!(slots.room(&slots.held(), 2, 0, 0), 2);
}

#[test]
fn endpoints_that_begin_to_hang_together_leave_a_slot() {
    let slots = Slots::new(10, None);
    let claim = |id| {
        vec![id; slots.room(&slots.held(), id, 0, 0)]
            .into_iter()
            .map(|id| slots.for_endpoint(id))
    };
    let claims: Vec<_> = (1..=9).chain(1..=9).flat_map(claim).collect();
    assert_eq!((claims.len(), slots.room(&slots.held(), 99, 0, 0)), (9, 1));
}

#[test]
fn without_a_slow_start_an_idle_endpoint_gets_its_whole_share_at_once() {
    for (has_slow_start, expected) in [(true, 1), (false, 7)] {
        let slots = Slots::new(10, None).with_slow_start(has_slow_start);
        assert_eq!(slots.room(&slots.held(), 1, 0, 0), expected);
    }
}

#[test]
fn without_a_slow_start_endpoints_that_hang_together_still_leave_a_slot() {
    let slots = Slots::new(10, None).with_slow_start(false);
    let mut claims = Vec::new();
    for key in (1..=4).cycle().take(24) {
        if slots.room(&slots.held(), key, 0, 0) > 0 {
            claims.push(slots.for_endpoint(key));
        }
    }

    assert_eq!((claims.len(), slots.room(&slots.held(), 5, 0, 0)), (9, 1));
}

#[test]
fn a_batch_that_the_slow_start_held_back_does_not_reduce_the_claims() {
    let slots = Slots::new(10, None).shared_by(2, None);
    let idle = slots.for_endpoint(1);

    slots.record_requeued_batch(Some(idle.as_ref()), 1);
    assert_eq!(slots.free(0), 20);

    slots.record_requeued_batch(None, 1);
    assert_eq!(slots.free(0), 10);
}

#[test]
fn idle_endpoints_with_many_batches_leave_claims_for_another() {
    let slots = Slots::new(10, None).shared_by(5, None);
    let mut claims = Vec::new();
    for key in 1..=4 {
        let room = slots.room(&slots.held(), key, 0, 0);
        claims.extend((0..room).map(|_| slots.for_endpoint(key)));
    }

    assert_eq!(claims.len(), 20, "one batch each");
    assert_eq!(slots.room(&slots.held(), 5, 0, 0), 5);
}

#[tokio::test]
async fn endpoints_whose_batches_begin_to_hang_together_leave_a_slot() {
    let (slots, stop) = (
        Slots::new(10, None).shared_by(100, None),
        CancellationToken::new(),
    );
    let endpoint = |key| EndpointSlots {
        key,
        busy_since: Instant::now(),
        first: Arc::new(Semaphore::new(1)),
        all: None,
        batches: Arc::default(),
    };
    let mut hanging = [1, 2, 3, 4].map(endpoint);
    let mut running = Vec::new();

    for (busy_for, expected) in [(Duration::ZERO, 4), (10 * SLOW_START_INTERVAL, 7)] {
        for own in &mut hanging {
            own.busy_since = Instant::now() - busy_for;
            while let Some(slot) = slots.acquire_for(Some(own), Duration::ZERO, &stop).await {
                running.push(slot);
            }
        }
        assert_eq!(running.len(), expected);
    }
    assert!(
        slots
            .acquire_for(Some(&endpoint(5)), Duration::ZERO, &stop)
            .await
            .is_some()
    );
}

#[tokio::test]
async fn runs_under_old_settings_count_for_the_new_concurrency() {
    let stop = CancellationToken::new();
    let three = Slots::new(3, None);
    let mut running = Vec::new();
    for _ in 0..3 {
        running.extend(three.acquire(Duration::from_secs(10), &stop).await);
    }
    let one = Slots::new(1, Some(&three));
    // Yield, so that the background task that lowers the concurrency limit can start.
    tokio::task::yield_now().await;
    running.truncate(1);
    assert!(
        one.acquire(Duration::from_millis(20), &stop)
            .await
            .is_none(),
        "the last of three still runs"
    );
    running.clear();
    let only = one
        .acquire(Duration::from_secs(10), &stop)
        .await
        .expect("its one slot");
    assert!(
        one.acquire(Duration::from_millis(20), &stop)
            .await
            .is_none()
    );
    let two = Slots::new(2, Some(&one));
    assert!(two.acquire(Duration::from_secs(10), &stop).await.is_some());
    drop(only);
}
