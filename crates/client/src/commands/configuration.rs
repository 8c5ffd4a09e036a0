//! `config`: shows which configuration is active, and confirms a shorter retention.

use std::time::Duration;

use hookgate_admin::configuration::api::{
    Configuration, ConfirmRequest, TakeOverRequest, TakenOver,
};
use hookgate_config::{show_duration, show_size};
use hookgate_config_history::announcement::Announcement;

use crate::format::text;
use crate::{Context, Exit, Failure, Run, Screen, Table};

/// Show the active configuration, or confirm a shorter retention period
#[derive(Debug, clap::Parser)]
#[command(name = "config")]
pub(crate) enum Command {
    /// Show the active release and retention periods, and whether each process's configuration matches
    Show,
    /// Apply a scheduled reduction of retention now; the deleted data can't be recovered
    Confirm {
        /// The confirmation code printed by `reload`, `status` and `config show`
        code: String,
    },
    /// Make a restored or moved database production, so that it runs jobs and uses the intake log and archive; never run this in a restore drill
    TakeOver {
        /// Perform the takeover, instead of only listing what it covers
        #[arg(long)]
        yes: bool,
    },
}

impl Run for Command {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        match self {
            Command::Show => {
                let shown = client.get::<Configuration>("configuration", &[]).await?;
                show(screen, &shown);
                screen.value(&shown);
            }
            Command::Confirm { code } => {
                let request = ConfirmRequest { code };
                let done = client
                    .post::<Announcement>("configuration/confirm", &request)
                    .await?;
                screen.table(&changes(&done));
                screen.line("These limits are active. Older data is being deleted.");
                screen.value(&done);
            }
            Command::TakeOver { yes } => {
                let request = TakeOverRequest { plan: !yes };
                let done = client
                    .post::<TakenOver>("configuration/take-over", &request)
                    .await?;
                let sentences: Vec<_> = done.database.iter().chain(&done.stores).collect();
                if yes && !sentences.is_empty() {
                    screen.line("Before the takeover:");
                }
                for sentence in &sentences {
                    screen.line(format!("- {}", text(sentence)));
                }
                screen.line(match (sentences.is_empty(), yes) {
                    (true, _) => "Nothing was changed: this database is production already.",
                    (false, true) => "This database is production now.",
                    (false, false) => {
                        "Nothing was changed. If the other database is still in use, taking over repeats its jobs and \
                         loses its buffered webhooks. If it is gone for good, add --yes."
                    }
                });
                screen.value(&done);
                if !yes && !sentences.is_empty() {
                    return Ok(Exit::No);
                }
            }
        }
        Ok(Exit::Done)
    }
}

fn show(screen: Screen, shown: &Configuration) {
    if let Some(fingerprint) = &shown.fingerprint {
        screen.line(format!(
            "Release {} is active (fingerprint {}).",
            text(&shown.release),
            text(fingerprint)
        ));
    }
    if let Some(kept) = &shown.retention {
        for (setting, seconds) in [
            ("receipts", kept.receipts_seconds),
            ("short", kept.short_seconds),
            ("standard", kept.standard_seconds),
            ("long", kept.long_seconds),
        ] {
            screen.line(format!(
                "retention.{setting} = {}",
                show_duration(Duration::from_secs(seconds))
            ));
        }
        screen.line(format!(
            "quarantine.requests = {}",
            kept.quarantine_requests
        ));
        screen.line(format!(
            "quarantine.size = {}",
            show_size(kept.quarantine_bytes.try_into().unwrap_or_default())
        ));
    } else {
        screen.line("No retention period is active yet, so nothing is deleted.");
    }

    let mut processes = Table::new(["HOST", "PID", "ROLES", "RELEASE", "FINGERPRINT", "FILE"]);
    for process in &shown.processes {
        let is_active = process.differences.is_empty() && !process.asks_for_less;
        processes.row([
            text(&process.host),
            text(&process.pid),
            process.roles.join(","),
            text(&process.release),
            text(&process.fingerprint),
            if is_active { "active" } else { "not active" }.to_owned(),
        ]);
    }

    screen.line("");
    screen.table(&processes);
    if let Some(announced) = &shown.announced {
        screen.line("");
        screen.table(&changes(announced));
    }

    for warning in &shown.warnings {
        screen.line("");
        screen.line(format!("warning: {warning}"));
    }
}

fn changes(announcement: &Announcement) -> Table {
    let mut table = Table::new(["SETTING", "FROM", "TO"]);
    for change in &announcement.changes {
        table.row([text(&change.setting), text(&change.from), text(&change.to)]);
    }
    table
}
