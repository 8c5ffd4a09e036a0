//! Logs a request that names an agent's task, for `hookgate runs`. A tool logs its calls itself.

use axum::extract::Request;
use hookgate_receive::command::ProxiedCall;
use hookgate_store::sql::storable;
use http::StatusCode;
use sha2::{Digest, Sha256};

use crate::{DerivedKey, Proxy, RequestOutcome, Shared};

/// The headers in which an agent's program names its task and step.
pub(crate) const TASK: &str = "hookgate-task";
pub(crate) const STEP: &str = "hookgate-step";

pub(crate) struct Task {
    name: String,
    step: Option<String>,
    /// A hash of it.
    key: Option<String>,
    /// The route's name, or else the method. A path may hold personal data, and this log is not erased.
    operation: String,
}

impl Task {
    pub(crate) fn from_request(proxy: &Proxy, request: &Request) -> Option<Self> {
        let text = |name: &str| {
            let value = request
                .headers()
                .get(name)
                .filter(|value| !value.is_empty())?;
            Some(storable(&String::from_utf8_lossy(value.as_bytes()), 255))
        };
        let name = text(TASK).filter(|_| request.extensions().get::<DerivedKey>().is_none())?;
        let route = proxy.route(
            proxy
                .matching(request.method(), request.uri().path())
                .as_ref(),
        );
        let operation = route.map_or_else(
            || request.method().to_string(),
            |route| route.name.to_string(),
        );
        let key = text(proxy.settings.key_header.0.as_str())
            .map(|key| hex::encode(&Sha256::digest(key)[..16]));
        Some(Self {
            name,
            step: text(STEP),
            key,
            operation,
        })
    }

    pub(crate) async fn keep(
        self,
        proxy: &Proxy,
        shared: &Shared,
        outcome: RequestOutcome,
        status: StatusCode,
    ) {
        let Some(ingest) = shared.ingest.upgrade() else {
            return;
        };
        let call = ProxiedCall {
            proxy: proxy.name.as_str(),
            route: &self.operation,
            tool: None,
            task: Some(&self.name),
            step: self.step.as_deref(),
            key: self.key,
            outcome: outcome.as_str(),
            status: outcome.is_from_api().then_some(status),
            hold: outcome.hold(),
        };
        call.keep(&ingest).await;
    }
}
