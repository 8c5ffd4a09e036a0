//! Finds the sources that a stray request may be meant for. Sources are grouped by their providers' headers, so a request
//! that has none of those costs the same however many sources there are.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hookgate_config::{Settings, declared_name};
use hookgate_providers::Marks;
use http::HeaderMap;

use crate::sources::directory::Directory;

/// How many sources are named for a request that none has verified.
const NAMED: usize = 3;
/// How many templates' endpoints are tried although the path does not name them, and how many of each.
const TEMPLATES: usize = 8;
const ENDPOINTS: usize = 32;

/// The sources and templates of the file.
#[derive(Debug, Default)]
pub(crate) struct Index {
    groups: Vec<Group>,
    disabled: HashSet<String>,
}

#[derive(Debug)]
struct Group {
    marks: Marks,
    /// The name of each source and template with its provider's, sorted.
    members: Vec<(Arc<str>, &'static str)>,
    templates: Vec<Arc<str>>,
    /// Where the next search goes on. If one request can't try all sources, a few together do.
    next: AtomicUsize,
}

/// The groups whose providers may have sent a request. The flag says that its headers are theirs in particular, and those
/// come first.
pub(super) struct Fitting<'i>(Vec<(&'i Group, bool)>);

impl Index {
    pub(crate) fn new(config: &Settings) -> Self {
        let mut index = Self::default();
        let mut places = HashMap::new();
        for source in config.sources.values() {
            if !source.enabled {
                index.disabled.insert(source.name.to_string());
                continue;
            }
            let place = *places
                .entry(Marks::of(&source.provider))
                .or_insert_with_key(|marks| {
                    let (members, templates) = Default::default();
                    index.groups.push(Group {
                        marks: marks.clone(),
                        members,
                        templates,
                        next: AtomicUsize::new(0),
                    });
                    index.groups.len() - 1
                });
            let group = &mut index.groups[place];
            let name = Arc::<str>::from(source.name.as_str());
            group
                .templates
                .extend(source.template.then(|| Arc::clone(&name)));
            group.members.push((name, source.provider.name));
        }
        index
            .groups
            .iter_mut()
            .for_each(|group| group.members.sort_unstable());
        index
    }

    /// Returns `None` if no source's provider can have sent a request with these headers.
    pub(super) fn fitting(&self, headers: &HeaderMap) -> Option<Fitting<'_>> {
        let has = |name: &str| headers.contains_key(name);
        let groups = self.groups.iter().filter(|group| group.marks.may_fit(has));
        let mut groups: Vec<_> = groups.map(|group| (group, group.marks.fit(has))).collect();
        groups.sort_by_key(|(_, is_marked)| !is_marked);
        (!groups.is_empty()).then_some(Fitting(groups))
    }

    /// Whether this is the right path of a source that is switched off on purpose.
    pub(super) fn is_disabled(&self, words: &[&str]) -> bool {
        matches!(words, ["in", name, ..] if self.disabled.contains(declared_name(name)))
    }
}

impl Group {
    fn member(&self, name: &str) -> Option<&(Arc<str>, &'static str)> {
        self.members
            .binary_search_by(|(own, _)| (**own).cmp(name))
            .ok()
            .map(|at| &self.members[at])
    }
}

impl Fitting<'_> {
    pub(super) fn is_marked(&self) -> bool {
        self.0.iter().any(|(_, is_marked)| *is_marked)
    }

    /// The names to try, the most likely first: those in the path, those in `earlier`, and then all. Some may name nothing.
    pub(super) fn names<'a>(
        &'a self,
        words: &'a [&'a str],
        earlier: Vec<String>,
        directory: &'a Directory,
    ) -> impl Iterator<Item = String> + 'a {
        let groups = move || self.0.iter().map(|(group, _)| *group);
        let templates = move || groups().flat_map(|group| &group.templates).take(TEMPLATES);
        let named = words.iter().map(|word| (*word).to_owned()).chain(earlier);
        let named = named
            .filter(move |name| groups().any(|group| group.member(declared_name(name)).is_some()));
        let ids = templates()
            .flat_map(move |template| words.iter().map(move |word| format!("{template}.{word}")));
        let all = groups().flat_map(|group| {
            let first = group.next.load(Ordering::Relaxed);
            (first..first + group.members.len()).map(move |at| {
                group
                    .next
                    .store((at + 1) % group.members.len(), Ordering::Relaxed);
                group.members[at % group.members.len()].0.to_string()
            })
        });
        named
            .chain(ids)
            .chain(all)
            .chain(templates().flat_map(move |template| directory.some_of(template, ENDPOINTS)))
    }

    /// The sources that the headers and the path point to, and the provider of the first. `None` if the headers point to none.
    pub(super) fn likely(&self, words: &[&str]) -> Option<(Vec<String>, &'static str)> {
        let marked = || {
            self.0
                .iter()
                .filter(|(_, is_marked)| *is_marked)
                .map(|(group, _)| *group)
        };
        let named = marked().flat_map(|group| {
            words
                .iter()
                .filter_map(move |word| group.member(declared_name(word)))
        });
        let mut likely: Vec<_> = named.take(1).collect();
        if likely.is_empty() {
            likely.extend(marked().flat_map(|group| &group.members).take(NAMED));
        }
        Some((
            likely.iter().map(|(name, _)| name.to_string()).collect(),
            likely.first()?.1,
        ))
    }
}
