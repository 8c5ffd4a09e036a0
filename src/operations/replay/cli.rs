//! `replay`: runs a delivery's handlers again. [`crate::operations::bulk_replay::start_cli`] replays many deliveries.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use uuid::Uuid;

use crate::operations::bulk_replay::start_cli::{self, FILTERS, Many};
use crate::operations::lanes;
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::id::Id;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// Run the handlers of one delivery again, or of many
#[derive(Debug, clap::Parser)]
#[command(name = "replay", 
    group(clap::ArgGroup::new("which").required(true).multiple(true).arg("id").args(FILTERS)),
    after_help = "By default, only unfinished handlers run. Finished handlers run again only with --force. Events \
                  that a condition filtered out run with --handler or --force."
)]
pub(crate) struct Args {
    /// The delivery's id, or the provider's id of the event
    #[arg(conflicts_with_all = FILTERS)]
    id: Option<Id>,
    /// Only this handler; may be given several times
    #[arg(long = "handler", value_name = "HANDLER")]
    handlers: Vec<String>,
    /// Also run finished handlers again; this repeats their side effects, unless they use a guard such as cx.once or
    /// cx.step
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    many: Many,
    #[command(flatten)]
    api: Api,
}

impl Run for Args {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let client = Client::connect(invocation, &self.api)?;
        let Some(id) = &self.id else {
            return start_cli::run(invocation, &client, &self.many, &self.handlers, self.force).await;
        };
        let mut wanted = json!({"force": self.force});
        if !self.handlers.is_empty() {
            wanted["handlers"] = json!(self.handlers);
        }
        let id = id.delivery(&client).await?;
        let mut done = client.post_json(&format!("deliveries/{id}/replay"), &wanted).await?;
        invocation.screen.line(format!("delivery {id}"));
        if is_empty(&done) {
            invocation.screen.line(NOBODY);
        } else {
            invocation.screen.table(&table(&done));
        }
        let reasons = blockers(&client, id, &done).await.unwrap_or_default();
        for sentence in &reasons {
            invocation.screen.line(sentence);
        }
        done["delivery"] = json!(id);
        done["held"] = json!(reasons);
        invocation.screen.value(&done);
        Ok(Exit::Done)
    }
}

const NOBODY: &str =
    "Nothing was queued: no handler takes this event. Add one whose source and events match, then replay it again.";
const OTHER_TYPE: &str = "does not take this event type";

/// Whether the replay's response shows that no handler subscribes to the event.
fn is_empty(done: &Value) -> bool {
    let none = |key: &str| done[key].as_array().is_none_or(Vec::is_empty);
    let skipped = done["skipped"].as_array().map(Vec::as_slice).unwrap_or_default();
    ["queued", "redriven", "hastened"].into_iter().all(none) && skipped.iter().all(|one| one["why"] == OTHER_TYPE)
}

/// Returns messages that explain why the delivery's queued jobs can't start yet, and which command unblocks them.
async fn blockers(client: &Client, id: Uuid, done: &Value) -> Result<Vec<String>, Failure> {
    let queued: Vec<&str> = ["queued", "redriven", "hastened"]
        .iter()
        .flat_map(|key| done[*key].as_array().into_iter().flatten().filter_map(Value::as_str))
        .collect();
    // Look for halted or paused lanes among all of the delivery's jobs, not only those in `queued`. A job that was
    // queued before this replay can be blocked too.
    let jobs = client.get_json(&format!("deliveries/{id}/jobs"), &[]).await?;
    let stopped: BTreeSet<String> =
        jobs["items"].as_array().into_iter().flatten().filter_map(lanes::cli::advice).collect();
    let mut reasons: Vec<String> = stopped.into_iter().collect();
    if queued.is_empty() {
        return Ok(reasons);
    }
    let found = client.get_json("deliveries", &[("id", id.to_string())]).await?;
    let source = text_of(&found["items"][0], "source");
    let list = async |path: &str| {
        Ok::<_, Failure>(client.get_json(path, &[]).await?["items"].as_array().cloned().unwrap_or_default())
    };
    let (pauses, breakers, handlers) = (list("pauses").await?, list("breakers").await?, list("handlers").await?);
    reasons.extend(pauses.iter().filter_map(|pause| paused(pause, &source, &queued)));
    reasons.extend(breakers.iter().filter_map(|breaker| breaker_warning(breaker, &queued)));
    reasons.extend(handlers.iter().filter_map(|handler| unserved(handler, &queued)));
    Ok(reasons)
}

fn paused(pause: &Value, source: &str, queued: &[&str]) -> Option<String> {
    let handler = pause["handler"].as_str();
    let is_about = pause["source"].as_str().is_none_or(|paused| paused == source)
        && handler.is_none_or(|handler| queued.contains(&handler));
    let (of_source, of_handler) = (pause["source"].as_str(), handler);
    let (what, scope) = match (of_source, of_handler) {
        (None, None) => ("everything is paused".to_owned(), "--all".to_owned()),
        (Some(source), None) => (format!("source {source} is paused"), format!("--source {source}")),
        (None, Some(handler)) => (format!("handler {handler} is paused"), format!("--handler {handler}")),
        (Some(source), Some(handler)) => {
            (format!("handler {handler} is paused on {source}"), format!("--source {source} --handler {handler}"))
        }
    };
    is_about.then(|| format!("The job can't start yet: {what}. `hookgate resume {scope}` starts it."))
}

/// Returns a warning if this breaker blocks one of the `queued` forwards. A forward's breaker is named `HOST#FORWARD`.
fn breaker_warning(breaker: &Value, queued: &[&str]) -> Option<String> {
    let name = breaker["name"].as_str()?;
    let (_, forward) = name.rsplit_once('#')?;
    (breaker["state"] != "closed" && queued.contains(&forward)).then(|| {
        let name = text_of(breaker, "name");
        format!(
            "The job can't start yet: the destination of {forward} is failing and gets no calls until \
             {}. `hookgate breakers close \
             '{name}'` tries it at once.",
            text_of(breaker, "open_until")
        )
    })
}

fn unserved(handler: &Value, queued: &[&str]) -> Option<String> {
    let name = handler["name"].as_str().filter(|name| queued.contains(name))?;
    (handler["live_workers"] == 0)
        .then(|| format!("The job can't start yet: no running worker has the handler {name}."))
}

fn table(done: &Value) -> Table {
    let mut table = Table::new(["HANDLER", "WHAT"]);
    for (key, what) in
        [("queued", "queued"), ("redriven", "was dead, queued again"), ("hastened", "was waiting, due now")]
    {
        for handler in done[key].as_array().into_iter().flatten() {
            table.row([handler.as_str().unwrap_or_default().to_owned(), what.to_owned()]);
        }
    }
    for skipped in done["skipped"].as_array().into_iter().flatten() {
        table.row([text_of(skipped, "handler"), format!("left alone: {}", text_of(skipped, "why"))]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_handler_is_listed_with_what_was_done_about_it() {
        let done = json!({
            "run": 4, "queued": ["a"], "redriven": ["b"], "hastened": ["c"],
            "skipped": [{"handler": "d", "why": "done"}],
        });
        assert_eq!(
            table(&done).lines(None),
            [
                "HANDLER  WHAT",
                "a        queued",
                "b        was dead, queued again",
                "c        was waiting, due now",
                "d        left alone: done",
            ]
        );
    }

    #[test]
    fn what_keeps_a_job_from_starting_is_told_with_the_command_that_helps() {
        let pause = |source: Option<&str>, handler: Option<&str>| json!({"source": source, "handler": handler});
        let told = |pause: &Value| paused(pause, "stripe", &["billing"]).unwrap_or_default();
        assert!(told(&pause(None, None)).contains("hookgate resume --all"));
        assert!(told(&pause(Some("stripe"), None)).contains("hookgate resume --source stripe"));
        assert!(told(&pause(None, Some("billing"))).contains("hookgate resume --handler billing"));
        assert_eq!(told(&pause(None, Some("mail"))) + &told(&pause(Some("github"), None)), "");
        let breaker = |state: &str| json!({"name": "http://a:80#billing", "state": state, "open_until": "T"});
        let told = breaker_warning(&breaker("open"), &["billing"]).unwrap_or_default();
        assert!(told.contains("hookgate breakers close 'http://a:80#billing'"), "{told}");
        assert_eq!(breaker_warning(&breaker("open"), &["mail"]), None);
        assert_eq!(breaker_warning(&breaker("closed"), &["billing"]), None);
        assert!(unserved(&json!({"name": "billing", "live_workers": 0}), &["billing"]).is_some());
    }

    #[test]
    fn a_delivery_that_no_handler_takes_is_told_from_one_whose_handlers_are_done() {
        let done = |skipped: Value| json!({"queued": [], "redriven": [], "hastened": [], "skipped": skipped});
        assert!(is_empty(&done(json!([]))));
        assert!(is_empty(&done(json!([{"handler": "a", "why": OTHER_TYPE}]))));
        assert!(!is_empty(&done(json!([{"handler": "a", "why": "done"}]))));
    }
}
