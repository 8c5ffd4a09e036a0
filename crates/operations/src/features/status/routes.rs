//! `/attention`: lists what needs an operator.

use super::api::Attention;
use super::health;
use crate::api::reading::Reading;
use crate::api::{Json, JsonResult, Operator, OperatorState, Routes};
use crate::attention::{self, Finding};

/// The findings that rest on heartbeats. While the database takes no writes, a running process can send none.
const OF_HEARTBEATS: [&str; 4] = ["workers.none", "ingest.none", "handler.unserved", "source.missing"];

pub(super) fn table(routes: Routes) -> Routes {
    routes.get("/attention", "Lists what needs an operator, the most severe first", &[], show)
}

pub(crate) async fn show(operator: OperatorState) -> JsonResult<Attention> {
    operator.receiving.logs.refresh().await;
    let findings = findings(&operator).await?;
    let problems = attention::problems(&findings);
    Ok(Json(Attention { ok: !findings.iter().any(Finding::needs_attention), findings, problems }))
}

/// Returns all findings, and adds those that only the operator listener looks for. They are no alert events: a process
/// that can't record requests could not record an event either.
pub(crate) async fn findings(operator: &Operator) -> sqlx::Result<Vec<Finding>> {
    findings_after(operator, operator.read()).await
}

/// Like [`findings`], but goes on in the snapshot that `reading` returns.
pub(crate) async fn findings_after<'o>(
    operator: &'o Operator,
    reading: impl Future<Output = sqlx::Result<Reading<'o>>>,
) -> sqlx::Result<Vec<Finding>> {
    let obstacles = health::obstacles_to_recording(operator).await?;
    let mut found: Vec<Finding> = obstacles.iter().map(|(name, why)| Finding::of_check(name, why)).collect();
    let stored = async {
        let mut reading = reading.await?;
        found.extend(attention::no_worker(&mut reading, operator.lease).await?);
        attention::find(&mut reading, &operator.receiving).await
    };
    match stored.await {
        Ok(stored) => found.extend(stored),
        // Commits that wait for a standby may hold all connections. That cause is among the obstacles.
        Err(_) if operator.recording.replication.is_failing() && !obstacles.is_empty() => {}
        Err(error) => return Err(error),
    }
    if obstacles.iter().any(|(name, _)| *name == "database") {
        found.retain(|finding| !OF_HEARTBEATS.contains(&finding.kind.as_str()));
    }
    found.sort_by_key(Finding::rank);
    Ok(found)
}
