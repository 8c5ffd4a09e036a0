//! `breakers`: lists the circuit breakers of destinations and dependencies, and opens or closes them.

use std::time::Duration;

use hookgate_config::{parse_duration, show_duration};
use hookgate_operations::breakers::api::{Breaker, BreakerChange, BreakerRequest, BreakerState};

use crate::format::text;
use crate::{ApiResponse, Columns, Context, Exit, Failure, Run, Screen, Table, print_list};

/// List, open or close the circuit breakers of failing destinations
#[derive(Debug, clap::Parser)]
#[command(name = "breakers")]
pub(crate) enum Command {
    /// List the breakers of all destinations and dependencies that ever failed
    List,
    /// Close a breaker, so that calls to its destination resume immediately
    Close {
        /// The name of a forward or a dependency. An origin, such as https://app.example.com:443, selects all
        /// forwards to that host
        name: String,
    },
    /// Open a breaker temporarily; jobs for its destination wait without using up their retries
    Open {
        /// The name of a forward or a dependency. An origin, such as https://app.example.com:443, selects all
        /// forwards to that host
        name: String,
        /// How long the breaker stays open; after that, a single job runs to test the destination
        #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
        length: Duration,
    },
}

impl Run for Command {
    async fn run(self, Context { screen, client, .. }: Context<'_>) -> Result<Exit, Failure> {
        match self {
            Command::List => print_list(screen, client, "breakers", table).await?,
            Command::Close { name } => {
                let request = BreakerRequest {
                    name: name.clone(),
                    r#for: None,
                };
                let done = client.post("breakers/close", &request).await?;
                screen.line(format!(
                    "{name} is called again. Every gateway applies this within a second."
                ));
                print_change(screen, &done);
            }
            Command::Open { name, length } => {
                let request = BreakerRequest {
                    name: name.clone(),
                    r#for: Some(show_duration(length)),
                };
                let known = client.all::<Breaker>("breakers").await?;
                let done = client
                    .post::<BreakerChange>("breakers/open", &request)
                    .await?;
                screen.line(format!(
                    "{name} gets no calls until {}; then one job tries it.",
                    text(&done.open_until)
                ));
                print_change(screen, &done);
                if done.breakers.iter().eq([&name]) && !known.iter().any(|known| known.name == name)
                {
                    screen.line(
                        "No forward has this name, and no dependency with it has failed yet. If no handler calls one, \
                         this has no effect: `hookgate handlers list` shows the forwards.",
                    );
                }
            }
        }
        Ok(Exit::Done)
    }
}

/// Lists the breakers that changed, if the given name matched more than one.
fn print_change(screen: Screen, done: &ApiResponse<BreakerChange>) {
    if done.breakers.len() > 1 {
        screen.line(format!(
            "Breakers: {}",
            done.breakers
                .iter()
                .map(text)
                .collect::<Vec<_>>()
                .join(", ")
        ));
    }
    screen.value(done);
}

fn table(items: &[ApiResponse<Breaker>]) -> Table {
    let is_open = |breaker: &Breaker| breaker.state != BreakerState::Closed;
    Columns::new(items)
        .column("BREAKER", |breaker| text(&breaker.name))
        .column("STATE", |breaker| text(&breaker.state))
        .column("FAILURES", |breaker| text(&breaker.failures))
        .column("OPENED", |breaker| {
            text(&breaker.opened_at.filter(|_| is_open(breaker)))
        })
        .column("UNTIL", |breaker| {
            text(&breaker.open_until.filter(|_| is_open(breaker)))
        })
        .table()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples::{TIME, answer, cells};

    #[test]
    fn breaker_row_shows_times_only_while_it_is_open() {
        let open = json!({"name": "http://a:80#app", "state": "open", "failures": 10, "openings": 1, "opened_at": TIME, "open_until": TIME});
        let closed = answer(
            open.clone(),
            json!({"name": "ledger", "state": "closed", "failures": 2}),
        );
        assert_eq!(
            cells(&table(&[answer(open, json!({})), closed])),
            [
                "BREAKER|STATE|FAILURES|OPENED|UNTIL",
                "http://a:80#app|open|10|T|T",
                "ledger|closed|2|-|-"
            ]
        );
    }
}
