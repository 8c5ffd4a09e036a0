//! Finds handlers whose jobs have all been failing for some time. A circuit breaker detects only some kinds of failure.
//!
//! Only events that began to fail after the handler's last success count. So bad events that are retried in a quiet hour
//! cause no finding, and any success ends it.

use std::time::Duration;

use hookgate_base::counted;
use hookgate_config::findings::kinds;
use hookgate_config::show_duration;
use hookgate_store::sql::queue::streaks::{self, Failing};
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;
use super::sql::{self as facts, Backlog};

/// How long a handler must fail without any success before it is reported. An application restart takes less time.
const MIN_FAILING_SECONDS: i64 = 30;
/// The threshold for a destination that only asks hookgate to wait. Many rate limits reset after a minute.
const MIN_DEFERRED_SECONDS: i64 = 65;
/// The threshold for a destination that has asked hookgate to wait only once, with a long `Retry-After`.
const MIN_DEFERRED_ONCE_SECONDS: i64 = 330;
/// If fewer tenants or endpoints get 429, they have reached their own limits, and the handler is not failing.
const MIN_LIMITED_CUSTOMERS: i64 = 3;

pub(super) async fn handlers(
    conn: &mut PgConnection,
    queues: &[Backlog],
) -> sqlx::Result<Vec<Finding>> {
    let suspects: Vec<i32> = queues
        .iter()
        .flat_map(|queue| queue.failing_since_success.iter().copied())
        .collect();
    if suspects.is_empty() {
        return Ok(Vec::new());
    }

    let breakers = facts::breaker_names(conn).await?;
    let of_handler = |failing: &Failing| {
        let queue = queues
            .iter()
            .find(|queue| queue.handler == failing.handler)?;
        let mut finding = finding(failing, queue.jobs - queue.held)?.event_if(!queue.takes_alerts);

        // A circuit breaker's name has the form `destination#handler`.
        let suffix = format!("#{}", failing.handler);
        finding.destination = breakers
            .iter()
            .find_map(|name| name.strip_suffix(&suffix))
            .map(str::to_owned);
        Some(finding)
    };
    Ok(streaks::failing(conn, &suspects)
        .await?
        .iter()
        .filter_map(of_handler)
        .collect())
}

/// Returns a finding if the failures have lasted long enough and affect more than one event. `jobs` is the number of
/// the handler's unfinished jobs, excluding those that are waiting for approval.
fn finding(failing: &Failing, jobs: i64) -> Option<Finding> {
    let Failing {
        handler,
        is_deferred,
        seconds,
        delivery,
        status,
        ..
    } = failing;
    let events = failing.events + i64::from(failing.has_earlier);

    // Count the jobs that are blocked by a 429 response or by a failed job in their lane. They have not failed
    // themselves, but they are affected too.
    let waiting = if *is_deferred {
        jobs - failing.events
    } else {
        failing.behind
    };

    let max_deferred = if failing.is_repeated {
        MIN_DEFERRED_SECONDS
    } else {
        MIN_DEFERRED_ONCE_SECONDS
    };

    let is_failing = match is_deferred {
        true if failing
            .customers
            .is_some_and(|customers| customers < MIN_LIMITED_CUSTOMERS) =>
        {
            false
        }
        true => *seconds >= max_deferred && events + waiting >= 2,
        false => *seconds >= MIN_FAILING_SECONDS && (events >= 2 || waiting >= 2),
    };
    if !is_failing {
        return None;
    }

    // From two minutes on, round the displayed duration down to whole minutes.
    let time = if *seconds < 120 {
        *seconds
    } else {
        seconds / 60 * 60
    };

    let mut summary = format!(
        "Handler {handler} has been failing for {}{}: {} {}",
        show_duration(Duration::from_secs(time.unsigned_abs())),
        status
            .map(|status| format!(" (status {status})"))
            .unwrap_or_default(),
        counted(events, "event", "events"),
        if *is_deferred { "postponed" } else { "failed" }
    );
    if waiting > 0 {
        summary += &format!(", {waiting} blocked");
    }

    let hint = match status {
        Some(401 | 403) => {
            "Check that the forward and its destination have the same secret or credentials. "
        }
        Some(300..=399 | 404 | 405 | 410) => {
            "Check that the destination serves the forward's `to`. "
        }
        _ => "",
    };

    let detail = json!({ "jobs": events, "waiting": waiting, "seconds": seconds, "status": status, "delivery": delivery });
    let mut finding = Finding::new(&kinds::HANDLER_FAILING, handler, summary)
        .count(events)
        .detail(detail);
    if *is_deferred {
        finding.advice = format!(
            "The destination has asked hookgate to wait. `hookgate jobs list --handler {handler}` shows until when. If \
             this is frequent, set a lower `rate` for the handler, or raise the destination's limit"
        );
    }
    finding.advice.insert_str(0, hint);
    Some(finding)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_retry_after_of_a_few_minutes_is_not_a_failing_handler() {
        let limited = |seconds, is_repeated| Failing {
            events: 1,
            is_deferred: true,
            is_repeated,
            seconds,
            ..Failing::default()
        };
        assert!(finding(&limited(120, false), 16).is_none());
        assert!(finding(&limited(120, true), 16).is_some());
        assert!(finding(&limited(600, false), 16).is_some());
    }

    #[test]
    fn one_tenants_429_is_not_a_failing_handler() {
        let limited = |customers| Failing {
            events: 3,
            is_deferred: true,
            seconds: 600,
            customers,
            ..Failing::default()
        };
        assert!(finding(&limited(Some(1)), 9).is_none());
        assert!(finding(&limited(Some(3)), 9).is_some());
        assert!(finding(&limited(None), 9).is_some());
    }
}
