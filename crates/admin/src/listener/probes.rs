//! Answers `/healthz` and `/readyz` on ports that strangers reach. The answers give no reasons, and any number of
//! requests cause at most one check of the database in a second.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::State;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use hookgate_base::locked;
use hookgate_health::readiness::Vitals;
use http::{StatusCode, header};
use serde_json::json;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::status::health;

/// How long a check's result is reused. A check takes no longer, so two never run at once.
const RESULT_TTL: Duration = hookgate_health::readiness::TIME_LIMIT;
/// How long a gateway that can buffer waits for a check. A silent database takes the check's whole time limit, and by
/// then a probe with Kubernetes' default timeout has failed.
const MAX_WAIT_WHILE_BUFFERING: Duration = Duration::from_millis(250);

/// When a check began, and whether it found the process ready.
type CheckResult = (Instant, Shared<BoxFuture<'static, bool>>);

struct Probes {
    vitals: Vitals,
    stopping: CancellationToken,
    latest: Mutex<Option<CheckResult>>,
}

/// The two routes. They also answer HEAD. Once `stopping` is cancelled, the process is not ready.
pub fn router(vitals: Vitals, stopping: CancellationToken) -> Router {
    Router::new()
        .route("/healthz", get(alive))
        .route("/readyz", get(ready))
        .with_state(Arc::new(Probes {
            vitals,
            stopping,
            latest: Mutex::default(),
        }))
}

async fn alive() -> impl IntoResponse {
    ([(header::CACHE_CONTROL, "no-store")], health::alive().await)
}

async fn ready(State(probes): State<Arc<Probes>>) -> impl IntoResponse {
    let ready = !probes.stopping.is_cancelled() && probes.is_ready().await;
    let status = if ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (
        status,
        [(header::CACHE_CONTROL, "no-store")],
        Json(json!({ "ready": ready })),
    )
}

impl Probes {
    async fn is_ready(&self) -> bool {
        let (began, verdict) = self.verdict();
        if self.vitals.can_buffer() {
            timeout_at(began + MAX_WAIT_WHILE_BUFFERING, verdict)
                .await
                .unwrap_or(true)
        } else {
            verdict.await
        }
    }

    fn verdict(&self) -> CheckResult {
        let mut latest = locked(&self.latest);
        let before = match latest.take() {
            Some(fresh) if fresh.0.elapsed() < RESULT_TTL => return latest.insert(fresh).clone(),
            stale => stale.map(|(_, verdict)| verdict),
        };
        // In a task of its own, the check is not cancelled when the client that caused it hangs up.
        let check =
            tokio::spawn(check(self.vitals.clone(), before)).map(|ready| ready.unwrap_or(false));
        latest
            .insert((Instant::now(), check.boxed().shared()))
            .clone()
    }
}

/// Checks the process. The log gets the reasons that the answer leaves out, each time the result changes.
async fn check(vitals: Vitals, before: Option<Shared<BoxFuture<'static, bool>>>) -> bool {
    let found = vitals.readiness().await;
    let was_ready = before.and_then(FutureExt::now_or_never).unwrap_or(true);
    match (was_ready, found.ready) {
        (true, false) => tracing::warn!(
            why = found.failures(),
            "readiness.lost: /readyz answers 503"
        ),
        (false, true) => tracing::info!("readiness.regained"),
        _ => {}
    }
    found.ready
}
