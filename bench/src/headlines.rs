//! Defines the headline benchmarks: where to find each result in the JSON report of `compare`, and the threshold that
//! it should meet. Also formats them as a Markdown table.

use serde_json::Value;

/// One figure. `place` is a JSON pointer into the outcome of `scenario`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Headline {
    pub(crate) work: &'static str,
    /// What the figure is a multiple of, or its unit.
    pub(crate) beside: &'static str,
    pub(crate) scenario: &'static str,
    place: &'static str,
    mark: Threshold,
}

/// The worst figure that is good enough.
#[derive(Debug, Clone, Copy)]
enum Threshold {
    AtLeast(f64),
    AtMost(f64),
    /// More is better, and any figure will do.
    Open,
    /// Less is better, and any figure will do.
    OpenCost,
}

const fn row(
    work: &'static str,
    beside: &'static str,
    scenario: &'static str,
    place: &'static str,
    mark: Threshold,
) -> Headline {
    Headline {
        work,
        beside,
        scenario,
        place,
        mark,
    }
}

#[rustfmt::skip]
pub(crate) const HEADLINES: [Headline; 27] = [
    row("End to end, default settings", "× Go with group commit and River", "end-to-end", "/quotients/default_to_river", Threshold::Open),
    row("End to end, order = \"none\"", "× Go with group commit and River", "end-to-end", "/ratios/river", Threshold::AtLeast(1.5)),
    row("End to end, order = \"none\"", "× Express with graphile-worker", "end-to-end", "/ratios/express", Threshold::AtLeast(3.0)),
    row("End to end, order = \"none\"", "× Express with its own group commit", "end-to-end", "/ratios/grouped", Threshold::AtLeast(2.2)),
    row("End to end, order = \"none\"", "× qhook", "end-to-end", "/ratios/qhook", Threshold::Open),
    row("End to end, order = \"none\"", "× a minimal Rust receiver", "end-to-end", "/ratios/floor", Threshold::Open),
    row("Default settings, 20,000 objects", "× unordered", "end-to-end", "/quotients/objects-20k", Threshold::AtLeast(0.95)),
    row("Default settings, 200 objects", "× unordered", "end-to-end", "/quotients/objects-200", Threshold::AtLeast(0.85)),
    row("200 tenants", "× unordered", "end-to-end", "/quotients/tenants", Threshold::AtLeast(0.85)),
    row("200 endpoints", "× unordered", "end-to-end", "/quotients/endpoints", Threshold::AtLeast(0.85)),
    row("order = \"latest\"", "× unordered", "end-to-end", "/quotients/latest", Threshold::AtLeast(0.85)),
    row("Gateway CPU per event, default settings", "× a minimal Rust receiver", "end-to-end", "/quotients/default_to_floor_own_cpu", Threshold::OpenCost),
    row("Postgres CPU per event, default settings", "× a minimal Rust receiver", "end-to-end", "/quotients/default_to_floor_postgres_cpu", Threshold::OpenCost),
    row("Gateway CPU per event, order = \"none\"", "× a minimal Rust receiver", "end-to-end", "/quotients/unordered_to_floor_own_cpu", Threshold::OpenCost),
    row("Postgres CPU per event, order = \"none\"", "× a minimal Rust receiver", "end-to-end", "/quotients/unordered_to_floor_postgres_cpu", Threshold::OpenCost),
    row("Receive 2 kB", "× pgbench", "ingest", "/ratios/pgbench", Threshold::AtLeast(2.0)),
    row("Receive real payloads", "× pgbench", "ingest-real", "/ratios/pgbench", Threshold::Open),
    row("Processor time a delivery", "× Postgres'", "ingest", "/quotients/gateway_to_postgres_cpu", Threshold::AtMost(0.6)),
    row("A handler that does nothing", "× graphile-worker", "drain", "/ratios/graphile", Threshold::AtLeast(1.3)),
    row("A handler that does nothing", "× River", "drain", "/ratios/river", Threshold::AtLeast(1.0)),
    row("200 lanes", "× unordered", "drain-lanes-200", "/ratios/unordered", Threshold::AtLeast(0.75)),
    row("One insert a transaction", "× pgbench, four statements", "drain-tx", "/ratios/pgbench-4", Threshold::AtLeast(0.6)),
    row("Many inserts a transaction", "× pgbench, one statement", "drain-batch", "/ratios/pgbench", Threshold::AtLeast(2.0)),
    row("p50 to the handler at 5 a second", "ms after the acknowledgement", "latency", "/ours/figures/idle_after_ack_p50_ms", Threshold::AtMost(0.5)),
    row("p99 to the handler at half load", "× the acknowledgement's", "latency", "/quotients/handler_to_ack_p99", Threshold::AtMost(2.0)),
    row("p99 with a snapshot held", "× before", "backup", "/quotients/held_to_before_p99", Threshold::AtMost(1.5)),
    row("Idle", "statements a minute", "idle", "/ours/figures/statements_per_minute", Threshold::AtMost(120.0)),
];

/// A headline's figure in one report.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Measured {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
    /// False for a smoke run, a disturbed scenario, and one with a failed check.
    pub(crate) valid: bool,
}

impl Headline {
    /// Whether this compares two rates, so that more is better.
    pub(crate) fn is_rate(&self) -> bool {
        matches!(self.mark, Threshold::AtLeast(_) | Threshold::Open)
    }

    fn outcome<'a>(&self, report: &'a Value) -> Option<&'a Value> {
        report["scenarios"]
            .as_array()?
            .iter()
            .rfind(|outcome| outcome["name"] == self.scenario)
    }

    pub(crate) fn in_report(&self, report: &Value) -> Option<Measured> {
        let outcome = self.outcome(report)?;
        let figure = outcome.pointer(self.place)?;
        let part = |name: &str| figure.get(name).unwrap_or(figure).as_f64();
        let holds = outcome["checks"]
            .as_array()?
            .iter()
            .all(|check| check["ok"] == true);
        let valid = holds && outcome["disturbance"]["valid"] == true;
        Some(Measured {
            median: part("median")?,
            min: part("min")?,
            max: part("max")?,
            valid,
        })
    }

    fn line(&self, report: &Value) -> String {
        let Self { work, beside, .. } = self;
        let Some(Measured {
            median,
            min,
            max,
            valid,
        }) = self.in_report(report)
        else {
            return format!("| {work} | not measured {beside} | | |");
        };
        let (mark, holds) = match self.mark {
            Threshold::AtLeast(least) => (format!("at least {least}"), Some(median >= least)),
            Threshold::AtMost(most) => (format!("at most {most}"), Some(median <= most)),
            Threshold::Open | Threshold::OpenCost => (String::new(), None),
        };
        let verdict = match (valid, holds) {
            (false, _) => "NOT VALID",
            (true, Some(true)) => "holds",
            (true, Some(false)) => "missed",
            (true, None) => "",
        };
        format!("| {work} | {median:.2} ({min:.2}–{max:.2}) {beside} | {mark} | {verdict} |")
    }
}

/// A Markdown table of the headlines whose scenarios ran, if any did.
pub(crate) fn table(report: &Value) -> Option<String> {
    let ran = HEADLINES
        .iter()
        .filter(|headline| headline.outcome(report).is_some());
    let lines: Vec<String> = ran.map(|headline| headline.line(report)).collect();
    let head = "| work | median (min–max) | mark | |\n| --- | --- | --- | --- |";
    (!lines.is_empty()).then(|| format!("{head}\n{}", lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::table;

    #[test]
    fn target_is_reported_as_met_only_in_a_valid_run() {
        let idle = |rate: f64, valid: bool, ok: bool| {
            let outcome = json!({
                "name": "idle", "ours": {"figures": {"statements_per_minute": rate}},
                "checks": [{"ok": ok}], "disturbance": {"valid": valid},
            });
            table(&json!({"scenarios": [outcome]})).unwrap()
        };
        assert!(idle(1.0, true, true).ends_with("holds |"));
        assert!(idle(121.0, true, true).ends_with("missed |"));
        assert!(idle(1.0, false, true).ends_with("NOT VALID |"));
        assert!(idle(1.0, true, false).ends_with("NOT VALID |"));
    }
}
