//! `legal-holds`: adds, lists and releases holds, which protect deliveries from expiry and erasure.

use hookgate_base::counted;
use hookgate_operations::legal_hold::api::{LegalHold, LegalHoldRequest, NewLegalHold};
use serde_json::json;

use crate::commands::filter::ScopeArgs;
use crate::format::{text, time};
use crate::{Context, Exit, Failure, Run, Table};

/// Protect deliveries from expiry and erasure
#[derive(Debug, clap::Parser)]
#[command(name = "legal-holds")]
pub(super) enum Command {
    /// Keep matching deliveries, including future ones, until the hold is released
    Add(Box<Add>),
    /// List the legal holds, newest first
    List,
    /// Release a legal hold, so that its deliveries can expire or be erased again
    Release {
        /// The hold's number
        number: u32,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Add {
    #[command(flatten)]
    scope: ScopeArgs,
    /// Why the deliveries must be kept, such as a case number
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

impl Run for Command {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        match self {
            Command::Add(add) => {
                let request = LegalHoldRequest {
                    filter: add.scope.filter(),
                    reason: Some(add.reason),
                };
                let added = client.post::<NewLegalHold>("legal-holds", &request).await?;
                screen.table(&table([&added.hold]));
                let proxied = added.proxied.unwrap_or(0);
                if let Some(counts) = added
                    .deliveries
                    .zip(added.refusals)
                    .filter(|it| *it != (0, 0) || proxied == 0)
                {
                    screen.line(protected(counts));
                }
                if proxied > 0 {
                    let stored = counted(proxied, "request or response", "requests or responses");
                    screen.line(format!(
                        "It keeps {stored} of proxies from erasure, but these still expire."
                    ));
                }
                screen.value(&added);
            }
            Command::List => {
                let (items, next) = client
                    .list::<LegalHold>("legal-holds", &[], usize::MAX)
                    .await?;
                screen.table(&table(items.iter().map(|hold| &**hold)));
                screen.value(&json!({"items": items, "next": next}));
            }
            Command::Release { number } => {
                let path = format!("legal-holds/{number}/release");
                let hold = client.post::<LegalHold>(&path, &()).await?;
                screen.table(&table([&*hold]));
                screen.value(&hold);
            }
        }
        Ok(Exit::Done)
    }
}

/// Says how many deliveries and rejected requests a new hold protects.
fn protected(counts: (i64, i64)) -> String {
    match counts {
        (0, 0) => {
            "The hold protects nothing yet: no stored request matches its filter. Keys are compared exactly.".to_owned()
        }
        (deliveries, refusals) => format!(
            "The hold protects {} and {} so far.",
            counted(deliveries, "delivery", "deliveries"),
            counted(refusals, "rejected request", "rejected requests")
        ),
    }
}

fn table<'a>(holds: impl IntoIterator<Item = &'a LegalHold>) -> Table {
    let mut table = Table::new(["HOLD", "FILTER", "MADE AT", "BY", "RELEASED AT", "REASON"]);
    for hold in holds {
        let filter = hold
            .filter
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(_, value)| !value.is_null());
        let mut filter: Vec<String> = filter
            .map(|(name, value)| format!("{name} {}", text(value)))
            .collect();
        filter.extend(
            hold.also_covers
                .iter()
                .map(|name| format!("also under its name {}", text(name))),
        );
        table.row([
            text(&hold.id),
            filter.join(", "),
            time(hold.made_at),
            text(&hold.made_by),
            time(hold.released_at),
            text(&hold.reason),
        ]);
    }

    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_that_protects_nothing_says_so() {
        assert!(protected((0, 0)).contains("nothing yet"));
        assert!(protected((0, 1)).contains("1 rejected request so far"));
    }

    #[test]
    fn a_hold_is_shown_with_its_filter() {
        let hold = json!({
            "id": 7, "made_at": "2026-01-31T12:00:00Z", "made_by": "ana", "reason": "case 12",
            "filter": {"ordering_key": "cus_1", "source": null},
        });
        let lines = table([&serde_json::from_value::<LegalHold>(hold).unwrap()]).lines(None);
        assert!(
            lines[1].contains("7")
                && lines[1].contains("ordering_key cus_1 ")
                && lines[1].contains("case 12")
        );
    }
}
