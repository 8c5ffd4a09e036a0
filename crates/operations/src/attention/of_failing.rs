//! Finds handlers that handle nothing any more, whatever the kind of failure. A breaker sees only some kinds.
//!
//! Only events that began to fail after the handler's last success count. So bad events that are retried in a quiet hour
//! cause no finding, and any success ends it.

use std::time::Duration;

use hookgate_base::counted;
use hookgate_config::show_duration;
use hookgate_store::sql::streaks::{self, Failing};
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;
use super::sql::Backlog;

/// For how many seconds nothing must have succeeded. A restart of the application takes less.
const FAILING: i64 = 30;
/// The same for a destination that only asks hookgate to wait. Many limit their calls by the minute.
const DEFERRED: i64 = 65;

pub(super) async fn handlers(conn: &mut PgConnection, queues: &[Backlog]) -> sqlx::Result<Vec<Finding>> {
    let suspects: Vec<i32> = queues.iter().flat_map(|queue| queue.failing_since_success.iter().copied()).collect();
    if suspects.is_empty() {
        return Ok(Vec::new());
    }
    let of_handler = |failing: &Failing| {
        let queue = queues.iter().find(|queue| queue.handler == failing.handler)?;
        Some(finding(failing, queue.jobs - queue.held)?.event_if(!queue.takes_alerts))
    };
    Ok(streaks::failing(conn, &suspects).await?.iter().filter_map(of_handler).collect())
}

/// `jobs` are all that the handler has to run.
fn finding(failing: &Failing, jobs: i64) -> Option<Finding> {
    let Failing { handler, is_deferred, seconds, delivery, status, .. } = failing;
    let events = failing.events + i64::from(failing.has_earlier);
    // Jobs that a lane or a 429 keeps from being tried can't show whether the event is at fault, and are not handled either.
    let waiting = if *is_deferred { jobs - failing.events } else { failing.behind };
    let is_failing = match is_deferred {
        true => *seconds >= DEFERRED && events + waiting >= 2,
        false => *seconds >= FAILING && (events >= 2 || waiting >= 2),
    };
    if !is_failing {
        return None;
    }
    let time = if *seconds < 120 { *seconds } else { seconds / 60 * 60 };
    let mut summary = format!(
        "Handler {handler} has handled no event for {}: in that time {} {}",
        show_duration(Duration::from_secs(time.unsigned_abs())),
        counted(events, "event has", "events have"),
        if *is_deferred { "been put off" } else { "failed" }
    );
    summary.extend(status.map(|status| format!(" (status {status})")));
    if waiting > 0 {
        summary += &format!(", and {}", counted(waiting, "more job waits behind that", "more jobs wait behind that"));
    }
    let hint = match status {
        Some(401 | 403) => "Check that the forward and its destination have the same secret or credentials. ",
        Some(300..=399 | 404 | 405 | 410) => "Check that the destination serves the forward's `to`. ",
        _ => "",
    };
    let advice = format!("{hint}See `hookgate deliveries show {delivery}` and `hookgate failures`");
    let detail =
        json!({ "jobs": events, "waiting": waiting, "seconds": seconds, "status": status, "delivery": delivery });
    Some(Finding::new("handler.failing", handler, summary, advice).count(events).detail(detail))
}
