//! `legal-holds`: adds, lists and releases holds, which protect deliveries from expiry and erasure.

use serde_json::{Value, json};

use crate::operations::erasure::cli::{FILTERS, Which};
use crate::plural::counted;
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::{text_of, time_of};
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// Protect deliveries from expiry and erasure
#[derive(Debug, clap::Parser)]
#[command(name = "legal-holds")]
pub(crate) enum Command {
    /// Keep matching deliveries, including future ones, until the hold is released
    Add(Add),
    /// List the legal holds, newest first
    List {
        #[command(flatten)]
        api: Api,
    },
    /// End a legal hold: retention and erasures apply to its deliveries again
    Release {
        /// The hold's number
        number: u32,
        #[command(flatten)]
        api: Api,
    },
}

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("which").required(true).multiple(true).args(FILTERS)))]
pub(crate) struct Add {
    #[command(flatten)]
    which: Which,
    /// Why the deliveries must be kept, such as the number of a case
    #[arg(long, value_name = "TEXT")]
    reason: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let answer = match self {
            Command::Add(add) => {
                let asked = json!({"filter": add.which.filter(), "reason": add.reason});
                Client::connect(invocation, &add.api)?.post_json("legal-holds", &asked).await?
            }
            Command::List { api } => {
                let (items, next) = Client::connect(invocation, api)?.list_json("legal-holds", &[], usize::MAX).await?;
                json!({"items": items, "next": next})
            }
            Command::Release { number, api } => {
                Client::connect(invocation, api)?
                    .post_json(&format!("legal-holds/{number}/release"), &Value::Null)
                    .await?
            }
        };
        invocation
            .screen
            .table(&table(answer["items"].as_array().map_or(std::slice::from_ref(&answer), Vec::as_slice)));
        if let Some(line) = protected(&answer) {
            invocation.screen.line(line);
        }
        invocation.screen.value(&answer);
        Ok(Exit::Done)
    }
}

/// Says what a new hold protects, if the gateway has counted it.
fn protected(hold: &Value) -> Option<String> {
    Some(match (hold["deliveries"].as_i64()?, hold["refusals"].as_i64()?) {
        (0, 0) => {
            "The hold protects nothing yet: no stored request matches its filter. Keys are compared exactly.".to_owned()
        }
        (deliveries, refusals) => format!(
            "The hold protects {} and {} so far.",
            counted(deliveries, "delivery", "deliveries"),
            counted(refusals, "refused request", "refused requests")
        ),
    })
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["HOLD", "FILTER", "MADE AT", "BY", "RELEASED AT", "REASON"]);
    for hold in items {
        let filter = hold["filter"].as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        let filter: Vec<String> =
            filter.map(|(name, _)| format!("{name} {}", text_of(&hold["filter"], name))).collect();
        table.row([
            text_of(hold, "id"),
            filter.join(", "),
            time_of(hold, "made_at"),
            text_of(hold, "made_by"),
            time_of(hold, "released_at"),
            text_of(hold, "reason"),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_that_protects_nothing_says_so() {
        assert!(protected(&json!({"deliveries": 0, "refusals": 0})).unwrap().contains("nothing yet"));
        assert!(protected(&json!({"deliveries": 0, "refusals": 1})).unwrap().contains("1 refused request so far"));
        assert_eq!(protected(&json!({"deliveries": null})), None);
    }

    #[test]
    fn a_hold_is_shown_with_its_filter() {
        let hold = json!({"id": 7, "filter": {"ordering_key": "cus_1", "source": null}, "reason": "case 12"});
        let lines = table(&[hold]).lines(None);
        assert!(lines[1].contains("7") && lines[1].contains("ordering_key cus_1 ") && lines[1].contains("case 12"));
    }
}
