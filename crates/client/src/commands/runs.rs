//! `runs`: lists the calls that services or agents made for one task, and the deliveries that these calls created. A
//! caller names its task in the header `Hookgate-Task`.

use hookgate_operations::runs::api::Call;
use serde_json::json;

use crate::format::{text, time};
use crate::{ApiResponse, Columns, Context, Exit, Failure, Run, Table, segment};

/// List the calls made by agents and services, with their results
#[derive(Debug, clap::Parser)]
#[command(
    name = "runs",
    after_help = "Services and agents identify their task with the Hookgate-Task header, and its step with \
                  Hookgate-Step."
)]
pub(super) struct Args {
    /// The value of the Hookgate-Task header [default: the latest 50 calls across all tools and tasks]
    task: Option<String>,
}

const DEFAULT_LIMIT: usize = 50;

impl Run for Args {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        let (path, most, none) = match &self.task {
            Some(task) => (
                format!("runs/{}", segment(task)),
                usize::MAX,
                "No calls were recorded for this task.",
            ),
            None => ("runs".to_owned(), DEFAULT_LIMIT, "No calls were recorded."),
        };
        let (items, _) = client.list(&path, &[], most).await?;
        screen.table_or(&table(&items, self.task.is_none()), none);
        Ok(screen.done(&json!({"task": self.task, "items": items})))
    }
}

fn table(items: &[ApiResponse<Call>], with_tasks: bool) -> Table {
    let any = |has: fn(&Call) -> bool| items.iter().any(|item| has(item));
    Columns::new(items)
        .column("CALLED", |item| time(item.called_at))
        .column_if(with_tasks, "TASK", |item| text(&item.task))
        .column_if(any(|item| item.tool.is_some()), "TOOL", |item| {
            text(&item.tool)
        })
        // A tool's keys are hashes, whose start shows which calls are the same.
        .column_if(any(|item| item.tool.is_some()), "KEY", |item| {
            text(&item.key).chars().take(8).collect()
        })
        .column("STEP", |item| text(&item.step))
        .column("CALLER", |item| text(&item.tenant))
        .column("OPERATION", |item| {
            format!("{}/{}", text(&item.source), text(&item.operation))
        })
        .column("OUTCOME", |item| text(&item.outcome))
        .column_if(any(|item| item.status.is_some()), "STATUS", |item| {
            text(&item.status)
        })
        .column("DELIVERY", |item| text(&item.delivery))
        .column("STATE", |item| text(&item.state))
        .column_if(any(|item| item.hold.is_some()), "HOLD", |item| {
            let doubt = if item.hold_uncertain {
                " (uncertain)"
            } else {
                ""
            };
            format!("{} {}{doubt}", text(&item.hold), text(&item.hold_state))
                .trim()
                .to_owned()
        })
        .table()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_name_is_percent_encoded_as_one_path_segment() {
        assert_eq!(segment("refund-7"), "refund-7");
        assert_eq!(segment("a/b c?%"), "a%2Fb%20c%3F%25");
    }

    #[test]
    fn calls_are_listed_with_their_outcome_and_delivery() {
        let id = "01998f6e-7a11-7c3e-9d0b-2f4c1a7be502";
        let call = |outcome: &str, delivery: Option<&str>| {
            let call = json!({"id": id, "called_at": "2026-01-31T12:00:00Z", "step": "charge", "tenant": "acme",
                "source": "payments", "operation": "charge", "outcome": outcome, "delivery": delivery,
                "state": delivery.map(|_| "done")});
            serde_json::from_value(call).unwrap()
        };
        let lines = table(
            &[call("accepted", Some(id)), call("key_reused", None)],
            false,
        )
        .lines(None);
        assert!(
            lines[1].ends_with(&format!(
                "charge  acme    payments/charge  accepted    {id}  done"
            )),
            "{lines:?}"
        );
        assert!(
            lines[2].ends_with(&format!("key_reused  {:36}  -", "-")),
            "{lines:?}"
        );
    }
}
