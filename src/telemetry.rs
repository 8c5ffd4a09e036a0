//! Sets up logs and metrics, exports metric names, and sends traces.
//!
//! Label values are configured names or fixed words, never values that a sender chose. A sender could otherwise create
//! any number of time series. The doc comment of a metric ends with its labels. docs/operate/monitoring.md#logs says
//! what a log line may hold, and docs/reference/alerts-metrics.md describes each metric.

pub use hookgate_telemetry::{
    ACK_SECONDS, ARCHIVE_FAILURES, ARCHIVED, ARCHIVED_BYTES, ATTEMPT_LOG_FAILURES, ATTEMPT_SECONDS,
    ATTEMPTS, ATTENTION, BREAKERS, CANCELLED, CLAIM_FAILURES, CONFLICTS, CONNECTIONS_CUT, DEAD,
    DELIVERED_SECONDS, DUPLICATES, FENCED, FILTERED, Format, HANDSHAKES, INTAKE_BUCKET_AWAY,
    INTAKE_BYTES, INTAKE_DELIVERIES, INTAKE_OLDEST_SECONDS, INTAKE_SET_ASIDE, JOBS, KEY_FETCHES,
    LANES, LANES_REPAIRED, OLDEST_SNAPSHOT_SECONDS, ORDER_UNCHECKED, OVERDUE_SECONDS, PAUSED,
    PROXY_REQUESTS, QUARANTINED, RECORD_BATCH_SIZE, RECORD_FAILURES, RECORD_SECONDS,
    RECORDER_QUEUE, REFUSALS, REPAIR_COMPLETE, REPAIR_GAPS, REPAIR_MISSING, REPAIR_RECOVERED,
    REPEATS, REPLAYED, REQUESTS, RESCUED, RESPONSES, SAMPLE_FAILURES, SETTLES_REFUSED,
    STANDSTILL_SECONDS, TelemetryError, UNSERVED_JOBS, WORKERS, describe, init, metrics,
};
