//! `jobs`: lists unfinished jobs, and cancels them.

use hookgate_base::counted;
use hookgate_config::Name;
use serde_json::json;

use super::api::{CancelListRequest, CancelRequest, CancelResult, NamedJob, QueuedJob, QueuedState, TOGETHER};
use crate::api::confirmation::confirm_jobs;
use crate::features::filter::DeliveryFilter;
use crate::features::filter::cli::SharedArgs;
use crate::terminal::format::{ago, query, text};
use crate::terminal::{
    ApiResponse, Client, Columns, Context, Exit, Failure, Id, JobCount, Run, Screen, Table, print_stderr,
    refuse_unknown_source,
};

/// See unfinished jobs, and cancel them
#[derive(Debug, clap::Parser)]
#[command(name = "jobs")]
pub(crate) enum Command {
    /// List unfinished jobs, starting with the newest delivery
    List(List),
    /// Cancel jobs: they become dead, and `replay` brings them back
    Cancel(Cancel),
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Only jobs in this state
    #[arg(long, value_parser = QueuedState::NAMES.to_vec())]
    state: Option<String>,
    /// Only jobs of this handler
    #[arg(long)]
    handler: Option<Name>,
    #[command(flatten)]
    shared: SharedArgs,
    /// Only jobs with this ordering key; applies only to handlers that run their jobs in order
    #[arg(long, value_name = "KEY")]
    lane: Option<String>,
    /// Only jobs that are due now, or only those that are due later
    #[arg(long, value_parser = ["now", "later"])]
    due: Option<String>,
    /// How many jobs to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

#[derive(Debug, clap::Args)]
#[command(
    group(clap::ArgGroup::new("which").required(true).multiple(true).args(["delivery", "handler"]).args(SharedArgs::IDS)),
    override_usage = "hookgate jobs cancel [OPTIONS] <FILTERS>",
    after_help = "Either --plan or --yes is needed. Running jobs are counted but not cancelled, unless you add \
                  --running. Then their results are refused and their writes through cx.tx() are rolled back. \
                  A local command is stopped within seconds; other handlers run to their end. \
                  Their effects in other systems are not undone."
)]
pub(crate) struct Cancel {
    /// Jobs of this delivery, or of the event with this provider's id. --event then takes an event's index, from 0
    #[arg(long, value_name = "ID", conflicts_with_all = ["key", "since", "after", "before", "status", "error", "field", "pointer"])]
    delivery: Option<Id>,
    /// Jobs of this handler
    #[arg(long)]
    handler: Option<Name>,
    #[command(flatten)]
    shared: SharedArgs,
    /// Only this run of the delivery: 0 is the original run, higher numbers are replays
    #[arg(long, value_name = "N", requires = "delivery")]
    run: Option<u32>,
    /// Cancel running jobs, too
    #[arg(long)]
    running: bool,
    /// The reason, shown with the cancelled jobs
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Only show how many jobs would be cancelled
    #[arg(long = "plan", alias = "dry-run", conflicts_with = "yes")]
    dry_run: bool,
    /// Cancel the jobs
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    count: JobCount,
}

impl Run for Command {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        match self {
            Command::List(args) => list(screen, client, args).await,
            Command::Cancel(args) => cancel(screen, client, args).await,
        }
    }
}

async fn list(screen: Screen, client: &Client, args: List) -> Result<Exit, Failure> {
    let filters = query([
        ("state", args.state),
        ("handler", args.handler.as_ref().map(Name::to_string)),
        ("lane", args.lane),
        ("due", args.due),
    ]);
    let filters = [filters, args.shared.filter(ago).query()].concat();
    let (items, next) = client.list("jobs", &filters, args.limit as usize).await?;
    screen.table(&table(&items));
    if next.is_some() {
        screen.line(format!("\nThere may be more than these {}: --limit N shows them.", items.len()));
    }
    Ok(screen.done(&json!({"items": items, "more": next.is_some()})))
}

async fn cancel(screen: Screen, client: &Client, args: Cancel) -> Result<Exit, Failure> {
    let mut filter = DeliveryFilter { handler: args.handler.as_ref().map(Name::to_string), ..args.shared.filter(ago) };
    if let Some((name, _)) = filter.query().iter().find(|(_, value)| value.is_empty()) {
        return Err(Failure::usage(format!("--{name} is empty: give it a value, or leave it out")));
    }
    let index = filter.event.take_if(|_| args.delivery.is_some()).map(|event| event.parse()).transpose();
    let mut index =
        index.map_err(|_| Failure::usage("with --delivery, --event takes the index of an event, such as 0"))?;
    let mut delivery = None;
    if let Some(id) = &args.delivery {
        let found = *delivery.insert(id.delivery(client).await?);
        if index.is_none() {
            index = id.in_batch(client, found).await?.map(|(index, _)| index);
        }
    }
    let number = |number: Option<u32>| number.map(|number| i32::try_from(number).unwrap_or(i32::MAX));
    let request = CancelRequest {
        delivery: delivery.map(|delivery| delivery.to_string()),
        event: number(index),
        run: number(args.run),
        handler: filter.handler.clone(),
        source: filter.source.clone(),
        tenant: filter.tenant.clone(),
        running: args.running,
        dry_run: !args.yes,
        count: args.count.expected(),
        reason: args.reason,
    };
    let done = match filter.query().iter().all(|(name, _)| ["handler", "source", "tenant"].contains(name)) {
        true => cancel_all(client, request).await?,
        false => cancel_listed(client, &filter, request).await?,
    };
    let jobs = counted(done.cancelled, "job", "jobs");
    let mut line = match (args.yes, args.dry_run) {
        (true, _) => format!("{} cancelled.", counted(done.cancelled, "job is", "jobs are")),
        (false, true) => format!("{jobs} would be cancelled."),
        (false, false) => {
            let advice = format!("add --yes --count {} to confirm", done.cancelled);
            return Err(Failure::usage(format!("this would cancel {jobs}")).advise(advice));
        }
    };
    if done.running > 0 {
        line += &format!(" {} still running or waiting for a batch: --running cancels them too.", done.running);
    }
    screen.line(line);
    if done.cancelled > 0 && (index.is_some() || filter.event.or(filter.ordering_key).or(filter.pointer).is_some()) {
        screen.line("If a handler takes all events of a request in one job, that job is cancelled with all of them.");
    }
    if args.running && done.cancelled > 0 {
        screen.line("What a running job has sent can arrive until its `timeout`, even behind its key's next event.");
    }
    Ok(screen.done(&done))
}

async fn cancel_all(client: &Client, mut request: CancelRequest) -> Result<CancelResult, Failure> {
    let mut done = CancelResult::clone(&*client.post("jobs/cancel", &request).await?);
    request.count = None;
    while !request.dry_run && done.more {
        let next = client.post::<CancelResult>("jobs/cancel", &request).await?;
        done = CancelResult { cancelled: done.cancelled + next.cancelled, ..*next };
    }
    Ok(done)
}

/// Cancels what `jobs list` shows, all at once, so that no lane moves on to a job that is about to be cancelled.
async fn cancel_listed(
    client: &Client,
    filter: &DeliveryFilter,
    mut request: CancelRequest,
) -> Result<CancelResult, Failure> {
    refuse_unknown_source(client, filter.source.as_deref()).await?;
    let (jobs, _) = client.list::<QueuedJob>("jobs", &filter.query(), TOGETHER + 1).await?;
    if jobs.len() > TOGETHER {
        let advice = "pause the handler, and cancel them in parts with --after and --before";
        return Err(Failure::no(format!("more than {TOGETHER} jobs match")).advise(advice));
    }
    let running = jobs.iter().filter(|job| job.state == QueuedState::Running && !request.running).count() as i64;
    let planned = CancelResult { dry_run: true, cancelled: jobs.len() as i64 - running, running, more: false };
    if let Some(count) = request.count.take() {
        confirm_jobs(planned.cancelled, count).map_err(|error| Failure::no(error.to_string()))?;
    }
    if request.dry_run {
        return Ok(planned);
    }
    let named = |job: &ApiResponse<QueuedJob>| NamedJob {
        delivery: job.delivery,
        event: job.event,
        run: job.run,
        handler: job.handler.clone(),
    };
    let request =
        CancelListRequest { jobs: jobs.iter().map(named).collect(), running: request.running, reason: request.reason };
    let done = CancelResult::clone(&*client.post("jobs/cancel/bulk", &request).await?);
    let ended = jobs.len() as i64 - done.cancelled - done.running;
    if ended > 0 {
        print_stderr(format!("note: {} before the cancellation", counted(ended, "job has ended", "jobs have ended")));
    }
    Ok(done)
}

fn table(items: &[ApiResponse<QueuedJob>]) -> Table {
    Columns::of(items)
        .column("DELIVERY", |job| text(&job.delivery))
        .column("EVENT", |job| text(&job.event))
        .column("RUN", |job| text(&job.run))
        .column("SOURCE", |job| text(&job.source))
        .column("HANDLER", |job| text(&job.handler))
        .column("STATE", |job| state(job))
        .column("DUE", |job| text(&(job.state != QueuedState::Held).then_some(job.due)))
        .column("FAILURES", |job| text(&job.failures))
        .column("LANE", |job| text(&job.lane))
        .table()
}

fn state(job: &QueuedJob) -> String {
    let is_paused = job.paused && job.state != QueuedState::Running;
    if is_paused { format!("{} (paused)", text(&job.state)) } else { text(&job.state) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::samples::{ID, TIME, answer, cells};

    #[test]
    fn a_job_that_a_pause_holds_says_so() {
        let job = json!({"delivery": ID, "event": 0, "run": 0, "source": "stripe", "handler": "mail", "paused": true,
                         "attempt": 2, "failures": 2, "rescues": 0, "due": TIME, "out_of_order": false});
        assert_eq!(
            cells(&table(&["ready", "running"].map(|state| answer(job.clone(), json!({"state": state}))))),
            [
                "DELIVERY|EVENT|RUN|SOURCE|HANDLER|STATE|DUE|FAILURES|LANE",
                "ID|0|0|stripe|mail|ready (paused)|T|2|-",
                "ID|0|0|stripe|mail|running|T|2|-",
            ]
        );
    }
}
