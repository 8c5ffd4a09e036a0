//! `sources`: lists the sources and their secrets, and pairs with providers that send the secret themselves.

use std::time::Duration;

use serde_json::{Value, json};

use crate::config::{Name, parse_duration, show_duration};
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// How often `sources pair --wait` polls the operator API.
const ASK: Duration = Duration::from_millis(500);

/// See the sources, and pair with providers that send the secret themselves
#[derive(Debug, clap::Parser)]
#[command(name = "sources")]
pub(crate) enum Command {
    /// List the sources
    List {
        #[command(flatten)]
        api: Api,
    },
    /// Show a source and its paired secrets, but never their values
    Show {
        /// The source's name
        name: Name,
        #[command(flatten)]
        api: Api,
    },
    /// Accept the secret that the provider sends when you create its webhook
    Pair(Pair),
    /// Stop accepting a paired secret, and wipe it
    Forget {
        /// The source's name
        name: Name,
        /// The secret's number, as `show` prints it
        #[arg(long, value_name = "NUMBER")]
        secret: i16,
        #[command(flatten)]
        api: Api,
    },
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The source accepts only the first secret that arrives, from any sender that can reach its URL. \
                  So run this command just before you create the webhook."
)]
pub(crate) struct Pair {
    /// The source's name
    name: Name,
    /// How long the source accepts a secret
    #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    length: Duration,
    /// Wait until the secret arrives or the pairing window closes
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    api: Api,
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let screen = invocation.screen;
        match self {
            Command::List { api } => {
                let page = Client::connect(invocation, api)?.get_json("sources", &[]).await?;
                let items = page["items"].as_array().cloned().unwrap_or_default();
                screen.table(&table(&items));
                screen.value(&json!({ "items": items }));
                Ok(Exit::Done)
            }
            Command::Show { name, api } => {
                let source = Client::connect(invocation, api)?.get_json(&format!("sources/{name}"), &[]).await?;
                details(&source).iter().for_each(|line| screen.line(line));
                screen.value(&source);
                Ok(Exit::Done)
            }
            Command::Pair(wanted) => pair(invocation, wanted).await,
            Command::Forget { name, secret, api } => {
                let client = Client::connect(invocation, api)?;
                let done = client.post_json(&format!("sources/{name}/forget"), &json!({ "secret": secret })).await?;
                screen.line(format!(
                    "Secret {secret} of {name} is wiped. Every gateway stops accepting it within seconds."
                ));
                screen.value(&done);
                Ok(Exit::Done)
            }
        }
    }
}

async fn pair(invocation: &Invocation, wanted: &Pair) -> Result<Exit, Failure> {
    let (screen, name) = (invocation.screen, &wanted.name);
    let client = Client::connect(invocation, &wanted.api)?;
    let length = show_duration(wanted.length);
    let opened = client.post_json(&format!("sources/{name}/pair"), &json!({ "for": length })).await?;
    screen.line(format!(
        "{name} takes one secret until {}. Create the webhook at the provider now.",
        text_of(&opened, "closes_at")
    ));
    if !wanted.wait {
        screen.value(&opened);
        return Ok(Exit::Done);
    }
    loop {
        let window = client.get_json(&format!("sources/{name}"), &[]).await?["window"].take();
        if !window["secret"].is_null() {
            screen.line(format!("Paired: secret {} of {name} is live.", window["secret"]));
            screen.value(&window);
            return Ok(Exit::Done);
        }
        if window["open"] != true {
            screen.value(&window);
            return Err(Failure::no(format!("no secret came for {name} while the window was open"))
                .advise("open it again, and look at the refusals: does the provider reach this URL?"));
        }
        tokio::time::sleep(ASK).await;
    }
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["SOURCE", "PROVIDER", "SECRETS", "PAIRED", "SIGNED", "PAIRING", "SECRETS LAST USED"]);
    for source in items {
        table.row([
            text_of(source, "name"),
            text_of(source, "provider"),
            live(source).to_string(),
            text_of(source, "paired_at"),
            signed(source),
            pairing(source),
            last_uses(source),
        ]);
    }
    table
}

/// Formats an item's `secret_index`. A configured secret is shown as an ordinal (`1st`), because a bare number could
/// count from 0 or from 1. A paired secret is shown with the number that `sources forget` accepts.
pub(crate) fn secret_name(item: &Value) -> String {
    match item["secret_index"].as_i64() {
        Some(0) => "1st".to_owned(),
        Some(1) => "2nd".to_owned(),
        Some(2) => "3rd".to_owned(),
        Some(index @ 3..100) => format!("{}th", index + 1),
        _ => text_of(item, "secret_index"),
    }
}

/// Formats the time at which each of the source's secrets last verified a request, ordered by secret number.
fn last_uses(source: &Value) -> String {
    let uses = source["secret_uses"].as_array().into_iter().flatten();
    let each = uses.map(|one| match text_of(one, "last_used_at").split_once('T') {
        Some((day, time)) => format!("{}: {day} {}Z", secret_name(one), time.get(..5).unwrap_or(time)),
        None => format!("{}: never", secret_name(one)),
    });
    each.collect::<Vec<_>>().join(", ")
}

/// Counts the source's active secrets: those in the configuration, plus those received from the provider by pairing.
fn live(source: &Value) -> u64 {
    let count = |key: &str| source[key].as_u64().unwrap_or(0);
    count("configured_secrets") + count("paired_secrets")
}

fn signed(source: &Value) -> String {
    let parts = [("body", "body"), ("id", "id"), ("event_type", "type"), ("time", "time")];
    let signed: Vec<&str> =
        parts.iter().filter(|(key, _)| source["signed"][key] == true).map(|(_, shown)| *shown).collect();
    match (source["signed"].is_null(), signed.is_empty()) {
        (true, _) => String::new(),
        (false, true) => "nothing".to_owned(),
        (false, false) => signed.join(" "),
    }
}

fn pairing(source: &Value) -> String {
    match (source["pairing_until"].as_str(), source["offers_secrets"] == true && live(source) == 0) {
        (Some(until), _) => format!("open until {until}"),
        (None, true) => "waits for `hookgate sources pair`".to_owned(),
        (None, false) => String::new(),
    }
}

fn details(source: &Value) -> Vec<String> {
    let mut lines = vec![
        format!("source     {}", text_of(source, "name")),
        format!("provider   {}", text_of(source, "provider")),
        format!("signed     {}", signed(source)),
        format!("secrets    {} configured, {} paired", source["configured_secrets"], source["paired_secrets"]),
    ];
    let pairing = pairing(source);
    if !pairing.is_empty() {
        lines.push(format!("pairing    {pairing}"));
    }
    for secret in source["secret_uses"].as_array().into_iter().flatten() {
        let last = match text_of(secret, "last_used_at") {
            never if never.is_empty() => "never verified a request".to_owned(),
            at => format!("last verified a request {at}"),
        };
        let name = text_of(secret, "name");
        let name = if name.is_empty() { name } else { format!(" ({name})") };
        lines.push(format!("secret     {}{name}  {last}", secret_name(secret)));
    }
    for secret in source["secrets"].as_array().into_iter().flatten() {
        let state = match (secret["forgotten_at"].as_str(), secret["sealed_with"].as_str()) {
            (Some(at), _) => format!("forgotten {at}"),
            (None, Some("current")) => "live".to_owned(),
            (None, Some("old")) => "live, sealed with an old key".to_owned(),
            (None, _) => "sealed with a key this gateway does not have".to_owned(),
        };
        lines.push(format!(
            "secret     {}  paired {} by {}: {state}",
            secret["number"],
            text_of(secret, "paired_at"),
            text_of(secret, "opened_by")
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asana() -> Value {
        json!({
            "name": "asana", "provider": "asana", "configured_secrets": 0, "paired_secrets": 1, "offers_secrets": true,
            "paired_at": "2026-11-30T22:00:00.000000Z", "pairing_until": null,
            "secret_uses": [{"secret_index": 0, "name": "old", "last_used_at": null},
                            {"secret_index": 101, "name": null, "last_used_at": "2026-11-30T22:05:06.000000Z"}],
            "signed": {"body": true, "id": false, "event_type": true, "time": false},
            "secrets": [
                {"number": 101, "paired_at": "T", "opened_by": "ops", "forgotten_at": null, "sealed_with": "unknown"},
                {"number": 100, "paired_at": "T", "opened_by": "ops", "forgotten_at": "U", "sealed_with": "current"},
            ],
        })
    }

    #[test]
    fn a_row_tells_what_is_signed_and_whether_it_is_paired() {
        let waiting = json!({"name": "n", "provider": "notion", "configured_secrets": 0, "paired_secrets": 0,
                             "offers_secrets": true, "signed": {"body": false}});
        assert_eq!(
            table(&[asana(), waiting]).lines(None),
            [
                "SOURCE  PROVIDER  SECRETS  PAIRED                       SIGNED     PAIRING                            SECRETS LAST USED",
                "asana   asana     1        2026-11-30T22:00:00.000000Z  body type  -                                  1st: never, 101: 2026-11-30 22:05Z",
                "n       notion    0        -                            nothing    waits for `hookgate sources pair`  -",
            ]
        );
    }

    #[test]
    fn each_paired_secret_is_shown_by_number_and_state() {
        let lines = details(&asana()).join("\n");
        assert!(
            lines.contains("secret     101  paired T by ops: sealed with a key this gateway does not have"),
            "{lines}"
        );
        assert!(lines.contains("secret     100  paired T by ops: forgotten U"), "{lines}");
        assert!(lines.contains("secret     1st (old)  never verified a request"), "{lines}");
    }
}
