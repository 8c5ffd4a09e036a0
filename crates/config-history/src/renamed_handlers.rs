//! Recognises that a handler in a file is a stored one under another name, and renames the stored one.

use std::collections::BTreeSet;

use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::handler_identity::{self, Identity};
use hookgate_store::sql::config::registry::HandlerRow;
use serde_json::json;
use sqlx::PgConnection;

use crate::FileSettings;
use crate::replaced_forwards::shares_events;

/// Renames the stored handlers that `handlers` continue, and returns whether there were any. If a higher release has
/// declared such a handler, it is removed from `handlers` instead, unless `ignores_releases` is set.
///
/// The caller has locked the registry, and stores the handlers next.
pub(super) async fn rename(
    tx: &mut PgConnection,
    file: &FileSettings,
    handlers: &mut Vec<HandlerRow>,
    ignores_releases: bool,
) -> sqlx::Result<bool> {
    let stored = handler_identity::all(tx).await?;
    let mut has_renamed = false;
    for (old, new) in find(&stored, &file.handlers, |name| file.destination(name)) {
        if old.release > file.release && !ignores_releases {
            handlers.retain(|it| it.name != new.name);
        } else if handlers.iter().any(|it| it.name == new.name) {
            handler_identity::rename(tx, &old.name, &new.name).await?;
            let detail = json!({ "former_name": old.name });
            audit(tx, "maintenance", "handler.rename", &new.name, &detail).await?;
            tracing::info!(
                old = old.name,
                new = new.name,
                "handler.renamed: it keeps its jobs, keys and pause"
            );
            has_renamed = true;
        }
    }
    Ok(has_renamed)
}

/// Stores what later files can recognise these handlers by. Call it once they are stored.
pub(super) async fn remember(
    tx: &mut PgConnection,
    file: &FileSettings,
    handlers: &[HandlerRow],
) -> sqlx::Result<()> {
    let destinations: Vec<_> = handlers
        .iter()
        .map(|it| (it.name.as_str(), file.destination(&it.name)))
        .collect();
    handler_identity::set_destinations(tx, &destinations, file.release).await?;
    handler_identity::separate_reused_names(tx).await
}

/// Pairs the stored handlers that the file lacks with the file's handlers that are not stored. A name counts before a
/// likeness, and a handler that has several partners gets none.
fn find<'a>(
    stored: &'a [Identity],
    in_file: &'a [HandlerRow],
    destination: impl Fn(&str) -> Option<&'a str>,
) -> Vec<(&'a Identity, &'a HandlerRow)> {
    let stored_names: BTreeSet<&str> = stored.iter().map(|it| it.name.as_str()).collect();
    let file_names: BTreeSet<&str> = in_file.iter().map(|it| it.name.as_str()).collect();
    let mut removed: Vec<_> = stored
        .iter()
        .filter(|it| !file_names.contains(&*it.name))
        .collect();
    let mut added: Vec<_> = in_file
        .iter()
        .filter(|it| !stored_names.contains(&*it.name))
        .collect();

    let mut pairs = unique_pairs(&removed, &added, is_named);
    removed.retain(|it| pairs.iter().all(|(old, _)| old.name != it.name));
    added.retain(|it| pairs.iter().all(|(_, new)| new.name != it.name));

    let is_same_forward = |old: &Identity, new: &HandlerRow| {
        let has_same_destination =
            old.destination.is_some() && old.destination.as_deref() == destination(&new.name);
        let has_same_selection = old.sources == new.from && old.condition == new.routing.when;
        has_same_destination
            && has_same_selection
            && !old.is_retired
            && !old.is_replaced
            && shares_events(old, new)
    };
    pairs.extend(unique_pairs(&removed, &added, is_same_forward));
    pairs
}

/// Whether the user has named the stored handler, or the file goes back to a name that it had.
fn is_named(old: &Identity, new: &HandlerRow) -> bool {
    let is_declared = new
        .former_name
        .as_ref()
        .is_some_and(|name| *name == old.name || old.former_names.contains(name));
    is_declared || old.kind == new.kind && old.former_names.contains(&new.name)
}

fn unique_pairs<'a>(
    removed: &[&'a Identity],
    added: &[&'a HandlerRow],
    is_pair: impl Fn(&Identity, &HandlerRow) -> bool,
) -> Vec<(&'a Identity, &'a HandlerRow)> {
    let all: Vec<_> = removed
        .iter()
        .flat_map(|old| added.iter().map(move |new| (*old, *new)))
        .filter(|(old, new)| is_pair(old, new))
        .collect();

    let is_unique = |(old, new): &(&Identity, &HandlerRow)| {
        let related = all
            .iter()
            .filter(|other| other.0.name == old.name || other.1.name == new.name);
        related.count() == 1
    };
    all.iter().copied().filter(is_unique).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const DESTINATION: &str = "app";

    pub(crate) fn stored(name: &str, events: &str) -> Identity {
        Identity {
            name: name.to_owned(),
            kind: "forward".to_owned(),
            sources: "stripe".to_owned(),
            patterns: vec![events.to_owned()],
            destination: Some(DESTINATION.to_owned()),
            ..Identity::default()
        }
    }

    pub(crate) fn forward(name: &str, events: &str) -> HandlerRow {
        HandlerRow {
            name: name.to_owned(),
            kind: "forward",
            from: "stripe".to_owned(),
            patterns: vec![events.to_owned()],
            ordering: "object",
            routing: Default::default(),
            script: None,
            former_name: None,
        }
    }

    fn renames(
        stored: &[Identity],
        in_file: &[HandlerRow],
        destination: &'static str,
    ) -> Vec<String> {
        let pairs = find(stored, in_file, |_| Some(destination));
        pairs
            .iter()
            .map(|(old, new)| format!("{} to {}", old.name, new.name))
            .collect()
    }

    #[test]
    fn a_forward_is_recognised_only_if_it_alone_sends_the_same_events_to_the_same_place() {
        let old = [stored("old", "invoice.*")];
        assert_eq!(
            renames(&old, &[forward("new", "*")], DESTINATION),
            ["old to new"]
        );

        for (in_file, destination) in [
            (vec![forward("new", "*")], "elsewhere"),
            (vec![forward("new", "customer.*")], DESTINATION),
            (vec![forward("new", "*"), forward("old", "*")], DESTINATION),
            (
                vec![
                    forward("paid", "invoice.paid"),
                    forward("sent", "invoice.sent"),
                ],
                DESTINATION,
            ),
        ] {
            assert_eq!(renames(&old, &in_file, destination), [""; 0], "{in_file:?}");
        }
    }

    #[test]
    fn a_former_name_decides_whatever_else_has_changed() {
        let declared = HandlerRow {
            former_name: Some("old".to_owned()),
            ..forward("new", "customer.*")
        };
        let in_file = [declared, forward("alike", "*")];
        assert_eq!(
            renames(&[stored("old", "invoice.*")], &in_file, DESTINATION),
            ["old to new"]
        );

        let renamed = Identity {
            former_names: vec!["old".to_owned()],
            ..stored("new", "customer.*")
        };
        assert_eq!(
            renames(&[renamed], &[forward("old", "invoice.*")], "elsewhere"),
            ["new to old"]
        );
    }
}
