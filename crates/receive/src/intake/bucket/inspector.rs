//! Lists the bucket log periodically, for the admin API and the metrics. This needs neither the database nor the
//! role `ingest`, so every process does it.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_base::intervals::scaled;
use hookgate_base::sealing::DataKeys;
use hookgate_net::bucket::Bucket;
use hookgate_telemetry as telemetry;
use metrics::gauge;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::name::{ASIDE, Name, WAITING, within};
use super::set_aside::SetAside;
use super::store::{Fault, Store};
use crate::intake::Occupancy;
use crate::sources::Sources;

/// The time between two surveys that nobody has asked for.
const POLL_INTERVAL: Duration = Duration::from_secs(15);
/// How long an operator's request waits for a new survey before it makes do with the last one.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// A process's view of the bucket log from outside.
#[derive(Debug)]
pub struct Inspector {
    pub(super) store: Store,
    /// Used to look up each source's provider.
    pub(super) sources: Arc<Sources>,
    /// `intake.size`.
    pub limit: u64,
    latest: watch::Sender<SurveyResult>,
    wanted: Notify,
}

/// What one look at the whole log found.
#[derive(Debug, Default)]
pub struct Survey {
    pub objects: u64,
    pub deliveries: u64,
    pub bytes: u64,
    /// When the oldest waiting object was written.
    pub oldest: Option<DateTime<Utc>>,
    /// In the order of their names.
    pub aside: Vec<SetAside>,
    pub at: Option<DateTime<Utc>>,
}

/// The last survey that succeeded, and why a later one failed.
#[derive(Debug, Clone, Default)]
pub struct SurveyResult {
    pub survey: Arc<Survey>,
    pub fault: Option<String>,
    began: Option<Instant>,
}

impl Survey {
    /// The number of requests that are set aside. An object whose name does not tell counts as one.
    pub fn set_aside(&self) -> u64 {
        self.aside
            .iter()
            .map(|object| object.name.map_or(1, |name| name.entries.into()))
            .sum()
    }
}

impl Inspector {
    pub fn new(bucket: Bucket, keys: Arc<DataKeys>, sources: Arc<Sources>, limit: u64) -> Self {
        Self {
            store: Store { bucket, keys },
            sources,
            limit,
            latest: watch::Sender::default(),
            wanted: Notify::new(),
        }
    }

    pub fn url(&self) -> String {
        self.store.bucket.url().to_string()
    }

    /// Lists the log. An object moves only from waiting to aside, so none is missed on its way.
    pub async fn survey(&self) -> Result<Survey, Fault> {
        let mut found = Survey {
            at: Some(Utc::now()),
            ..Survey::default()
        };

        let waiting = self.store.list(WAITING, |listed| {
            match within(WAITING, &listed.name).and_then(Name::parse) {
                Some(name) => {
                    found.objects += 1;
                    found.deliveries += u64::from(name.entries);
                    found.bytes += listed.size;
                    found.oldest = Some(
                        found
                            .oldest
                            .map_or(name.time, |oldest| oldest.min(name.time)),
                    );
                }
                None => found.aside.push(SetAside::from_listing(listed)),
            }
        });
        waiting.await?;
        self.store
            .list(ASIDE, |listed| {
                found.aside.push(SetAside::from_listing(listed))
            })
            .await?;
        found
            .aside
            .sort_by(|one, other| one.place.cmp(&other.place));
        Ok(found)
    }

    pub fn latest(&self) -> SurveyResult {
        self.latest.borrow().clone()
    }

    /// Asks for a new survey, without waiting for it.
    pub fn look_again(&self) {
        self.wanted.notify_one();
    }

    /// Brings [`Self::latest`] up to date, unless the bucket is slow. Many callers share one survey.
    pub async fn refresh(&self) {
        let asked = Some(Instant::now());
        self.look_again();
        let _ = timeout(
            REFRESH_TIMEOUT,
            self.latest
                .subscribe()
                .wait_for(|latest| latest.began >= asked),
        )
        .await;
    }

    /// Keeps [`Self::latest`] and the gauges current, until the future is dropped. `own` is the log as this process
    /// appends to it.
    pub async fn watch(self: Arc<Self>, own: Option<Arc<Occupancy>>) {
        loop {
            let began = Some(Instant::now());
            let result = match self.survey().await {
                Ok(survey) => SurveyResult {
                    survey: Arc::new(survey),
                    fault: None,
                    began,
                },
                Err(fault) => SurveyResult {
                    survey: self.latest().survey,
                    fault: Some(fault.to_string()),
                    began,
                },
            };
            update_gauges(
                &result,
                own.as_ref().is_some_and(|own| own.fault().is_some()),
            );
            self.latest.send_replace(result);
            let _ = timeout(scaled(POLL_INTERVAL), self.wanted.notified()).await;
        }
    }
}

fn update_gauges(SurveyResult { survey, fault, .. }: &SurveyResult, is_unfit: bool) {
    let age = survey
        .oldest
        .and_then(|oldest| (Utc::now() - oldest).to_std().ok())
        .unwrap_or_default();
    // A listing does not tell sources.
    gauge!(telemetry::INTAKE_DELIVERIES, "source" => "").set(survey.deliveries as f64);
    gauge!(telemetry::INTAKE_BYTES).set(survey.bytes as f64);
    gauge!(telemetry::INTAKE_OLDEST_SECONDS).set(age.as_secs_f64());
    gauge!(telemetry::INTAKE_SET_ASIDE).set(survey.set_aside() as f64);
    gauge!(telemetry::INTAKE_BUCKET_AWAY).set(u8::from(fault.is_some() || is_unfit));
}
