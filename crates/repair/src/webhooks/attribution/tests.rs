//! Histories that no fake provider needs to play. Times are minutes since the source was created.

use super::*;
use crate::api::Endpoint;
use crate::webhooks::history::Poll;
use Outcome::{Failed, FailedSomewhere, NoFailure, Unknown};
use Owner::{Here, Stranger};

fn minute(minute: i64) -> DateTime<Utc> {
    DateTime::from_timestamp(1_800_000_000 + 60 * minute, 0).unwrap()
}

/// A webhook as a poll shows it: its owner, path, type, and the provider's time of change.
type Seen = (Owner, &'static str, &'static str, Option<i64>);

/// Has a poll every ten minutes, from minute 10 on.
fn history(has_own_lists: bool, looks: &[&[Seen]]) -> History {
    let mut history = History::default();
    for (at, hooks) in (1..).map(|n| minute(10 * n)).zip(looks) {
        let shown = |(id, (owner, path, taken, changed)): (usize, Seen)| {
            let changed_at = changed.map(minute);
            let endpoint = Endpoint {
                id: id.to_string(),
                changed_at,
                is_described: path.is_empty(),
                ..Endpoint::default()
            };
            let origin = format!("{owner:?}");
            (
                endpoint,
                State {
                    owner,
                    origin,
                    path: path.into(),
                    is_enabled: true,
                    types: vec![taken.parse().unwrap()],
                },
            )
        };
        let all: Vec<_> = hooks.iter().cloned().enumerate().map(shown).collect();
        let seen: Vec<_> = all
            .iter()
            .map(|(endpoint, state)| (endpoint, state.clone()))
            .collect();
        history.record(
            &seen,
            Poll {
                asked_at: at,
                answered_at: at,
                has_own_lists,
                received_while_disabled: false,
            },
            "",
        );
    }
    history
}

fn source() -> SourceFacts {
    SourceFacts {
        created_at: minute(0),
        ..SourceFacts::default()
    }
}

/// An event of the type `paid`, in the first webhook's list.
fn case<'a>(history: &'a History, source: &'a SourceFacts, at: i64, outcome: Outcome) -> Case<'a> {
    let (hook, at) = (&history.hooks[0], minute(at));
    Case {
        history,
        hook,
        source,
        is_shared: false,
        at,
        event_type: "paid",
        is_handled: true,
        outcome,
        is_pending: false,
        sent_to: None,
    }
}

fn word(case: Case<'_>) -> &'static str {
    match case.judge() {
        Attribution::Certain if case.assumption().is_some() => "assumed",
        Attribution::Certain => "surely",
        Attribution::Uncertain(_) => "perhaps",
        Attribution::Unrelated => "not",
    }
}

fn words<const N: usize>(history: &History, events: [(i64, Outcome); N]) -> [&'static str; N] {
    events.map(|(at, outcome)| word(case(history, &source(), at, outcome)))
}

#[test]
fn event_that_failed_before_another_receivers_webhook_was_edited_is_in_doubt() {
    let poll = |changed| {
        [
            (Here, "a", "voided", Some(0)),
            (Stranger, "b", "paid", Some(changed)),
        ]
    };
    let history = history(false, &[&poll(0), &poll(15)]);
    assert_eq!(
        words(
            &history,
            [
                (12, FailedSomewhere),
                (12, NoFailure),
                (17, FailedSomewhere)
            ]
        ),
        ["perhaps", "not", "not"]
    );
    assert!(case(&history, &source(), 12, Unknown).needs_trace());
    assert!(!case(&history, &source(), 17, Unknown).needs_trace());
}

#[test]
fn delivery_url_decides_attribution_if_the_webhook_was_edited_between_polls() {
    let history = history(
        true,
        &[
            &[(Stranger, "b", "*", Some(0))],
            &[(Stranger, "b", "*", Some(15))],
        ],
    );
    let sent = [None, Some(&Here), Some(&Stranger)].map(|sent_to| {
        word(Case {
            sent_to,
            ..case(&history, &source(), 12, Failed)
        })
    });
    assert_eq!(sent, ["perhaps", "surely", "not"]);
}

#[test]
fn event_sent_to_the_same_path_on_another_host_is_in_doubt() {
    for (path, verdict) in [("a", "perhaps"), ("b", "not")] {
        let history = history(
            false,
            &[
                &[(Stranger, path, "*", Some(0))],
                &[(Here, "a", "*", Some(15))],
            ],
        );
        assert_eq!(
            words(&history, [(5, Unknown), (5, NoFailure), (5, Failed)]),
            [verdict, "not", "perhaps"]
        );
    }
}

#[test]
fn only_failed_events_from_before_the_source_existed_are_in_doubt() {
    let history = history(false, &[&[(Here, "a", "*", Some(-9))]]);
    assert_eq!(
        words(
            &history,
            [(-5, Failed), (-5, NoFailure), (-5, Unknown), (5, Failed)]
        ),
        ["perhaps", "not", "not", "surely"]
    );
}

#[test]
fn api_key_change_leaves_a_gap_unless_it_switches_from_test_to_live_mode() {
    for (was_live, has_gap) in [(true, true), (false, false)] {
        let mut history = history(false, &[&[(Here, "a", "*", None)]]);
        history.set_livemode(Some(was_live));

        history.set_livemode(Some(true));
        let poll = Poll {
            asked_at: minute(20),
            answered_at: minute(20),
            has_own_lists: false,
            received_while_disabled: false,
        };
        history.record(&[], poll, "another key");

        assert_eq!(!history.unlisted(minute(5)).is_empty(), has_gap);
    }
}

#[test]
fn events_of_an_unlisted_webhook_are_in_doubt_until_its_first_delivery() {
    let history = History {
        reached_at: Some(minute(4)),
        ..history(false, &[&[(Here, "", "*", None)]])
    };
    assert_eq!(
        words(&history, [(3, Unknown), (3, FailedSomewhere), (5, Unknown)]),
        ["perhaps", "perhaps", "assumed"]
    );
}

#[test]
fn events_of_a_type_newly_added_to_the_repair_options_are_in_doubt() {
    let history = history(
        false,
        &[&[(Here, "", "voided", None)], &[(Here, "", "*", None)]],
    );
    assert_eq!(
        words(&history, [(5, Unknown), (5, NoFailure)]),
        ["perhaps", "not"]
    );
}

#[test]
fn endpoint_events_before_the_first_poll_and_first_webhook_are_in_doubt() {
    let history = history(true, &[&[(Here, "a", "*", None)]]);
    let endpoint = SourceFacts {
        is_endpoint: true,
        ..source()
    };
    assert_eq!(
        [&endpoint, &source()].map(|source| word(case(&history, source, 5, Failed))),
        ["perhaps", "assumed"]
    );
}

#[test]
fn attribution_is_only_assumed_until_the_url_has_reached_the_gateway() {
    let history = History {
        reached_at: Some(minute(4)),
        ..history(false, &[&[(Here, "a", "*", Some(-9))]])
    };
    assert_eq!(
        words(&history, [(3, Unknown), (3, Failed), (5, Unknown)]),
        ["assumed", "surely", "surely"]
    );
}

#[test]
fn event_that_fails_in_the_second_the_webhook_moves_here_is_ours_if_retried() {
    let mut history = history(
        false,
        &[&[(Stranger, "b", "*", None)], &[(Here, "a", "*", None)]],
    );
    history.hooks[0].spans[1].since += TimeDelta::milliseconds(300);
    let retrying = SourceFacts {
        retries: TimeDelta::days(3),
        ..source()
    };
    let events = [(20, Failed), (19, Failed), (20, NoFailure), (20, Unknown)];
    let said = events.map(|(at, outcome)| word(case(&history, &retrying, at, outcome)));
    assert_eq!(said, ["surely", "perhaps", "not", "perhaps"]);
    assert_eq!(words(&history, [(20, Failed)]), ["perhaps"]);
}

#[test]
fn an_edit_that_changes_only_the_secret_leaves_no_gap() {
    let history = history(
        true,
        &[&[(Here, "a", "*", Some(0))], &[(Here, "a", "*", Some(15))]],
    );
    assert_eq!(history.hooks[0].edits().count(), 1);
    assert_eq!(history.unlisted(minute(10)), []);
}
