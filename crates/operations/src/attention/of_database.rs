//! Findings about the database: failures that are certain to come, although webhooks may still flow.

use hookgate_store::database::ownership::missing_privilege;
use hookgate_store::sql::partitions;
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;
use crate::sql::archived;
use crate::sql::failing_steps::{self, ARCHIVE_BUCKET, FailingStep, OF_OTHERS, UNADOPTED};

pub(super) async fn privileges(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |sentence: String| {
        let advice = "Gateways do not start until this is done";
        Finding::new("database.privilege", "database", format!("A privilege is missing: {sentence}"), advice)
    };
    Ok(missing_privilege(conn).await?.into_iter().map(finding).collect())
}

/// Partitions are made three days ahead. If tomorrow's are missing, that has failed for more than a day.
pub(super) async fn partitions(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let today = partitions::now(conn).await?.date_naive();
    let missing = partitions::missing(conn, today, today.succ_opt().unwrap_or(today)).await?;
    let finding = |day| {
        let summary = format!("The partitions for {day} (UTC) are missing, so that day's webhooks can't be stored");
        let advice = "Run `hookgate migrate`, which makes them or says why it can't";
        Finding::new("partitions.missing", "database", summary, advice).detail(json!({ "day": day }))
    };
    Ok(missing.into_iter().take(1).map(finding).collect())
}

pub(super) async fn maintenance(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let finding = |FailingStep { step, error, .. }| {
        let effect = match step.as_str() {
            UNADOPTED => {
                let advice = "Restores and erasures miss such objects until you run `hookgate archive adopt`";
                return Finding::new("archive.unadopted", "archive", error, advice).notice();
            }
            // Two databases may share the archive's prefix.
            OF_OTHERS => {
                let advice = "If that database was lost, run `hookgate archive adopt`: until then, restores and erasures miss its objects";
                return Finding::new("archive.unadopted", "other databases", error, advice).event_if(false).info();
            }
            "partitions" => "New partitions can't be made, and webhooks will be refused when the existing ones run out",
            "days" => "Expired deliveries can't be deleted",
            "indexes" => "Closed days can't be indexed, so searches are slow",
            "sums" => "Past hours can't be summed up, so the overview is slow and may lack later attempts",
            "archive" => "The archive fails",
            ARCHIVE_BUCKET => "The archive's bucket fails, so archiving, restores and erasures may fail too",
            _ => "A maintenance step fails",
        };
        let advice = "Remove the cause. The step is tried again every minute";
        Finding::new("maintenance.failing", &step, format!("{effect} (step `{step}`): {error}"), advice)
    };
    let mut findings: Vec<_> = failing_steps::lasting(conn).await?.into_iter().map(finding).collect();
    for (id, cause) in archived::failing_erasure(conn).await? {
        let summary = format!("Erasure {id} can't finish in the archive: {cause}");
        let advice = "Remove the cause. The erasure then goes on by itself";
        findings.push(Finding::new("maintenance.failing", "erasure", summary, advice));
    }
    Ok(findings)
}
