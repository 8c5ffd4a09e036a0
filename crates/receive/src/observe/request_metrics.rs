//! Counts and times the requests to a source.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use hookgate_telemetry as telemetry;
use metrics::{Key, Label, Level, Metadata};

use crate::response::Status;

static METADATA: Metadata<'static> =
    Metadata::new(module_path!(), Level::INFO, Some(module_path!()));

/// For requests that name no configured source. Only configured names are labels, so that senders can't create
/// unlimited label values.
pub(crate) static UNKNOWN: LazyLock<RequestMetrics> =
    LazyLock::new(|| RequestMetrics::new("unknown"));

/// The keys of a source's metrics, built and hashed once. Handles are not kept, because a program may install its
/// recorder after the first request.
#[derive(Debug)]
pub(crate) struct RequestMetrics {
    source: Label,
    accepted: Key,
    ack_seconds: Key,
}

impl RequestMetrics {
    pub(crate) fn new(source: &str) -> Self {
        let source = Label::new("source", Arc::<str>::from(source));
        Self {
            accepted: requests(&source, Status::Accepted.as_str()),
            ack_seconds: Key::from_parts(telemetry::ACK_SECONDS, vec![source.clone()]),
            source,
        }
    }

    pub(crate) fn record(&self, outcome: &'static str, took: Duration) {
        let other = (outcome != Status::Accepted.as_str()).then(|| requests(&self.source, outcome));
        metrics::with_recorder(|recorder| {
            recorder
                .register_counter(other.as_ref().unwrap_or(&self.accepted), &METADATA)
                .increment(1);
            recorder
                .register_histogram(&self.ack_seconds, &METADATA)
                .record(took);
        });
    }
}

fn requests(source: &Label, outcome: &'static str) -> Key {
    Key::from_parts(
        telemetry::REQUESTS,
        vec![source.clone(), Label::from_static_parts("outcome", outcome)],
    )
}
