//! `intake`: shows the intake log's backlog, and retries or discards what the bucket log has set aside.

use std::collections::BTreeSet;

use hookgate_base::counted;
use hookgate_health::findings::backlog;
use hookgate_operations::intake::api::{SetAsideObject, SetAsideResult, SetAsideSelection};
use hookgate_receive::intake::Report;
use serde_json::json;

use crate::format::{text, time};
use crate::{ApiResponse, Client, Columns, Context, Exit, Failure, Run, Screen, Table};

/// The most objects that are listed.
const MAX_LISTED_OBJECTS: usize = 200;

/// Show the requests buffered in the intake log; works during a database outage
#[derive(Debug, clap::Parser)]
#[command(name = "intake", args_conflicts_with_subcommands = true)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Retry the objects that the bucket log could not process
    Retry(Selection),
    /// Delete the objects that the bucket log could not process; their requests are lost
    Discard(Selection),
}

#[derive(Debug, clap::Args)]
struct Selection {
    /// Object names, as listed by `hookgate intake`
    #[arg(
        value_name = "OBJECT",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    objects: Vec<String>,
    /// Select all objects that were set aside
    #[arg(long)]
    all: bool,
}

impl Run for Args {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        match self.command {
            None => show(screen, client).await,
            Some(Command::Retry(selection)) => {
                act(screen, client, selection, "retry", "back in the log").await
            }
            Some(Command::Discard(selection)) => {
                act(screen, client, selection, "discard", "deleted").await
            }
        }
    }
}

async fn show(screen: Screen, client: &Client) -> Result<Exit, Failure> {
    let report = client.get::<Report>("intake", &[]).await?;
    screen.lines(&summary(&report));
    let can_list = report
        .bucket
        .as_ref()
        .is_some_and(|bucket| bucket.fault.is_none())
        && report.status.set_aside > 0;
    let (objects, next) = match can_list {
        true => {
            client
                .list::<SetAsideObject>("intake/set-aside", &[], MAX_LISTED_OBJECTS)
                .await?
        }
        false => (Vec::new(), None),
    };
    if !objects.is_empty() {
        screen.line("");
        screen.table(&table(&objects));
        if next.is_some() {
            screen.line(format!("These are the first {MAX_LISTED_OBJECTS}."));
        }
        screen.line("");
        let advice: BTreeSet<_> = objects
            .iter()
            .map(|object| (&object.reason, &object.advice))
            .collect();
        advice.into_iter().for_each(|(reason, advice)| {
            screen.line(format!("{}: {}.", text(reason), text(advice)))
        });
        screen.line("Use `hookgate intake retry OBJECT` or `hookgate intake discard OBJECT`.");
    }

    let mut value = json!(report);
    value["set_aside_objects"] = json!(objects);
    Ok(screen.done(&value))
}

/// The state of the log, a sentence a line.
pub(crate) fn summary(
    Report {
        status,
        bucket,
        disk_fault,
        ..
    }: &Report,
) -> Vec<String> {
    let log = bucket
        .as_ref()
        .map_or("the intake log".to_owned(), |bucket| {
            format!("the intake log {}", text(&bucket.url))
        });
    let mut lines = Vec::new();
    if status.database_away {
        lines.push("The database is unavailable.".to_owned());
    }
    if bucket
        .as_ref()
        .is_some_and(|bucket| bucket.listed_at.is_none())
    {
        lines.push(format!("It is not known yet what waits in {log}."));
    } else {
        lines.push(format!("{}.", backlog(&log, status)));
    }
    if status.bytes > 0 {
        lines.push(format!(
            "They fill {}% of `intake.size`.",
            status.bytes.saturating_mul(100) / status.limit.max(1)
        ));
        if !status.has_room_for_unacknowledged() {
            lines.push("Webhooks that get 503 are no longer buffered.".to_owned());
        }
    }
    if status.set_aside > 0 {
        let when = if bucket.is_some() {
            ""
        } else {
            ", and tried again at the next start"
        };
        lines.push(format!(
            "{} set aside{when}.",
            counted(status.set_aside, "is", "are")
        ));
    }

    lines.extend(
        disk_fault
            .iter()
            .map(|fault| format!("The log can't be written: {}.", text(fault))),
    );
    let Some(bucket) = bucket else { return lines };
    if let Some(fault) = &bucket.fault {
        lines.push(format!("The bucket can't be used: {}.", text(fault)));
        lines.extend(
            bucket
                .listed_at
                .map(|at| format!("It was last listed at {}.", time(at))),
        );
    }
    if bucket.order_unchecked > 0 {
        lines.push(format!(
            "This process has recorded {} without checking the bucket for earlier ones, last at {}.",
            counted(bucket.order_unchecked, "request", "requests"),
            time(bucket.last_unchecked_at)
        ));
    }

    lines
}

fn table(objects: &[ApiResponse<SetAsideObject>]) -> Table {
    let sources = |object: &SetAsideObject| {
        let sources: BTreeSet<_> = object
            .requests
            .iter()
            .map(|request| text(&request.source))
            .collect();
        sources.into_iter().collect::<Vec<_>>().join(", ")
    };
    Columns::new(objects)
        .column("OBJECT", |object| text(&object.object))
        .column("REASON", |object| text(&object.reason))
        .column("SOURCE", |object| sources(object))
        .column("SET ASIDE AT", |object| time(object.set_aside_at))
        .table()
}

async fn act(
    screen: Screen,
    client: &Client,
    selection: Selection,
    verb: &str,
    done: &str,
) -> Result<Exit, Failure> {
    let asked = SetAsideSelection {
        objects: selection.objects,
        all: selection.all,
    };
    let result = client
        .post::<SetAsideResult>(&format!("intake/set-aside/{verb}"), &asked)
        .await?;
    if result.done.is_empty() && result.left.is_empty() {
        screen.line("Nothing is set aside.");
    } else {
        screen.line(format!(
            "{} {done}.",
            counted(result.done.len(), "object is", "objects are")
        ));
    }

    for left in &result.left {
        screen.line(format!(
            "{} stays: {}.",
            text(&left.object),
            text(&left.why)
        ));
    }
    if result.more {
        screen.line("Time ran out before all had their turn: repeat the command for the others.");
    }

    screen.value(&result);
    Ok(if result.left.is_empty() && !result.more {
        Exit::Done
    } else {
        Exit::No
    })
}
