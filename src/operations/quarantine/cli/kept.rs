//! `refusals list`, `show` and `release`: inspect and release the refused requests that the gateways store in the
//! database.

use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use crate::config::parse_duration;
use crate::terminal::Invocation;
use crate::terminal::client::{Api, Client, refuse_unknown_source};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::{ago, text_of, time_of};
use crate::terminal::table::Table;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the stored refused requests of all gateways, newest first
    List(List),
    /// Show a refused request, and why it is refused
    Show {
        /// The id of the refused request
        id: Uuid,
        #[command(flatten)]
        api: Api,
    },
    /// Verify refused requests again, and record those that are accepted now
    Release(Release),
}

/// The command-line filters that select refused requests.
#[derive(Debug, clap::Args)]
struct Chosen {
    /// Only requests to this source
    #[arg(long)]
    source: Option<String>,
    /// Only requests that were refused for this reason, such as signature_mismatch
    #[arg(long)]
    reason: Option<String>,
    /// Only requests received within this period before now, such as 30m, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    since: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    #[command(flatten)]
    chosen: Chosen,
    /// How many requests to show
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, clap::Args)]
#[command(
    group(clap::ArgGroup::new("which").required(true).multiple(true).args(["ids", "source", "reason", "since"])),
    after_help = "Requests are verified with the current secrets, as of the time at which they came. Those that are still refused stay."
)]
pub(crate) struct Release {
    /// The ids of the refused requests
    #[arg(value_name = "ID", conflicts_with_all = ["source", "reason", "since"])]
    ids: Vec<Uuid>,
    #[command(flatten)]
    chosen: Chosen,
    /// The number of requests that you expect; required if more than 1,000 match
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    api: Api,
}

pub(crate) async fn run(invocation: &Invocation, command: &Command) -> Result<Exit, Failure> {
    match command {
        Command::List(wanted) => list(invocation, wanted).await,
        Command::Show { id, api } => show(invocation, &Client::connect(invocation, api)?, *id).await,
        Command::Release(wanted) => release(invocation, wanted).await,
    }
}

impl Chosen {
    fn after(&self) -> Option<String> {
        self.since.and_then(ago)
    }
}

async fn list(invocation: &Invocation, wanted: &List) -> Result<Exit, Failure> {
    let client = Client::connect(invocation, &wanted.api)?;
    let Chosen { source, reason, .. } = &wanted.chosen;
    let filters = [("source", source.clone()), ("reason", reason.clone()), ("after", wanted.chosen.after())];
    let filters: Vec<_> = filters.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let (items, next) = client.list_json("refusals/kept", &filters, wanted.limit as usize).await?;
    let screen = invocation.screen;
    if items.is_empty() {
        refuse_unknown_source(&client, wanted.chosen.source.as_deref()).await?;
        screen.line("No stored refused request matches.");
    } else {
        let mut table = Table::new(["REFUSAL", "REFUSED", "SOURCE", "REASON", "SENDER", "BYTES"]);
        for item in &items {
            let [id, source, reason, peer, size] =
                ["id", "source", "reason", "peer", "size"].map(|member| text_of(item, member));
            table.row([id, time_of(item, "at"), source, reason, peer, size]);
        }
        screen.table(&table);
        screen.line("\n`hookgate refusals show ID` says why.");
    }
    if next.is_some() {
        screen.line(format!("There are more than these {}: --limit N shows them.", items.len()));
    }
    screen.value(&json!({"items": items, "more": next.is_some()}));
    Ok(Exit::Done)
}

async fn show(invocation: &Invocation, client: &Client, id: Uuid) -> Result<Exit, Failure> {
    let refusal = client.get_json(&format!("refusals/{id}"), &[]).await?;
    let screen = invocation.screen;
    for (label, value) in [
        ("refusal", text_of(&refusal, "id")),
        ("source", text_of(&refusal, "source")),
        ("received", time_of(&refusal, "at")),
        ("sender", text_of(&refusal, "peer")),
        ("request", format!("{} {}", text_of(&refusal, "method"), text_of(&refusal, "target"))),
        ("bytes", text_of(&refusal, "size")),
        ("reason", text_of(&refusal, "reason")),
    ] {
        screen.line(format!("{label:<9} {value}"));
    }
    if refusal["reason"] == "handshake_kept" {
        screen.line("\nThis handshake was answered. The provider needs its content to finish the set-up:");
        screen.line(text_of(&refusal["body"], "preview"));
    } else {
        for line in explained(&refusal["explanation"], id) {
            screen.line(line);
        }
    }
    screen.value(&refusal);
    Ok(Exit::Done)
}

/// Formats whether the gateway would accept the request now, in the same wording as `hookgate explain`.
fn explained(explanation: &Value, id: Uuid) -> Vec<String> {
    if explanation.is_null() {
        return vec![
            "\nThis gateway does not serve the source, so it can't explain the refusal: choose another with --api."
                .to_owned(),
        ];
    }
    if explanation["accepted"] == true {
        return vec![format!("now       it would be accepted: `hookgate refusals release {id}` records it")];
    }
    let mut lines = vec![format!("now       it would be refused: {}", text_of(explanation, "verdict")), String::new()];
    let reasons = explanation["reasons"].as_array().into_iter().flatten().enumerate();
    lines.extend(reasons.map(|(n, reason)| {
        let sure = if reason["certain"] == true { "certain" } else { "likely" };
        format!("{}. ({sure}) {}", n + 1, text_of(reason, "sentence"))
    }));
    lines.push(format!(
        "\nAfter you fix the cause (`hookgate reload` applies changed settings), `hookgate refusals \
         release {id}` records it."
    ));
    lines
}

async fn release(invocation: &Invocation, wanted: &Release) -> Result<Exit, Failure> {
    let client = Client::connect(invocation, &wanted.api)?;
    let filter = match wanted.ids.as_slice() {
        [] => {
            let Chosen { source, reason, .. } = &wanted.chosen;
            json!({"source": source, "reason": reason, "after": wanted.chosen.after()})
        }
        ids => json!({"ids": ids}),
    };
    let mut request = json!({"filter": filter, "count": wanted.count});
    let mut items = Vec::new();
    // One API call releases only a limited batch, so follow the cursor until all requests are processed.
    loop {
        let page = client.post_json("refusals/release", &request).await?;
        items.extend(page["items"].as_array().cloned().unwrap_or_default());
        if page["next"].is_null() {
            break;
        }
        request["cursor"] = page["next"].clone();
    }
    let refused: Vec<&Value> = items.iter().filter(|item| item["status"] == "refused").collect();
    let screen = invocation.screen;
    screen.line(format!("{} released, {} still refused.", items.len() - refused.len(), refused.len()));
    if !refused.is_empty() {
        let mut table = Table::new(["REFUSAL", "REASON"]);
        refused.iter().for_each(|item| table.row([text_of(item, "id"), text_of(item, "reason")]));
        screen.table(&table);
        screen.line("\n`hookgate refusals show ID` says why.");
    }
    let exit = if refused.is_empty() { Exit::Done } else { Exit::No };
    screen.value(&json!({"released": items.len() - refused.len(), "refused": refused.len(), "items": items}));
    Ok(exit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_ends_with_what_to_do() {
        let id = Uuid::nil();
        let refused = json!({"accepted": false, "verdict": "signature_mismatch",
                             "reasons": [{"code": "wrong_secret", "certain": false, "sentence": "another secret"}]});
        assert_eq!(explained(&refused, id)[2], "1. (likely) another secret");
        assert!(explained(&json!({"accepted": true}), id)[0].contains(&format!("hookgate refusals release {id}")));
        assert!(explained(&Value::Null, id)[0].contains("--api"));
    }
}
