//! Reports requests in metrics and traces.

pub(crate) mod request_metrics;
pub(crate) mod request_spans;
