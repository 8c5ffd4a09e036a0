//! Says that a command has covered only one of the names of a renamed source.

use clap::ArgMatches;

use super::api::DeclaredSource;
use crate::terminal::format::text;
use crate::terminal::{Client, print_stderr, segment};

/// Prints a note if the command with these arguments names a source that has had other names. The command has ended, so a
/// failure to find out does not fail it.
pub(in crate::features) async fn note(client: &Client, arguments: &ArgMatches) -> Option<()> {
    let name = arguments.try_get_raw("source").ok()??.next()?.to_str()?;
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
