//! `refusals`: shows the requests that a gateway refused, and what to do about them. The module `kept` has the
//! subcommands for refused requests that are stored in the database.

mod kept;

use serde_json::Value;

use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::{text_of, time_of};
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// See which requests were refused and why, and release them
#[derive(Debug, clap::Parser)]
#[command(
    name = "refusals",
    args_conflicts_with_subcommands = true,
    after_help = "Without a command, this lists the refusals of one gateway since it started; choose the \
                  gateway with --api. The commands work on the stored refused requests of all gateways."
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<kept::Command>,
    /// How many refusals to show, newest first
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=200))]
    limit: u32,
    #[command(flatten)]
    api: Api,
}

impl Run for Args {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        if let Some(command) = &self.command {
            return kept::run(invocation, command).await;
        }
        let client = Client::connect(invocation, &self.api)?;
        let answer = client.get_json("refusals", &[("limit", self.limit.to_string())]).await?;
        let screen = invocation.screen;
        let items = answer["items"].as_array().cloned().unwrap_or_default();
        if items.is_empty() {
            screen.line("This gateway has refused nothing since it started.");
        } else {
            screen.table(&table(&items));
            screen.line("");
            let mut told = Vec::new();
            for item in &items {
                let (reason, help) = (text_of(item, "reason"), help(item));
                if !told.contains(&help) {
                    screen.line(format!("{reason}: {help}"));
                    told.push(help);
                }
            }
        }
        screen.value(&answer);
        Ok(Exit::Done)
    }
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["REFUSED", "SOURCE", "REASON", "SENDER", "BYTES"]);
    for item in items {
        table.row([
            time_of(item, "at"),
            text_of(item, "source"),
            text_of(item, "reason"),
            text_of(item, "peer"),
            text_of(item, "size"),
        ]);
    }
    table
}

/// Returns advice on how to fix the cause of a refusal. For signature errors, the most common cause, the advice is to
/// run `hookgate explain` on a captured request.
pub(crate) fn help(refusal: &Value) -> String {
    let source = text_of(refusal, "source");
    match text_of(refusal, "reason").as_str() {
        "unknown_source" | "unknown_path" => {
            "no source has this path; `hookgate sources list` lists the sources".to_owned()
        }
        "wrong_url_key" => format!("the URL lacks the `url_key` of {source}, or has a wrong one"),
        "address_not_allowed" => format!("the sender is not in `source.{source}.allow_from`"),
        "too_large" => format!("the body is larger than `max_body` allows: `hookgate check` shows it for {source}"),
        "too_many_events" => "the request has too many events: have the provider send smaller batches".to_owned(),
        "too_slow" | "broken" => {
            "the body is incomplete: check the network or the proxy in front of hookgate".to_owned()
        }
        "no_memory" => "`server.bytes_in_flight` was reached: raise it, or let the sender retry".to_owned(),
        "not_durable" => {
            "the database did not store the request in time, so the sender must retry; see /readyz".to_owned()
        }
        "rate" | "peer_rate" | "handshake_limited" => format!("a rate limit of {source} was exceeded"),
        "pairing_closed" | "pairing_used" => format!("run `hookgate sources pair {source}`, then subscribe again"),
        "pairing_no_key" => "set `secrets.sealing_key`, so that the offered secret can be kept".to_owned(),
        "pairing_full" => format!("forget a paired secret first: `hookgate sources show {source}`"),
        "key_reused" => "a caller reused its Idempotency-Key for a different request and got an error".to_owned(),
        "key_missing" | "key_invalid" | "operation_invalid" => {
            "the error response to the caller has details".to_owned()
        }
        "circle" => "the event came through too many gateways: the forwards form a loop".to_owned(),
        "key_unavailable" => "a key of the provider can't be fetched: see key.fetch_failed in the log".to_owned(),
        _ if source.is_empty() => "see `hookgate explain --help`".to_owned(),
        _ => format!(
            "`hookgate refusals list --source {source}` has the requests, and `hookgate refusals show ID` says what is wrong; for \
             a captured one, run `hookgate explain --source {source} --request captured.http`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refusal_is_shown_with_the_command_that_explains_it() {
        let refusal = json!({"at": "2026-01-31T12:00:00Z", "source": "github", "reason": "signature_mismatch", "peer": "192.0.2.1", "size": 9});
        assert!(help(&refusal).contains("hookgate explain --source github"));
        let lines = table(&[refusal]).lines(None);
        assert!(lines[1].contains("github  signature_mismatch  192.0.2.1  9"), "{lines:?}");
        let unknown = json!({"source": null, "reason": "unknown_source"});
        assert!(help(&unknown).contains("hookgate sources list"));
    }
}
