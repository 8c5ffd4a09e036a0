//! Defines the built-in source `hookgate`, whose events the gateway emits itself.

/// The built-in source's name. A handler must name it exactly to get its events: patterns such as `*` do not match it.
pub const SOURCE: &str = "hookgate";

/// The provider whose request format hookgate uses for the events that it emits itself.
pub const PROVIDER: &str = "standard-webhooks";

/// The event for each job or proxied request that begins to wait for a person.
pub const APPROVAL_NEEDED: &str = "approval.needed";

/// The built-in source's event types, each with its PagerDuty severity.
pub(crate) const EVENTS: &[(&str, &str)] = &[
    ("job.dead", "error"),
    ("job.held", "warning"),
    (APPROVAL_NEEDED, "warning"),
    ("approval.unused", "warning"),
    ("answer.doubted", "warning"),
    ("proxy.unreachable", "error"),
    ("proxy.rekeyed", "warning"),
    ("proxy.restored", "warning"),
    ("proxy.unsettled", "warning"),
    ("proxy.upgraded", "warning"),
    ("proxy.other_caller", "warning"),
    ("proxy.other_headers", "warning"),
    ("proxy.late_answer", "error"),
    ("lookup.resent", "warning"),
    ("compensation.dead", "critical"),
    ("step.unsettled", "critical"),
    ("queue.old", "warning"),
    ("outbox.old", "error"),
    ("refusals.burst", "error"),
    ("delivery.conflict", "warning"),
    ("destination.open", "warning"),
    ("source.untyped", "error"),
    ("source.silent", "warning"),
    ("condition.unmatched", "warning"),
    ("secret.unused", "info"),
    ("engine.standing", "critical"),
    ("handler.unserved", "error"),
    ("handler.missed", "error"),
    ("handler.failing", "error"),
    ("retention.shortened", "warning"),
    ("legal_hold.left_behind", "warning"),
    ("source.missing", "error"),
    ("source.misdirected", "error"),
    ("lane.halted", "error"),
    ("intake.set_aside", "error"),
    ("intake.bucket_away", "error"),
    ("intake.disk_failing", "error"),
    ("intake.not_emptied", "warning"),
    ("intake.stranded", "error"),
    ("check.failing", "error"),
    ("database.privilege", "critical"),
    ("database.went_back", "critical"),
    ("store.foreign", "error"),
    ("partitions.missing", "critical"),
    ("maintenance.failing", "error"),
    ("repair.missing", "error"),
    ("repair.gap", "error"),
    ("repair.failing", "error"),
    ("repair.overdue", "warning"),
    ("repair.recovered", "warning"),
    ("endpoint.gone", "error"),
    ("endpoint.disabled", "error"),
    ("endpoint.elsewhere", "error"),
    ("endpoint.lacks_events", "warning"),
];

/// The severity of an event type. A type that [`EVENTS`] lacks is an `error`.
pub fn severity(kind: &str) -> &'static str {
    EVENTS.iter().find(|(known, _)| *known == kind).map_or("error", |(_, severity)| severity)
}
