//! Checks whether this process can do its work. `/readyz`, `status` and the outage alert all use these checks.

mod database_state;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_base::sqlstate::{is_disk_full, is_login_refused};
use hookgate_base::{Stage, Startup};
use hookgate_deliver::recovery::stall;
use hookgate_receive::intake::{LogStatus, Occupancy};
use hookgate_receive::record::readiness::Recording;
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::database::{self, Unreplicated};
use hookgate_store::outage;
use hookgate_store::sql::system::replication::has_waiting_commits;
use schemars::JsonSchema;
use serde::Serialize;
use sqlx::PgPool;

use database_state::DatabaseState;

/// The total timeout for the database queries of a readiness check. If the database hangs, `/readyz` fails after this
/// time.
pub const TIME_LIMIT: Duration = Duration::from_secs(1);
/// A synchronous standby that needs longer than this to confirm a commit counts as gone.
const MAX_COMMIT_WAIT: Duration = Duration::from_secs(1);

/// A check that readiness depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Check {
    pub name: &'static str,
    ok: bool,
    pub(crate) detail: String,
    #[serde(skip)]
    pub(crate) postgres_fault: Option<PostgresFault>,
}

/// How Postgres itself makes a check fail. The detail of such a check is a whole sentence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PostgresFault {
    Unresponsive,
    LoginRejected,
    ReadOnly,
    DiskFull,
    NoStandby,
    /// Writes fail with an error that names the cause.
    WritesRejected,
    /// Writes time out, or lose their connection.
    WritesFail,
}

impl PostgresFault {
    /// Whether a lock that another session holds can cause this.
    pub(crate) fn may_be_lock(self) -> bool {
        matches!(self, Self::Unresponsive | Self::WritesFail)
    }

    /// The check that fails.
    pub(crate) fn check(self) -> Check {
        let (name, detail) = match self {
            Self::Unresponsive => (
                "database",
                "Postgres is unreachable or does not respond in time",
            ),
            Self::LoginRejected => (
                "database",
                "Postgres rejects the user, password or database name in `database.url`",
            ),
            Self::ReadOnly => ("database", "Postgres is read-only, or is a standby"),
            Self::DiskFull => ("database", "Postgres' disk is full"),
            Self::NoStandby => (
                "database",
                "Commits are waiting for a synchronous standby that is down or lagging (see `synchronous_standby_names`)",
            ),
            Self::WritesRejected => ("recording", "Postgres rejects writes"),
            Self::WritesFail => (
                "recording",
                "Writes to Postgres time out or lose their connection",
            ),
        };
        Check {
            postgres_fault: Some(self),
            ..failed(name, detail)
        }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct Readiness {
    pub ready: bool,
    checks: Vec<Check>,
}

/// What the readiness of a process depends on.
#[derive(Debug, Clone)]
pub struct Vitals {
    pub pool: PgPool,
    pub recording: Arc<Recording>,
    pub intake: Option<Arc<Occupancy>>,
    pub receiving: Receiving,
    /// How long a worker may go without a heartbeat. `None` if readiness does not depend on workers.
    pub worker_lease: Option<Duration>,
    pub startup: Startup,
}

impl Vitals {
    /// Whether there is an intake log that takes more requests, also those of endpoints.
    pub fn can_buffer(&self) -> bool {
        self.intake_check().is_some_and(|check| check.ok) && self.endpoints_check().is_none()
    }

    /// Whether this process knows, without asking the database, that it may be unable to store webhooks.
    pub(crate) fn has_local_fault(&self) -> bool {
        self.recording.is_failing()
            || self.recording.is_in_outage()
            || self.recording.replication.is_failing()
            || self.intake_check().is_some_and(|check| !check.ok)
            || self.endpoints_check().is_some()
    }

    fn intake_check(&self) -> Option<Check> {
        let log = self.intake.as_ref().filter(|log| log.is_open())?;
        let bucket = self.receiving.logs.bucket.as_ref();
        if bucket.is_some()
            && self
                .receiving
                .stores
                .bucket
                .as_ref()
                .is_some_and(|store| store.is_foreign())
        {
            return Some(failed(
                "intake",
                "its bucket belongs to another database; `hookgate status` says which",
            ));
        }
        let is_unavailable =
            log.append_fault().is_some() || bucket.is_some_and(|it| it.latest().fault.is_some());
        Some(match (is_unavailable, bucket) {
            (true, Some(_)) => failed(
                "intake",
                "its bucket can't be used; `hookgate intake` says why",
            ),
            (true, None) => failed(
                "intake",
                "its disk can't be written; `hookgate intake` says why",
            ),
            (false, _) => capacity_check(&log.status()),
        })
    }

    fn endpoints_check(&self) -> Option<Check> {
        self.receiving
            .obstacle_to_endpoints()
            .map(|why| failed("endpoints", why))
    }

    /// What happens to webhooks while the database accepts no writes.
    pub(crate) fn effect_on_senders(&self) -> &'static str {
        if !self.receiving.is_on() {
            return "this process can't do its work";
        }
        match self.intake.as_ref().filter(|_| self.can_buffer()) {
            None => "webhooks get 503",
            Some(log) if !log.asks_for_retries() => "the intake log is buffering webhooks",
            Some(log) if log.status().has_room_for_unacknowledged() => {
                "the intake log is buffering webhooks, including those that get 503, except commands and interactions"
            }
            Some(_) => {
                "the intake log is half full, so webhooks that get 503 are no longer buffered"
            }
        }
    }

    /// Adds to the detail of a failed check what happens to webhooks meanwhile.
    pub(crate) fn with_effect_on_senders(&self, check: Check) -> Check {
        let detail = format!("{}; {}", check.detail, self.effect_on_senders());
        Check { detail, ..check }
    }

    pub(crate) fn write_failure(&self) -> Check {
        let check = match self.recording.failure_cause() {
            Some(detail) => Check {
                detail,
                ..PostgresFault::WritesRejected.check()
            },
            None => PostgresFault::WritesFail.check(),
        };
        self.with_effect_on_senders(check)
    }

    /// Whether the last write failed, and commits are still waiting for a standby. Reads work meanwhile.
    async fn lacks_standby(&self) -> sqlx::Result<bool> {
        if self.recording.failed_at().is_none() {
            return Ok(false);
        }
        let mut conn = database::single(&self.pool).await?;
        let is_waiting = has_waiting_commits(&mut conn, MAX_COMMIT_WAIT).await?;
        conn.done().await?;
        Ok(is_waiting)
    }

    /// The first check that finds the database unusable.
    pub(crate) async fn database_fault(&self) -> Option<Check> {
        let vitals = Self {
            worker_lease: None,
            ..self.clone()
        };
        let checks = vitals.database_checks(5 * TIME_LIMIT).await;
        checks
            .into_iter()
            .find(|check| !check.ok && check.name != "recording")
    }

    async fn database_checks(&self, timeout: Duration) -> Vec<Check> {
        match self.startup.stage() {
            Stage::Begun | Stage::Waiting(_) => {
                return vec![failed(
                    "database",
                    "the gateway can't finish starting without it",
                )];
            }
            Stage::Failed(_) => return vec![failed("start", "has failed; the log says why")],
            Stage::Complete => {}
        }

        let began = Instant::now();
        let checked = database::with_timeout(timeout, run_checks(self)).await;
        outage::record_result("readiness", &checked);
        match checked {
            Ok(checks) => checks,
            Err(error) if is_login_refused(&error) => vec![PostgresFault::LoginRejected.check()],
            Err(error) if is_disk_full(&error) => vec![PostgresFault::DiskFull.check()],
            // The checks share a pool with the dashboard and maintenance, which may be busy while webhooks are stored.
            Err(_) if self.recording.has_worked_since(began) => {
                vec![passed("database", "stores webhooks")]
            }
            Err(_) => vec![PostgresFault::Unresponsive.check()],
        }
    }

    pub async fn readiness(&self) -> Readiness {
        let mut checks = self.database_checks(TIME_LIMIT).await;
        checks.extend(self.intake_check());
        checks.extend(self.endpoints_check());
        // Once readiness rests on the bucket, what is known of it must be recent.
        if let Some(bucket) = self
            .receiving
            .logs
            .bucket
            .as_ref()
            .filter(|_| checks.iter().any(|check| !check.ok))
        {
            bucket.look_again();
        }
        // If the database is unreachable but the intake log can still buffer requests, report the process as ready.
        // Otherwise a load balancer would stop sending requests to this process, although the process can still accept
        // them.
        let is_spooled =
            |check: &Check| self.can_buffer() && ["database", "recording"].contains(&check.name);
        // All gateways share the bucket. If its failure made them unready, none would be left for a working database.
        // Nor does a failing disk keep requests from the database.
        let is_dispensable =
            self.receiving.logs.bucket.is_some() || self.receiving.logs.fault().is_some();
        let is_optional = |check: &Check| is_dispensable && check.name == "intake";
        // A load balancer that dropped a gateway because of its worker would turn late webhooks into lost ones.
        let is_advisory =
            |check: &Check| self.receiving.is_on() && ["workers", "work"].contains(&check.name);
        let ready = checks
            .iter()
            .all(|check| check.ok || is_spooled(check) || is_optional(check) || is_advisory(check));
        Readiness { ready, checks }
    }
}

/// Returns the failed checks that keep this process from recording requests.
pub async fn failed_recording_checks(vitals: Vitals) -> sqlx::Result<Vec<Check>> {
    let vitals = Vitals {
        worker_lease: None,
        ..vitals
    };
    let mut checks = database::with_timeout(5 * TIME_LIMIT, run_checks(&vitals)).await?;
    // Readiness soon forgets a failed write, so that a load balancer sends requests again. The incident must stay open.
    let is_still_failing =
        vitals.recording.is_in_outage() && vitals.recording.failed_at().is_some();
    if is_still_failing && checks.iter().all(|check| check.ok) {
        checks.push(vitals.write_failure());
    }
    checks.extend(
        vitals
            .intake
            .as_ref()
            .filter(|occupancy| occupancy.is_open())
            .map(|occupancy| capacity_check(&occupancy.status())),
    );
    checks.extend(vitals.endpoints_check());
    checks.retain(|check| !check.ok);
    Ok(checks)
}

impl Readiness {
    /// The failed checks in one line.
    pub fn failures(&self) -> String {
        let failed = self.checks.iter().filter(|check| !check.ok);
        failed
            .map(|check| format!("{}: {}", check.name, check.detail))
            .collect::<Vec<_>>()
            .join("; ")
    }
}

/// Runs the checks in order. Stops early if the database is read-only or lacks migrations, because the later checks
/// need a writable database with the current schema.
async fn run_checks(vitals: &Vitals) -> sqlx::Result<Vec<Check>> {
    let mut checks = Vec::new();
    // This comes first, because commits that wait for a standby may hold all connections of the pool.
    let replicated = vitals.recording.replication.require(&vitals.pool).await;
    if let Some(fault) = replicated.as_ref().err().and_then(Unreplicated::from_error) {
        return Ok(vec![failed("database", &fault.to_string())]);
    }

    let state = DatabaseState::read(&vitals.pool, vitals.worker_lease).await?;
    if !state.may_write {
        return Ok(vec![PostgresFault::ReadOnly.check()]);
    }
    replicated?;
    if vitals.lacks_standby().await? {
        return Ok(vec![PostgresFault::NoStandby.check()]);
    }
    checks.push(passed("database", "answers"));

    let pending = state.pending_migrations;
    if pending > 0 {
        checks.push(failed(
            "migrations",
            &format!("{pending} missing; run `hookgate migrate`"),
        ));
        return Ok(checks);
    }
    checks.push(passed("migrations", "current"));

    checks.push(match state.has_partitions {
        true => passed("partitions", "today's exist"),
        false => failed(
            "partitions",
            "today's are missing; maintenance makes them, see its log",
        ),
    });
    checks.push(match vitals.recording.is_failing() {
        false => passed("recording", "works"),
        true => vitals.write_failure(),
    });
    if let Some(workers) = state.workers {
        checks.push(match workers {
            0 => failed(
                "workers",
                "no worker sent a heartbeat within its lease; start one with the worker role",
            ),
            alive => passed("workers", &format!("{alive} alive")),
        });
        checks.push(match stall::why() {
            None => passed("work", "not stalled"),
            Some(why) => failed("work", &format!("jobs are due, but none finishes: {why}")),
        });
    }
    Ok(checks)
}

/// Returns the intake log's readiness check, which passes if the log has room to buffer more requests.
fn capacity_check(log: &LogStatus) -> Check {
    let LogStatus {
        deliveries,
        set_aside,
        ..
    } = log;
    let detail =
        format!("{deliveries} deliveries wait for the database, {set_aside} were set aside");
    match log.bytes < log.limit {
        true => passed("intake", &detail),
        false => failed("intake", &format!("full: {detail}")),
    }
}

fn passed(name: &'static str, detail: &str) -> Check {
    Check {
        name,
        ok: true,
        detail: detail.to_owned(),
        postgres_fault: None,
    }
}

fn failed(name: &'static str, detail: &str) -> Check {
    Check {
        name,
        ok: false,
        detail: detail.to_owned(),
        postgres_fault: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::Finding;

    #[test]
    fn a_fault_of_postgres_is_its_own_summary() {
        let read_only = Finding::not_storing(&PostgresFault::ReadOnly.check());
        assert_eq!(read_only.summary, "Postgres is read-only, or is a standby");

        let other = Finding::not_storing(&failed("migrations", "Postgres lacks 2"));
        assert_eq!(
            other.summary,
            "The migrations check is failing: Postgres lacks 2"
        );
    }

    #[test]
    fn only_slow_or_failing_statements_may_be_caused_by_a_lock() {
        let may_be_lock = |check: Check| Finding::not_storing(&check).may_be_lock;

        assert!(may_be_lock(PostgresFault::Unresponsive.check()));
        assert!(may_be_lock(PostgresFault::WritesFail.check()));
        assert!(!may_be_lock(PostgresFault::ReadOnly.check()));
        assert!(!may_be_lock(failed("database", "has no standby")));
    }
}
