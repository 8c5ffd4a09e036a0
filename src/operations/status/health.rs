//! Serves the index page (`/`), the health probes (`/healthz`, `/readyz`) and `/metrics`.

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use crate::api::openapi::{Answers, Description};
use crate::api::{Json, Operator, OperatorState};
use crate::database;
use crate::deliver::stall;
use crate::receive::intake::LogStatus;
use crate::store::{partitions, session, workers};
use crate::telemetry::outage;

/// The total timeout for the database queries of a readiness check. If the database hangs, `/readyz` fails after this
/// time.
const TIME_LIMIT: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Alive {
    /// Always `ok`.
    status: &'static str,
}

pub(crate) async fn alive() -> Json<Alive> {
    Json(Alive { status: "ok" })
}

/// The metrics in Prometheus text format.
#[derive(Debug)]
pub(crate) struct Metrics(String);

pub(crate) async fn metrics(operator: OperatorState) -> Metrics {
    operator.metrics.run_upkeep();
    Metrics(operator.metrics.render())
}

impl IntoResponse for Metrics {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], self.0).into_response()
    }
}

impl Answers for Metrics {
    fn describe(route: &mut Description<'_>) {
        route.answers(StatusCode::OK, "Prometheus text", Some(("text/plain", json!({"type": "string"}))));
    }
}

/// A check that readiness depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
struct Check {
    name: &'static str,
    ok: bool,
    detail: String,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Readiness {
    ready: bool,
    checks: Vec<Check>,
}

pub(crate) async fn ready(operator: OperatorState) -> Readiness {
    let looked = database::with_timeout(TIME_LIMIT, run_checks(&operator)).await;
    outage::noted("readiness", &looked);
    let mut checks = looked.unwrap_or_else(|_| vec![failed("database", "did not answer within 1 s; the log says why")]);
    let (log, spools) = operator.intake.as_ref().map(|occupancy| spooling(&occupancy.status())).unzip();
    checks.extend(log);
    // If the database is unreachable but the intake log can still buffer requests, report the process as ready.
    // Otherwise a load balancer would stop sending requests to this process, although the process can still accept
    // them.
    let is_spooled = |check: &Check| spools == Some(true) && ["database", "recording"].contains(&check.name);
    let ready = checks.iter().all(|check| check.ok || is_spooled(check));
    Readiness { ready, checks }
}

/// Returns the failed checks that keep this process from recording requests, each as its name and its detail.
pub(crate) async fn obstacles_to_recording(operator: &Operator) -> sqlx::Result<Vec<(&'static str, String)>> {
    let mut checks = database::with_timeout(5 * TIME_LIMIT, run_checks(operator)).await?;
    checks.extend(operator.intake.as_ref().map(|occupancy| spooling(&occupancy.status()).0));
    let obstacles = checks.into_iter().filter(|check| !check.ok && !["workers", "work"].contains(&check.name));
    Ok(obstacles.map(|check| (check.name, check.detail)).collect())
}

impl IntoResponse for Readiness {
    fn into_response(self) -> Response {
        let status = if self.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        (status, Json(self)).into_response()
    }
}

impl Answers for Readiness {
    fn describe(route: &mut Description<'_>) {
        route.answers_json::<Self>(StatusCode::OK);
        route.answers_json::<Self>(StatusCode::SERVICE_UNAVAILABLE);
    }
}

/// Runs the checks in order. Stops early if the database is read-only or lacks migrations, because the later checks
/// need a writable database with the current schema.
async fn run_checks(operator: &Operator) -> sqlx::Result<Vec<Check>> {
    let mut checks = Vec::new();
    if !session::may_write(&mut *database::single(&operator.pool).await?).await? {
        return Ok(vec![failed("database", "takes no writes: it is a standby, or was made read-only")]);
    }
    let pending = database::pending(&operator.pool).await?;
    checks.push(passed("database", "answers"));
    if pending > 0 {
        checks.push(failed("migrations", &format!("{pending} missing; run `hookgate migrate`")));
        return Ok(checks);
    }
    checks.push(passed("migrations", "current"));

    let mut conn = database::single(&operator.pool).await?;
    let today = partitions::now(&mut conn).await?.date_naive();
    checks.push(match partitions::missing(&mut conn, today, today).await?.is_empty() {
        true => passed("partitions", "today's exist"),
        false => failed("partitions", "today's are missing; maintenance makes them, see its log"),
    });
    checks.push(match operator.recording.is_failing() {
        false => passed("recording", "works"),
        true => failed("recording", "requests can't be recorded and get 503; the log says why"),
    });
    if operator.expects_worker {
        checks.push(match workers::alive(&mut conn, operator.lease).await? {
            0 => failed("workers", "no worker sent a heartbeat within its lease; start one with the worker role"),
            alive => passed("workers", &format!("{alive} alive")),
        });
        checks.push(match stall::why() {
            None => passed("work", "not stalled"),
            Some(why) => failed("work", &format!("jobs are due, but none finishes: {why}")),
        });
    }
    Ok(checks)
}

/// Returns the intake log's readiness check, and whether the log has room to buffer more requests.
fn spooling(log: &LogStatus) -> (Check, bool) {
    let LogStatus { deliveries, set_aside, .. } = log;
    let detail = format!("{deliveries} deliveries wait for the database, {set_aside} were set aside");
    match log.bytes < log.limit {
        true => (passed("intake", &detail), true),
        false => (failed("intake", &format!("full: {detail}")), false),
    }
}

fn passed(name: &'static str, detail: &str) -> Check {
    Check { name, ok: true, detail: detail.to_owned() }
}

fn failed(name: &'static str, detail: &str) -> Check {
    Check { name, ok: false, detail: detail.to_owned() }
}
