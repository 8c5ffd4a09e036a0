//! Tracks incidents, and publishes alerts about them as events of the built-in source `hookgate`.
//!
//! Ordinary handlers and forwards deliver the alerts, with retries and history. Gateways share the state of each incident
//! in the database, so it is alerted once however many of them detect it. Findings are polled only while a handler
//! subscribes to alerts, or an incident is stored. Without a subscriber, the task that samples the gauges stores it.

mod consequences;
mod direct;
pub mod event;
mod impact;
pub mod lifecycle;
mod outage;
pub mod sql;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, join_all};
use hookgate_base::intervals::scaled;
use hookgate_base::supervisor::Supervisor;
use hookgate_config::builtin_source::SOURCE;
use hookgate_config::findings::kinds;
use hookgate_deliver::handler::Handler;
use hookgate_store::database::{Pools, begin, single, with_timeout};
use hookgate_store::poller::{Poller, WorkFlag};
use hookgate_store::sql::admin::incidents::{self, Problem, SourceActivity};
use serde_json::Value;
use sqlx::PgConnection;
use uuid::Uuid;

use crate::changes::{ChangeDetector, Purpose};
use crate::findings::{self as attention, ALL_HANDLERS, Finding};
use crate::readiness::Vitals;
pub use direct::{SendResult, send_test};
use event::Alert;
use lifecycle::Poll;
pub use outage::resolve_interrupted;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(30);
/// After this many polls, a direct alert that a forward has not accepted is left to the workers.
const MAX_DIRECT_ATTEMPTS: u32 = 12;

/// Builds the alert forwards of the current configuration.
pub type Forwards = Box<dyn Fn() -> BoxFuture<'static, Vec<Handler>> + Send + Sync>;

/// Returns the dashboard's URL in the current configuration.
pub type DashboardUrl = Box<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>;

/// The background task that raises and resolves alerts.
pub struct Monitor {
    pools: Pools,
    vitals: Vitals,
    poller: Poller,
    lease: Duration,
    forwards: Forwards,
    dashboard_url: DashboardUrl,
    process: Uuid,
}

/// What one poll leaves for the next.
struct Pending {
    /// Alerts to send directly, each with the number of attempts so far.
    direct: Vec<(Alert, u32)>,
    is_clearing: bool,
    changes: ChangeDetector,
    /// What [`Monitor::record_activity`] stored last.
    recorded_activity: Vec<SourceActivity>,
}

impl Monitor {
    pub fn new(
        pools: Pools,
        vitals: Vitals,
        poller: Poller,
        lease: Duration,
        forwards: Forwards,
        dashboard_url: DashboardUrl,
    ) -> Self {
        Self {
            pools,
            vitals,
            poller,
            lease,
            forwards,
            dashboard_url,
            process: Uuid::now_v7(),
        }
    }

    /// Starts the monitor's tasks. One runs before the database is reached, so that it can report that failure too.
    pub fn start(self, tasks: &mut Supervisor) {
        let monitor = Arc::new(self);
        tasks.spawn("outage_alerts", &monitor, |monitor| async move {
            monitor.watch_database().await;
        });
        tasks.spawn_after_startup("incident_alerts", &monitor, |monitor| async move {
            monitor.watch_findings().await;
        });
        tasks.spawn_after_startup("source_activity", &monitor, |monitor| async move {
            crate::silence::track(&monitor.pools.operator, &monitor.vitals.receiving).await;
        });
    }

    async fn watch_findings(&self) {
        let mut pending = Pending {
            direct: Vec::new(),
            is_clearing: false,
            changes: ChangeDetector::new(Purpose::Alerts, self.lease),
            recorded_activity: Vec::new(),
        };
        loop {
            let began = Instant::now();
            // The side effects of a database outage must not open further incidents.
            if !self.vitals.recording.is_in_outage() {
                hookgate_store::outage::record_result("incidents", &self.poll(&mut pending).await);
            }
            if std::mem::take(&mut pending.is_clearing) {
                let pause = lifecycle::CLEAR_AFTER.to_std().unwrap_or_default();
                tokio::time::sleep(scaled(pause)).await;
            } else {
                self.poller
                    .wait_for_next_run(&[WorkFlag::Alerts], began, scaled(POLL_INTERVAL))
                    .await;
            }
        }
    }

    async fn poll(&self, pending: &mut Pending) -> sqlx::Result<()> {
        // While an alert is waiting to be sent, it is in `alert_queue`, and the poll is not skipped.
        if !pending.changes.needs_check(&self.vitals).await && pending.direct.is_empty() {
            return with_timeout(TIMEOUT, self.record_activity(pending)).await;
        }

        let has_subscribers = with_timeout(TIMEOUT, self.update_incidents(pending)).await?;
        if !pending.direct.is_empty() {
            with_timeout(TIMEOUT, self.send_directly(&mut pending.direct)).await?;
        }
        if has_subscribers && self.vitals.receiving.is_on() {
            with_timeout(TIMEOUT, self.publish_queued()).await?;
        }
        Ok(())
    }

    /// Stores when each source last received an event. The full checks store this too, but they can be 20 minutes apart,
    /// and `source.silent` would take that for the source's usual gap.
    async fn record_activity(&self, pending: &mut Pending) -> sqlx::Result<()> {
        let activity = self.vitals.receiving.heard();
        if activity == pending.recorded_activity {
            return Ok(());
        }

        let mut conn = single(&self.pools.operator).await?;
        incidents::record_activity(&mut conn, &activity).await?;
        conn.done().await?;

        pending.recorded_activity = activity;
        Ok(())
    }

    /// Returns whether any handler subscribes to alerts. Transaction: the incidents commit together with their alerts.
    async fn update_incidents(&self, pending: &mut Pending) -> sqlx::Result<bool> {
        let mut conn = single(&self.pools.operator).await?;
        let has_subscribers = incidents::are_wanted(&mut conn, SOURCE).await?;
        let has_records = !sql::records(&mut conn).await?.is_empty();
        drop(conn);
        if !has_subscribers && !has_records {
            return Ok(false);
        }

        let dashboard_url = (self.dashboard_url)().await;
        let mut tx = begin(&self.pools.operator).await?;
        let findings = self
            .collect_findings(&mut tx, has_subscribers, dashboard_url.as_deref())
            .await?;
        let mut alerts = Vec::new();
        if has_records || findings.iter().any(Finding::needs_attention) {
            let now = sql::lock(&mut tx).await?;
            let mut records = sql::records(&mut tx).await?;
            alerts = lifecycle::advance(
                &mut records,
                &findings,
                Poll {
                    now,
                    process: self.process,
                },
            );
            sql::save(&mut tx, &records).await?;
            pending.is_clearing = records
                .iter()
                .any(|record| record.is_clearing(self.process));
        }
        consequences::route(&mut tx, &mut alerts).await?;
        alerts.extend(global_pause_notice(&mut tx, &findings).await?);
        for alert in &alerts {
            sql::enqueue(&mut tx, alert).await?;
        }
        tx.commit().await?;
        pending.changes.record_result(&findings);

        pending.direct.extend(
            alerts
                .into_iter()
                .filter(|alert| alert.is_direct)
                .map(|alert| (alert, 0)),
        );
        Ok(has_subscribers)
    }

    /// Also stores the notices that have an event. They have no lifecycle, and are published once.
    async fn collect_findings(
        &self,
        tx: &mut PgConnection,
        has_subscribers: bool,
        dashboard_url: Option<&str>,
    ) -> sqlx::Result<Vec<Finding>> {
        let receiving = &self.vitals.receiving;
        incidents::record_activity(tx, &receiving.heard()).await?;
        // Workers are checked first. If one returns during the checks, the symptoms must not be left without their cause.
        let mut findings = Vec::from_iter(attention::no_worker(tx, self.lease).await?);
        findings.extend(attention::find_for_alerts(tx, receiving, dashboard_url).await?);

        let mut notices: Vec<Problem> = Vec::new();
        for finding in &mut findings {
            finding.is_event &= has_subscribers;
            if finding.is_event && !finding.needs_attention() {
                notices.push(event::problem(finding));
            }
        }
        incidents::record(tx, &notices).await?;
        incidents::delete_resolved(tx).await?;
        Ok(findings)
    }

    async fn send_directly(&self, alerts: &mut Vec<(Alert, u32)>) -> sqlx::Result<()> {
        let forwards = (self.forwards)().await;
        let mut sending = Vec::new();
        let mut keys = HashSet::new();
        for (alert, attempts) in alerts.iter_mut() {
            // A resolution must not overtake its alert.
            let is_first = keys.insert(alert.body["dedup_key"].to_string());
            let is_due = is_first || alert.body["event_action"] == "trigger";
            *attempts += u32::from(is_due);

            let forwards = &forwards;
            sending.push(async move { is_due && direct::send(alert, forwards).await });
        }
        let delivered = join_all(sending).await;

        // If this fails, the queued alerts are published when their hold expires.
        for ((alert, attempts), is_delivered) in std::mem::take(alerts).into_iter().zip(delivered) {
            if is_delivered || attempts >= MAX_DIRECT_ATTEMPTS {
                let mut conn = single(&self.pools.operator).await?;
                sql::enqueue(
                    &mut conn,
                    &Alert {
                        is_direct: false,
                        ..alert
                    },
                )
                .await?;
                conn.done().await?;
            } else {
                alerts.push((alert, attempts));
            }
        }
        Ok(())
    }

    /// Stores each queued alert like a webhook. If two gateways do that, or one repeats it after a crash, the second
    /// event has the same id and is deduplicated.
    async fn publish_queued(&self) -> sqlx::Result<()> {
        let pool = &self.pools.operator;
        let alerts = sql::queued(&mut *single(pool).await?).await?;
        for (id, body) in alerts {
            if !self.publish(&body).await {
                return Ok(());
            }
            let mut conn = single(pool).await?;
            sql::dequeue(&mut conn, id).await?;
            conn.done().await?;
        }

        let notices = incidents::unreported(&mut *single(pool).await?).await?;
        for notice in notices {
            if self.publish(&Alert::notice(&notice).body).await {
                let mut conn = single(pool).await?;
                incidents::mark_reported(&mut conn, notice.id).await?;
                conn.done().await?;
            }
        }
        Ok(())
    }

    async fn publish(&self, body: &Value) -> bool {
        let id = body["id"].as_str().unwrap_or_default();
        let is_stored = self
            .vitals
            .receiving
            .report(id, &body.to_string())
            .await
            .is_ok();
        if !is_stored {
            tracing::warn!(
                id,
                kind = body["type"].as_str(),
                "incident.not_reported: retrying at the next check"
            );
        }
        is_stored
    }
}

/// `pause --all` also holds the jobs of the alert forwards, so the notice that it has lasted long must be sent directly.
async fn global_pause_notice(
    tx: &mut PgConnection,
    findings: &[Finding],
) -> sqlx::Result<Option<Alert>> {
    let Some(finding) = findings
        .iter()
        .find(|finding| finding.is(&kinds::PAUSE_LONG) && finding.about == ALL_HANDLERS)
    else {
        return Ok(None);
    };

    let notice = incidents::take_unreported(tx, &finding.kind, &finding.about).await?;
    Ok(notice.map(|notice| Alert {
        is_direct: true,
        ..Alert::notice(&notice)
    }))
}
