//! `/attention`: lists what needs an operator.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Serialize;

use super::health;
use crate::api::Operator;
use crate::api::error::ApiError;
use crate::api::routes::Routes;
use crate::attention::{self, Finding, Process};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/intake", "Shows the backlog in this process's intake log", &[], super::intake::show)
        .get("/attention", "Lists what needs an operator, the most severe first", &[], show)
}

/// What needs an operator.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Attention {
    /// Whether nothing needs attention. Findings with the severity `info` do not count.
    ok: bool,
    /// The findings, the most severe first.
    findings: Vec<Finding>,
}

pub(crate) async fn show(State(operator): State<Arc<Operator>>) -> Result<Json<Attention>, ApiError> {
    let findings = findings(&operator).await?;
    Ok(Json(Attention { ok: !findings.iter().any(Finding::needs_attention), findings }))
}

/// Returns all findings, and adds those that only the operator listener looks for. They are no alert events: a process
/// that can't record requests could not record an event either.
pub(crate) async fn findings(operator: &Operator) -> sqlx::Result<Vec<Finding>> {
    let obstacles = health::obstacles_to_recording(operator).await?;
    let mut found: Vec<Finding> = obstacles.iter().map(|(name, why)| Finding::of_check(name, why)).collect();
    let mut reading = operator.read().await?;
    found.extend(attention::no_worker(&mut reading, operator.lease).await?);
    found.extend(attention::find(&mut reading, &Process { receiving: operator.receiving.clone() }).await?);
    found.sort_by_key(Finding::rank);
    Ok(found)
}
