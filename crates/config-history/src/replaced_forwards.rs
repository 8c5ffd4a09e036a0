//! Recognises that a file has replaced a forward by others, as in a split, a merge, or the rollback of either.
//!
//! A handler that a file lacks usually keeps getting jobs, because another process may run it. If those were for events
//! that a new forward sends in its place, they would repeat these events when the old forward returns.

use hookgate_base::condition::Pattern;
use hookgate_config::sources_of;
use hookgate_store::database::{begin, query};
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::handler_identity::Identity;
use hookgate_store::sql::config::registry::{self, HandlerRow};
use hookgate_store::sql::config::replacements;
use serde_json::json;
use sqlx::{PgConnection, PgPool};

use crate::FileSettings;

/// Records the forwards that `activated` replace. `before` are the stored handlers as they were before these.
///
/// The caller has locked the registry, and has stored `activated` with their destinations.
pub(super) async fn record(
    tx: &mut PgConnection,
    file: &FileSettings,
    before: &[Identity],
    activated: &[HandlerRow],
    ignores_releases: bool,
) -> sqlx::Result<()> {
    let highest_release = if ignores_releases {
        i64::MAX
    } else {
        file.release
    };
    let pairs = find(before, &file.handlers, activated, highest_release, |name| {
        file.destination(name)
    });
    if pairs.is_empty() {
        return Ok(());
    }

    let (old, new): (Vec<&str>, Vec<&str>) = pairs.into_iter().unzip();
    replacements::record(tx, &old, &new, file.release).await?;
    complete(tx).await
}

/// Completes the replacements that have waited for the old forward's workers to stop.
///
/// Transaction: the replacements, their audit records and the registry's generation commit together.
pub async fn complete_pending(pool: &PgPool) -> sqlx::Result<()> {
    if !query(pool, async |conn| replacements::any_due(conn).await).await? {
        return Ok(());
    }
    let mut tx = begin(pool).await?;
    registry::lock(&mut tx).await?;
    complete(&mut tx).await?;
    tx.commit().await
}

async fn complete(tx: &mut PgConnection) -> sqlx::Result<()> {
    for (old, new) in replacements::complete(tx).await? {
        let detail = json!({ "by": new });
        audit(tx, "maintenance", "handler.replace", &old, &detail).await?;
        tracing::info!(
            old,
            new,
            "handler.replaced: it gets no new events, and its queued jobs are handed over"
        );
    }
    registry::increment_generation(tx).await
}

/// Pairs each stored forward that the file lacks with each new or changed one that has some of its events.
/// An unchanged forward has run beside it, so it does other work. Handlers above `highest_release` don't change.
fn find<'a>(
    stored: &'a [Identity],
    in_file: &[HandlerRow],
    activated: &'a [HandlerRow],
    highest_release: i64,
    destination: impl Fn(&str) -> Option<&'a str>,
) -> Vec<(&'a str, &'a str)> {
    let is_changed = |new: &&HandlerRow| match stored.iter().find(|old| old.name == new.name) {
        None => true,
        Some(old) if old.release > highest_release => false,
        Some(old) => {
            old.is_retired
                || old.is_replaced
                || old.destination.as_deref() != destination(&new.name)
                || (&old.sources, &old.patterns, &old.condition)
                    != (&new.from, &new.patterns, &new.routing.when)
        }
    };
    let removed = stored
        .iter()
        .filter(|old| {
            old.destination.is_some() && !old.is_retired && old.release <= highest_release
        })
        .filter(|old| in_file.iter().all(|new| new.name != old.name));

    let mut pairs = Vec::new();
    for old in removed {
        let successors = activated
            .iter()
            .filter(|new| destination(&new.name).is_some() && shares_events(old, new))
            .filter(is_changed);
        pairs.extend(successors.map(|new| (old.name.as_str(), new.name.as_str())));
    }
    pairs
}

/// Whether an event can match the `from` and `events` of both. Gateways with different files may each send other events to
/// the same destination.
pub(super) fn shares_events(old: &Identity, new: &HandlerRow) -> bool {
    let parse = |patterns: &[String]| -> Vec<Pattern> {
        patterns.iter().filter_map(|it| it.parse().ok()).collect()
    };
    let (old_types, new_types) = (parse(&old.patterns), parse(&new.patterns));
    let shares_type = old_types
        .iter()
        .any(|one| new_types.iter().any(|other| one.overlaps(other)));

    let sources = sources_of(&old.sources)
        .ok()
        .zip(sources_of(&new.from).ok());
    shares_type && sources.is_some_and(|(one, other)| one.overlaps(&other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::renamed_handlers::tests::{DESTINATION, forward, stored};

    fn replaced(before: &[Identity], in_file: &[HandlerRow]) -> String {
        let pairs = find(before, in_file, in_file, 0, |_| Some(DESTINATION));
        let pairs: Vec<_> = pairs
            .iter()
            .map(|(old, new)| format!("{old} by {new}"))
            .collect();
        pairs.join(", ")
    }

    #[test]
    fn a_forward_is_replaced_only_by_changed_ones_that_send_some_of_its_events() {
        let whole = stored("all", "*");
        let (push, issues) = (stored("push", "push"), stored("issues", "issues"));
        let split = [forward("push", "push"), forward("issues", "issues")];
        let was_replaced = Identity {
            is_replaced: true,
            ..whole.clone()
        };
        let is_newer = Identity {
            release: 1,
            ..whole.clone()
        };

        for (before, in_file, expected) in [
            (
                vec![whole.clone()],
                &split[..],
                "all by push, all by issues",
            ),
            (
                vec![was_replaced, push.clone()],
                &[forward("all", "*")],
                "push by all",
            ),
            (
                vec![push.clone(), issues.clone()],
                &[forward("push", "*")],
                "issues by push",
            ),
            (vec![whole.clone(), push.clone()], &split[..1], ""),
            (vec![issues], &split[..1], ""),
            (vec![is_newer], &split[..], ""),
        ] {
            assert_eq!(replaced(&before, in_file), expected, "{before:?}");
        }
    }
}
