//! Alerts while the database accepts no writes, and records the outage afterwards.
//!
//! Gateways can't coordinate without the database. Each keeps this incident in memory and sends its own alert, and all
//! derive the same `dedup_key` from the database's address.

use std::time::{Duration, Instant};

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_base::intervals::scaled;
use hookgate_config::builtin_source::SOURCE;
use hookgate_config::findings::{IncidentKind, kinds};
use hookgate_store::database::{Pools, begin, single, with_poll_timeout};
use hookgate_store::sql::admin::incidents;
use sha2::{Digest, Sha256};
use sqlx::PgPool;
use uuid::Uuid;

use super::event::{Alert, Change};
use super::lifecycle::{Poll, Record};
use super::{Monitor, direct, sql};
use crate::findings::incident::Detected;
use crate::findings::{Finding, locks};

const INTERVAL: Duration = Duration::from_secs(3);
/// An outage is over when nothing has failed for this long.
const RECOVERY: Duration = Duration::from_secs(5);
/// How long a failed write counts if no other write follows it.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(300);
const RESEND_INTERVAL: Duration = Duration::from_secs(15);
/// How long the database can be unavailable before the poller notices, rounded up.
const MAX_DETECTION_DELAY: TimeDelta = TimeDelta::seconds(2);
const TIME_FORMAT: &str = "%Y-%m-%d %H:%M:%S UTC";

struct Outage {
    record: Record,
    first_failure: Instant,
    last_failure: Instant,
    /// When the database was last known to work. Users have senders resend from this time, so it must not be too late.
    began_after: DateTime<Utc>,
    /// When the database was first seen to work again.
    ended_before: Option<DateTime<Utc>>,
    /// Whether a webhook was neither stored nor buffered.
    has_rejected_webhooks: bool,
    /// Whether the gateway was unable to buffer. A load balancer then rejects webhooks that the gateway never sees.
    was_without_log: bool,
    cause: Finding,
    alert: Option<Alert>,
    /// When to send the alert to the forwards that don't have it. `None` once all have it.
    send_at: Option<Instant>,
}

/// An outage shorter than this, such as a restart, causes no alert.
fn min_duration() -> Duration {
    let seconds = kinds::NOT_STORING.event_after.unwrap_or_default();
    scaled(Duration::from_secs(seconds.unsigned_abs()))
}

impl Monitor {
    /// Watches for outages until the future is dropped. Runs no statement while other database operations succeed.
    pub(super) async fn watch_database(&self) {
        let mut current: Option<Outage> = None;
        let mut probe_failed_at = None;
        let mut worked_at = Utc::now();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let checked_at = Utc::now();
            let failure = self.failure(current.is_some(), &mut probe_failed_at).await;

            // A whole outage can fit between two checks.
            let rejected_at = self.vitals.recording.take_rejection();
            let failure = failure.or_else(|| Some((rejected_at?, self.write_failure())));

            if let Some((failed_at, cause)) = failure {
                let outage = current.get_or_insert_with(|| Outage {
                    record: record(&self.pools, Utc::now()),
                    first_failure: failed_at,
                    last_failure: failed_at,
                    began_after: worked_at,
                    ended_before: None,
                    has_rejected_webhooks: false,
                    was_without_log: false,
                    cause: cause.clone(),
                    alert: None,
                    send_at: Some(failed_at),
                });
                outage.last_failure = failed_at;
                outage.ended_before = None;
                outage.has_rejected_webhooks |= rejected_at.is_some();
                outage.was_without_log |=
                    self.vitals.receiving.is_on() && !self.vitals.can_buffer();
                if outage.alert.is_none() {
                    outage.cause = cause;
                }
                self.alert_if_due(outage).await;
                continue;
            }

            worked_at = checked_at - MAX_DETECTION_DELAY;
            let Some(outage) = &mut current else {
                continue;
            };
            let ended_before = *outage.ended_before.get_or_insert_with(Utc::now);
            if outage.last_failure.elapsed() >= RECOVERY
                && with_poll_timeout(self.resolve(outage, ended_before))
                    .await
                    .is_ok()
            {
                current = None;
                self.vitals.recording.set_in_outage(false);
            }
        }
    }

    /// Returns why the database can't store webhooks, and when that was last observed.
    async fn failure(
        &self,
        is_suspect: bool,
        probe_failed_at: &mut Option<Instant>,
    ) -> Option<(Instant, Finding)> {
        let recording = &self.vitals.recording;
        let needs_probe =
            is_suspect || self.poller.is_degraded() || recording.replication.is_failing();
        if needs_probe && let Some(check) = self.vitals.database_fault().await {
            *probe_failed_at = Some(Instant::now());
            let check = self.vitals.with_effect_on_senders(check);
            return Some((Instant::now(), Finding::not_storing(&check)));
        }

        // With a full disk or a locked table, the probe passes and only real writes fail.
        let failed_at = recording
            .failed_at()
            .filter(|at| at.elapsed() < MAX_FAILURE_AGE)?;
        let is_explained_by_probe =
            probe_failed_at.is_some_and(|probe| failed_at < probe + INTERVAL + RECOVERY);
        (!is_explained_by_probe).then(|| (failed_at, self.write_failure()))
    }

    fn write_failure(&self) -> Finding {
        Finding::not_storing(&self.vitals.write_failure())
    }

    async fn alert_if_due(&self, outage: &mut Outage) {
        let is_long = outage.last_failure - outage.first_failure >= min_duration();
        if !is_long || outage.send_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.vitals.recording.set_in_outage(true);

        if outage.alert.is_none() {
            locks::explain(&self.vitals, &mut outage.cause).await;
        }

        let forwards = (self.forwards)().await;
        let alert = outage
            .alert
            .get_or_insert_with(|| Alert::trigger(&outage.record, &outage.cause, true, Utc::now()));
        let is_delivered = direct::send(alert, &forwards).await;
        outage.send_at = (!is_delivered).then(|| Instant::now() + scaled(RESEND_INTERVAL));
    }

    async fn resolve(&self, outage: &Outage, ended_before: DateTime<Utc>) -> sqlx::Result<()> {
        // Formatting drops the fraction of a second, so round up.
        let ended = ended_before + TimeDelta::seconds(1);
        let period = format!(
            "from {} to {}",
            outage.began_after.format(TIME_FORMAT),
            ended.format(TIME_FORMAT)
        );

        let pool = &self.pools.operator;
        if outage.has_rejected_webhooks || outage.alert.is_some() && outage.was_without_log {
            let summary = format!("A gateway could not buffer all webhooks {period}");
            store_unbuffered(pool, &outage.record, &summary).await?;
        }

        if let Some(alert) = &outage.alert {
            let summary = format!(
                "Database outage {period}. The alert was: {}",
                outage.cause.summary
            );
            store(pool, &outage.record, Some(alert), &summary).await
        } else if outage.has_rejected_webhooks {
            let summary = format!("Database outage {period}, during which webhooks got 503");
            store_notice(pool, &outage.record, &summary).await
        } else {
            Ok(())
        }
    }
}

/// Resolves an outage that earlier processes could not, because they were stopped during it, for example to change the
/// database password. Call this before the process registers itself.
///
/// If this process `has_alerted` about the outage too, it sends the resolution when it resolves its own alert.
pub async fn resolve_interrupted(pools: &Pools, has_alerted: bool) -> sqlx::Result<()> {
    let last_seen =
        sql::stale_heartbeat(&mut *single(&pools.operator).await?, min_duration()).await?;
    let Some(last_seen) = last_seen else {
        return Ok(());
    };
    let summary = format!(
        "A gateway crashed or lost its database connection at {}, and a new one connected at {}",
        last_seen.format(TIME_FORMAT),
        Utc::now().format(TIME_FORMAT)
    );
    let record = record(pools, last_seen);
    if has_alerted {
        store_notice(&pools.operator, &record, &summary).await
    } else {
        store(&pools.operator, &record, None, &summary).await
    }
}

/// Transaction: the notice, the alert and its resolution commit together.
async fn store(
    pool: &PgPool,
    record: &Record,
    alert: Option<&Alert>,
    summary: &str,
) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    sql::lock(&mut tx).await?;
    sql::record_outage(&mut tx, record, summary).await?;
    if incidents::are_wanted(&mut tx, SOURCE).await? {
        if let Some(alert) = alert {
            sql::enqueue(&mut tx, alert).await?;
        }
        sql::enqueue(
            &mut tx,
            &Alert::change(record, Change::Resolved, summary, Utc::now()),
        )
        .await?;
    }
    tx.commit().await
}

/// Transaction: the lock keeps several gateways from reporting the same outage.
async fn store_notice(pool: &PgPool, record: &Record, summary: &str) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    sql::lock(&mut tx).await?;
    sql::record_outage(&mut tx, record, summary).await?;
    tx.commit().await
}

/// Transaction: the lock keeps several gateways from reporting the same outage.
async fn store_unbuffered(pool: &PgPool, record: &Record, summary: &str) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    sql::lock(&mut tx).await?;
    sql::record_unbuffered(&mut tx, record.opened_at, summary).await?;
    tx.commit().await
}

fn record(pools: &Pools, began: DateTime<Utc>) -> Record {
    let incident = Detected {
        kind: IncidentKind::Storage,
        about: "database".to_owned(),
        findings: Vec::new(),
    };
    let mut record = Record::new(
        &incident,
        &[],
        Poll {
            now: began,
            process: Uuid::nil(),
        },
    );
    record.dedup_key = format!(
        "incident_database_{}",
        hex::encode(&Sha256::digest(pools.addresses.join(","))[..8])
    );
    record
}
