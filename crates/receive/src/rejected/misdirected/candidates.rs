//! Chooses the sources whose secrets are tried on a request that arrived at a wrong path.
//!
//! Trying every source would be too slow. So sources are grouped by the headers in which their providers send
//! signatures, such as `stripe-signature`, and only the groups whose headers the request has are candidates. Within
//! them, the segments of the path suggest which sources to try first: `/webhooks/stripe` suggests `stripe`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hookgate_config::{Settings, declared_name};
use hookgate_providers::Marks;
use http::HeaderMap;

use crate::sources::directory::Directory;

/// The maximum number of sources that are suggested for a request that no secret verifies.
const MAX_SUGGESTED_SOURCES: usize = 3;
/// The maximum number of templates whose endpoints are tried although the path does not name the template.
const MAX_TEMPLATES: usize = 8;
const MAX_ENDPOINTS_PER_TEMPLATE: usize = 32;

/// The configured sources and templates, grouped by signature headers. It is rebuilt on each reload.
#[derive(Debug, Default)]
pub(crate) struct Index {
    groups: Vec<Group>,
    disabled: HashSet<String>,
}

/// Sources and templates whose providers use the same signature headers.
#[derive(Debug)]
struct Group {
    signature_headers: Marks,
    /// Sorted by name.
    members: Vec<Member>,
    /// The names of the members that are templates.
    templates: Vec<Arc<str>>,
    /// The index in `members` at which the next search starts.
    cursor: AtomicUsize,
}

/// A source or a template.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    name: Arc<str>,
    provider: &'static str,
}

/// The groups whose providers could have sent a particular request.
pub(super) struct Candidates<'i> {
    /// The request has a header that is specific to these providers, such as `stripe-signature`.
    likely: Vec<&'i Group>,
    /// These providers use a common header such as `authorization`, or sign in the body or the URL.
    possible: Vec<&'i Group>,
}

/// The sources for which a request seems to be intended.
pub(super) struct Suggestion {
    pub(super) sources: Vec<String>,
    /// The provider of the first source.
    pub(super) provider: &'static str,
}

impl Index {
    pub(crate) fn new(config: &Settings) -> Self {
        let mut index = Self::default();
        let mut positions = HashMap::new();

        for source in config.sources.values() {
            if !source.enabled {
                index.disabled.insert(source.name.to_string());
                continue;
            }

            let headers = Marks::of(&source.provider);
            let position = *positions.entry(headers).or_insert_with_key(|headers| {
                index.groups.push(Group::new(headers.clone()));
                index.groups.len() - 1
            });
            let group = &mut index.groups[position];

            let name = Arc::<str>::from(source.name.as_str());
            if source.template {
                group.templates.push(Arc::clone(&name));
            }
            group.members.push(Member {
                name,
                provider: source.provider.name,
            });
        }

        for group in &mut index.groups {
            group.members.sort_unstable();
        }
        index
    }

    /// Returns `None` if no source's provider can have sent a request with these headers.
    pub(super) fn candidates(&self, headers: &HeaderMap) -> Option<Candidates<'_>> {
        let has_header = |name: &str| headers.contains_key(name);
        let mut likely = Vec::new();
        let mut possible = Vec::new();

        for group in &self.groups {
            if !group.signature_headers.may_fit(has_header) {
                continue;
            }
            if group.signature_headers.fit(has_header) {
                likely.push(group);
            } else {
                possible.push(group);
            }
        }

        if likely.is_empty() && possible.is_empty() {
            return None;
        }
        Some(Candidates { likely, possible })
    }

    /// Whether these path segments are the correct path of a disabled source. Such a request is not misdirected.
    pub(super) fn is_disabled(&self, segments: &[&str]) -> bool {
        matches!(segments, ["in", name, ..] if self.disabled.contains(declared_name(name)))
    }
}

impl Group {
    fn new(signature_headers: Marks) -> Self {
        Self {
            signature_headers,
            members: Vec::new(),
            templates: Vec::new(),
            cursor: AtomicUsize::new(0),
        }
    }

    /// Finds a source by name. For an endpoint's name, `TEMPLATE.ID`, finds the template.
    fn member(&self, name: &str) -> Option<&Member> {
        let name = declared_name(name);
        let position = self
            .members
            .binary_search_by(|member| (*member.name).cmp(name))
            .ok()?;
        Some(&self.members[position])
    }

    /// Yields the name of each member, starting where the previous search stopped. If one request runs out of time
    /// before it has tried all members, the next request tries the others.
    fn round_robin(&self) -> impl Iterator<Item = String> {
        let count = self.members.len();
        let start = self.cursor.load(Ordering::Relaxed);

        (start..start + count).map(move |position| {
            self.cursor.store((position + 1) % count, Ordering::Relaxed);
            self.members[position % count].name.to_string()
        })
    }
}

impl Candidates<'_> {
    /// Whether the request has a header that is specific to a configured provider.
    pub(super) fn has_provider_headers(&self) -> bool {
        !self.likely.is_empty()
    }

    /// Yields the names of the sources and endpoints to try, most likely first. Names may repeat or not exist.
    /// `seen_before` lists the sources that have verified earlier misdirected requests.
    ///
    /// The iterator is lazy, because the caller stops at the first match or when its time is up.
    pub(super) fn names_to_try(
        &self,
        segments: &[&str],
        seen_before: Vec<String>,
        directory: &Directory,
    ) -> impl Iterator<Item = String> {
        // 1. Sources that the path names, and sources that were misdirected before.
        let in_path = segments.iter().map(|segment| (*segment).to_owned());
        let named = in_path
            .chain(seen_before)
            .filter(move |name| self.contains(name));

        // 2. Endpoints whose id is in the path: `/hooks/acme` suggests `shopify.acme`.
        let endpoints_in_path = self
            .templates()
            .flat_map(move |template| segments.iter().map(move |id| format!("{template}.{id}")));

        // 3. All sources.
        let all_sources = self.groups().flat_map(Group::round_robin);

        // 4. Some endpoints of each template.
        let other_endpoints = self.templates().flat_map(move |template| {
            directory.sample_endpoints(template, MAX_ENDPOINTS_PER_TEMPLATE)
        });

        named
            .chain(endpoints_in_path)
            .chain(all_sources)
            .chain(other_endpoints)
    }

    /// Guesses the intended sources of a request that no secret verifies. Returns `None` unless the request has a
    /// provider's headers.
    pub(super) fn suggest(&self, segments: &[&str]) -> Option<Suggestion> {
        let members: Vec<&Member> = match self.named_in_path(segments) {
            Some(member) => vec![member],
            None => self
                .likely
                .iter()
                .flat_map(|group| &group.members)
                .take(MAX_SUGGESTED_SOURCES)
                .collect(),
        };

        Some(Suggestion {
            provider: members.first()?.provider,
            sources: members
                .iter()
                .map(|member| member.name.to_string())
                .collect(),
        })
    }

    /// The first member of a likely group whose name is a segment of the path.
    fn named_in_path(&self, segments: &[&str]) -> Option<&Member> {
        for group in &self.likely {
            for segment in segments {
                if let Some(member) = group.member(segment) {
                    return Some(member);
                }
            }
        }
        None
    }

    fn groups(&self) -> impl Iterator<Item = &Group> {
        self.likely.iter().chain(&self.possible).copied()
    }

    fn templates(&self) -> impl Iterator<Item = &Arc<str>> {
        self.groups()
            .flat_map(|group| &group.templates)
            .take(MAX_TEMPLATES)
    }

    fn contains(&self, name: &str) -> bool {
        self.groups().any(|group| group.member(name).is_some())
    }
}
