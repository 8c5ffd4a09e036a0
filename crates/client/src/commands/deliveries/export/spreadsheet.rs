//! Formats deliveries as rows of CSV or TSV.

use std::collections::BTreeSet;
use std::path::Path;

use hookgate_operations::deliveries::api::{Body, Delivery};

use crate::Failure;
use crate::commands::deliveries::state;

const COLUMNS: [&str; 13] = [
    "id",
    "received_at",
    "source",
    "tenant",
    "event_type",
    "provider_id",
    "ordering_key",
    "state",
    "handlers",
    "attempts",
    "http_status",
    "error",
    "body",
];

/// A cell in Excel holds 32,767 characters.
const MAX_BODY_BYTES: usize = 32_000;

/// The separator that the file's extension asks for, or `None` if the file is not a spreadsheet.
pub(super) fn separator_for(file: &Path) -> Result<Option<&'static str>, Failure> {
    match file
        .extension()
        .unwrap_or_default()
        .to_ascii_lowercase()
        .to_str()
    {
        Some("csv") => Ok(Some(",")),
        Some("tsv") => Ok(Some("\t")),
        Some(extension @ ("xlsx" | "xls" | "ods")) => Err(Failure::usage(format!(
            ".{extension} files are not supported"
        ))
        .advise("export to a .csv file")),
        _ => Ok(None),
    }
}

/// The first line. Its byte order mark tells Excel that the file is UTF-8.
pub(super) fn header(separator: &str) -> String {
    format!("\u{feff}{}", COLUMNS.join(separator))
}

pub(super) fn row(delivery: &Delivery, separator: &str) -> String {
    let Delivery {
        summary,
        jobs,
        attempts,
        body,
        ..
    } = delivery;
    let handlers: BTreeSet<&str> = jobs.iter().map(|job| job.handler.as_str()).collect();
    // Attempts are sorted newest first. If the row has an error, the status belongs to the same handler.
    let latest_attempt = attempts.iter().find(|attempt| {
        summary
            .error_handler
            .as_ref()
            .is_none_or(|failed| *failed == attempt.handler)
    });

    let values: [String; COLUMNS.len()] = [
        summary.id.to_string(),
        summary
            .received_at
            .0
            .to_rfc3339_opts(chrono::SecondsFormat::Millis, true),
        summary.source.clone(),
        summary.tenant.clone().unwrap_or_default(),
        summary.event_type.clone().unwrap_or_default(),
        summary.provider_id.clone().unwrap_or_default(),
        summary.ordering_key.clone().unwrap_or_default(),
        state(summary),
        Vec::from_iter(handlers).join(" "),
        attempts.len().to_string(),
        latest_attempt
            .and_then(|attempt| attempt.status)
            .map(|status| status.to_string())
            .unwrap_or_default(),
        summary.error.clone().unwrap_or_default(),
        body_text(body),
    ];
    values.map(|value| cell(&value)).join(separator)
}

fn body_text(body: &Body) -> String {
    if body.encoding == "utf-8" && !body.truncated && body.preview.len() <= MAX_BODY_BYTES {
        body.preview.clone()
    } else {
        format!(
            "({} bytes omitted: use `hookgate deliveries body`)",
            body.size
        )
    }
}

/// Quotes a value. Senders control these values, so one that a spreadsheet would evaluate gets a leading apostrophe.
fn cell(value: &str) -> String {
    let is_formula =
        value.trim_start().starts_with(['=', '+', '-', '@']) || value.starts_with(['\t', '\r']);
    let apostrophe = if is_formula { "'" } else { "" };
    format!("\"{apostrophe}{}\"", value.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use hookgate_operations::deliveries::samples;

    #[test]
    fn values_are_quoted_and_formulas_stay_text() {
        let delivery = samples::delivery(
            json!({"event_type": "=1+1", "provider_id": "a,\"b\"", "ordering_key": " @A1"}),
        );
        let row = row(&delivery, ",");
        assert!(
            row.contains(r#","'=1+1","a,""b""","' @A1","done","#),
            "{row}"
        );
    }

    #[test]
    fn the_extension_selects_the_format() {
        let separator = |name: &str| separator_for(Path::new(name)).ok();
        assert_eq!(separator("out.CSV"), Some(Some(",")));
        assert_eq!(separator("out.ndjson"), Some(None));
        assert_eq!(separator("out.xlsx"), None);
    }
}
