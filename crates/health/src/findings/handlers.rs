//! Findings about handlers, their jobs, and the calls of their durable steps.
//!
//! The problems of a handler that takes alert events are listed, but never become events. That handler would receive
//! reports of its own failures.

use std::time::Duration;

use hookgate_base::counted;
use hookgate_config::findings::kinds;
use hookgate_config::{is_endpoint, show_duration};
use hookgate_store::sql::effects::open_calls::{self, Unsettled};
use hookgate_store::sql::queue::blocked_lanes::{self, BlockedLanes};
use hookgate_store::sql::queue::{history, pauses};
use serde_json::json;
use sqlx::PgConnection;

use super::sql::{self as facts, Backlog, Dead, Stopped};
use super::{Finding, failed_event, failing_handlers};

/// How long a job may be due before it counts as late.
const LATE_AFTER: Duration = Duration::from_secs(300);
/// So many jobs that keep failing are more than a few bad events.
const MANY_FAILING_JOBS: i64 = 10;
/// How long a call is listed. hookgate does not learn that a person has undone it, so the finding must end by itself.
/// The job's error keeps the facts.
const LISTED_FOR: Duration = Duration::from_secs(3 * 24 * 3600);
/// How long a call counts as recent. Otherwise one old call would silence the alerts for later ones.
pub(super) const RECENT: Duration = Duration::from_secs(600);
/// How many pauses of tenants and endpoints get a finding each.
const MAX_CUSTOMER_PAUSES: usize = 20;
/// The subject of the finding about `pause --all`.
pub(crate) const ALL_HANDLERS: &str = "all handlers";

pub(super) async fn dead_jobs(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Dead {
                       handler,
                       takes_alerts,
                       undoes,
                       jobs,
                       recent,
                       reason,
                       reasons,
                   }| {
        let finding = if undoes {
            let steps = counted(jobs, "step of a job", "steps of jobs");
            let summary = format!(
                "Handler {handler} could not undo {steps} that died or were rejected ({reasons}), so the effects remain"
            );
            Finding::new(&kinds::COMPENSATION_DEAD, &handler, summary)
        } else {
            let summary = format!(
                "{} in handler {handler} ({reasons})",
                counted(jobs, "job is dead", "jobs are dead")
            );
            Finding::new(&kinds::JOB_DEAD, &handler, summary)
        };
        finding
            .count(jobs)
            .detail(json!({ "jobs": recent, "reason": reason }))
            .recent_if(recent > 0)
            .event_if(!takes_alerts)
    };
    let mut found: Vec<Finding> = facts::dead(conn).await?.into_iter().map(finding).collect();
    for single in found.iter_mut().filter(|it| it.count == 1 && it.is_recent) {
        failed_event::describe_dead(conn, single).await?;
    }
    Ok(found)
}

pub(super) async fn stopped_lanes(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Stopped {
                       handler,
                       takes_alerts,
                       state,
                       lanes,
                       jobs,
                   }| {
        let stopped = counted(lanes, "lane is", "lanes are");
        let finding = if state == "halted" {
            let summary = format!("{stopped} halted by a failure of handler {handler}");
            Finding::new(&kinds::LANE_HALTED, &handler, summary)
        } else {
            Finding::new(
                &kinds::LANE_PAUSED,
                &handler,
                format!("{stopped} paused in handler {handler}"),
            )
        };
        finding
            .count(lanes)
            .detail(json!({ "lanes": lanes, "jobs": jobs }))
            .event_if(!takes_alerts)
    };
    Ok(facts::stopped_lanes(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

pub(super) async fn former_lanes(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |(handler, jobs): (String, i64)| {
        let summary = format!(
            "{} of handler {handler} from before a change of `ordering_key` or `version` {} still queued, so newer \
             events of the same object may run first",
            counted(jobs, "job", "jobs"),
            if jobs == 1 { "is" } else { "are" }
        );
        Finding::new(&kinds::LANE_FORMER, &handler, summary).count(jobs)
    };
    Ok(facts::in_former_lanes(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

pub(super) async fn queues(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let queues = facts::queues(conn, LATE_AFTER).await?;
    if queues.is_empty() {
        return Ok(Vec::new());
    }
    let blocked_lanes = blocked_lanes::by_handler(conn, LATE_AFTER).await?;

    let mut found = Vec::new();
    for queue in &queues {
        let blocked = blocked_lanes.iter().find(|it| it.handler == queue.handler);
        let mut retrying = retrying(queue, blocked);
        if let Some(finding) = &mut retrying
            && (finding.needs_attention() || blocked.is_some())
        {
            failed_event::describe_retrying(conn, finding, blocked).await?;
        }

        let findings = [
            unserved(queue),
            late(conn, queue).await?,
            held(queue),
            retrying,
        ];
        for finding in findings.into_iter().flatten() {
            found.push(finding.event_if(!queue.takes_alerts));
        }
    }

    found.extend(failing_handlers::handlers(conn, &queues).await?);
    Ok(found)
}

fn unserved(queue: &Backlog) -> Option<Finding> {
    let Backlog { handler, jobs, .. } = queue;
    let since = queue.unserved_since?;
    let summary = format!(
        "No worker runs handler {handler}, and {}",
        counted(jobs, "job is waiting", "jobs are waiting")
    );
    let finding = Finding::new(&kinds::HANDLER_UNSERVED, handler, summary);
    let finding = finding.detail(json!({ "jobs": jobs, "since": since }));
    match jobs {
        // A pull worker may be started only now and then.
        0 if queue.is_pulled || !queue.is_subscribed => None,
        0 => Some(finding.notice()),
        _ => Some(finding.count(*jobs)),
    }
}

async fn late(conn: &mut PgConnection, queue: &Backlog) -> sqlx::Result<Option<Finding>> {
    let Backlog { handler, late, .. } = queue;
    let Some(seconds) = queue.late_seconds else {
        return Ok(None);
    };
    let mut summary = format!(
        "Handler {handler} is {} behind, with {}",
        show_duration(Duration::from_secs(seconds.unsigned_abs() / 60 * 60)),
        counted(late, "overdue job", "overdue jobs")
    );

    let median = history::response_times(conn, handler, LATE_AFTER)
        .await?
        .quantile(0.5);
    match median {
        Some(time @ 2.0..) => summary += &format!(". It takes about {time:.0}s to respond"),
        Some(time) => summary += &format!(". It takes about {:.0}ms to respond", time * 1000.0),
        None => {}
    }
    let detail = json!({ "jobs": late, "seconds": seconds, "median_response_seconds": median });
    let finding = Finding::new(&kinds::QUEUE_OLD, handler, summary);
    Ok(Some(finding.count(*late).detail(detail)))
}

fn held(
    Backlog {
        handler,
        held,
        uncertain,
        ..
    }: &Backlog,
) -> Option<Finding> {
    let mut summary = format!(
        "{} for approval in handler {handler}",
        counted(held, "job is waiting", "jobs are waiting")
    );
    if *uncertain > 0 {
        summary += &format!(", of which {uncertain} may have taken effect");
    }
    let finding = Finding::new(&kinds::JOB_HELD, handler, summary);
    (*held > 0).then(|| finding.count(*held).detail(json!({ "jobs": held })))
}

/// Retries are routine. Jobs that keep failing or make others late are not, even if the handler's other events succeed.
/// An outage's incident is not resolved either while some of its jobs still fail.
fn retrying(
    Backlog {
        handler,
        retrying,
        failing,
        stuck,
        lasting,
        has_jobs_from_incident,
        ..
    }: &Backlog,
    blocked: Option<&BlockedLanes>,
) -> Option<Finding> {
    // A job that was only postponed, as after a 429, counts once it makes others late.
    let overdue = blocked.filter(|blocked| blocked.is_overdue);
    let retrying = overdue.map_or(*retrying, |blocked| blocked.lanes.max(*retrying));
    if retrying == 0 {
        return None;
    }

    let mut summary = format!(
        "Handler {handler} is retrying {}",
        counted(retrying, "failed event", "failed events")
    );
    if *stuck > 0 {
        summary += &format!(" ({stuck} for more than 30 minutes)");
    }

    let finding = Finding::new(&kinds::JOB_RETRYING, handler, summary)
        .count(retrying)
        .detail(json!({ "jobs": retrying, "failing": failing }));
    Some(
        if *stuck > 0
            || *lasting >= MANY_FAILING_JOBS
            || *has_jobs_from_incident
            || overdue.is_some()
        {
            finding
        } else {
            finding
                .notice()
                .advice("Run `hookgate failures` to see why")
        },
    )
}

pub(super) async fn breakers(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let open = facts::open_breakers(conn).await?;
    if open.is_empty() {
        return Ok(Vec::new());
    }

    let mut handler_pauses = pauses::list(conn).await?;
    handler_pauses.retain(|pause| pause.source.is_none() && pause.tenant.is_none());
    let is_paused = |handler: &str| {
        handler_pauses
            .iter()
            .any(|pause| pause.handler.as_deref().is_none_or(|name| name == handler))
    };

    let finding = |(name, failures, takes_alerts, is_new): (String, i32, bool, bool)| {
        let summary = format!("The circuit breaker of {name} is open, so its events are waiting");
        let mut finding = Finding::new(&kinds::DESTINATION_OPEN, &name, summary)
            .detail(json!({ "failures": failures }));
        finding.destination = name
            .rsplit_once('#')
            .map(|(destination, _)| destination.to_owned());

        let is_opened_by_operator = failures == 0;
        if is_opened_by_operator {
            finding.notice().advice(format!(
                "Run `hookgate breakers close {name}` to resume delivery now"
            ))
        } else if is_paused(finding.subject()) {
            finding
                .notice()
                .advice("The handler is paused. The destination is tried again when you resume it")
        } else if is_new {
            // A short restart of the application is enough to open a breaker.
            finding.notice()
        } else {
            finding.event_if(!takes_alerts)
        }
    };
    Ok(open.into_iter().map(finding).collect())
}

pub(super) fn pause_subject(pause: &pauses::PauseRow) -> String {
    match pause.to_scope() {
        pauses::Scope::All => ALL_HANDLERS.to_owned(),
        scope => scope.to_string(),
    }
}

pub(super) async fn pauses(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |pause: pauses::PauseRow| {
        let about = pause_subject(&pause);
        let mut summary = format!("A pause is active for {about}");
        if let Some(end) = pause.paused_until {
            summary += &format!(" until {}", end.0.format("%Y-%m-%d %H:%M:%S UTC"));
        }
        Finding::new(&kinds::PAUSE_ACTIVE, &about, summary).detail(json!(pause))
    };
    let mut found = Vec::new();
    let mut more = Vec::new();
    let mut customers = 0;
    for pause in pauses::list(conn).await? {
        let is_of_customer =
            pause.tenant.is_some() || pause.source.as_deref().is_some_and(is_endpoint);
        customers += usize::from(is_of_customer);
        if is_of_customer && customers > MAX_CUSTOMER_PAUSES {
            more.push(pause)
        } else {
            found.push(finding(pause))
        }
    }

    if !more.is_empty() {
        let summary = format!(
            "{} active for tenants or endpoints",
            counted(more.len(), "more pause is", "more pauses are")
        );
        let rest = Finding::new(&kinds::PAUSE_MORE, "customers", summary);
        found.push(
            rest.count(more.len() as i64)
                .detail(json!({ "pauses": more })),
        );
    }
    Ok(found)
}

pub(super) async fn unsettled(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Unsettled {
                       handler,
                       takes_alerts,
                       calls,
                       ago,
                       delivery,
                       step,
                   }| {
        let summary = format!(
            "Jobs of handler {handler} ended with {} that may have taken effect and will not be undone",
            counted(calls, "call", "calls")
        );
        let finding = Finding::new(&kinds::STEP_UNSETTLED, &handler, summary).count(calls);
        let is_recent = ago < RECENT.as_secs_f64();
        finding
            .detail(json!({ "calls": calls, "delivery": delivery, "key": step }))
            .recent_if(is_recent)
            .event_if(!takes_alerts)
    };
    Ok(open_calls::unsettled(conn, LISTED_FOR)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}
