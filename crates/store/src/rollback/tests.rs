use super::*;

const WEEK: i64 = 7 * 24 * 60;

fn minutes_ago(minutes: i64) -> DateTime<Utc> {
    DateTime::UNIX_EPOCH - TimeDelta::minutes(minutes)
}

fn activation(running_minutes: Option<i64>, is_revert: bool) -> Activation {
    Activation {
        now: minutes_ago(0),
        running_since: running_minutes.map(minutes_ago),
        is_revert,
    }
}

fn wide_filter(ended_minutes_ago: i64, is_reverted: bool) -> FormerFilter {
    FormerFilter {
        handler: 1,
        filter: "wide".to_owned(),
        ended_at: minutes_ago(ended_minutes_ago),
        is_reverted,
    }
}

/// Widens handler 1's filter. Returns each gap's length in minutes, and whether its events run.
fn widen(
    activation: &Activation,
    history: &[FormerFilter],
    retired_minutes: Option<i64>,
) -> Vec<(i64, bool)> {
    let changes = [FilterChange {
        handler: 1,
        before: "narrow".to_owned(),
        after: "wide".to_owned(),
        retired_at: retired_minutes.map(minutes_ago),
    }];
    filter_gaps(activation, &changes, history, &[])
        .iter()
        .map(|gap| {
            (
                (activation.now - gap.began_at).num_minutes(),
                gap.runs_automatically,
            )
        })
        .collect()
}

#[test]
fn the_first_change_of_a_filter_opens_no_gap() {
    let of_other_handler = FormerFilter {
        handler: 2,
        ..wide_filter(5, false)
    };
    assert!(widen(&activation(Some(60), false), &[of_other_handler], None).is_empty());
}

#[test]
fn missed_events_run_only_if_their_process_kept_running_or_was_restarting() {
    for (running_minutes, former, expected) in [
        (None, wide_filter(5, false), vec![(5, false)]),
        (Some(4), wide_filter(5, false), vec![(5, false)]),
        (Some(6), wide_filter(5, false), vec![(5, true)]),
        (None, wide_filter(9, true), vec![(9, true)]),
        (None, wide_filter(10, true), vec![(10, false)]),
        (None, wide_filter(WEEK, false), vec![]),
        (Some(WEEK + 1), wide_filter(WEEK, false), vec![(WEEK, true)]),
    ] {
        assert_eq!(
            widen(&activation(running_minutes, false), &[former], None),
            expected
        );
    }
}

#[test]
fn events_that_a_retired_handler_missed_wait_for_an_operator() {
    let gaps = widen(
        &activation(Some(60), false),
        &[wide_filter(5, false)],
        Some(3),
    );
    assert_eq!(gaps, [(5, false), (3, false)]);
}

#[test]
fn a_revert_scans_the_time_for_which_its_process_waited() {
    for (running_minutes, history, expected) in [
        (1, vec![], (1, true)),
        (60, vec![], (60, false)),
        (2 * WEEK, vec![], (WEEK - 1, false)),
        (60, vec![wide_filter(30, false)], (30, true)),
    ] {
        assert_eq!(
            widen(&activation(Some(running_minutes), true), &history, None),
            [expected]
        );
    }
}

/// A rule that began an hour ago gives way to one that was never used before.
fn rollout() -> SkipRuleChange {
    SkipRuleChange {
        began_at: minutes_ago(60),
        release: 1,
        replaced_at: None,
        skips_same_events: false,
        successor_began_at: minutes_ago(1),
        successor_release: 1,
        successor_replaced_at: None,
        successor_predates_history: false,
    }
}

#[test]
fn a_skip_rule_is_rolled_back_if_its_successor_is_older() {
    let earlier = minutes_ago(90);
    for (change, rolled_back_since, replaced_at) in [
        (rollout(), None, Some(1)),
        (
            SkipRuleChange {
                successor_began_at: earlier,
                ..rollout()
            },
            Some(60),
            None,
        ),
        (
            SkipRuleChange {
                successor_release: 0,
                ..rollout()
            },
            Some(60),
            None,
        ),
        (
            SkipRuleChange {
                successor_replaced_at: Some(earlier),
                ..rollout()
            },
            Some(90),
            Some(1),
        ),
        (
            SkipRuleChange {
                successor_predates_history: true,
                ..rollout()
            },
            Some(60),
            Some(1),
        ),
        (
            SkipRuleChange {
                skips_same_events: true,
                successor_release: 0,
                replaced_at: Some(earlier),
                ..rollout()
            },
            None,
            Some(90),
        ),
    ] {
        assert_eq!(
            change.rolled_back_since(),
            rolled_back_since.map(minutes_ago),
            "{change:?}"
        );
        assert_eq!(
            change.new_replaced_at(),
            replaced_at.map(minutes_ago),
            "{change:?}"
        );
    }
}
