//! Serves the health probes (`/healthz`, `/readyz`) and `/metrics` on the operator listener.

use std::sync::Arc;

use axum::Extension;
use axum::response::{IntoResponse, Response};
use hookgate_api::openapi::{DescribeResponse, Description};
use hookgate_api::{Json, Operator, OperatorState};
use hookgate_base::Startup;
use hookgate_health::readiness::{Readiness, Vitals};
use http::{StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Alive {
    /// Always `ok`.
    status: &'static str,
}

pub(crate) async fn alive() -> Json<Alive> {
    Json(Alive { status: "ok" })
}

/// The metrics in Prometheus text format.
#[derive(Debug)]
pub(crate) struct Metrics(String);

pub(crate) async fn metrics(operator: OperatorState) -> Metrics {
    operator.metrics.run_upkeep();
    Metrics(operator.metrics.render())
}

impl IntoResponse for Metrics {
    fn into_response(self) -> Response {
        (
            [(
                header::CONTENT_TYPE,
                "text/plain; version=0.0.4; charset=utf-8",
            )],
            self.0,
        )
            .into_response()
    }
}

impl DescribeResponse for Metrics {
    fn describe(route: &mut Description<'_>) {
        route.add_response(
            StatusCode::OK,
            "Prometheus text",
            Some(("text/plain", json!({"type": "string"}))),
        );
    }
}

/// Collects what the readiness checks need.
pub(crate) fn vitals(operator: &Operator) -> Vitals {
    Vitals {
        pool: operator.pool.clone(),
        recording: Arc::clone(&operator.recording),
        intake: operator.intake.clone(),
        receiving: operator.receiving.clone(),
        worker_lease: operator.expects_worker.then_some(operator.lease),
        startup: Startup::default(),
    }
}

pub(crate) async fn ready(
    operator: OperatorState,
    startup: Option<Extension<Startup>>,
) -> ReadinessResponse {
    let startup = startup
        .map(|Extension(startup)| startup)
        .unwrap_or_default();
    let vitals = Vitals {
        startup,
        ..vitals(&operator)
    };
    ReadinessResponse(vitals.readiness().await)
}

/// The response of `/readyz`: 200 if the process is ready, and 503 otherwise.
pub(crate) struct ReadinessResponse(Readiness);

impl IntoResponse for ReadinessResponse {
    fn into_response(self) -> Response {
        let status = if self.0.ready {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        (status, Json(self.0)).into_response()
    }
}

impl DescribeResponse for ReadinessResponse {
    fn describe(route: &mut Description<'_>) {
        route.add_json_response::<Readiness>(StatusCode::OK);
        route.add_json_response::<Readiness>(StatusCode::SERVICE_UNAVAILABLE);
    }
}
