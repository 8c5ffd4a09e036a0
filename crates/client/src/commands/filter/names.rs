//! Warns if `--source`, `--handler` or `--tenant` selects less than the user probably expects, because the name is
//! misspelt or the source was renamed. Without a warning, the command would just show an empty or partial result.

use hookgate_admin::sources::api::DeclaredSource;
use hookgate_config::{OUTBOX, builtin_source};
use hookgate_operations::handlers::api::Handler;
use serde::de::IgnoredAny;

use crate::format::text;
use crate::{Client, Exit, Failure, segment};

/// These commands take a tenant that is still to come.
const WITH_NEW_TENANTS: [&str; 4] = ["endpoints", "tenants", "pause", "resume"];

/// The notes for a command whose options are `given` by name. Ask before it runs, because an erasure makes its own tenant unknown. If the
/// gateway does not say, as for a tenant's token, there is no note.
pub(crate) async fn notes<'a>(
    client: &Client,
    command: &str,
    given: impl Fn(&str) -> Option<&'a str>,
    is_json: bool,
) -> Vec<String> {
    let misspelt =
        |what: &str, name: &str| format!("note: {what} '{}', so check its spelling", text(&name));
    let mut notes = Vec::new();
    if let Some(name) =
        given("source").filter(|name| ![OUTBOX, builtin_source::SOURCE].contains(name))
    {
        match client
            .get::<DeclaredSource>(&format!("sources/{}", segment(name)), &[])
            .await
        {
            // A legal hold covers every name.
            Ok(source) if !is_json && command != "legal-holds" => {
                notes.extend(other_names(&source))
            }
            Err(failure) if failure.exit == Exit::NotFound => {
                notes.push(misspelt("no source has the name", name))
            }
            _ => {}
        }
    }
    if let Some(name) = given("handler")
        && let Ok(handlers) = client.all::<Handler>("handlers").await
        && handlers.iter().all(|handler| handler.row.name != name)
    {
        notes.push(misspelt("no handler has the name", name));
    }
    if let Some(name) = given("tenant").filter(|_| !WITH_NEW_TENANTS.contains(&command))
        && is_used(client, name).await == Ok(false)
    {
        notes.push(misspelt(
            "no source, endpoint or stored delivery has the tenant",
            name,
        ));
    }

    notes
}

fn other_names(source: &DeclaredSource) -> impl Iterator<Item = String> {
    source.other_names.iter().map(text).map(|other| {
        format!(
            "note: source {} is also known as {other} since a rename, and this command did not cover that name: run it with \
             `--source {other}` too",
            text(&source.name)
        )
    })
}

async fn is_used(client: &Client, tenant: &str) -> Result<bool, Failure> {
    for list in ["endpoints", "deliveries"] {
        if !client
            .list::<IgnoredAny>(list, &[("tenant", tenant.to_owned())], 1)
            .await?
            .0
            .is_empty()
        {
            return Ok(true);
        }
    }
    Ok(client
        .all::<DeclaredSource>("sources")
        .await?
        .iter()
        .any(|source| source.tenant.as_deref() == Some(tenant)))
}
