//! `audit`: shows what operators changed.

use std::time::Duration;

use hookgate_admin::audit::api::AuditEntry;
use hookgate_api::date::expand_date;
use hookgate_config::parse_duration;
use serde_json::{Value, json};

use crate::format::{ago, at_least_one, query, text, time};
use crate::{ApiResponse, Columns, Context, Exit, Failure, Run, Table};

/// Show the audit log of changes made by operators
#[derive(Debug, clap::Parser)]
#[command(name = "audit")]
pub(super) struct Args {
    /// Only changes made by the person or token with this name; * matches any characters
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    /// Only changes of this kind, such as "lane.*"
    #[arg(long)]
    action: Option<String>,
    /// Only changes to objects whose name matches this pattern, such as "*billing*"
    #[arg(long)]
    object: Option<String>,
    /// Only changes to objects whose description or name matches this pattern, such as "*from stripe"
    #[arg(long)]
    about: Option<String>,
    /// Only changes in the last DURATION, such as 30m, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "after")]
    since: Option<Duration>,
    /// Only changes at or after this time: 2026-01-31 (midnight UTC) or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME")]
    after: Option<String>,
    /// Only changes before this time
    #[arg(long, value_name = "TIME")]
    before: Option<String>,
    /// How many changes to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = at_least_one)]
    limit: usize,
}

impl Run for Args {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        let filters = query([
            ("actor", self.by),
            ("action", self.action),
            ("object", self.object),
            ("about", self.about),
            (
                "after",
                self.since
                    .and_then(ago)
                    .or(self.after.as_deref().map(expand_date)),
            ),
            ("before", self.before.as_deref().map(expand_date)),
        ]);
        let (items, next) = client.list("audit", &filters, self.limit).await?;
        screen.table_or(&table(&items), "No audit entries match.");
        if next.is_some() {
            screen.line(format!(
                "\nThere may be more than these {}: --limit N shows them.",
                items.len()
            ));
        }
        Ok(screen.done(&json!({"items": items, "more": next.is_some()})))
    }
}

fn table(items: &[ApiResponse<AuditEntry>]) -> Table {
    // `detail` is stored as free-form JSON, whose members differ from action to action.
    Columns::new(items)
        .column("WHEN", |item| time(item.at))
        .column("WHO", |item| text(&item.actor))
        .column("WHAT", |item| text(&item.action))
        .column("ON", |item| match &item.about {
            // The description of a numbered object has its number.
            Some(about) if item.object.parse::<i64>().is_ok() => text(about),
            Some(about) => text(&format!("{about} ({})", item.object)),
            None => text(&item.object),
        })
        .column("BEFORE", |item| text(&item.detail.get("before")))
        .column("AFTER", |item| text(&item.detail.get("after")))
        .column("MORE", |item| more(&item.detail))
        .table()
}

/// Formats an audit entry's `detail` for the table's column MORE. Leaves out `before` and `after`, which have their own
/// columns, and `was`, which repeats the state in `before`. Also leaves out members that are null or false.
fn more(detail: &Value) -> String {
    let members = detail.as_object().into_iter().flatten();
    let others = members.filter(|(name, value)| {
        !["before", "after", "was"].contains(&name.as_str())
            && !value.is_null()
            && **value != json!(false)
    });
    let shown = others.map(|(name, value)| match value.as_str() {
        Some(text) => format!("{name}: {text}"),
        None => format!("{name}: {value}"),
    });
    shown.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_row_shows_the_actor_object_and_old_and_new_values() {
        let pause = json!({"id": 1, "at": "2026-01-31T12:00:00.000001Z", "actor": "anna", "action": "pause", "object": "handler mail",
            "detail": {"reason": "a migration", "before": "running", "after": "paused", "was": "x", "force": false}});
        let line = &table(&[serde_json::from_value(pause).unwrap()]).lines(None)[1];
        assert!(
            line.ends_with("anna  pause  handler mail  running  paused  reason: a migration"),
            "{line}"
        );
    }
}
