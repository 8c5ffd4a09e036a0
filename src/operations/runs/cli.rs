//! `runs`: lists the calls that services or agents made for one task, and the deliveries that these calls created. A
//! caller names its task in the header `Hookgate-Task`.

use serde_json::{Value, json};

use crate::terminal::client::{Api, Client, segment};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::{text_of, time_of};
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// List the requests that carried the same name in their header Hookgate-Task
#[derive(Debug, clap::Parser)]
#[command(
    name = "runs",
    after_help = "Services and agents name their task in the header Hookgate-Task, and the step in Hookgate-Step."
)]
pub(crate) struct Args {
    /// The task's name, as sent in the header Hookgate-Task
    task: String,
    #[command(flatten)]
    api: Api,
}

impl Run for Args {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let client = Client::connect(invocation, &self.api)?;
        let path = format!("runs/{}", segment(&self.task));
        let (items, _) = client.list_json(&path, &[], usize::MAX).await?;
        if items.is_empty() {
            invocation.screen.line("No calls were recorded for this task.");
        } else {
            invocation.screen.table(&table(&items));
        }
        invocation.screen.value(&json!({"task": self.task, "items": items}));
        Ok(Exit::Done)
    }
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["CALLED", "STEP", "CALLER", "OPERATION", "OUTCOME", "DELIVERY", "STATE"]);
    for item in items {
        table.row([
            time_of(item, "called_at"),
            text_of(item, "step"),
            text_of(item, "tenant"),
            format!("{}/{}", text_of(item, "source"), text_of(item, "operation")),
            text_of(item, "outcome"),
            text_of(item, "delivery"),
            text_of(item, "state"),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_one_segment_whatever_is_in_it() {
        assert_eq!(segment("refund-7"), "refund-7");
        assert_eq!(segment("a/b c?%"), "a%2Fb%20c%3F%25");
    }

    #[test]
    fn calls_are_listed_with_what_they_made() {
        let made = json!({"called_at": "2026-01-31T12:00:00Z", "step": "charge", "tenant": "acme", "source": "payments",
            "operation": "charge", "outcome": "accepted", "delivery": "0198", "state": "done"});
        let refused =
            json!({"step": "charge", "tenant": "acme", "outcome": "key_reused", "delivery": null, "state": null});
        let lines = table(&[made, refused]).lines(None);
        assert!(lines[1].ends_with("charge  acme    payments/charge  accepted    0198      done"), "{lines:?}");
        assert!(lines[2].contains("key_reused  -         -"), "{lines:?}");
    }
}
