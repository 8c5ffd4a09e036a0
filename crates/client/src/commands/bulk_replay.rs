//! Bulk replays: `replay` with a filter plans or starts one, and the subcommands of `replay` list and control them.

mod messages;

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use chrono::{DateTime, DurationRound, SecondsFormat, TimeDelta, Utc};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use hookgate_base::counted;
use hookgate_operations::bulk::{BulkOperation, BulkState, Control};
use hookgate_operations::bulk_replay::api::{
    BulkReplay, BulkReplayRequest, LaterEvents, OutcomeCounts, ReplayPlan,
};
use hookgate_operations::deliveries::api::{DeliveryState, DeliverySummary};
use hookgate_operations::filter::DeliveryFilter;
use hookgate_operations::replay::api::{Only, ReplayRequest};
use serde::Serialize;

use crate::commands::bulk::exit_code;
use crate::commands::filter::DeliveryArgs;
use crate::commands::filter::replay_command::replay_command;
use crate::format::{query, text};
use crate::{
    ApiResponse, Client, Columns, Context, Exit, Failure, Screen, Table, archived_days, confirm,
    print_stderr,
};

/// How often a command reads the outcome of the jobs that its replay has queued.
const OUTCOME_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List recent bulk replays and their progress
    List,
    /// Show how many of a replay's deliveries succeeded, failed again or still wait
    Show(ReplayArgs),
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
        let (replay, control) = match self {
            Command::List => return super::bulk::list_command(screen, client, table).await,
            Command::Show(replay) => return show(screen, client, replay.number).await,
            Command::Pause(replay) => (replay, Control::Pause),
            Command::Resume(replay) => (replay, Control::Resume),
            Command::Cancel(replay) => (replay, Control::Cancel),
        };
        super::bulk::control_command(screen, client, replay.number, control, table).await
    }
}

/// What `--json` prints for a replay that has started.
#[derive(Serialize)]
struct Output<'a> {
    #[serde(flatten)]
    replay: &'a ApiResponse<BulkReplay>,
    outcome: Option<&'a ApiResponse<OutcomeCounts>>,
}

async fn show(screen: Screen, client: &Client, number: u32) -> Result<Exit, Failure> {
    let path = format!("{}/{number}", BulkReplay::PATH);
    let replay = client.get::<BulkReplay>(&path, &[]).await?;
    let outcome = read_outcome(client, replay.id).await?;

    screen.table(&table(std::slice::from_ref(&*replay)));
    screen.lines(&messages::outcome_lines(replay.id, &outcome));
    Ok(screen.done(&Output {
        replay: &replay,
        outcome: Some(&outcome),
    }))
}

async fn read_outcome(client: &Client, id: i64) -> Result<ApiResponse<OutcomeCounts>, Failure> {
    let path = format!("{}/{id}/outcome", BulkReplay::PATH);
    client.get(&path, &[]).await
}

/// Waits for the replayed jobs for as long as they keep finishing.
async fn wait_for_outcome(client: &Client, id: i64) -> Result<ApiResponse<OutcomeCounts>, Failure> {
    let mut waiting_before = i64::MAX;
    loop {
        let outcome = read_outcome(client, id).await?;
        if outcome.waiting == 0 || outcome.waiting >= waiting_before {
            return Ok(outcome);
        }
        waiting_before = outcome.waiting;
        tokio::time::sleep(OUTCOME_INTERVAL).await;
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
    /// Deprecated: use --state and --run-delayed
    #[arg(long, hide = true, value_parser = only_parser(), conflicts_with = "id")]
    only: Option<Only>,
    /// Also run dead jobs that may already have taken effect (--plan lists them); this can repeat side effects
    #[arg(long, conflicts_with = "id")]
    run_uncertain: bool,
    /// Also run events that do not match a handler's current `when` condition
    #[arg(long, conflicts_with = "id")]
    run_filtered: bool,
    /// Also run the later events of each replayed object again, so that it ends in its newest state (--plan counts them)
    #[arg(long, conflicts_with = "id")]
    run_later_events: bool,
    /// Also run the jobs now that wait because of their handler's `delay` or `debounce`
    #[arg(long, conflicts_with = "id")]
    run_delayed: bool,
    /// How many deliveries to replay per second [default: 50]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..), conflicts_with = "id")]
    rate: Option<i32>,
    /// A note for the audit log and the list of replays
    #[arg(long, value_name = "TEXT", conflicts_with = "id")]
    reason: Option<String>,
    /// The number of deliveries that you expect; this or --confirmation is required with --force, --run-uncertain or --run-later-events, or if more than 1,000 match
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..), conflicts_with_all = ["id", "plan"])]
    count: Option<i64>,
}

fn only_parser() -> impl TypedValueParser<Value = Only> {
    PossibleValuesParser::new(["failed", "unfinished", "unhandled", "all"])
        .try_map(|word| serde_json::from_value::<Only>(word.into()))
}

impl StartArgs {
    /// `shared` has the options that the replay of a single delivery takes too.
    fn request(&self, shared: ReplayRequest) -> BulkReplayRequest {
        BulkReplayRequest {
            filter: self.filter.filter(|ago| whole_minute(Utc::now(), ago)),
            only: self.only.unwrap_or_default(),
            handlers: shared.handlers,
            force: shared.force,
            run_uncertain: self.run_uncertain,
            run_filtered: self.run_filtered,
            run_later_events: self.run_later_events,
            reason: self.reason.clone(),
            rate: self.rate,
            run_delayed: self.run_delayed,
            plan: shared.plan,
            confirmation: shared.confirmation,
            count: self.count,
        }
    }

    /// Plans a replay, or starts one and shows the progress until it ends or is paused.
    pub(crate) async fn run(
        &self,
        screen: Screen,
        client: &Client,
        shared: ReplayRequest,
    ) -> Result<Exit, Failure> {
        let request = self.request(shared);
        if self.filter.has_since()
            && !screen.json
            && let Some(start) = &request.filter.after
        {
            print_stderr(format!(
                "note: --since was rounded down to {start}; use --after for an exact time"
            ));
        }
        mention_archived_days(client, &request.filter).await;

        // Check this first, because a dead job that the replay requeues may soon be retrying too.
        let retrying_hint = if screen.json {
            None
        } else {
            skipped_retries_hint(client, &request).await
        };

        if request.plan {
            show_plan(screen, client, &request, retrying_hint).await
        } else {
            start_and_wait(screen, client, &request, retrying_hint).await
        }
    }
}

async fn mention_archived_days(client: &Client, filter: &DeliveryFilter) {
    let range = query([
        ("source", filter.source.clone()),
        ("after", filter.after.clone()),
        ("before", filter.before.clone()),
    ]);
    archived_days::mention(client, &range).await;
}

async fn show_plan(
    screen: Screen,
    client: &Client,
    request: &BulkReplayRequest,
    retrying_hint: Option<String>,
) -> Result<Exit, Failure> {
    let plan = client.post::<ReplayPlan>(BulkReplay::PATH, request).await?;

    screen.table(&messages::plan_table(&plan));
    screen.line(messages::plan_summary(request, &plan));
    if let Some(cancelled) = plan.cancelled {
        screen.line(format!(
            "This includes cancelled jobs in {}.",
            counted(cancelled, "delivery", "deliveries")
        ));
    }
    if let Some(hint) = retrying_hint {
        screen.line(hint);
    }
    if plan.deliveries > 0 {
        confirm::print_hint(screen, Some(&plan.confirmation));
    }
    Ok(screen.done(&plan))
}

async fn start_and_wait(
    screen: Screen,
    client: &Client,
    request: &BulkReplayRequest,
    retrying_hint: Option<String>,
) -> Result<Exit, Failure> {
    let later_events = unseen_later_events(client, request).await;
    let replay = client.post::<BulkReplay>(BulkReplay::PATH, request).await?;
    screen.line(format!(
        "Replay {} continues in the gateway if this command exits.",
        replay.id
    ));
    let plan = plan_of_skipped_jobs(client, request, &replay).await;

    let shows_progress = !screen.json && io::stderr().is_terminal();
    let replay = super::bulk::until_stopped(client, replay, |replay| {
        if shows_progress {
            draw_progress(replay);
        }
    })
    .await?;

    screen.line(messages::result_summary(request, &replay, plan.as_deref()));
    if let Some(later) = later_events.filter(|later| later.objects > 0) {
        screen.line(messages::old_state_warning(replay.id, &later));
    }
    // The replay has run, so the command must not fail if its outcome can't be counted.
    let outcome = wait_for_outcome(client, replay.id).await;
    match &outcome {
        Ok(outcome) => screen.lines(&messages::outcome_lines(replay.id, outcome)),
        Err(_) => print_stderr(format!(
            "note: the outcome could not be counted; try `hookgate replay show {}`",
            replay.id
        )),
    }
    if let Some(hint) = retrying_hint {
        screen.line(hint);
    }
    screen.value(&Output {
        replay: &replay,
        outcome: outcome.as_ref().ok(),
    });
    Ok(exit_code(&*replay))
}

/// If a replay that has started may skip jobs, requests its plan again, which says why. The replay does not change the
/// jobs that it skips, so the plan still shows them.
async fn plan_of_skipped_jobs(
    client: &Client,
    request: &BulkReplayRequest,
    replay: &BulkReplay,
) -> Option<ApiResponse<ReplayPlan>> {
    let is_backfill =
        request.only == Only::Unhandled || request.filter.state == Some(DeliveryState::Unrouted);
    let skips_uncertain = replay.uncertain > 0 && !request.run_uncertain;
    let may_skip_jobs = replay.expected == 0 || is_backfill || skips_uncertain;
    if !may_skip_jobs {
        return None;
    }

    plan_for(client, request).await
}

/// Counts the later events that the replay leaves out. A user who confirms a plan has seen them there.
async fn unseen_later_events(client: &Client, request: &BulkReplayRequest) -> Option<LaterEvents> {
    if request.confirmation.is_some() || request.run_later_events {
        return None;
    }
    Some(plan_for(client, request).await?.later_events.clone())
}

async fn plan_for(client: &Client, request: &BulkReplayRequest) -> Option<ApiResponse<ReplayPlan>> {
    let plan_request = BulkReplayRequest {
        plan: true,
        confirmation: None,
        count: None,
        ..request.clone()
    };
    client.post(BulkReplay::PATH, &plan_request).await.ok()
}

/// Redraws the progress bar, and ends its line once the replay has stopped.
fn draw_progress(replay: &BulkReplay) {
    let bar = super::bulk::bar(replay.replayed, replay.expected);
    let end = if replay.state == BulkState::Running {
        ""
    } else {
        "\n"
    };
    let _ = write!(io::stderr(), "\r{bar}{end}");
}

/// If a replay of dead jobs leaves out retrying ones that match its other filters, returns how to include them.
async fn skipped_retries_hint(client: &Client, request: &BulkReplayRequest) -> Option<String> {
    if !matches!(
        (&request.filter.state, request.only),
        (Some(DeliveryState::Dead), Only::All | Only::Failed) | (None, Only::Failed)
    ) {
        return None;
    }
    let suggested = DeliveryFilter {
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
            retrying: Some(true),
            failing: None,
            ..suggested.clone()
        };
        // A hint must not make the replay fail.
        let (found, _) = client
            .list::<DeliverySummary>("deliveries", &retrying.query(), 1)
            .await
            .ok()?;
        if !found.is_empty() {
            return Some(format!(
                "Jobs that are still retrying are skipped. To include them, run `{}{}`.",
                replay_command(&suggested, handlers),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_time_is_rounded_down_to_the_whole_minute() {
        for now in ["2026-11-30T12:00:01Z", "2026-11-30T12:00:59Z"] {
            assert_eq!(
                whole_minute(now.parse().unwrap(), Duration::from_secs(3600)).unwrap(),
                "2026-11-30T11:00:00Z"
            );
        }
    }
}
