//! `failures`: lists the events whose handlers fail, with the causes.

use std::collections::BTreeSet;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use hookgate_operations::deliveries::api::{
    AttemptOutcome, Delivery, DeliveryState, DeliverySummary, JobState, LaneStop,
};
use hookgate_operations::deliveries::events::DeliveryEvent;
use hookgate_operations::filter::DeliveryFilter;
use hookgate_store::sql::search::Stamp;
use serde::Serialize;
use serde_json::json;
use uuid::Uuid;

use crate::commands::deliveries::{lane_advice, next_try};
use crate::commands::filter::Filters;
use crate::commands::filter::replay_command::replay_command;
use crate::format::{text, time};
use crate::{Client, Columns, Context, Exit, Failure, Run, Table, refuse_unknown_source};

/// How many deliveries are fetched concurrently.
const CONCURRENT_REQUESTS: usize = 8;

/// List failed events and their errors
#[derive(Debug, clap::Parser)]
#[command(
    name = "failures",
    after_help = "This lists jobs that are dead, are being retried, need approval for a retry, or have halted their \
                  lane. Dismissed jobs are omitted. In other commands, `--state failing` selects the same jobs."
)]
pub(super) struct Args {
    #[command(flatten)]
    filters: Filters,
    /// How many deliveries to show, newest first
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

impl Run for Args {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        let asked = DeliveryFilter {
            failing: None,
            ..self.filters.filter()
        };
        let search = match (&asked.state, asked.retrying.or(asked.held)) {
            (None, None) => DeliveryFilter {
                failing: Some(true),
                ..asked.clone()
            },
            (Some(DeliveryState::Dead), _) => asked.clone(),
            (None | Some(DeliveryState::Pending), _) => DeliveryFilter {
                retrying: Some(true),
                ..asked.clone()
            },
            (Some(state), _) => {
                let advice = format!("`hookgate deliveries list --state {state}` lists those");
                return Err(Failure::usage(format!(
                    "a delivery in the state {state} is no failure"
                ))
                .advise(advice));
            }
        };
        let (deliveries, next) = client
            .list::<DeliverySummary>("deliveries", &search.query(), self.limit as usize)
            .await?;
        if deliveries.is_empty() {
            refuse_unknown_source(client, asked.source.as_deref()).await?;
        }
        let more = next.is_some();
        let newest: Vec<Uuid> = deliveries.iter().map(|delivery| delivery.id).collect();
        let read = |id| async move {
            client
                .get::<Delivery>(&format!("deliveries/{id}"), &[])
                .await
        };
        let found: Vec<_> = stream::iter(newest)
            .map(read)
            .buffered(CONCURRENT_REQUESTS)
            .try_collect()
            .await?;
        let mut items: Vec<_> = found
            .iter()
            .flat_map(|delivery| failing_jobs(delivery))
            .collect();
        items.retain(|job| {
            asked
                .handler
                .as_ref()
                .is_none_or(|handler| handler == job.handler)
        });
        if search.failing.is_none() {
            items
                .retain(|job| (job.state == "dead") == (search.state == Some(DeliveryState::Dead)));
        }
        if asked.asks_about_attempts() {
            keep_own_failures(client, &asked, &mut items).await?;
        }
        for batch in found
            .iter()
            .filter(|one| one.summary.events > 1)
            .map(|one| one.summary.id)
        {
            let events = client
                .all::<DeliveryEvent>(&format!("deliveries/{batch}/events"))
                .await
                .unwrap_or_default();
            for job in items
                .iter_mut()
                .filter(|job| job.delivery == batch && job.event > 0)
            {
                job.event_type = events
                    .iter()
                    .find(|one| one.event == job.event)
                    .and_then(|one| one.event_type.clone());
            }
        }
        if items.is_empty() {
            screen.line(if more {
                "None among the newest deliveries."
            } else {
                "No matching failures."
            });
        } else {
            screen.table(&table(&items));
            screen.line("\n`hookgate deliveries show ID` shows all attempts.");
            if items
                .iter()
                .any(|item| !item.erased && item.stopped.is_none() && item.state != "held")
            {
                screen.line(format!(
                    "After you fix the cause, `{}` runs these events now, and `hookgate replay ID` runs one.",
                    replay_command(&search, &[])
                ));
            }
            if items
                .iter()
                .any(|item| item.state == "dead" && !item.erased && item.stopped.is_none())
            {
                screen.line(format!(
                    "A dead job may overwrite the work of later events. `{} --run-later-events --plan` shows how to \
                     run them all in order.",
                    replay_command(&search, &[])
                ));
            }
            if items.iter().any(|item| item.state == "dead") {
                screen.line("If a dead job needs no replay, dismiss it: `hookgate jobs dismiss --delivery ID --yes`.");
            }
            let mut attempts = found.iter().flat_map(|delivery| &delivery.attempts);
            if attempts.any(|one| one.outcome == AttemptOutcome::Cancelled && one.worker.is_some())
            {
                screen.line("A job was cancelled while it ran, so it may have had its effect: check before a replay.");
            }
            if items.iter().any(|item| item.state == "held") {
                screen.line(
                    "A held event runs only after a person decides: see `hookgate held list`.",
                );
            }
            for advice in items
                .iter()
                .filter_map(|item| item.advice.as_ref())
                .collect::<BTreeSet<_>>()
            {
                screen.line(advice);
            }
        }
        if more {
            screen.line("There are more: --limit N shows them.");
        }
        Ok(screen.done(&json!({"items": items, "more": more})))
    }
}

/// Drops the jobs whose delivery matches only because of another handler.
async fn keep_own_failures(
    client: &Client,
    requested: &DeliveryFilter,
    jobs: &mut Vec<FailingJob<'_>>,
) -> Result<(), Failure> {
    let after = jobs.last().map(|oldest| oldest.delivery.to_string());
    for handler in jobs.iter().map(|job| job.handler).collect::<BTreeSet<_>>() {
        let own = DeliveryFilter {
            handler: Some(handler.to_owned()),
            after: after.clone(),
            ..requested.clone()
        };
        let (own, _) = client
            .list::<DeliverySummary>("deliveries", &own.query(), usize::MAX)
            .await?;
        jobs.retain(|job| {
            job.handler != handler || own.iter().any(|delivery| delivery.id == job.delivery)
        });
    }
    Ok(())
}

/// A line of the command's output.
#[derive(Debug, Serialize)]
struct FailingJob<'a> {
    delivery: Uuid,
    source: &'a str,
    event_type: Option<String>,
    handler: &'a str,
    event: i32,
    run: i32,
    /// `dead`, `held`, `halted`, `paused` or `retrying`.
    state: &'a str,
    attempts: i32,
    next_try: Option<Stamp>,
    error: Option<&'a str>,
    /// Whether the delivery is erased, so that it can't be replayed.
    erased: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    test: bool,
    lane: Option<&'a str>,
    lane_id: Option<&'a str>,
    stopped: Option<&'a LaneStop>,
    #[serde(skip)]
    advice: Option<String>,
}

/// Returns the delivery's jobs that are dead, or that have failed and not succeeded since. Dismissed jobs are left out.
fn failing_jobs(Delivery { summary, jobs, .. }: &Delivery) -> impl Iterator<Item = FailingJob<'_>> {
    let failing = jobs.iter().filter(|job| {
        job.state == JobState::Dead || job.state != JobState::Done && job.failures != 0
    });
    failing
        .filter(|job| job.dismissed_at.is_none())
        .map(|job| FailingJob {
            delivery: summary.id,
            source: &summary.source,
            event_type: summary.event_type.clone(),
            handler: &job.handler,
            event: job.event,
            run: job.run,
            state: match job.state {
                JobState::Dead => "dead",
                JobState::Held => "held",
                _ => job.stopped.as_ref().map_or("retrying", LaneStop::as_str),
            },
            attempts: job.attempt,
            next_try: next_try(job),
            error: job.error.as_deref(),
            test: summary.test,
            erased: summary.erased_at.is_some(),
            lane: job.lane.as_deref(),
            lane_id: job.lane_id.as_deref(),
            stopped: job.stopped.as_ref(),
            advice: lane_advice(job),
        })
}

fn table(items: &[FailingJob<'_>]) -> Table {
    Columns::new(items)
        .column("DELIVERY", |item| text(&item.delivery))
        .column("SOURCE", |item| text(&item.source))
        .column("EVENT", |item| {
            text(&item.event_type) + if item.test { " (test)" } else { "" }
        })
        .column("HANDLER", |item| text(&item.handler))
        .column("STATE", |item| text(&item.state))
        .column("ATTEMPTS", |item| text(&item.attempts))
        .column("NEXT TRY", |item| time(item.next_try))
        .column("ERROR", |item| {
            if item.erased {
                "(erased)".to_owned()
            } else {
                text(&item.error)
            }
        })
        .table()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use hookgate_operations::deliveries::samples;

    #[test]
    fn jobs_that_failed_and_are_not_done_are_listed_with_their_error() {
        let job = |handler: &str, state: &str, failures: i64| -> Value {
            samples::job(
                json!({"handler": handler, "state": state, "failures": failures, "error": (failures > 0).then_some("422")}),
            )
        };
        let jobs = [
            job("a", "waiting", 2),
            job("b", "done", 1),
            job("c", "ready", 0),
            job("d", "dead", 9),
        ];
        let delivery = samples::delivery(json!({"jobs": jobs}));
        let found: Vec<_> = failing_jobs(&delivery)
            .map(|job| (job.handler, job.state, job.error))
            .collect();
        assert_eq!(
            found,
            [("a", "retrying", Some("422")), ("d", "dead", Some("422"))]
        );
    }

    #[test]
    fn a_held_job_has_no_next_try() {
        let job: Value =
            samples::job(json!({"state": "held", "failures": 1, "due": "2126-01-31T12:00:00Z"}));
        let delivery = samples::delivery(json!({"jobs": [job]}));
        let found: Vec<_> = failing_jobs(&delivery)
            .map(|job| (job.state, job.next_try.is_some()))
            .collect();
        assert_eq!(found, [("held", false)]);
    }
}
