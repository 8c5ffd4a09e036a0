//! `config`: shows which configuration is in force, and confirms a shorter retention.

use std::time::Duration;

use serde_json::{Value, json};

use crate::config::{show_duration, show_size};
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::screen::Screen;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// See which configuration is in force, and confirm a shorter retention
#[derive(Debug, clap::Parser)]
#[command(name = "config")]
pub(crate) enum Command {
    /// Show the release and retention in force, and whether each process's file agrees
    Show {
        #[command(flatten)]
        api: Api,
    },
    /// Put an announced shorter retention in force now; what it deletes can't be restored
    Confirm {
        /// The announcement's code, which `reload`, `status` and `config show` print
        code: String,
        #[command(flatten)]
        api: Api,
    },
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let screen = invocation.screen;
        let answer = match self {
            Command::Show { api } => {
                let shown = Client::connect(invocation, api)?.get_json("configuration", &[]).await?;
                show(screen, &shown);
                shown
            }
            Command::Confirm { code, api } => {
                let done = Client::connect(invocation, api)?
                    .post_json("configuration/confirm", &json!({"code": code}))
                    .await?;
                screen.table(&changes(&done));
                screen.line("These limits are in force. What is past them is being deleted.");
                done
            }
        };
        screen.value(&answer);
        Ok(Exit::Done)
    }
}

fn show(screen: Screen, shown: &Value) {
    if !shown["fingerprint"].is_null() {
        screen.line(format!(
            "Release {} is in force (fingerprint {}).",
            shown["release"],
            text_of(shown, "fingerprint")
        ));
    }
    let kept = &shown["retention"];
    if kept.is_null() {
        screen.line("No retention is in force yet, so nothing is deleted.");
    } else {
        for setting in ["receipts", "short", "standard", "long"] {
            let seconds = kept[format!("{setting}_seconds")].as_u64().unwrap_or_default();
            screen.line(format!("retention.{setting} = {}", show_duration(Duration::from_secs(seconds))));
        }
        screen.line(format!("quarantine.requests = {}", kept["quarantine_requests"]));
        let bytes = kept["quarantine_bytes"].as_u64().and_then(|bytes| usize::try_from(bytes).ok());
        screen.line(format!("quarantine.size = {}", show_size(bytes.unwrap_or_default())));
    }
    let mut processes = Table::new(["HOST", "PID", "ROLES", "RELEASE", "FINGERPRINT", "FILE"]);
    for process in items(&shown["processes"]) {
        let roles: Vec<&str> = items(&process["roles"]).filter_map(Value::as_str).collect();
        let is_in_force = items(&process["differences"]).next().is_none() && process["asks_for_less"] != true;
        let file = if is_in_force { "in force" } else { "not in force" };
        let [host, pid, release, fingerprint] =
            ["host", "pid", "release", "fingerprint"].map(|key| text_of(process, key));
        processes.row([host, pid, roles.join(","), release, fingerprint, file.to_owned()]);
    }
    screen.line("");
    screen.table(&processes);
    if !shown["announced"].is_null() {
        screen.line("");
        screen.table(&changes(&shown["announced"]));
    }
    for warning in items(&shown["warnings"]).filter_map(Value::as_str) {
        screen.line("");
        screen.line(format!("warning: {warning}"));
    }
}

fn changes(announcement: &Value) -> Table {
    let mut table = Table::new(["SETTING", "FROM", "TO"]);
    for change in items(&announcement["changes"]) {
        table.row(["setting", "from", "to"].map(|key| text_of(change, key)));
    }
    table
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
