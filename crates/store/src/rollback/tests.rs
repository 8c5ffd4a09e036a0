use hookgate_base::late_work::Cause::{CorrectedFilter, RestoredFilter, Rollback};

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

/// Handler 1's filter, which has been active for two hours, is widened.
fn widening() -> FilterChange {
    FilterChange {
        handler: 1,
        before: "narrow".to_owned(),
        after: "wide".to_owned(),
        selected_at: minutes_ago(120),
        ..FilterChange::default()
    }
}

/// Returns each gap's length in minutes, and its cause.
fn gaps(
    activation: &Activation,
    change: &FilterChange,
    history: &[FormerFilter],
) -> Vec<(i64, Cause)> {
    filter_gaps(activation, change, history)
        .iter()
        .map(|gap| ((activation.now - gap.began_at).num_minutes(), gap.cause))
        .collect()
}

#[test]
fn the_first_change_of_a_filter_opens_no_gap() {
    let of_other_handler = FormerFilter {
        handler: 2,
        ..wide_filter(5, false)
    };
    assert_eq!(
        gaps(
            &activation(Some(60), false),
            &widening(),
            &[of_other_handler]
        ),
        []
    );
}

#[test]
fn a_filter_was_wanted_if_its_process_kept_running_or_a_rollback_ended_it() {
    for (running_minutes, former, expected) in [
        (None, wide_filter(5, false), vec![(5, RestoredFilter)]),
        (Some(4), wide_filter(5, false), vec![(5, RestoredFilter)]),
        (Some(6), wide_filter(5, false), vec![(5, Rollback)]),
        (None, wide_filter(90, true), vec![(90, Rollback)]),
        (None, wide_filter(WEEK, true), vec![]),
        (
            Some(WEEK + 1),
            wide_filter(WEEK, false),
            vec![(WEEK, Rollback)],
        ),
    ] {
        assert_eq!(
            gaps(&activation(running_minutes, false), &widening(), &[former]),
            expected
        );
    }
}

#[test]
fn a_replaced_forward_catches_up_when_it_returns_and_a_retired_one_asks() {
    let (activation, since) = (activation(Some(60), false), Some(minutes_ago(3)));
    let replaced = FilterChange {
        replaced_at: since,
        ..widening()
    };
    assert_eq!(gaps(&activation, &replaced, &[]), [(3, Rollback)]);

    let retired = FilterChange {
        retired_at: since,
        ..widening()
    };
    assert_eq!(
        gaps(&activation, &retired, &[wide_filter(5, false)]),
        [(5, RestoredFilter), (3, RestoredFilter)]
    );
}

#[test]
fn a_revert_scans_the_time_for_which_its_process_waited() {
    for (running_minutes, history, expected) in [
        (1, vec![], (1, Rollback)),
        (60, vec![], (60, RestoredFilter)),
        (2 * WEEK, vec![], (WEEK - 1, RestoredFilter)),
        (60, vec![wide_filter(30, false)], (30, Rollback)),
    ] {
        assert_eq!(
            gaps(
                &activation(Some(running_minutes), true),
                &widening(),
                &history
            ),
            [expected]
        );
    }
}

#[test]
fn new_event_types_are_a_correction_only_if_the_old_ones_never_matched() {
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    for (removed, adds_types, accepted, is_correction) in [
        (
            vec!["invoice.payed"],
            true,
            Some(vec!["charge.failed"]),
            true,
        ),
        (vec![], true, None, true),
        (vec![], true, Some(vec!["charge.failed"]), false),
        (vec!["push", "push.*"], true, Some(vec!["push"]), false),
        (vec!["invoice.payed"], false, None, false),
    ] {
        let change = FilterChange {
            removed_types: names(&removed),
            adds_types,
            accepted_types: accepted.as_deref().map(names),
            ..widening()
        };
        let expected = Vec::from_iter(is_correction.then_some((120, CorrectedFilter)));
        assert_eq!(
            gaps(&activation(None, false), &change, &[]),
            expected,
            "{change:?}"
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
