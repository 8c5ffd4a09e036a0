//! Findings about breaks in the record of events: downtime, and a database that was restored or copied.

use hookgate_config::findings::kinds;
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::sql::config::source_gaps::{self, Gap};
use hookgate_store::sql::search::Stamp;
use hookgate_store::sql::system::database_copy;
use hookgate_store::sql::system::restore_counters::{self, DataLoss};
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;

/// Reports that the database has reverted to an earlier state, for example after a restore from a backup.
///
/// If deliveries are known to be lost, the finding needs attention for an hour. It then becomes informational by
/// itself, because no command could resolve it.
pub(super) async fn went_back(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |DataLoss {
                       at,
                       to,
                       lost_deliveries,
                       is_in_last_hour,
                   }| {
        let time = |time: chrono::DateTime<chrono::Utc>| time.format("%Y-%m-%d %H:%M:%S UTC");
        let state = to.map_or("from before the gateway's start".to_owned(), |to| {
            format!("of about {}", time(to))
        });
        let lacks = if lost_deliveries { "lacks" } else { "may lack" };
        let summary = format!(
            "At {} the database went back to a state {state}, so it {lacks} deliveries that were acknowledged after that",
            time(at)
        );
        let detail = json!({ "noticed_at": Stamp(at), "state_of": to.map(Stamp), "lost_deliveries": lost_deliveries });
        let finding = Finding::new(&kinds::DATABASE_WENT_BACK, "database", summary).detail(detail);
        if lost_deliveries && is_in_last_hour {
            finding
        } else {
            finding.info()
        }
    };
    Ok(restore_counters::recent_data_loss(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

/// Reports that the database runs no jobs, because it may be a copy.
pub(super) async fn copy(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let copy = database_copy::find(conn).await?;
    let finding = copy.map(|copy| Finding::new(&kinds::DATABASE_COPY, "database", copy.summary()));
    Ok(Vec::from_iter(finding))
}

/// A copy does not reconcile, so its reconciliation is not overdue.
pub(super) fn remove_overdue_repair_of_copy(found: &mut Vec<Finding>) {
    if found.iter().any(|it| it.is(&kinds::DATABASE_COPY)) {
        found.retain(|it| !it.is(&kinds::REPAIR_OVERDUE));
    }
}

/// Reports the periods in which no gateway accepted a source's webhooks. A source has one finding for its short gaps and
/// one for the others. `since` and `until` span all of a finding's gaps.
pub(super) async fn gaps(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |gaps: &[Gap]| {
        let (first, last) = (gaps.first()?, gaps.last()?);
        let (kind, effect) = match last.is_short {
            true => (&kinds::SOURCE_SHORT_GAP, "may not retry them"),
            false => (&kinds::SOURCE_GAP, "may not retry for that long"),
        };
        let [from, to] = [last.since, last.until].map(|at| at.0.format("%Y-%m-%d %H:%M:%S"));
        let mut summary = format!(
            "No gateway accepted webhooks for source {} from {from} to {to} UTC, and its provider {effect}",
            last.source
        );
        if gaps.len() > 1 {
            let since = first.since.0.format("%Y-%m-%d %H:%M:%S");
            summary += &format!(". There were {} such gaps since {since} UTC", gaps.len());
        }

        let finding = Finding::new(kind, &last.source, summary)
            .count(gaps.len() as i64)
            .detail(json!({ "since": first.since, "until": last.until }));
        Some(finding.recent_if(last.is_recent))
    };
    let gaps = source_gaps::all(conn).await?;
    Ok(gaps
        .chunk_by(|a, b| a.source == b.source && a.is_short == b.is_short)
        .filter_map(finding)
        .collect())
}

/// Corrects the advice about waiting requests if the intake log belongs to another database. They won't be recorded
/// even if this database is healthy.
pub(super) fn adjust_intake_advice(found: &mut [Finding]) {
    if found
        .iter()
        .any(|finding| finding.kind == "store.foreign" && finding.about.starts_with("intake."))
    {
        for finding in found
            .iter_mut()
            .filter(|finding| finding.kind == "intake.waiting")
        {
            finding.advice = "They are waiting for the database that the log belongs to".to_owned();
        }
    }
}

/// Reports the stores, such as an intake log, that this gateway does not read because they belong to another database.
pub(super) fn foreign_stores(receiving: &Receiving) -> Vec<Finding> {
    let findings = receiving.stores.foreign().map(|(store, sentence)| {
        let summary = format!(
            "This gateway does not read from `{}`, because {sentence}",
            store.option
        );
        Finding::new(&kinds::STORE_FOREIGN, store.option, summary)
    });
    findings.collect()
}
