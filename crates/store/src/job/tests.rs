use proptest::prelude::*;

use super::*;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn failed() -> Outcome {
    Outcome::Failed { retry_after: None }
}

#[test]
fn each_outcome_has_its_transition() {
    let policy = Policy::default();
    let fresh = History::default();
    let table = [
        (Outcome::Ok, Transition::Done),
        (Outcome::Skipped, Transition::Done),
        (Outcome::Unhandled, Transition::Done),
        (Outcome::Unprepared, Transition::Retry { wait: secs(5) }),
        (
            Outcome::NoLongerHandled,
            Transition::Retry { wait: secs(5) },
        ),
        (Outcome::Permanent, Transition::Dead(DeadReason::Permanent)),
        (Outcome::Expired, Transition::Dead(DeadReason::Permanent)),
        (
            Outcome::Escaped,
            Transition::Dead(DeadReason::TransactionEscaped),
        ),
        (Outcome::Timeout, Transition::Retry { wait: secs(5) }),
        (Outcome::Panic, Transition::Retry { wait: secs(5) }),
        (failed(), Transition::Retry { wait: secs(5) }),
        (
            Outcome::Snoozed { wait: secs(60) },
            Transition::Snooze { wait: secs(60) },
        ),
        (
            Outcome::Deferred { wait: secs(600) },
            Transition::Defer {
                wait: secs(600),
                starts_timer: false,
            },
        ),
        (
            Outcome::Held {
                tried: true,
                unanswered: false,
                step: None,
            },
            Transition::Hold {
                expires_in: None,
                tried: true,
            },
        ),
    ];
    for (outcome, expected) in table {
        assert_eq!(
            decide(&outcome, fresh, &policy, 1.0),
            expected,
            "{outcome:?}"
        );
    }
}

/// The transitions in the table at the top of `job.rs`, as (from, to).
fn documented_transitions() -> Vec<(&'static str, &'static str)> {
    include_str!("../job.rs")
        .lines()
        .filter_map(|line| line.strip_prefix("//! ")?.split_once("→"))
        .filter_map(|(from, rest)| Some((from.trim(), rest.split_whitespace().next()?)))
        .filter(|(from, _)| !from.contains(' '))
        .collect()
}

#[test]
fn every_transition_is_documented_and_every_state_is_in_the_schema() {
    let told = documented_transitions();
    assert_eq!(told.len(), 25);
    let wait = secs(1);
    for transition in [
        Transition::Done,
        Transition::Retry { wait },
        Transition::RetryAside { wait },
        Transition::RetryOutside { wait },
        Transition::Halt,
        Transition::Snooze { wait },
        Transition::Defer {
            wait,
            starts_timer: true,
        },
        Transition::Hold {
            expires_in: None,
            tried: true,
        },
        Transition::Dead(DeadReason::Exhausted),
        Transition::NotStarted { wait },
        Transition::Interrupted,
        Transition::Rescued,
    ] {
        assert!(
            told.contains(&("running", transition.to())),
            "{transition:?} is not told"
        );
    }
    let schema = include_str!("../../../../migrations/0001_base.sql");
    let ends = ["done", "dead", "superseded", "stale"];
    for (from, to) in told {
        for state in [from, to].into_iter().filter(|state| !ends.contains(state)) {
            assert!(
                schema.contains(&format!("'{state}'")),
                "jobs.state does not know {state}"
            );
        }
    }
}

#[test]
fn retry_delay_doubles_up_to_the_cap() {
    let policy = Policy::default();
    let waits: Vec<u64> = (0..11)
        .map(|failures| {
            match decide(
                &failed(),
                History {
                    failures,
                    ..Default::default()
                },
                &policy,
                1.0,
            ) {
                Transition::Retry { wait } => wait.as_secs(),
                other => panic!("{other:?}"),
            }
        })
        .collect();
    assert_eq!(waits, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600]);
}

#[test]
fn job_is_dead_after_its_last_attempt_fails() {
    let policy = Policy {
        attempts: 12,
        give_up_after: None,
        ..Policy::default()
    };
    let after = |failures| {
        decide(
            &failed(),
            History {
                failures,
                ..Default::default()
            },
            &policy,
            1.0,
        )
    };
    assert_eq!(after(10), Transition::Retry { wait: secs(3600) });
    assert_eq!(after(11), Transition::Dead(DeadReason::Exhausted));
}

/// Simulates a job that always fails. Returns the time of each retry, in seconds since the first failure, and the
/// reason why the job ends up dead.
fn outage(policy: &Policy, jitter: f64) -> (Vec<u64>, DeadReason) {
    let (mut history, mut tries) = (History::default(), Vec::new());
    loop {
        match decide(&failed(), history, policy, jitter) {
            Transition::Retry { wait } => {
                let failing = history.failing.unwrap_or_default() + wait;
                history = History {
                    failures: history.failures + 1,
                    failing: Some(failing),
                    ..history
                };
                tries.push(failing.as_secs());
            }
            Transition::Dead(death) => return (tries, death),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn by_default_a_failing_job_is_retried_for_three_days() {
    let days = secs(3 * 86_400);
    for jitter in [0.1, 0.5, 1.0] {
        let (tries, death) = outage(&Policy::default(), jitter);
        assert_eq!(death, DeadReason::GivenUp { after: days });
        let last = *tries.last().unwrap();
        assert!(
            (days.as_secs() - 3600..=days.as_secs()).contains(&last),
            "last tried after {last} s"
        );
        let longest = tries
            .windows(2)
            .map(|pair| pair[1] - pair[0])
            .max()
            .unwrap();
        assert!(longest <= 3600, "{longest} s between two tries");
    }
}

#[test]
fn attempt_limit_without_give_up_after_has_no_time_limit() {
    let policy = Policy {
        attempts: 200,
        give_up_after: None,
        ..Policy::default()
    };
    let (tries, death) = outage(&policy, 1.0);
    assert_eq!((tries.len(), death), (199, DeadReason::Exhausted));
    assert!(*tries.last().unwrap() > 7 * 86_400);
}

#[test]
fn deferred_job_hits_give_up_after_for_a_forward_but_not_for_a_function() {
    let deferred = |policy: &Policy, failing: Option<u64>| {
        let history = History {
            failures: 7,
            failing: failing.map(secs),
            ..Default::default()
        };
        decide(&Outcome::Deferred { wait: secs(60) }, history, policy, 1.0)
    };
    let function = Policy {
        attempts: 1,
        give_up_after: Some(secs(600)),
        ..Policy::default()
    };
    let forward = Policy {
        ends_deferral: true,
        ..function.clone()
    };
    let given_up = |after| Transition::Dead(DeadReason::GivenUp { after: secs(after) });
    assert_eq!(
        deferred(&forward, None),
        Transition::Defer {
            wait: secs(60),
            starts_timer: true
        }
    );
    assert_eq!(
        deferred(&forward, Some(540)),
        Transition::Defer {
            wait: secs(60),
            starts_timer: true
        }
    );
    assert_eq!(deferred(&forward, Some(541)), given_up(600));
    assert_eq!(
        deferred(&function, Some(9_999_999)),
        Transition::Defer {
            wait: secs(60),
            starts_timer: false
        }
    );
    // Deferrals never use up attempts. So if the policy limits only the number of attempts, the default time limit
    // applies to deferrals.
    let counted = Policy {
        give_up_after: None,
        ..forward
    };
    assert_eq!(
        deferred(&counted, Some(600)),
        Transition::Defer {
            wait: secs(60),
            starts_timer: true
        }
    );
    assert_eq!(deferred(&counted, Some(3 * 86_400)), given_up(3 * 86_400));
}

#[test]
fn retry_after_extends_the_delay_up_to_the_cap() {
    let ask = |s| Outcome::Failed {
        retry_after: Some(secs(s)),
    };
    let decide = |outcome| decide(&outcome, History::default(), &Policy::default(), 1.0);
    assert_eq!(decide(ask(120)), Transition::Retry { wait: secs(120) });
    assert_eq!(
        decide(ask(1)),
        Transition::Retry { wait: secs(5) },
        "never sooner than the schedule"
    );
    assert_eq!(
        decide(ask(999_999_999)),
        Transition::Retry { wait: secs(3600) }
    );
}

#[test]
fn retry_list_is_followed_and_its_last_delay_repeats() {
    let policy = Policy {
        retry: vec![secs(5), secs(60), secs(36_000)],
        attempts: 6,
        ..Policy::default()
    };
    let after = |failures, jitter| {
        decide(
            &failed(),
            History {
                failures,
                ..Default::default()
            },
            &policy,
            jitter,
        )
    };
    // Explicitly listed retry delays are not limited by `backoff_cap`.
    let waits = [5, 60, 36_000, 36_000, 36_000].map(|wait| Transition::Retry { wait: secs(wait) });
    assert_eq!([0, 1, 2, 3, 4].map(|failures| after(failures, 0.0)), waits);
    assert_eq!(after(5, 0.0), Transition::Dead(DeadReason::Exhausted));
    assert_eq!(
        after(1, 1.0),
        Transition::Retry { wait: secs(66) },
        "at most a tenth later"
    );
}

#[test]
fn retry_after_extends_a_listed_delay_up_to_the_cap() {
    let policy = Policy {
        retry: vec![secs(5), secs(7200)],
        ..Policy::default()
    };
    let ask = |failures, asked| {
        let outcome = Outcome::Failed {
            retry_after: Some(secs(asked)),
        };
        decide(
            &outcome,
            History {
                failures,
                ..Default::default()
            },
            &policy,
            0.0,
        )
    };
    assert_eq!(ask(0, 120), Transition::Retry { wait: secs(120) });
    assert_eq!(ask(0, 999_999), Transition::Retry { wait: secs(3600) });
    assert_eq!(
        ask(1, 999_999),
        Transition::Retry { wait: secs(7200) },
        "the cap never shortens the list"
    );
}

#[test]
fn job_is_dead_at_once_if_its_next_retry_would_exceed_give_up_after() {
    let policy = Policy {
        retry: vec![secs(60)],
        give_up_after: Some(secs(600)),
        ..Policy::default()
    };
    let given_up = Transition::Dead(DeadReason::GivenUp { after: secs(600) });
    let after = |failing: Option<u64>| {
        decide(
            &failed(),
            History {
                failures: 3,
                failing: failing.map(secs),
                ..Default::default()
            },
            &policy,
            0.0,
        )
    };
    assert_eq!(after(None), Transition::Retry { wait: secs(60) });
    assert_eq!(after(Some(540)), Transition::Retry { wait: secs(60) });
    assert_eq!(after(Some(541)), given_up);
    let asked = Outcome::Failed {
        retry_after: Some(secs(601)),
    };
    assert_eq!(
        decide(&asked, History::default(), &policy, 0.0),
        given_up,
        "the destination asked for too much"
    );
    let endless = History {
        failing: Some(Duration::MAX),
        ..Default::default()
    };
    assert_eq!(decide(&failed(), endless, &policy, 0.0), given_up);
}

#[test]
fn expired_job_error_names_give_up_after_and_the_last_error() {
    let death = DeadReason::GivenUp {
        after: secs(259_200),
    };
    assert_eq!(death.as_str(), DeadReason::Exhausted.as_str());
    let told = death
        .error_text(Some("the destination answered 503"))
        .expect("a text");
    assert!(
        told.contains("`give_up_after` (3d)")
            && told.ends_with("said: the destination answered 503"),
        "{told}"
    );
    assert_eq!(
        DeadReason::Permanent.error_text(Some("no")).as_deref(),
        Some("no")
    );
    assert_eq!(DeadReason::Permanent.error_text(None), None);
}

#[test]
fn a_head_that_would_block_its_lane_too_long_lets_others_pass() {
    let blocking = |s| History {
        failures: 3,
        in_lane: true,
        failing: Some(secs(s)),
        ..Default::default()
    };
    assert_eq!(
        decide(&failed(), blocking(86_400), &Policy::default(), 1.0),
        Transition::Retry { wait: secs(40) },
        "there is no limit by default"
    );

    let policy = Policy {
        block_for: Some(secs(900)),
        ..Policy::default()
    };
    assert_eq!(
        decide(&failed(), blocking(800), &policy, 1.0),
        Transition::Retry { wait: secs(40) }
    );
    assert_eq!(
        decide(&failed(), blocking(870), &policy, 1.0),
        Transition::RetryAside { wait: secs(40) }
    );
}

#[test]
fn failing_head_leaves_the_lane_with_on_failure_skip_and_halts_it_with_halt() {
    let head = History {
        in_lane: true,
        ..Default::default()
    };
    let newest = History {
        latest: true,
        ..head
    };
    let of = |on_failure, history| {
        let policy = Policy {
            on_failure,
            block_for: Some(Duration::ZERO),
            ..Policy::default()
        };
        decide(&failed(), history, &policy, 1.0)
    };
    assert_eq!(
        of(OnFailure::Skip, head),
        Transition::RetryOutside { wait: secs(5) }
    );
    assert_eq!(of(OnFailure::Halt, head), Transition::Halt);
    for on_failure in [OnFailure::Skip, OnFailure::Halt] {
        let outside = History::default();
        assert_eq!(
            of(on_failure, outside),
            Transition::Retry { wait: secs(5) },
            "outside no lane is held up"
        );
    }
    assert_eq!(
        of(OnFailure::Block, newest),
        Transition::Retry { wait: secs(5) },
        "the newest never leaves"
    );
}

#[test]
fn failed_or_dead_head_halts_the_lane_only_with_on_failure_halt() {
    let wait = secs(1);
    let lane = |transition, on_failure| decide_lane(transition, false, on_failure);
    let dead = Transition::Dead(DeadReason::Exhausted);
    assert_eq!(
        lane(Transition::Halt, OnFailure::Halt),
        LaneTransition::Halts
    );
    assert_eq!(lane(dead, OnFailure::Halt), LaneTransition::Halts);
    for on_failure in [OnFailure::Block, OnFailure::Skip] {
        assert_eq!(lane(dead, on_failure), LaneTransition::Continues);
    }
    for on_failure in [OnFailure::Block, OnFailure::Skip, OnFailure::Halt] {
        for passes in [
            Transition::Done,
            Transition::RetryOutside { wait },
            Transition::Snooze { wait },
        ] {
            assert_eq!(
                lane(passes, on_failure),
                LaneTransition::Continues,
                "{passes:?}"
            );
        }
    }
    assert_eq!(
        lane(Transition::Retry { wait }, OnFailure::Block),
        LaneTransition::Waits(wait)
    );
    let latest = decide_lane(Transition::Retry { wait }, true, OnFailure::Block);
    assert_eq!(latest, LaneTransition::WaitsUnlessNewer(wait));
}

#[test]
fn zero_snooze_waits_one_second_and_is_subject_to_the_snooze_limit() {
    let snoozed = |so_far| {
        let history = History {
            snoozed: so_far,
            ..Default::default()
        };
        decide(
            &Outcome::Snoozed {
                wait: Duration::ZERO,
            },
            history,
            &Policy::default(),
            1.0,
        )
    };
    assert_eq!(
        snoozed(Duration::ZERO),
        Transition::Snooze { wait: secs(1) }
    );
    assert!(matches!(
        snoozed(Policy::default().snooze_limit),
        Transition::Retry { .. }
    ));
}

#[test]
fn snoozing_past_the_limit_counts_as_a_failure() {
    let history = History {
        snoozed: secs(590),
        ..Default::default()
    };
    assert_eq!(
        decide(
            &Outcome::Snoozed { wait: secs(60) },
            history,
            &Policy::default(),
            1.0
        ),
        Transition::Retry { wait: secs(5) },
    );
}

#[test]
fn maximum_snooze_and_backoff_durations_do_not_overflow() {
    let endless = Policy {
        backoff_base: Duration::MAX,
        backoff_cap: Duration::MAX,
        give_up_after: None,
        block_for: Some(secs(900)),
        ..Policy::default()
    };
    let history = History {
        snoozed: secs(1),
        in_lane: true,
        failing: Some(secs(1)),
        ..Default::default()
    };
    let snoozed = decide(
        &Outcome::Snoozed {
            wait: Duration::MAX,
        },
        history,
        &Policy::default(),
        1.0,
    );
    assert_eq!(snoozed, Transition::Retry { wait: secs(5) });
    let retried = decide(&failed(), history, &endless, 1.0);
    assert_eq!(
        retried,
        Transition::RetryAside {
            wait: Duration::MAX
        }
    );
}

#[test]
fn job_is_dead_as_poison_after_its_third_worker_crash() {
    assert_eq!(decide_rescue(0, 3), Transition::Rescued);
    assert_eq!(decide_rescue(1, 3), Transition::Rescued);
    assert_eq!(decide_rescue(2, 3), Transition::Dead(DeadReason::Poison));
}

proptest! {
    #[test]
    fn no_wait_exceeds_the_cap_and_nothing_overflows(
        failures in 0u32..=u32::MAX - 1, asked in proptest::option::of(0u64..=u64::MAX), jitter in 0.0f64..=1.0,
    ) {
        let policy = Policy { attempts: u32::MAX, ..Policy::default() };
        let outcome = Outcome::Failed { retry_after: asked.map(secs) };
        let history = History { failures: failures.min(u32::MAX - 2), ..Default::default() };
        match decide(&outcome, history, &policy, jitter) {
            Transition::Retry { wait } => prop_assert!(wait <= policy.backoff_cap),
            other => prop_assert!(false, "{other:?}"),
        }
    }
}
