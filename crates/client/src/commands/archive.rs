//! `archive`: lists the archive's days, restores them and shows the progress, and mends the catalog.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use chrono::Days;
use hookgate_base::counted;
use hookgate_config::{parse_duration, show_duration};
use hookgate_operations::archive::api::{
    AdoptRequest, Adopted, ArchivedDay, Date, DiscardRequest, Discarded, Restore, RestorePlan,
    RestoreRequest,
};
use hookgate_operations::bulk::{BulkOperation, BulkState};
use serde_json::json;
use uuid::Uuid;

use crate::commands::bulk::exit_code;
use crate::format::{query, text, time};
use crate::{ApiResponse, Client, Columns, Context, Exit, Failure, Run, Screen, Table};

/// List and restore archived days
#[derive(Debug, clap::Parser)]
#[command(name = "archive")]
pub(super) enum Command {
    /// List the days in the archive, newest first
    List(ListArgs),
    /// Restore a source's archived days into Postgres, for search and replay
    Restore(RestoreArgs),
    /// List recent restores and their progress
    Restores,
    /// Stop a restore, and remove its days from Postgres without waiting for them to expire
    Release {
        /// The restore's number
        number: u32,
    },
    /// Discard a damaged or missing archive object, with all its deliveries
    Discard {
        /// The object's name, as reported by a restore or an erasure
        object: String,
    },
    /// Import archive objects that the database has no record of, after it was lost or restored from a backup
    Adopt(AdoptArgs),
}

#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// Only days of this source
    #[arg(long)]
    source: Option<String>,
    /// The first day to list, such as 2026-01-31 (UTC)
    #[arg(long, value_name = "DAY")]
    from: Option<Date>,
    /// The last day to list
    #[arg(long, value_name = "DAY")]
    to: Option<Date>,
    /// Only the day that contains this delivery id or provider's event id
    #[arg(long)]
    id: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(
    group(clap::ArgGroup::new("days").required(true).args(["day", "from"])),
    after_help = "A restore is safe to repeat, and does not run any handlers. To run them, use `hookgate replay` \
                  afterwards."
)]
pub(super) struct RestoreArgs {
    /// The source, by the name that it had on those days
    #[arg(long)]
    source: String,
    /// One day, such as 2026-01-31 (UTC)
    #[arg(long, value_name = "DAY")]
    day: Option<Date>,
    /// The first day of a range
    #[arg(long, value_name = "DAY", requires = "to")]
    from: Option<Date>,
    /// The last day of a range
    #[arg(long, value_name = "DAY", conflicts_with = "day")]
    to: Option<Date>,
    /// How long the days stay in Postgres [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keep: Option<Duration>,
    /// The reason, shown with the restore and in the audit log
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Only count what would be restored
    #[arg(long = "plan", alias = "dry-run")]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct AdoptArgs {
    /// Adopt the objects written by the database with this id, which must no longer be in use
    #[arg(long, value_name = "ID")]
    deployment: Option<Uuid>,
    /// Also adopt objects that can't be authenticated with a sealing key; anyone with write access to the bucket could
    /// have forged them
    #[arg(long)]
    trust_bucket: bool,
    /// Only count what would be adopted
    #[arg(long = "plan", alias = "dry-run")]
    dry_run: bool,
}

impl Run for Command {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        match self {
            Command::List(args) => return args.run(screen, client).await,
            Command::Restore(args) => return args.run(screen, client).await,
            Command::Restores => return super::bulk::list_command(screen, client, restores).await,
            Command::Adopt(args) => return args.run(screen, client).await,
            Command::Release { number } => {
                let path = format!("{}/{number}/release", Restore::PATH);
                let restore = client.post::<Restore>(&path, &()).await?;
                screen.line(format!(
                    "Restore {number} keeps no days. They leave Postgres soon, unless another restore, a legal hold or \
                     an unfinished job keeps them."
                ));
                screen.value(&restore);
            }
            Command::Discard { object } => {
                let request = DiscardRequest { object };
                let gone = client
                    .post::<Discarded>("archive/discard", &request)
                    .await?;
                let deliveries = counted(gone.deliveries, "delivery", "deliveries");
                screen.line(format!(
                    "{} is given up, with {deliveries}.",
                    text(&gone.object)
                ));
                screen.value(&gone);
            }
        }
        Ok(Exit::Done)
    }
}

impl ListArgs {
    async fn run(self, screen: Screen, client: &Client) -> Result<Exit, Failure> {
        let start = |day: chrono::NaiveDate| format!("{day}T00:00:00Z");
        let filters = query([
            ("source", self.source),
            ("id", self.id),
            ("after", self.from.map(|day| start(day.0))),
            ("before", self.to.map(|day| start(day.0 + Days::new(1)))),
        ]);
        let (items, _) = client.list("archive", &filters, usize::MAX).await?;
        let nothing = match filters.is_empty() {
            true => {
                "The archive is empty. If `archive.url` is set, days go there when their retention is over."
            }
            false => "The archive has no such day.",
        };
        screen.table_or(&days(&items), nothing);
        Ok(screen.done(&json!({ "items": items })))
    }
}

fn days(days: &[ApiResponse<ArchivedDay>]) -> Table {
    Columns::new(days)
        .column("DAY", |day| text(&day.day))
        .column("SOURCE", |day| text(&day.source))
        .column("DELIVERIES", |day| text(&day.deliveries))
        .column("ERASED", |day| text(&day.erased))
        .column("ATTEMPTS", |day| text(&day.attempts))
        .column("BYTES", |day| text(&day.bytes))
        .column("RESTORED UNTIL", |day| time(day.restored_until))
        .table()
}

fn restores(restores: &[Restore]) -> Table {
    Columns::new(restores)
        .column("RESTORE", |restore| text(&restore.id))
        .column("STATE", |restore| text(&restore.state))
        .column("SOURCE", |restore| text(&restore.source))
        .column("FROM", |restore| text(&restore.from))
        .column("TO", |restore| text(&restore.to))
        .column("DELIVERIES", |restore| {
            text(&(restore.restored + restore.present))
        })
        .column("OF", |restore| text(&restore.expected))
        .column("KEPT UNTIL", |restore| time(restore.kept_until))
        .column("BY", |restore| text(&restore.asked_by))
        .column("WAITS FOR", |restore| text(&restore.waits_for))
        .table()
}

impl RestoreArgs {
    async fn run(self, screen: Screen, client: &Client) -> Result<Exit, Failure> {
        let request = RestoreRequest {
            source: self.source,
            from: self
                .day
                .or(self.from)
                .ok_or_else(|| Failure::usage("give --day, or --from and --to"))?,
            to: self.to,
            keep: self.keep.map(show_duration),
            reason: self.reason,
            plan: self.dry_run,
        };
        if self.dry_run {
            let plan = client.post::<RestorePlan>(Restore::PATH, &request).await?;
            screen.line(summary(&plan));
            return Ok(screen.done(&plan));
        }

        let restore = client.post::<Restore>(Restore::PATH, &request).await?;
        screen.line(format!(
            "Restore {} continues in the gateway if this command exits.",
            restore.id
        ));
        let draws = !screen.json && io::stderr().is_terminal();

        // What it waited for at the last reading.
        let mut waited = None;
        let restore = super::bulk::until_stopped(client, restore, |restore| {
            let news = restore
                .waits_for
                .as_ref()
                .filter(|what| waited.as_ref() != Some(*what));
            waited.clone_from(&restore.waits_for);
            let is_last = restore.state != BulkState::Running;
            if draws {
                let bar = super::bulk::bar(
                    restore.restored + restore.present + restore.unreadable,
                    restore.expected,
                );
                let _ = write!(
                    io::stderr(),
                    "\r{bar}{}",
                    if is_last || news.is_some() { "\n" } else { "" }
                );
            }
            if let Some(what) = news {
                screen.line(format!("It waits for {}.", text(what)));
            }
            if is_last {
                screen.line(result(restore));
            }
        })
        .await?;
        screen.value(&restore);
        Ok(if restore.unreadable > 0 {
            Exit::No
        } else {
            exit_code(&*restore)
        })
    }
}

fn summary(plan: &RestorePlan) -> String {
    let mut said = format!(
        "{} with {} on {}, {} bytes in the archive. Run it without --plan to restore them for {}.",
        counted(plan.deliveries, "delivery", "deliveries"),
        counted(plan.attempts, "attempt", "attempts"),
        counted(plan.days, "day", "days"),
        plan.bytes,
        show_duration(Duration::from_secs(plan.keep_seconds.unsigned_abs()))
    );
    if plan.erased > 0 {
        said += &format!(
            " {} without content.",
            counted(plan.erased, "is erased, and comes", "are erased, and come")
        );
    }
    if plan.restored_days > 0 {
        said += &format!(
            " {} restored already.",
            counted(plan.restored_days, "day is", "days are")
        );
    }
    if plan.unguarded {
        said += " Those whose guards have expired can be replayed only with --force.";
    }

    said
}

fn result(restore: &Restore) -> String {
    let restored = counted(restore.restored, "delivery is", "deliveries are");
    let mut said = format!(
        "Restore {} is {}: {restored} restored.",
        restore.id,
        text(&restore.state)
    );
    if restore.present > 0 {
        said += &format!(
            " {} in Postgres already.",
            counted(restore.present, "was", "were")
        );
    }
    if restore.state == BulkState::Done {
        said += &format!(" The days stay until {}.", time(restore.kept_until));
    }
    if restore.unreadable > 0 {
        said += &format!(
            "\n{} not restored:",
            counted(restore.unreadable, "delivery is", "deliveries are")
        );
    }

    restore
        .problems
        .iter()
        .fold(said, |said, problem| format!("{said}\n  {}", text(problem)))
}

impl AdoptArgs {
    async fn run(self, screen: Screen, client: &Client) -> Result<Exit, Failure> {
        let Self {
            deployment,
            trust_bucket,
            dry_run: plan,
        } = self;
        let mut all = Adopted::default();
        let mut cursor = None;
        loop {
            let request = AdoptRequest {
                deployment,
                trust_bucket,
                plan,
                cursor,
            };
            let part = client.post::<Adopted>("archive/adopt", &request).await?;
            all.objects += part.objects;
            all.deliveries += part.deliveries;
            all.unsigned += part.unsigned;
            all.other_deployments.extend(&part.other_deployments);
            all.problems.extend_from_slice(&part.problems);
            cursor = part.next.clone();
            if cursor.is_none() {
                break;
            }
        }

        all.other_deployments.sort_unstable();
        all.other_deployments.dedup();
        let (objects, deliveries) = (
            counted(all.objects, "object", "objects"),
            counted(all.deliveries, "delivery", "deliveries"),
        );
        screen.line(format!(
            "{} {objects} with {deliveries}.",
            if plan { "This would adopt" } else { "Adopted" }
        ));
        if all.unsigned > 0 {
            let left = counted(all.unsigned, "object", "objects");
            screen.line(format!(
                "No sealing key vouches for {left}: configure the key of that time, or add --trust-bucket."
            ));
        }

        for other in &all.other_deployments {
            screen.line(format!(
                "Another database wrote objects here. If it is gone, add --deployment {other}."
            ));
        }

        all.problems
            .iter()
            .for_each(|problem| screen.line(text(problem)));
        screen.value(&all);
        Ok(if all.problems.is_empty() {
            Exit::Done
        } else {
            Exit::No
        })
    }
}
