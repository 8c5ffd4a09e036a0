//! `lanes`: shows which lanes (ordered job queues) are blocked and why. It can also pause or resume a lane, and skip or
//! cancel its jobs.

use serde_json::{Value, json};

use crate::plural::counted;
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::job_count::JobCount;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// See which lanes are blocked, and let them continue
#[derive(Debug, clap::Parser)]
#[command(name = "lanes")]
pub(crate) enum Command {
    /// List lanes that are busy or stopped, or that have dead jobs
    List(List),
    /// Show a lane with its next job
    Show(One),
    /// Pause a lane: a running job ends normally, and no other starts
    Pause(One),
    /// Continue a lane after a pause or a halt; the job that halted it is tried first
    Resume(One),
    /// Mark a lane's first job as dead, and continue with the next
    #[command(
        after_help = "The skipped job can be redriven: `hookgate replay DELIVERY`. It then runs next in its lane."
    )]
    Skip(One),
    /// Mark all queued jobs of a lane as dead
    #[command(after_help = "To queue a job again, run `hookgate replay DELIVERY`. A running job ends normally.")]
    Cancel {
        #[command(flatten)]
        one: One,
        #[command(flatten)]
        count: JobCount,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Only lanes in this state
    #[arg(long, value_parser = super::sql::STATES)]
    state: Option<String>,
    /// Only lanes of this handler
    #[arg(long)]
    handler: Option<String>,
    /// Only lanes of this source
    #[arg(long)]
    source: Option<String>,
    /// Only lanes with this ordering key
    #[arg(long)]
    key: Option<String>,
    /// How many lanes to show at most
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, clap::Args)]
pub(crate) struct One {
    /// The lane's id, as `list` shows it
    id: LaneId,
    #[command(flatten)]
    api: Api,
}

/// A lane's id. Only hexadecimal digits are accepted, so the id is safe to put into a URL path.
#[derive(Debug, Clone)]
pub(crate) struct LaneId(String);

impl std::str::FromStr for LaneId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(Self(text.to_ascii_lowercase()));
        }
        Err("a lane's id is 32 hexadecimal digits: `hookgate lanes list` shows them".to_owned())
    }
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let screen = invocation.screen;
        let (verb, one, request) = match self {
            Command::List(wanted) => return list(invocation, wanted).await,
            Command::Show(One { id, api }) => {
                let lane = Client::connect(invocation, api)?.get_json(&format!("lanes/{}", id.0), &[]).await?;
                details(&lane).iter().for_each(|line| screen.line(line));
                screen.value(&lane);
                return Ok(Exit::Done);
            }
            Command::Pause(one) => ("pause", one, json!({})),
            Command::Resume(one) => ("resume", one, json!({})),
            Command::Skip(one) => ("skip", one, json!({})),
            Command::Cancel { one, count } => ("cancel", one, count.added_to(&json!({}))),
        };
        let done =
            Client::connect(invocation, &one.api)?.post_json(&format!("lanes/{}/{verb}", one.id.0), &request).await?;
        screen.line(result_line(verb, &done));
        screen.value(&done);
        Ok(Exit::Done)
    }
}

async fn list(invocation: &Invocation, wanted: &List) -> Result<Exit, Failure> {
    let client = Client::connect(invocation, &wanted.api)?;
    let filters =
        [("state", &wanted.state), ("handler", &wanted.handler), ("source", &wanted.source), ("key", &wanted.key)];
    let filters: Vec<(&str, String)> =
        filters.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))).collect();
    let (items, cursor) = client.list_json("lanes", &filters, wanted.limit.into()).await?;
    invocation.screen.table(&table(&items));
    invocation.screen.value(&json!({ "items": items, "next": cursor }));
    Ok(Exit::Done)
}

/// If the job's lane is halted or paused, returns a message with the commands that unblock the lane.
pub(crate) fn advice(job: &Value) -> Option<String> {
    let state = job["stopped"].as_str()?;
    let (key, handler, id) = (text_of(job, "lane"), text_of(job, "handler"), text_of(job, "lane_id"));
    let mut line =
        format!("Lane {key} of {handler} is {state}: nothing in it runs until `hookgate lanes resume {id}`.");
    // `skip` refuses a first job that has not failed, such as a dead one that was queued again.
    if state == "halted" && job["failures"] != 0 {
        line += &format!(" `hookgate lanes skip {id}` continues without its first job.");
    }
    Some(line)
}

fn result_line(verb: &str, done: &Value) -> String {
    let (lane, left) = (&done["lane"], &done["left"]);
    let name = format!("{} of {}", text_of(lane, "key"), text_of(lane, "handler"));
    match verb {
        "pause" if lane["pausing"] == true => format!("{name} will be paused when its running job ends."),
        "skip" if *left == 0 => {
            format!("{name}: the job that halted it stays dead. The lane is {}.", text_of(lane, "state"))
        }
        "skip" => format!("{name}: its first job is now marked dead. The lane is {}.", text_of(lane, "state")),
        "cancel" => format!(
            "{name}: {} now marked dead. The lane is {}.",
            counted(left, "job is", "jobs are"),
            text_of(lane, "state")
        ),
        _ => format!("{name} is {}.", text_of(lane, "state")),
    }
}

fn table(items: &[Value]) -> Table {
    let mut table =
        Table::new(["LANE", "HANDLER", "SOURCE", "STATE", "PENDING", "FAILURES", "NEXT TRY", "GAPS", "KEY"]);
    for lane in items {
        let head = &lane["head"];
        let failures = head["failures"].as_u64().map(|n| n.to_string()).unwrap_or_default();
        table.row([
            text_of(lane, "id"),
            text_of(lane, "handler"),
            text_of(lane, "source"),
            state(lane),
            lane["pending"].to_string(),
            failures,
            text_of(head, "next_try"),
            lane["gaps"].to_string(),
            text_of(lane, "key"),
        ]);
    }
    table
}

fn state(lane: &Value) -> String {
    let state = text_of(lane, "state");
    match (lane["pausing"] == true, lane["unapplied"].is_null()) {
        (true, _) => format!("{state}, pausing"),
        (false, false) => format!("{state}, unapplied"),
        (false, true) => state,
    }
}

fn details(lane: &Value) -> Vec<String> {
    let head = &lane["head"];
    let mut lines = vec![
        format!("lane       {}", text_of(lane, "id")),
        format!("key        {}", text_of(lane, "key").escape_debug()),
        format!(
            "handler    {} on {}, order {}",
            text_of(lane, "handler"),
            text_of(lane, "source"),
            text_of(lane, "order")
        ),
        format!("state      {}, {} pending", state(lane), lane["pending"]),
    ];
    if !head.is_null() {
        lines.push(format!(
            "head       {}  attempt {}, {} failures",
            text_of(head, "delivery"),
            head["attempt"],
            head["failures"]
        ));
    }
    if let Some(error) = head["error"].as_str().or(head["dead"].as_str()) {
        lines.push(format!("error      {}", error.replace(char::is_control, " ")));
    }
    if let Some(reason) = head["dead"].as_str() {
        lines.push(format!("halted     by this job, which is dead ({reason}): resume to try it again, or skip it"));
    } else if head["blocked_seconds"].is_number() {
        let seconds = head["blocked_seconds"].as_f64().unwrap_or_default();
        lines.push(format!("failing    for {seconds:.0} s, next try {}", text_of(head, "next_try")));
    }
    if lane["gaps"] != 0 || lane["outside"] != 0 {
        lines.push(format!("missing    {} dead, {} retrying outside", lane["gaps"], lane["outside"]));
    }
    if !lane["unapplied"].is_null() {
        let delivery = text_of(lane, "unapplied");
        lines.push(format!("unapplied  the newest event's job is dead: hookgate replay {delivery}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn halted() -> Value {
        json!({
            "id": "00ff", "key": "in_1", "handler": "billing", "source": "stripe", "order": "lane", "state": "halted",
            "pausing": false, "pending": 3, "gaps": 1, "outside": 0, "unapplied": null,
            "head": {"delivery": "d1", "attempt": 2, "failures": 2, "next_try": "T", "failing_since": "S",
                     "blocked_seconds": 61.4},
        })
    }

    #[test]
    fn a_row_tells_what_holds_the_lane_up() {
        let unapplied = json!({"id": "01", "key": "k", "handler": "h", "source": "s", "state": "idle", "pausing": false,
                               "pending": 0, "gaps": 2, "unapplied": "d9", "head": null});
        assert_eq!(
            table(&[halted(), unapplied]).lines(None),
            [
                "LANE  HANDLER  SOURCE  STATE            PENDING  FAILURES  NEXT TRY  GAPS  KEY",
                "00ff  billing  stripe  halted           3        2         T         1     in_1",
                "01    h        s       idle, unapplied  0        -         -         2     k",
            ]
        );
    }

    #[test]
    fn the_details_name_the_head_and_what_is_missing() {
        let lines = details(&halted()).join("\n");
        assert!(lines.contains("head       d1  attempt 2, 2 failures"), "{lines}");
        assert!(lines.contains("failing    for 61 s, next try T"), "{lines}");
        assert!(lines.contains("missing    1 dead, 0 retrying outside"), "{lines}");
    }

    #[test]
    fn what_was_done_is_told_in_a_sentence() {
        let done = |lane: Value| json!({"left": 2, "lane": lane});
        assert_eq!(result_line("resume", &done(halted())), "in_1 of billing is halted.");
        assert_eq!(
            result_line("cancel", &done(halted())),
            "in_1 of billing: 2 jobs are now marked dead. The lane is halted."
        );
        let mut pausing = halted();
        pausing["pausing"] = true.into();
        assert_eq!(result_line("pause", &done(pausing)), "in_1 of billing will be paused when its running job ends.");
    }
}
