//! `breakers`: lists the circuit breakers of destinations and dependencies, and opens or closes them.

use std::time::Duration;

use serde_json::{Value, json};

use crate::config::{parse_duration, show_duration};
use crate::terminal::client::{Api, Client};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::format::text_of;
use crate::terminal::screen::Screen;
use crate::terminal::table::Table;
use crate::terminal::{Invocation, Run};

/// See which destinations failed, and open or close their circuit breakers
#[derive(Debug, clap::Parser)]
#[command(name = "breakers")]
pub(crate) enum Command {
    /// List the breakers of all destinations and dependencies that ever failed
    List {
        #[command(flatten)]
        api: Api,
    },
    /// Close a breaker: its destination is called again at once
    Close {
        /// The name of a forward or a dependency. An origin, such as https://app.example.com:443, selects all
        /// forwards to that host
        name: String,
        #[command(flatten)]
        api: Api,
    },
    /// Open a breaker for a while: jobs for its destination wait, and use up no attempt
    Open {
        /// The name of a forward or a dependency. An origin, such as https://app.example.com:443, selects all
        /// forwards to that host
        name: String,
        /// How long the breaker stays open; after that, a single job runs to test the destination
        #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
        length: Duration,
        #[command(flatten)]
        api: Api,
    },
}

impl Run for Command {
    async fn run(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let screen = invocation.screen;
        let done = match self {
            Command::List { api } => {
                let page = Client::connect(invocation, api)?.get_json("breakers", &[]).await?;
                let items = page["items"].as_array().cloned().unwrap_or_default();
                screen.table(&table(&items));
                json!({ "items": items })
            }
            Command::Close { name, api } => {
                let done =
                    Client::connect(invocation, api)?.post_json("breakers/close", &json!({ "name": name })).await?;
                screen.line(format!("{name} is called again. Every gateway applies this within a second."));
                list(screen, &done);
                done
            }
            Command::Open { name, length, api } => {
                let asked = json!({ "name": name, "for": show_duration(*length) });
                let client = Client::connect(invocation, api)?;
                let before = client.get_json("breakers", &[]).await?;
                let done = client.post_json("breakers/open", &asked).await?;
                screen.line(format!(
                    "{name} gets no calls until {}; then one job tries it.",
                    text_of(&done, "open_until")
                ));
                list(screen, &done);
                let is_known = |known: &Value| known["name"] == name.as_str();
                if done["breakers"] == json!([name]) && !before["items"].as_array().into_iter().flatten().any(is_known)
                {
                    screen.line(
                    "No forward has this name, and no dependency with it has failed yet. If no handler calls one, this has no effect: \
                     `hookgate handlers list` shows the forwards.",
                );
                }
                done
            }
        };
        screen.value(&done);
        Ok(Exit::Done)
    }
}

/// Lists the breakers that changed, if the given name matched more than one.
fn list(screen: Screen, done: &Value) {
    let names: Vec<&str> = done["breakers"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if names.len() > 1 {
        screen.line(format!("Breakers: {}", names.join(", ")));
    }
}

fn table(items: &[Value]) -> Table {
    let mut table = Table::new(["BREAKER", "STATE", "FAILURES", "OPENED", "UNTIL"]);
    for breaker in items {
        let is_closed = breaker["state"] == "closed";
        let while_open = |key: &str| if is_closed { String::new() } else { text_of(breaker, key) };
        table.row([
            text_of(breaker, "name"),
            text_of(breaker, "state"),
            text_of(breaker, "failures"),
            while_open("opened_at"),
            while_open("open_until"),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_tells_until_when_it_is_left_alone() {
        let open =
            json!({"name": "http://a:80#app", "state": "open", "failures": 10, "opened_at": "T", "open_until": "U"});
        let closed = json!({"name": "ledger", "state": "closed", "failures": 2, "opened_at": "T", "open_until": null});
        assert_eq!(
            table(&[open, closed]).lines(None),
            [
                "BREAKER          STATE   FAILURES  OPENED  UNTIL",
                "http://a:80#app  open    10        T       U",
                "ledger           closed  2         -       -",
            ]
        );
    }
}
