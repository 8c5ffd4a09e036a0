//! Findings about the database: failures that are certain to come, although webhooks may still flow.

use hookgate_config::findings::kinds;
use hookgate_store::database::ownership::missing_privilege;
use hookgate_store::sql::retention::partitions;
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;
use crate::failing_steps::{self, ARCHIVE_BUCKET, FailingStep, UNADOPTED, UNADOPTED_FOREIGN};
use hookgate_archive::archived;

pub(super) async fn privileges(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |sentence: String| {
        Finding::new(
            &kinds::DATABASE_PRIVILEGE,
            "database",
            format!("A privilege is missing: {sentence}"),
        )
    };
    Ok(missing_privilege(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect())
}

/// Partitions are made three days ahead. If tomorrow's are missing, that has failed for more than a day.
pub(super) async fn partitions(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let today = partitions::now(conn).await?.date_naive();
    let missing = partitions::missing(conn, today, today.succ_opt().unwrap_or(today)).await?;
    let finding = |day| {
        let summary = format!(
            "The partitions for {day} (UTC) are missing, so that day's webhooks can't be stored"
        );
        Finding::new(&kinds::PARTITIONS_MISSING, "database", summary).detail(json!({ "day": day }))
    };
    Ok(missing.into_iter().take(1).map(finding).collect())
}

pub(super) async fn maintenance(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |FailingStep { step, error, .. }| {
        let effect = match step.as_str() {
            UNADOPTED => {
                return Finding::new(&kinds::ARCHIVE_UNADOPTED, "archive", error);
            }
            // Two databases may share the archive's prefix.
            UNADOPTED_FOREIGN => {
                let advice = "If that database was lost, run `hookgate archive adopt`. Until then, restores and erasures miss its objects";
                return Finding::new(&kinds::ARCHIVE_UNADOPTED, "other databases", error)
                    .advice(advice)
                    .info();
            }
            "partitions" => {
                "New partitions can't be created, and webhooks will fail when the existing ones run out"
            }
            "days" => "Expired deliveries can't be deleted",
            "indexes" => "Deliveries can't be indexed, so searches are slow",
            "sums" => {
                "Hourly totals can't be computed, so the overview is slow and may be incomplete"
            }
            "archive" => "Archiving is failing",
            ARCHIVE_BUCKET => {
                "The archive's bucket is unavailable, so archiving, restores and erasures may fail"
            }
            _ => "A maintenance task is failing",
        };
        Finding::new(
            &kinds::MAINTENANCE_FAILING,
            &step,
            format!("{effect} (task `{step}`): {error}"),
        )
    };

    let mut findings: Vec<_> = failing_steps::persistent(conn)
        .await?
        .into_iter()
        .map(finding)
        .collect();
    for (id, cause) in archived::failing_erasure(conn).await? {
        let summary = format!("Erasure {id} can't finish in the archive: {cause}");
        findings.push(Finding::new(
            &kinds::MAINTENANCE_FAILING,
            "erasure",
            summary,
        ));
    }
    Ok(findings)
}
