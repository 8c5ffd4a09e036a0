//! Decides which handler subscribes to which source. The work grows with the number of subscriptions, and not with the
//! product of sources and handlers, unless the handlers' `from` has a wildcard or a list.

use std::collections::{BTreeSet, HashMap, HashSet};

use hookgate_config::sources_of;
use sqlx::PgConnection;

use super::{is_internal, matches};
use crate::sql::config::registry::{self as store, Candidates, HandlerRow, Link, SourceRow};
use crate::sql::config::renames;
use crate::sql::queue::pauses;

/// Subscribes every handler that is not retired to the sources that it takes, whichever gateway declared them, and
/// deactivates the other subscriptions. Returns whether anything changed.
///
/// A handler keeps the old name of a renamed source, because events can still be recorded under it: by a process with the
/// old file, from the intake log or from the quarantine. Only a file that declares the handler decides this: `declared`
/// and `in_file` are the handlers and sources of the caller's.
pub(super) async fn subscribe(
    tx: &mut PgConnection,
    declared: &[HandlerRow],
    release: i64,
    in_file: &[SourceRow],
) -> sqlx::Result<bool> {
    let Decision {
        wanted,
        dropped,
        heirs,
        renamed,
    } = decide(
        store::candidates(&mut *tx).await?,
        declared,
        release,
        in_file,
    );
    let (sources, handlers): (Vec<i32>, Vec<i32>) = wanted.into_iter().unzip();
    let changed = store::subscribe(&mut *tx, &sources, &handlers, &dropped).await?;
    for RenamedSource {
        old,
        new,
        handler,
        is_new_source,
    } in heirs
    {
        pauses::inherit(&mut *tx, old, new, handler, is_new_source).await?;
    }
    for (old, new) in renamed {
        let (old, new) = renames::add_alias(&mut *tx, old, new).await?;
        tracing::warn!(
            old,
            new,
            "config.source_renamed: pauses and legal holds follow; duplicates, order, paired secrets and repair begin anew"
        );
    }
    Ok(changed)
}

struct Decision {
    /// Pairs of a source and a handler.
    wanted: BTreeSet<(i32, i32)>,
    /// The active subscriptions that are not wanted.
    dropped: Vec<i32>,
    heirs: Vec<RenamedSource>,
    /// Pairs of an old name and the new one that takes its place.
    renamed: Vec<(i32, i32)>,
}

/// A renamed source whose pauses go to its new name.
struct RenamedSource {
    old: i32,
    new: i32,
    handler: i32,
    /// A source that has handlers already is not new, and they must keep running.
    is_new_source: bool,
}

fn decide(
    candidates: Candidates,
    declared: &[HandlerRow],
    release: i64,
    in_file: &[SourceRow],
) -> Decision {
    let Candidates {
        sources,
        handlers,
        links,
    } = candidates;
    let ids = SourceIndex::new(
        sources
            .iter()
            .map(|source| (source.name.as_str(), source.id)),
    );
    let file = SourceIndex::new(in_file.iter().map(|source| (source.name.as_str(), source)));
    let declared: HashSet<&str> = declared
        .iter()
        .map(|handler| handler.name.as_str())
        .collect();
    let sources: HashMap<i32, _> = sources.iter().map(|source| (source.id, source)).collect();
    let mut wanted: BTreeSet<(i32, i32)> = BTreeSet::new();
    for handler in &handlers {
        wanted.extend(
            ids.taken_by(&handler.sources)
                .into_iter()
                .map(|source| (source, handler.id)),
        );
    }
    let handlers: HashMap<i32, _> = handlers
        .iter()
        .map(|handler| (handler.id, handler))
        .collect();

    // The names that a source may have been given in the file: if the file lacks it, the sources of the same kind that the
    // handler takes instead.
    let renamed_to = |link: &Link| -> Vec<&str> {
        let (Some(old), Some(handler)) = (sources.get(&link.source), handlers.get(&link.handler))
        else {
            return Vec::new();
        };
        if is_internal(&old.name) || file.0.contains_key(old.name.as_str()) {
            return Vec::new();
        }
        let is_alike = |new: &&SourceRow| {
            (&new.provider, &new.tenant, new.is_template)
                == (&old.provider, &old.tenant, old.is_template)
        };
        file.taken_by(&handler.sources)
            .into_iter()
            .filter(is_alike)
            .map(|new| new.name.as_str())
            .collect()
    };
    let keeps = |link: &Link| {
        handlers.get(&link.handler).is_some_and(|handler| {
            let is_declared =
                handler.release == release && declared.contains(handler.name.as_str());
            !is_declared || !renamed_to(link).is_empty()
        })
    };
    let mut dropped = Vec::new();
    for link in &links {
        if !wanted.contains(&(link.source, link.handler)) {
            if keeps(link) {
                wanted.insert((link.source, link.handler));
            } else {
                dropped.push(link.id);
            }
        }
    }

    // Only new subscriptions inherit, so a pause that the operator has lifted since does not come back.
    let served = || {
        links
            .iter()
            .filter(|link| handlers.contains_key(&link.handler))
    };
    let subscribed: HashSet<(i32, i32)> =
        served().map(|link| (link.source, link.handler)).collect();
    let with_handlers: HashSet<i32> = served().map(|link| link.source).collect();
    let mut heirs = Vec::new();
    for old in served().filter(|link| link.is_paused) {
        let new = renamed_to(old)
            .into_iter()
            .filter_map(|name| ids.0.get(name).copied());
        for new in new.filter(|new| !subscribed.contains(&(*new, old.handler))) {
            heirs.push(RenamedSource {
                old: old.source,
                new,
                handler: old.handler,
                is_new_source: !with_handlers.contains(&new),
            });
        }
    }

    let mut pairs = BTreeSet::new();
    for link in served() {
        let (Some(old), Some(handler)) = (sources.get(&link.source), handlers.get(&link.handler))
        else {
            continue;
        };
        // A wildcard or a list also keeps the sources that were removed long ago.
        if old.is_in_use || !handler.sources.contains(['*', ',']) {
            let new = renamed_to(link)
                .into_iter()
                .filter_map(|name| ids.0.get(name).copied());
            pairs.extend(
                new.filter(|new| !with_handlers.contains(new))
                    .map(|new| (old.first, new)),
            );
        }
    }
    Decision {
        wanted,
        dropped,
        heirs,
        renamed: unambiguous(&pairs),
    }
}

/// The pairs whose sources are in no other pair. If several alike sources come or go at once, nobody knows which is which.
fn unambiguous(pairs: &BTreeSet<(i32, i32)>) -> Vec<(i32, i32)> {
    let mut uses: HashMap<i32, usize> = HashMap::new();
    for source in pairs.iter().flat_map(|(old, new)| [*old, *new]) {
        *uses.entry(source).or_default() += 1;
    }
    pairs
        .iter()
        .copied()
        .filter(|(old, new)| uses.get(old) == Some(&1) && uses.get(new) == Some(&1))
        .collect()
}

/// Something for each name of a source.
struct SourceIndex<'a, T>(HashMap<&'a str, T>);

impl<'a, T: Copy> SourceIndex<'a, T> {
    fn new(sources: impl Iterator<Item = (&'a str, T)>) -> Self {
        Self(sources.collect())
    }

    /// Those of the sources that a handler's `from` matches, in no order.
    fn taken_by(&self, from: &str) -> Vec<T> {
        let Ok(pattern) = sources_of(from) else {
            return Vec::new();
        };
        if pattern.is_exact() {
            return self.0.get(pattern.as_str()).copied().into_iter().collect();
        }
        self.0
            .iter()
            .filter(|(name, _)| matches(&pattern, name))
            .map(|(_, source)| *source)
            .collect()
    }
}
