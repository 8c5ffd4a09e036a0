//! Updates the gauges whose values come from the database, every 15 seconds if anything has changed.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use hookgate_api::Operator;
use hookgate_base::Startup;
use hookgate_base::intervals::scaled;
use hookgate_config::findings::IncidentKind;
use hookgate_health::changes::{ChangeDetector, Purpose};
use hookgate_operations::deliveries::api::JobState;
use hookgate_operations::traffic;
use hookgate_operations::traffic::sql::Unfinished;
use hookgate_repair::report::{self, Which};
use hookgate_store::database::{with_poll_timeout, without_rows};
use hookgate_store::outage;
use hookgate_store::sql::queue::scan_cache::{self, ScanCache};
use hookgate_store::sql::queue::{breakers, lanes, pauses, unserved, workers};
use hookgate_store::sql::system::session::{self, OldestSnapshot};
use hookgate_telemetry as telemetry;
use metrics::{counter, gauge};
use sqlx::PgConnection;
use tokio_util::sync::CancellationToken;

use crate::incidents::history;
use crate::status;
use crate::tables::check::BackgroundCheck;
use crate::tables::exposure::ExposureCheck;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);

/// A warning is logged if a database session keeps a snapshot open for longer than this. While the snapshot is open,
/// Postgres can't vacuum dead rows, and these rows slow down every query.
const SNAPSHOT_WARNING_AGE: Duration = Duration::from_secs(300);

/// Updates the gauges until `shutdown`. A failed read is counted, and the gauges keep their values.
pub async fn sample_forever(operator: Arc<Operator>, shutdown: CancellationToken) {
    let mut sampler = Sampler::default();
    let mut tables = BackgroundCheck::default();
    let mut exposure = ExposureCheck::default();
    let mut changes = ChangeDetector::new(Purpose::Gauges, operator.lease);
    let mut tick = tokio::time::interval(scaled(SAMPLE_INTERVAL));
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while shutdown.run_until_cancelled(tick.tick()).await.is_some() {
        let sampled = sampler.sample(&operator, &mut changes).await;
        outage::record_result("gauges", &sampled);
        if sampled.is_err() {
            counter!(telemetry::SAMPLE_FAILURES).increment(1);
            if operator.recording.is_in_outage() {
                sampler.show_outage();
            }
        }
        operator.metrics.run_upkeep();

        // This depends on ordinary events, so it can't wait for the next run of the health checks.
        if sampled.is_ok() {
            outage::record_result("tables", &tables.run_if_due(&operator).await);
            outage::record_result("exposed_tables", &exposure.run_if_due(&operator).await);
        }
    }
}

/// Counts the reads that are missed while the start waits for the database, so that alerts fire as in any outage.
pub async fn miss_samples(operator: Arc<Operator>, startup: Startup) {
    while tokio::time::timeout(scaled(SAMPLE_INTERVAL), startup.completed())
        .await
        .is_err()
    {
        counter!(telemetry::SAMPLE_FAILURES).increment(1);
        operator.metrics.run_upkeep();
    }
}

/// Updates the gauges, and remembers which time series it has set. When the database no longer has rows for one of
/// these series, the series is set to zero.
#[derive(Debug, Default)]
struct Sampler {
    shown: HashSet<Series>,
    /// The series that the last run of the health checks has set.
    health: Vec<(Series, f64)>,
    /// Whether the last sample found unfinished jobs. If so, another is needed to bring their gauges back to zero.
    shows_jobs: bool,
    job_counts: ScanCache<JobCounts>,
    /// The database session that the last warning about an old snapshot named. It is kept to avoid repeating the
    /// warning.
    warned_holder: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Series {
    metric: &'static str,
    labels: Vec<(&'static str, String)>,
}

impl Series {
    fn for_incident(kind: IncidentKind, about: &str) -> Self {
        Self {
            metric: telemetry::INCIDENTS,
            labels: vec![
                ("kind", kind.name().to_owned()),
                ("about", about.to_owned()),
            ],
        }
    }

    fn set(&self, value: f64) {
        gauge!(self.metric, &self.labels).set(value);
    }
}

impl Sampler {
    async fn sample(
        &mut self,
        operator: &Operator,
        changes: &mut ChangeDetector,
    ) -> sqlx::Result<()> {
        if !changes.needs_check(&status::health::vitals(operator)).await {
            if changes.has_jobs() || self.shows_jobs {
                let gauges = read_gauges(
                    &mut *operator.read().await?,
                    operator.lease,
                    &mut self.job_counts,
                )
                .await?;
                self.show_with_health(gauges);
            }
            return Ok(());
        }

        let mut read = None;
        let gauges = async {
            let mut reading = operator.read().await?;
            let found = read_gauges(&mut reading, operator.lease, &mut self.job_counts).await?;
            read = Some((found, session::oldest_snapshot(&mut reading).await?));
            Ok::<_, sqlx::Error>(reading)
        };
        let status = status::Snapshot::read_after(operator, gauges).await?;

        // Without a standby, there may be findings although no connection was free.
        let (gauges, oldest) = read.ok_or(sqlx::Error::PoolTimedOut)?;
        changes.record_result(&status.findings);

        let age = oldest.as_ref().map_or(0.0, |oldest| oldest.seconds);
        let oldest_snapshot = Series {
            metric: telemetry::OLDEST_SNAPSHOT_SECONDS,
            labels: Vec::new(),
        };
        let mut found = vec![(oldest_snapshot, age)];
        if let Some(OldestSnapshot { holder, seconds }) = self.snapshot_to_warn_about(oldest) {
            tracing::warn!(%holder, seconds, "snapshot.held: dead rows pile up until its transaction ends");
        }

        for incident in status.alerting() {
            found.push((Series::for_incident(incident.kind, &incident.about), 1.0));
        }
        for finding in &status.findings {
            let labels = [
                ("kind", finding.kind.as_str()),
                ("about", &finding.about),
                ("severity", finding.severity.as_str()),
            ];
            let labels = labels.map(|(name, label)| (name, label.to_owned())).into();
            found.push((
                Series {
                    metric: telemetry::ATTENTION,
                    labels,
                },
                finding.count as f64,
            ));
        }

        let is_first_sample = self.health.is_empty();
        self.health = found;
        self.show_with_health(gauges);

        // The first sample can come before the workers have started. If tracking fails, the next sample tries again.
        if !is_first_sample
            && let Err(error) =
                with_poll_timeout(history::start_tracking(&operator.pool, &status)).await
        {
            let error = without_rows(&error);
            tracing::debug!(step = "incidents", error, "step.failed");
        }
        Ok(())
    }

    /// Returns the oldest open database snapshot if it is older than `SNAPSHOT_WARNING_AGE`. To avoid repeated warnings, returns `None`
    /// if the previous sample found the same session over the limit.
    fn snapshot_to_warn_about(&mut self, oldest: Option<OldestSnapshot>) -> Option<OldestSnapshot> {
        let long = oldest.filter(|oldest| oldest.seconds > SNAPSHOT_WARNING_AGE.as_secs_f64());
        let holder = long.as_ref().map(|oldest| oldest.holder.clone());
        let is_new = holder != self.warned_holder;
        self.warned_holder = holder;
        long.filter(|_| is_new)
    }

    /// Reports the one incident that is known without the database.
    fn show_outage(&mut self) {
        let series = Series::for_incident(IncidentKind::Storage, "database");
        series.set(1.0);
        self.shown.insert(series);
    }

    /// Shows `gauges` beside the last result of the health checks.
    fn show_with_health(&mut self, mut gauges: Vec<(Series, f64)>) {
        self.shows_jobs = gauges
            .iter()
            .any(|(series, _)| series.metric == telemetry::JOBS);

        gauges.extend(self.health.iter().cloned());
        self.show(gauges);
    }

    fn show(&mut self, now: Vec<(Series, f64)>) {
        for (series, value) in &now {
            series.set(*value);
        }
        let named: HashSet<Series> = now.into_iter().map(|(series, _)| series).collect();
        for gone in self.shown.difference(&named) {
            gone.set(0.0);
        }
        self.shown.extend(named);
    }
}

/// The counts that take a scan of the backlog.
#[derive(Debug, Clone)]
struct JobCounts {
    unfinished: Vec<Unfinished>,
    dead: Vec<(String, i64, i64)>,
    lanes: Vec<(String, i64)>,
}

async fn count_jobs(
    conn: &mut PgConnection,
    cache: &mut ScanCache<JobCounts>,
) -> sqlx::Result<JobCounts> {
    let version = scan_cache::queue_version(conn).await?;
    if let Some((mut counts, age)) = cache.get(version) {
        for row in &mut counts.unfinished {
            row.overdue_seconds += age.as_secs_f64();
        }
        return Ok(counts);
    }

    let counts = JobCounts {
        unfinished: traffic::sql::unfinished(conn).await?,
        dead: traffic::sql::dead(conn).await?,
        lanes: lanes::count_by_state(conn).await?,
    };
    cache.store(&counts);
    Ok(counts)
}

async fn read_gauges(
    conn: &mut PgConnection,
    lease: Duration,
    cache: &mut ScanCache<JobCounts>,
) -> sqlx::Result<Vec<(Series, f64)>> {
    let mut found = Vec::new();
    let mut show = |metric, labels: &[(&'static str, &str)], value| {
        let labels = labels
            .iter()
            .map(|(name, label)| (*name, (*label).to_owned()))
            .collect();
        found.push((Series { metric, labels }, value));
    };
    let unserved = unserved::names(conn).await?;
    let mut waiting: BTreeMap<&str, i64> = BTreeMap::new();
    let counts = count_jobs(conn, cache).await?;
    for row in &counts.unfinished {
        if unserved.contains(&row.handler) {
            *waiting.entry(&row.handler).or_default() += row.jobs;
        }
        let handler = ("handler", row.handler.as_str());
        show(
            telemetry::JOBS,
            &[handler, ("state", row.state.as_str())],
            row.jobs as f64,
        );
        if row.state == JobState::Ready {
            show(
                telemetry::OVERDUE_SECONDS,
                &[handler],
                row.overdue_seconds.max(0.0),
            );
        }
    }

    for (handler, jobs) in waiting {
        show(
            telemetry::UNSERVED_JOBS,
            &[("handler", handler)],
            jobs as f64,
        );
    }

    let pauses = pauses::list(conn).await?;
    for &scope in pauses::PauseKind::NAMES {
        let count = pauses
            .iter()
            .filter(|pause| pause.scope.as_str() == scope)
            .count();
        show(telemetry::PAUSED, &[("scope", scope)], count as f64);
    }

    for (handler, jobs, _) in counts.dead {
        show(telemetry::DEAD, &[("handler", &handler)], jobs as f64);
    }
    for (state, count) in counts.lanes {
        show(telemetry::LANES, &[("state", &state)], count as f64);
    }

    for (state, count) in breakers::count_by_state(conn).await? {
        show(telemetry::BREAKERS, &[("state", &state)], count as f64);
    }
    for state in report::read(conn, Which::All).await? {
        let source = [("source", state.source.as_str())];
        show(
            telemetry::REPAIR_COMPLETE,
            &source,
            state
                .complete_up_to
                .map_or(0.0, |time| time.0.timestamp() as f64),
        );
        show(telemetry::REPAIR_RECOVERED, &source, state.recovered as f64);
        show(telemetry::REPAIR_MISSING, &source, state.missing as f64);
        show(telemetry::REPAIR_GAPS, &source, state.gaps.len() as f64);
    }

    show(
        telemetry::WORKERS,
        &[],
        workers::alive(conn, lease).await? as f64,
    );
    Ok(found)
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    #[test]
    fn snapshot_held_for_minutes_causes_one_warning_per_holder() {
        let mut sampler = Sampler::default();
        let mut hears = |seconds, holder: &str| {
            let oldest = OldestSnapshot {
                holder: holder.to_owned(),
                seconds,
            };
            sampler.snapshot_to_warn_about(Some(oldest)).is_some()
        };
        assert!(!hears(299.0, "a report"));
        assert!(hears(301.0, "a report"));
        assert!(!hears(316.0, "a report"));
        assert!(hears(301.0, "a dump"));
        assert!(!hears(3.0, "a gateway"));
        assert!(hears(301.0, "a dump"));
    }

    #[test]
    fn a_gauge_whose_rows_are_gone_falls_to_zero() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let dead = |handler: &str| Series {
            metric: telemetry::DEAD,
            labels: vec![("handler", handler.to_owned())],
        };
        let mut sampler = Sampler::default();
        metrics::with_local_recorder(&recorder, || {
            sampler.show(vec![(dead("billing"), 3.0), (dead("mail"), 1.0)]);
            sampler.show(vec![(dead("mail"), 2.0)]);
        });
        let text = recorder.handle().render();
        assert!(
            text.contains("hookgate_dead{handler=\"billing\"} 0"),
            "{text}"
        );
        assert!(text.contains("hookgate_dead{handler=\"mail\"} 2"), "{text}");
    }
}
