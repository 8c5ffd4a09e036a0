//! Findings about handlers, their jobs, and the calls of their durable steps.
//!
//! The problems of a handler that takes alert events are listed, but never become events. That handler would receive
//! reports of its own failures.

use std::time::Duration;

use hookgate_base::counted;
use hookgate_config::{is_endpoint, show_duration};
use hookgate_store::sql::open_calls::{self, Unsettled};
use hookgate_store::sql::pauses;
use serde_json::json;
use sqlx::PgConnection;

use super::sql::{self as facts, Backlog, Dead, Stopped};
use super::{Finding, of_failing};

/// How long a job may be due before it counts as late.
const LATE: Duration = Duration::from_secs(300);
/// How long a call is listed. hookgate does not learn that a person has undone it, so the finding must end by itself.
/// The job's error keeps the facts.
const LISTED: Duration = Duration::from_secs(3 * 24 * 3600);
/// How long a call keeps an incident open. Otherwise one old call would silence the alerts for later ones.
const RECENT: Duration = Duration::from_secs(600);
/// How many pauses of tenants and endpoints get a finding each.
const CUSTOMERS: usize = 20;

pub(super) async fn dead_jobs(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Dead { handler, takes_alerts, undoes, jobs, recent, reason, reasons }| {
        let finding = if undoes {
            let steps = counted(jobs, "step of a job", "steps of jobs");
            let summary = format!(
                "Handler {handler} could not undo {steps} that died or got rejected ({reasons}), so the effects remain"
            );
            let advice = "See `hookgate deliveries list --source @outbox --state dead`";
            Finding::new("compensation.dead", &handler, summary, advice)
        } else {
            let summary = format!("{} in handler {handler} ({reasons})", counted(jobs, "job is dead", "jobs are dead"));
            Finding::new("job.dead", &handler, summary, "See `hookgate failures`")
        };
        // Only recent deaths keep an incident open. Otherwise one old dead job would silence all later alerts.
        finding.count(jobs).detail(json!({ "jobs": recent, "reason": reason })).event_if(recent > 0 && !takes_alerts)
    };
    Ok(facts::dead(conn).await?.into_iter().map(finding).collect())
}

pub(super) async fn stopped_lanes(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Stopped { handler, takes_alerts, state, lanes, jobs }| {
        let stopped = counted(lanes, "lane is", "lanes are");
        let advice = format!("See `hookgate lanes list --state {state}`, then `hookgate lanes resume LANE`");
        let finding = if state == "halted" {
            let summary = format!("{stopped} halted by a failure of handler {handler}");
            Finding::new("lane.halted", &handler, summary, advice)
        } else {
            Finding::new("lane.paused", &handler, format!("{stopped} paused in handler {handler}"), advice).notice()
        };
        finding.count(lanes).detail(json!({ "lanes": lanes, "jobs": jobs })).event_if(!takes_alerts)
    };
    Ok(facts::stopped_lanes(conn).await?.into_iter().map(finding).collect())
}

pub(super) async fn former_lanes(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |(handler, jobs): (String, i64)| {
        let summary = format!(
            "{} of handler {handler} from before a change of `ordering_key` or `version` {} in the former lanes, so newer \
             events of the same object may run first",
            counted(jobs, "job", "jobs"),
            if jobs == 1 { "waits" } else { "wait" }
        );
        let advice =
            format!("`hookgate lanes list --handler {handler}` shows the lanes. This ends when the jobs have run");
        Finding::new("lane.former", &handler, summary, advice).count(jobs).notice().info()
    };
    Ok(facts::in_former_lanes(conn).await?.into_iter().map(finding).collect())
}

pub(super) async fn queues(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let findings = |queue: &Backlog| {
        let found = [unserved(queue), late(queue), held(queue), retrying(queue)];
        found.map(|finding| finding.map(|finding| finding.event_if(!queue.takes_alerts)))
    };
    let queues = facts::queues(conn, LATE).await?;
    let failing = of_failing::handlers(conn, &queues).await?;
    Ok(queues.iter().flat_map(findings).flatten().chain(failing).collect())
}

fn unserved(queue: &Backlog) -> Option<Finding> {
    let Backlog { handler, jobs, .. } = queue;
    let since = queue.unserved_since?;
    let summary = format!("No worker runs handler {handler}, and {}", counted(jobs, "job waits", "jobs wait"));
    let advice = "Start a worker that has it, or see `hookgate handlers redrive` and `hookgate handlers retire`";
    let finding = Finding::new("handler.unserved", handler, summary, advice);
    let finding = finding.detail(json!({ "jobs": jobs, "since": since }));
    match jobs {
        // A pull worker may be started only now and then.
        0 if queue.is_pulled || !queue.is_subscribed => None,
        0 => Some(finding.notice()),
        _ => Some(finding.count(*jobs)),
    }
}

fn late(queue: &Backlog) -> Option<Finding> {
    let Backlog { handler, late, .. } = queue;
    let seconds = queue.late_seconds?;
    let summary = format!(
        "Handler {handler} has {} for {}",
        counted(late, "job overdue", "jobs overdue, the first"),
        show_duration(Duration::from_secs(seconds.unsigned_abs() / 60 * 60))
    );
    let advice = format!("See `hookgate handlers list` and `hookgate jobs list --handler {handler}`");
    let finding = Finding::new("queue.old", handler, summary, advice);
    Some(finding.count(*late).detail(json!({ "jobs": late, "seconds": seconds })))
}

fn held(Backlog { handler, held, uncertain, .. }: &Backlog) -> Option<Finding> {
    let mut summary = format!("{} for approval in handler {handler}", counted(held, "job waits", "jobs wait"));
    if *uncertain > 0 {
        summary += &format!(", of which {uncertain} may have taken effect");
    }
    let finding = Finding::new("job.held", handler, summary, "See `hookgate held list`");
    (*held > 0).then(|| finding.count(*held).detail(json!({ "jobs": held })))
}

fn retrying(Backlog { handler, retrying, failing, .. }: &Backlog) -> Option<Finding> {
    let events = counted(retrying, "event failed and is", "events failed and are");
    let summary = format!("{events} tried again by handler {handler}");
    let finding = Finding::new("job.retrying", handler, summary, "See `hookgate failures`");
    (*retrying > 0).then(|| finding.count(*retrying).detail(json!({ "jobs": retrying, "failing": failing })).notice())
}

pub(super) async fn breakers(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |(name, failures, takes_alerts): (String, i32, bool)| {
        let summary = format!("The breaker of {name} is open, so its events wait");
        let finding = Finding::new("destination.open", &name, summary, "See `hookgate breakers list`");
        finding.detail(json!({ "failures": failures })).event_if(!takes_alerts)
    };
    Ok(facts::open_breakers(conn).await?.into_iter().map(finding).collect())
}

pub(super) async fn pauses(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |pause: pauses::PauseRow| {
        let about = match (&pause.handler, &pause.source) {
            (Some(handler), Some(source)) => format!("handler {handler} on source {source}"),
            (Some(handler), None) => format!("handler {handler}"),
            (None, Some(source)) => format!("source {source}"),
            (None, None) => {
                pause.tenant.as_ref().map_or_else(|| "all handlers".to_owned(), |tenant| format!("tenant {tenant}"))
            }
        };
        let summary = format!("A pause is in force for {about}");
        let advice = match &pause.tenant {
            Some(tenant) => format!("See `hookgate jobs list --tenant {tenant}`"),
            None => "See `hookgate handlers list`".to_owned(),
        };
        Finding::new("pause.active", &about, summary, advice).detail(json!(pause)).notice()
    };
    let mut found = Vec::new();
    let mut more = Vec::new();
    let mut customers = 0;
    for pause in pauses::list(conn).await? {
        let is_of_customer = pause.tenant.is_some() || pause.source.as_deref().is_some_and(is_endpoint);
        customers += usize::from(is_of_customer);
        if is_of_customer && customers > CUSTOMERS { more.push(pause) } else { found.push(finding(pause)) }
    }
    if !more.is_empty() {
        let summary =
            format!("{} in force for tenants or endpoints", counted(more.len(), "more pause is", "more pauses are"));
        let rest =
            Finding::new("pause.more", "customers", summary, "`hookgate status --json` lists all under `pauses`");
        found.push(rest.count(more.len() as i64).detail(json!({ "pauses": more })).notice());
    }
    Ok(found)
}

pub(super) async fn unsettled(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |Unsettled { handler, takes_alerts, calls, ago, delivery, step }| {
        let summary = format!(
            "Ended jobs of handler {handler} left {} in effect, or in doubt, that nothing will undo",
            counted(calls, "call", "calls")
        );
        let advice =
            format!("See `hookgate deliveries show {delivery}` for the latest, and look at the external system");
        let finding = Finding::new("step.unsettled", &handler, summary, advice).count(calls);
        let is_recent = ago < RECENT.as_secs_f64();
        finding
            .detail(json!({ "calls": calls, "delivery": delivery, "key": step }))
            .event_if(is_recent && !takes_alerts)
    };
    Ok(open_calls::unsettled(conn, LISTED).await?.into_iter().map(finding).collect())
}
