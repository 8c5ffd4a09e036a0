//! `replay` with a filter, which starts a bulk replay and shows its progress, and its commands, which list and
//! control bulk replays.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use chrono::{DateTime, DurationRound, SecondsFormat, TimeDelta, Utc};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use hookgate_api::confirmation::MAX_UNCONFIRMED_ITEMS;
use hookgate_base::counted;
use hookgate_operations::bulk::{BulkOperation, BulkState, Control};
use hookgate_operations::bulk_replay::api::{BulkReplay, BulkReplayRequest, ReplayPlan};
use hookgate_operations::deliveries::api::{DeliveryState, DeliverySummary};
use hookgate_operations::filter::DeliveryFilter;
use hookgate_operations::replay::api::{Only, ReplayRequest};

use crate::commands::bulk::exit_code;
use crate::commands::filter::DeliveryArgs;
use crate::commands::filter::replay_command::replay_command;
use crate::format::{query, text};
use crate::{
    Client, Columns, Context, Exit, Failure, Run, Screen, Table, archived_days, print_stderr,
};

/// List, pause, resume or cancel bulk replays
#[derive(Debug, clap::Parser)]
#[command(name = "replays", hide = true)]
pub(super) struct Plural {
    #[command(subcommand)]
    command: Command,
}

impl Run for Plural {
    async fn run(self, context: Context<'_>) -> Result<Exit, Failure> {
        self.command.run(context).await
    }
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List recent bulk replays and their progress
    List,
    /// Pause a replay; jobs that it has already queued still run
    Pause(ReplayArgs),
    /// Resume a paused replay
    Resume(ReplayArgs),
    /// Cancel a replay; jobs that it has already queued still run
    Cancel(ReplayArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct ReplayArgs {
    /// The replay's number
    number: u32,
}

impl Command {
    pub(crate) async fn run(
        self,
        Context { screen, client, .. }: Context<'_>,
    ) -> Result<Exit, Failure> {
        let (one, control) = match self {
            Command::List => return super::bulk::list_command(screen, client, table).await,
            Command::Pause(one) => (one, Control::Pause),
            Command::Resume(one) => (one, Control::Resume),
            Command::Cancel(one) => (one, Control::Cancel),
        };
        super::bulk::control_command(screen, client, one.number, control, table).await
    }
}

fn table(replays: &[BulkReplay]) -> Table {
    Columns::new(replays)
        .column("REPLAY", |replay| text(&replay.id))
        .column("STATE", |replay| text(&replay.state))
        .column("DELIVERIES", |replay| text(&replay.replayed))
        .column("TOTAL", |replay| text(&replay.expected))
        .column("RATE", |replay| text(&replay.rate))
        .column("STARTED", |replay| text(&replay.asked_at))
        .column("BY", |replay| text(&replay.asked_by))
        .column("REASON", |replay| text(&replay.reason))
        .table()
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Bulk replay")]
pub(crate) struct StartArgs {
    #[command(flatten)]
    filter: DeliveryArgs,
    /// Which jobs to run: "failed" runs dead jobs; "unfinished" runs dead, retrying and delayed jobs; "unhandled" creates jobs
    /// for handlers that never received the event, and runs those that the application had no handler for
    #[arg(long, value_parser = only(), conflicts_with = "id")]
    only: Option<Only>,
    /// Also run dead jobs that may already have taken effect (--plan lists them); this can repeat side effects
    #[arg(long, conflicts_with = "id")]
    run_uncertain: bool,
    /// Also run events that do not match a handler's current `when` condition
    #[arg(long, conflicts_with = "id")]
    run_filtered: bool,
    /// How many deliveries to replay per second [default: 50]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..), conflicts_with = "id")]
    rate: Option<i32>,
    /// A note for the audit log and the list of replays
    #[arg(long, value_name = "TEXT", conflicts_with = "id")]
    reason: Option<String>,
    /// Show what would be replayed, without changing anything
    #[arg(long, alias = "dry-run")]
    pub(crate) plan: bool,
    /// The number of deliveries that you expect; required with --force or --run-uncertain, or if more than 1,000 match
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..), conflicts_with_all = ["id", "plan"])]
    count: Option<i64>,
}

fn only() -> impl TypedValueParser<Value = Only> {
    PossibleValuesParser::new(["failed", "unfinished", "unhandled", "all"])
        .try_map(|word| serde_json::from_value::<Only>(word.into()))
}

impl StartArgs {
    fn request(&self, each: ReplayRequest) -> BulkReplayRequest {
        BulkReplayRequest {
            filter: self.filter.filter(|ago| whole_minute(Utc::now(), ago)),
            only: self.only.unwrap_or_default(),
            handlers: each.handlers,
            force: each.force,
            run_uncertain: self.run_uncertain,
            run_filtered: self.run_filtered,
            reason: self.reason.clone(),
            rate: self.rate,
            plan: self.plan,
            count: self.count,
        }
    }

    /// Warns of dead jobs that may have had their effect, and lists those deliveries that the plan names.
    fn uncertain(&self, deliveries: i64, plan: &ReplayPlan) -> String {
        if deliveries == 0 {
            return String::new();
        }
        let which = counted(deliveries, "delivery has", "deliveries have");
        let what = if self.run_uncertain {
            "Running these jobs again can repeat their side effects."
        } else {
            "These jobs are skipped. Check each with `hookgate deliveries show ID`, and run it with `hookgate replay \
             ID`, or all with --run-uncertain."
        };
        let ids: String = plan
            .uncertain_ids
            .iter()
            .map(|id| format!("\n  {id}"))
            .collect();
        let more = if !ids.is_empty() && deliveries > plan.uncertain_ids.len() as i64 {
            "\n  and more"
        } else {
            ""
        };
        format!(
            "\n{which} a dead job that may have taken effect (its last run was interrupted, ended its own \
             transaction, or was made by an earlier release that did not record how the program ended). \
             {what}{ids}{more}"
        )
    }

    /// Plans a replay, or starts one and shows the progress until it ends or is paused.
    pub(crate) async fn run(
        &self,
        screen: Screen,
        client: &Client,
        each: ReplayRequest,
    ) -> Result<Exit, Failure> {
        let request = self.request(each);
        let DeliveryFilter {
            source,
            after,
            before,
            ..
        } = request.filter.clone();
        if let Some(start) = after
            .as_ref()
            .filter(|_| self.filter.filter(|_| None).after.is_none() && !screen.json)
        {
            print_stderr(format!(
                "note: --since was rounded down to {start}; use --after for an exact time"
            ));
        }

        archived_days::mention(
            client,
            &query([("source", source), ("after", after), ("before", before)]),
        )
        .await;

        // Check this first, because a dead job that the replay requeues may soon be retrying too.
        let retrying_hint = if screen.json {
            None
        } else {
            skipped_retries(client, &request).await
        };

        if self.plan {
            let plan = client
                .post::<ReplayPlan>(BulkReplay::PATH, &request)
                .await?;
            screen.table(&plan_table(&plan));
            let summary = summary(&plan, request.force || self.run_uncertain);
            screen.line(
                summary
                    + excluded(&plan)
                    + renamed(&plan)
                    + &unguarded(plan.unguarded, request.force)
                    + &self.uncertain(plan.uncertain, &plan),
            );
            if let Some(cancelled) = plan.cancelled {
                screen.line(format!(
                    "This includes cancelled jobs in {}.",
                    counted(cancelled, "delivery", "deliveries")
                ));
            }
            if let Some(hint) = retrying_hint {
                screen.line(hint);
            }
            return Ok(screen.done(&plan));
        }

        let replay = client
            .post::<BulkReplay>(BulkReplay::PATH, &request)
            .await?;
        screen.line(format!(
            "Replay {} continues in the gateway if this command exits.",
            replay.id
        ));
        let is_backfill = request.only == Only::Unhandled
            || request.filter.state == Some(DeliveryState::Unhandled);
        let skips_uncertain = replay.uncertain > 0 && !self.run_uncertain;
        let named = if replay.expected == 0 || is_backfill || skips_uncertain {
            // The replay does not change the jobs that it skips, so a new plan still shows them and the reason.
            let request = BulkReplayRequest {
                plan: true,
                count: None,
                ..request.clone()
            };
            client
                .post::<ReplayPlan>(BulkReplay::PATH, &request)
                .await
                .ok()
        } else {
            None
        };
        let uncertain = self.uncertain(
            replay.uncertain,
            named.as_deref().unwrap_or(&ReplayPlan::default()),
        );
        let excluded = named.as_deref().map_or("", excluded);
        let renamed = named.as_deref().map_or("", renamed);
        let draws = !screen.json && io::stderr().is_terminal();
        let replay = super::bulk::until_stopped(client, replay, |replay| {
            let is_last = replay.state != BulkState::Running;
            if draws {
                let end = if is_last { "\n" } else { "" };
                let _ = write!(
                    io::stderr(),
                    "\r{}{end}",
                    super::bulk::bar(replay.replayed, replay.expected)
                );
            }
            if is_last {
                screen.line(
                    result(replay)
                        + excluded
                        + renamed
                        + &unguarded(replay.unguarded, request.force)
                        + &uncertain,
                );
            }
        })
        .await?;
        if let Some(hint) = retrying_hint {
            screen.line(hint);
        }
        screen.value(&replay);
        Ok(exit_code(&*replay))
    }
}

/// If a replay of dead jobs leaves out retrying ones that match its other filters, returns how to include them.
async fn skipped_retries(client: &Client, request: &BulkReplayRequest) -> Option<String> {
    let state = match (&request.filter.state, request.only) {
        (None | Some(DeliveryState::Dead), Only::Failed) => None,
        // This replay does run the retrying jobs of a delivery that also has a dead one.
        (Some(DeliveryState::Dead), Only::All | Only::Unfinished) => Some(DeliveryState::Pending),
        _ => return None,
    };
    let failing = DeliveryFilter {
        state: None,
        retrying: None,
        failing: Some(true),
        ..request.filter.clone()
    };

    let handlers = request.handlers.as_deref().unwrap_or_default();
    let searched: Vec<Option<String>> = match handlers {
        [] => vec![None],
        names => names.iter().cloned().map(Some).collect(),
    };
    for handler in searched {
        let retrying = DeliveryFilter {
            handler,
            state: state.clone(),
            retrying: Some(true),
            failing: None,
            ..failing.clone()
        };
        // A hint must not make the replay fail.
        let (found, _) = client
            .list::<DeliverySummary>("deliveries", &retrying.query(), 1)
            .await
            .ok()?;
        if !found.is_empty() {
            return Some(format!(
                "Jobs that are still retrying are skipped. To include them, run `{}{}`.",
                replay_command(&failing, handlers),
                if request.plan { " --plan" } else { "" }
            ));
        }
    }
    None
}

/// Returns `now` minus `ago`, rounded down to the minute. Because of the rounding, a command that is run twice in the
/// same minute sends two identical requests. The gateway then starts no second replay while the first is unfinished.
fn whole_minute(now: DateTime<Utc>, ago: Duration) -> Option<String> {
    let moment = now
        .checked_sub_signed(TimeDelta::from_std(ago).ok()?)?
        .duration_trunc(TimeDelta::minutes(1))
        .ok()?;
    Some(moment.to_rfc3339_opts(SecondsFormat::Secs, true))
}

fn result(replay: &BulkReplay) -> String {
    let is_as_counted = replay.state != BulkState::Done || replay.replayed == replay.expected;
    let drift = match is_as_counted {
        true => String::new(),
        false => format!(
            " The plan had {}, but some jobs have changed state since then.",
            replay.expected
        ),
    };
    format!(
        "Replay {} is {}: {}; {} created, {} requeued, {} rescheduled.{drift}",
        replay.id,
        text(&replay.state),
        counted(replay.replayed, "delivery", "deliveries"),
        counted(replay.queued, "job", "jobs"),
        counted(replay.redriven, "dead job", "dead jobs"),
        counted(replay.hastened, "waiting job", "waiting jobs")
    )
}

fn excluded(plan: &ReplayPlan) -> &'static str {
    if plan.handlers.iter().any(|part| part.excluded) {
        " Events that do not match their handler's condition are skipped; use --run-filtered to include them."
    } else {
        ""
    }
}

fn renamed(plan: &ReplayPlan) -> &'static str {
    if plan.has_renamed() {
        " Events are skipped if they succeeded in a removed handler that may be this one's former name; use --force to \
         run them again, with new idempotency keys."
    } else {
        ""
    }
}

/// Warns of restored deliveries whose guards have expired.
fn unguarded(deliveries: i64, force: bool) -> String {
    let which = counted(deliveries, "restored delivery", "restored deliveries");
    match (deliveries, force) {
        (0, _) => String::new(),
        (_, true) => format!(
            " The idempotency guards of {which} have expired, so handlers may repeat side effects."
        ),
        (_, false) => format!(
            " The idempotency guards of {which} have expired, so handlers may repeat side effects. Use --force to replay them. \
             Add --only failed to skip finished jobs."
        ),
    }
}

fn plan_table(plan: &ReplayPlan) -> Table {
    let mut table = Table::new(["HANDLER", "STATE", "DELIVERIES", "ACTION"]);
    for part in &plan.handlers {
        let what = if part.replayed { "replay" } else { "skip" };
        let why = if part.excluded {
            " (condition does not match)"
        } else if part.unguarded {
            " (guards expired)"
        } else {
            ""
        };
        table.row([
            text(&part.handler),
            text(&part.state),
            text(&part.deliveries),
            format!("{what}{why}"),
        ]);
    }
    table
}

fn summary(plan: &ReplayPlan, force: bool) -> String {
    let how = match plan.deliveries {
        0 => return "There is nothing to replay.".to_owned(),
        deliveries if force || deliveries > MAX_UNCONFIRMED_ITEMS => {
            format!("with --count {deliveries} instead of")
        }
        _ => "without".to_owned(),
    };
    format!(
        "\n{} from {} to {} would be replayed, in about {} s. To start, run this command {how} --plan.",
        counted(plan.deliveries, "delivery", "deliveries"),
        text(&plan.oldest),
        text(&plan.newest),
        plan.seconds
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_command_within_a_minute_asks_for_the_same() {
        for now in ["2026-11-30T12:00:01Z", "2026-11-30T12:00:59Z"] {
            assert_eq!(
                whole_minute(now.parse().unwrap(), Duration::from_secs(3600)).unwrap(),
                "2026-11-30T11:00:00Z"
            );
        }
    }
}
