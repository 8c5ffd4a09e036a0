//! Says that a command has covered only one of the names of a renamed source.

use clap::ArgMatches;
use reqwest::Url;

use super::api::DeclaredSource;
use crate::terminal::client::segment;
use crate::terminal::format::text;
use crate::terminal::{Api, Client, Invocation, print_stderr};

/// Prints a note if the command with these arguments names a source that has had other names. The command has ended, so a
/// failure to find out does not fail it.
pub(in crate::features) async fn note(invocation: &Invocation, mut arguments: &ArgMatches) -> Option<()> {
    while let Some((_, inner)) = arguments.subcommand() {
        arguments = inner;
    }
    let name = arguments.try_get_raw("source").ok()??.next()?.to_str()?;
    let api = Api {
        api: arguments.try_get_one::<Url>("api").ok()?.cloned(),
        token_env: arguments.try_get_one::<String>("token_env").ok()?.cloned(),
    };
    let client = Client::connect(invocation, &api).ok()?;
    let source = client.get::<DeclaredSource>(&format!("sources/{}", segment(name)), &[]).await.ok()?;
    for other in source.other_names.iter().map(text) {
        print_stderr(format!(
            "note: source {} is also known as {other} since a rename, and this command did not cover that name: run it with \
             `--source {other}` too",
            text(&source.name)
        ));
    }
    Some(())
}
