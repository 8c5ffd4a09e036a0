//! Findings about intake logs: waiting requests, requests that can't be recorded, and a failing disk or bucket. They
//! use the last listing of the bucket, and never wait for it.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{TimeDelta, Utc};
use hookgate_base::counted;
use hookgate_config::findings::kinds;
use hookgate_config::show_duration;
use hookgate_receive::intake::bucket::Inspector;
use hookgate_receive::intake::{BucketReport, Leftover, LogStatus};
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::sql::config::processes;
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;
use hookgate_config_history::report;

/// How long it is shown that the order of a request was not checked.
const RECENT: TimeDelta = TimeDelta::minutes(10);
/// How long the bucket log may take to run empty once the database is there.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(60);

pub(super) fn logs(receiving: &Receiving) -> Vec<Finding> {
    let logs = &receiving.logs;
    let mut found = logs.leftover.as_deref().map(leftover).unwrap_or_default();
    found.extend(
        logs.own
            .as_ref()
            .and_then(|own| own.behind_for())
            .filter(|time| *time > MAX_DRAIN_TIME)
            .map(not_emptied),
    );
    let Some(report) = logs.report() else {
        return found;
    };
    found.extend(waiting("intake", "the intake log", &report.status));
    match logs.bucket.as_deref().zip(report.bucket) {
        Some((inspector, bucket)) => found.extend(
            set_aside(inspector)
                .into_iter()
                .chain(bucket_findings(&bucket)),
        ),
        None => found.extend(refused("intake", "the intake log", &report.status)),
    }
    found
}

/// Finds the logs that fail, of any process. What this one knows of the bucket is in [`logs`].
pub(super) async fn faults(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<Finding>> {
    let own = receiving.logs.report().and_then(|report| report.bucket);
    let mut is_bucket_named = own.as_ref().is_some_and(|bucket| bucket.fault.is_some());
    let mut found = Vec::new();
    for (host, is_bucket, fault) in processes::intake_faults(conn).await? {
        if !is_bucket {
            let summary = format!("The intake log on {host} can't be written: {fault}");
            found.push(Finding::new(&kinds::INTAKE_DISK_FAILING, &host, summary));
        } else if !std::mem::replace(&mut is_bucket_named, true) {
            let url = own.as_ref().map(|bucket| bucket.url.as_str());
            found.push(bucket_unavailable(
                &format!("The intake log on {host}"),
                &fault,
                url,
            ));
        }
    }
    Ok(found)
}

fn bucket_unavailable(log: &str, fault: &str, url: Option<&str>) -> Finding {
    let summary = format!("{log} can't use its bucket: {fault}");
    Finding::new(&kinds::INTAKE_BUCKET_AWAY, "intake", summary).detail(json!({ "url": url }))
}

fn not_emptied(time: Duration) -> Finding {
    let time = show_duration(Duration::from_secs(time.as_secs()));
    let summary = format!(
        "The intake log has not drained for {time} although the database is up, so events are delayed"
    );
    Finding::new(&kinds::INTAKE_NOT_EMPTIED, "intake", summary)
}

/// Says how many deliveries wait in `log`, and for how long.
pub fn backlog(log: &str, status: &LogStatus) -> String {
    let age = status
        .oldest
        .map(|oldest| (Utc::now() - oldest.0).num_seconds())
        .filter(|seconds| *seconds > 0);
    let age = age.map(|seconds| {
        format!(
            ", the oldest for {}",
            show_duration(Duration::from_secs(seconds as u64))
        )
    });
    format!(
        "{} in {log}{}",
        counted(
            status.deliveries,
            "delivery is waiting",
            "deliveries are waiting"
        ),
        age.unwrap_or_default()
    )
}

fn waiting(about: &str, log: &str, status: &LogStatus) -> Option<Finding> {
    let finding = Finding::new(&kinds::INTAKE_WAITING, about, backlog(log, status))
        .count(status.deliveries as i64);
    (status.deliveries > 0).then(|| finding.detail(json!({ "oldest": status.oldest })))
}

fn refused(about: &str, log: &str, status: &LogStatus) -> Option<Finding> {
    let summary = format!(
        "The database rejects {} of {log}",
        counted(status.set_aside, "delivery", "deliveries")
    );
    let advice = "The gateway's log says why. Fix the cause, and restart the gateway";
    (status.set_aside > 0).then(|| {
        Finding::new(&kinds::INTAKE_SET_ASIDE, about, summary)
            .advice(advice)
            .count(status.set_aside as i64)
    })
}

fn leftover(leftover: &Leftover) -> Vec<Finding> {
    let log = format!("the earlier intake log in {}", leftover.folder.display());
    match leftover.status() {
        None => Vec::new(),
        Some(Ok(status)) => waiting("folder", &log, &status)
            .into_iter()
            .chain(refused("folder", &log, &status))
            .collect(),
        Some(Err(why)) => {
            let summary =
                format!("Acknowledged requests may be left in {log}, which can't be read: {why}");
            vec![Finding::new(&kinds::INTAKE_STRANDED, "folder", summary)]
        }
    }
}

fn set_aside(inspector: &Inspector) -> Option<Finding> {
    let survey = inspector.latest().survey;
    let mut reasons: BTreeMap<&str, u64> = BTreeMap::new();
    for object in &survey.aside {
        *reasons.entry(object.reason.as_str()).or_default() += 1;
    }
    let each: Vec<String> = reasons
        .iter()
        .map(|(reason, objects)| format!("{objects} {reason}"))
        .collect();
    let objects = counted(survey.aside.len(), "object", "objects");
    let summary = format!(
        "The intake log has set aside {objects} ({})",
        each.join(", ")
    );
    let finding =
        Finding::new(&kinds::INTAKE_SET_ASIDE, "intake", summary).count(survey.set_aside() as i64);
    (!reasons.is_empty()).then(|| finding.detail(json!({ "reasons": reasons })))
}

fn bucket_findings(bucket: &BucketReport) -> Vec<Finding> {
    let mut found = Vec::new();
    if let Some(fault) = &bucket.fault {
        found.push(bucket_unavailable(
            "The intake log",
            fault,
            Some(&bucket.url),
        ));
    }

    if bucket
        .last_unchecked_at
        .is_some_and(|last| Utc::now() - last.0 < RECENT)
    {
        let requests = counted(bucket.order_unchecked, "request", "requests");
        let summary = format!(
            "This process stored {requests} without checking their order, because the bucket timed out"
        );
        let finding = Finding::new(&kinds::INTAKE_ORDER_UNCHECKED, "intake", summary);
        found.push(finding.count(bucket.order_unchecked as i64));
    }
    found
}

/// Finds gateways whose intake logs can't keep order between them. That may be a choice, so it needs no attention.
pub(super) async fn unshared_logs(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |gateways| {
        let (summary, _) = report::unshared_logs(gateways);
        Finding::new(&kinds::INTAKE_NOT_SHARED, "intake", summary).count(gateways)
    };
    Ok(processes::without_common_order(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}
