//! `tail`: prints a gateway's events as they arrive.

use chrono::Utc;
use hookgate_operations::features::Arriving;
use hookgate_operations::terminal::{Api, Client, Exit, Failure, Invocation};

use super::feed::{Feed, Start};
use super::watch;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Prints a line for each event that is received, refused, handled or failed, until Ctrl-C. With --json, one JSON \
                  line is printed for each delivery. With another filter than --source, refusals are left out."
)]
pub(super) struct Args {
    #[command(flatten)]
    filters: Arriving,
    #[command(flatten)]
    api: Api,
}

pub(super) async fn run(invocation: &Invocation, args: &Args) -> Result<Exit, Failure> {
    let api = Client::connect(invocation, &args.api)?;
    let screen = invocation.screen;
    let mut feed = Feed::new(args.filters.query(), Start::At(Utc::now()));
    // Unlike later requests, this first one fails the command if the gateway is unreachable or refuses the token.
    let mut new = feed.next(&api).await?;
    args.filters.note_names(&api, screen.json).await;
    if !screen.json {
        return Err(watch::print_until_refused(screen, &api, Utc::now(), args.filters.query()).await);
    }
    loop {
        new.iter().for_each(|delivery| screen.record(delivery));
        new = feed.follow(&api).await?;
    }
}
