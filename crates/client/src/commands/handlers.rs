//! `handlers`: lists the handlers, retires one, or hands its jobs over to another.

use hookgate_base::counted;
use hookgate_config::Name;
use hookgate_health::findings::advice_for_dropped_events;
use hookgate_operations::breakers::api::{Breaker, BreakerState};
use hookgate_operations::handlers::api::{
    CatchUpRequest, CaughtUp, Handler, Handover, OutageState, RedriveRequest, RetireRequest,
    Retirement,
};
use hookgate_operations::jobs::api::{ForgetTypeRequest, ForgottenTypes};

use crate::confirm::{self, ConfirmArg};
use crate::format::text;
use crate::{ApiResponse, Client, Columns, Context, Exit, Failure, JobCount, Run, Table};

/// List or retire handlers, or move their jobs to another handler
#[derive(Debug, clap::Parser)]
#[command(name = "handlers")]
pub(crate) enum Command {
    /// List the handlers with their sources, pauses and workers
    List,
    /// Stop retrying the events of a type whose function you have removed on purpose
    #[command(
        after_help = "Failing and future events of the type then end as `unhandled`, and its dead jobs are dismissed. \
                      You can still replay them. The handler learns the type again when such an event succeeds."
    )]
    ForgetType {
        /// The handler's name
        name: Name,
        /// The event type, or a pattern such as "invoice.*"
        #[arg(value_name = "TYPE")]
        event: String,
    },
    /// Retire a handler: it gets no more events, and its queued jobs are cancelled
    #[command(
        after_help = "Remove the handler from your code and configuration first. Otherwise a gateway that still has \
                      the handler can reactivate it, unless that gateway's configuration version \
                      (`registry.release`) is older."
    )]
    Retire {
        /// The handler's name
        name: Name,
        /// Retire the handler even if a worker still runs it, or if it may be needed to undo durable steps
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        count: JobCount,
    },
    /// Move a handler's queued and dead jobs to another handler, for example after a rename
    Redrive {
        /// The handler to move the jobs from
        old: Name,
        /// The handler to move the jobs to
        #[arg(long, value_name = "NEW")]
        to: Name,
        /// Only show how many jobs would move
        #[arg(long = "plan", alias = "dry-run")]
        dry_run: bool,
        #[command(flatten)]
        count: JobCount,
        #[command(flatten)]
        confirm: ConfirmArg,
    },
    /// Run or dismiss the events that a handler missed while a different configuration was active
    CatchUp {
        /// The handler's name
        name: Name,
        /// Dismiss the events without running them
        #[arg(long, conflicts_with = "yes")]
        dismiss: bool,
        /// Also run events that may repeat a side effect
        #[arg(long)]
        yes: bool,
        /// Only show the events
        #[arg(long = "plan", alias = "dry-run")]
        dry_run: bool,
        #[command(flatten)]
        confirm: ConfirmArg,
    },
}

impl Run for Command {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        match self {
            Command::List => {
                let items = client.all::<Handler>("handlers").await?;
                let is_shown = !screen.json && !items.is_empty();
                let breakers = if is_shown {
                    client.all::<Breaker>("breakers").await?
                } else {
                    Vec::new()
                };
                screen.table(&table(&items, &breakers));
                screen.value(&serde_json::json!({ "items": items }));
            }
            Command::ForgetType { name, event } => {
                let path = format!("handlers/{name}/forget-type");
                let request = ForgetTypeRequest { event };
                let done = client.post::<ForgottenTypes>(&path, &request).await?;
                screen.lines(&forgotten(&name, &done));
                return Ok(screen.done(&done));
            }
            Command::Retire { name, yes, count } => {
                if !yes && is_served(client, &name).await? {
                    let text = format!(
                        "{} is served by a worker, and would get no more events",
                        name.as_str()
                    );
                    return Err(Failure::usage(text)
                        .advise("remove it from the program first, or add --yes"));
                }
                let path = format!("handlers/{}/retire", name.as_str());
                let request = |count| RetireRequest { force: yes, count };
                let mut done =
                    Retirement::clone(&*client.post(&path, &request(count.expected())).await?);
                while done.more {
                    let next = client.post::<Retirement>(&path, &request(None)).await?;
                    let cancelled = done.cancelled + next.cancelled;
                    done = Retirement {
                        cancelled,
                        running: next.running,
                        more: next.more,
                        ..done
                    };
                }
                screen.line(format!(
                    "{name} is retired: {} of its jobs are cancelled.",
                    done.cancelled
                ));
                screen.value(&done);
            }
            Command::Redrive {
                old,
                to,
                dry_run,
                count,
                confirm,
            } => {
                let path = format!("handlers/{old}/redrive");
                let request = |count| RedriveRequest {
                    to: to.to_string(),
                    dry_run,
                    count,
                    confirmation: confirm.confirmation.clone(),
                };
                let mut done =
                    Handover::clone(&*client.post(&path, &request(count.expected())).await?);
                // Moving all jobs may take several requests. Add up `moved` and `made` from their responses. Don't add up
                // `left`, the number of jobs that can't be moved: every later response counts those jobs again.
                while done.more {
                    let next = Handover::clone(&*client.post(&path, &request(None)).await?);
                    done = Handover {
                        moved: done.moved + next.moved,
                        made: done.made + next.made,
                        attempted: done.attempted,
                        ..next
                    };
                }
                screen.line(moved(&done));
                confirm::print_hint(
                    screen,
                    done.confirmation.as_ref().filter(|_| done.moved > 0),
                );
                screen.value(&done);
            }
            Command::CatchUp {
                name,
                dismiss,
                yes,
                dry_run,
                confirm,
            } => {
                let path = format!("handlers/{name}/catch-up");
                let request = CatchUpRequest {
                    dismiss,
                    force: yes,
                    dry_run,
                    confirmation: confirm.confirmation,
                };
                let mut done = CaughtUp::clone(&*client.post(&path, &request).await?);
                while done.more {
                    let next = CaughtUp::clone(&*client.post(&path, &request).await?);
                    done = CaughtUp {
                        queued: done.queued + next.queued,
                        gone: done.gone + next.gone,
                        ..next
                    };
                }
                screen.lines(&caught_up(&done));
                confirm::print_hint(screen, done.confirmation.as_ref().filter(|_| done.left > 0));
                screen.value(&done);
                if done.left > 0 && !dry_run {
                    return Ok(Exit::No);
                }
            }
        }
        Ok(Exit::Done)
    }
}

fn forgotten(name: &Name, done: &ForgottenTypes) -> Vec<String> {
    let mut lines = vec![if done.types.is_empty() {
        format!("Nothing to forget: {name} has accepted no such type, or has already forgotten it.")
    } else {
        let types = text(&done.types.join(", "));
        format!("{name} has forgotten {types}. Such events now end as unhandled.")
    }];
    if done.retried > 0 {
        let jobs = counted(done.retried, "failed job is", "failed jobs are");
        lines.push(format!("{jobs} tried once more."));
    }
    if done.dismissed > 0 {
        let jobs = counted(done.dismissed, "dead job", "dead jobs");
        lines.push(format!("Dismissed {jobs}."));
    }
    lines
}

async fn is_served(client: &Client, name: &Name) -> Result<bool, Failure> {
    let handlers = client.all::<Handler>("handlers").await?;
    Ok(handlers
        .iter()
        .any(|handler| handler.row.name == name.as_str() && handler.row.live_workers > 0))
}

fn moved(done: &Handover) -> String {
    let (from, to) = (text(&done.from), text(&done.to));
    let jobs = counted(done.moved, "job", "jobs");
    let mut uncertain = match done.uncertain {
        0 => String::new(),
        jobs => format!(
            " {} may have had an effect, and can't be handed over: `hookgate replay --state dead --handler {from} --plan` \
             names such jobs. After checking one, run `hookgate replay ID --handler {to}`.",
            counted(jobs, "dead job", "dead jobs")
        ),
    };
    if done.attempted > 0 && done.moved > 0 {
        let attempted = counted(done.attempted, "job", "jobs");
        uncertain += &format!(
            " {from} has attempted {attempted}: {to} has other keys, so it repeats whatever took effect."
        );
    }
    if done.dry_run {
        return format!("{jobs} of {from} would be examined and handed over to {to}.{uncertain}");
    }

    let were = if done.made == 1 { "was" } else { "were" };
    let mut line = format!(
        "{jobs} of {from} ended, and {} of {to} {were} made.",
        done.made
    );
    if done.left > 0 {
        line += &format!(
            " {} stay: {to} does not subscribe to their events, their payload is gone, nobody approved them, or they may have had an \
             effect that {to} would repeat.",
            done.left
        );
    }
    if done.running > 0 {
        line += &format!(" {} are running and were not moved.", done.running);
    }

    line + &uncertain
}

fn caught_up(done: &CaughtUp) -> Vec<String> {
    let counts = [
        (done.queued, "queued"),
        (done.dismissed, "dismissed"),
        (done.gone, "expired or erased, and can't run"),
        (done.left, "on the list"),
        (done.doubtful, "in doubt, and run only with --yes"),
    ];
    let line = |(count, what)| {
        format!(
            "{} {what}.",
            counted(count, "missed event is", "missed events are")
        )
    };
    let mut lines: Vec<String> = counts
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(line)
        .collect();
    if lines.is_empty() {
        lines.push(format!(
            "No event is known to have missed {}, so nothing was changed.",
            text(&done.handler)
        ));
    }

    for id in &done.deliveries {
        let doubt = done.doubtful_deliveries.contains(id).then_some("in doubt");
        let listed = done.reasons.iter().find(|listed| listed.id == *id);
        let notes: Vec<&str> = doubt
            .into_iter()
            .chain(listed.map(|listed| listed.reason.explanation()))
            .collect();
        lines.push(match notes.is_empty() {
            true => format!("  hookgate deliveries show {id}"),
            false => format!("  hookgate deliveries show {id}    # {}", notes.join(": ")),
        });
    }

    if done.dropped > 0 {
        let dropped = counted(done.dropped, "of them was", "of them were");
        lines.push(format!(
            "{dropped} dropped by an order or a script. {}.",
            advice_for_dropped_events(&text(&done.handler))
        ));
    }

    lines
}

fn table(items: &[ApiResponse<Handler>], breakers: &[ApiResponse<Breaker>]) -> Table {
    Columns::new(items)
        .column("HANDLER", |handler| text(&handler.row.name))
        .column("KIND", |handler| text(&handler.row.kind))
        .column("ORDER", |handler| text(&handler.row.order))
        .column("WORKERS", |handler| text(&handler.row.live_workers))
        .column("STATE", |handler| state(handler, breakers))
        .column("SOURCES", |handler| handler.row.sources.join(" "))
        .column("TO", |handler| {
            format!("{} {}", text(&handler.to), text(&handler.place))
                .trim()
                .to_owned()
        })
        .table()
}

/// The handler's state. If several states apply, returns the most severe.
fn state(listed: &Handler, breakers: &[ApiResponse<Breaker>]) -> String {
    let handler = &listed.row;
    let own = format!("#{}", handler.name);
    let is_open = breakers
        .iter()
        .any(|breaker| breaker.state != BreakerState::Closed && breaker.name.ends_with(&own));
    if let Some(at) = &handler.retired_at {
        format!("retired {}", text(at))
    } else if !handler.replaced_by.is_empty() {
        format!("replaced by {}", text(&handler.replaced_by.join(", ")))
    } else if let Some(unserved) = &handler.handler_unserved {
        format!(
            "unserved since {}: {}",
            text(&unserved.since),
            counted(unserved.jobs, "job waits", "jobs wait")
        )
    } else if handler.paused.is_empty() {
        let outage = listed.outage.as_ref().map(|outage| &outage.state);
        let state = match (outage, is_open) {
            (Some(OutageState::Down), true) => "down, breaker open",
            (Some(OutageState::Down), false) => "down",
            (_, true) => "breaker open",
            (Some(OutageState::CatchingUp), false) => "catching up",
            _ => "live",
        };
        state.to_owned()
    } else if handler.paused.len() == handler.sources.len() {
        match &handler.paused_until {
            Some(end) => format!("paused until {}", text(end)),
            None => "paused".to_owned(),
        }
    } else {
        format!(
            "{}paused on {}",
            if is_open { "breaker open, " } else { "" },
            handler.paused.join(" ")
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples::{TIME, answer};

    #[test]
    fn handler_state_shows_its_most_severe_condition() {
        let handler = json!({"name": "mail", "kind": "forward", "from": "*", "events": [], "order": "none", "when": [],
                             "respond": false, "release": 0, "sources": ["a", "b"], "paused": [], "live_workers": 1});
        let of = |changes| state(&answer(handler.clone(), changes), &[]);
        let open =
            json!({"name": "http://app#mail", "state": "open", "failures": 5, "openings": 1});
        let behind = |changes| {
            state(
                &answer(handler.clone(), json!({})),
                &[answer(open.clone(), changes)],
            )
        };
        assert_eq!(behind(json!({})), "breaker open");
        assert_eq!(behind(json!({"state": "closed"})), "live");
        assert_eq!(behind(json!({"name": "http://app#email"})), "live");
        assert_eq!(of(json!({})), "live");
        assert_eq!(
            of(json!({"outage": {"state": "down", "since": TIME}})),
            "down"
        );
        assert_eq!(
            of(json!({"outage": {"state": "catching_up", "since": TIME}})),
            "catching up"
        );
        assert_eq!(of(json!({"paused": ["a"]})), "paused on a");
        assert_eq!(of(json!({"paused": ["a", "b"]})), "paused");
        let unserved = json!({"paused": ["a"], "handler_unserved": {"since": TIME, "jobs": 3}});
        assert_eq!(
            of(unserved),
            "unserved since 2026-11-30T22:00:00Z: 3 jobs wait"
        );
        assert_eq!(of(json!({"retired_at": TIME})), format!("retired {TIME}"));
    }
}
