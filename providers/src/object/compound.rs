//! Events that report several objects at once. Meta can put several changes, messages or statuses into one entry.

use crate::event::elements_of;
use crate::view::View;
use crate::{Provider, Request, decoded, elements, json};

const SECOND_ITEMS: &[&str] = &[
    "/changes/1",
    "/changes/0/value/statuses/1",
    "/changes/0/value/messages/1",
    "/messaging/1",
];

/// Each part of an entry repeats its metadata. This limits the size of all parts, relative to that of the entry.
const MAX_GROWTH: usize = 16;

/// See [`crate::Event::is_compound`].
pub(crate) fn is_compound(provider: &Provider, event: &str) -> bool {
    provider.name == "meta"
        && json::scan(event.as_bytes(), SECOND_ITEMS)
            .iter()
            .any(Option::is_some)
}

impl Provider {
    /// Builds a request body with the events at `pointers`, in which a compound event is replaced by one event for each
    /// of its statuses. Returns `None` if no event is compound. The body is only for reading keys and versions.
    #[doc(hidden)]
    pub fn split_compound_events(
        &self,
        request: &Request<'_>,
        pointers: &[Option<&str>],
    ) -> Option<String> {
        if self.name != "meta" {
            return None;
        }

        let plain = Request {
            body: &decoded(request),
            ..*request
        };
        let view = View::new(self, &plain, "").for_events(self);
        let mut has_compound = false;
        let mut entries = Vec::new();
        for entry in elements_of(&view, pointers).into_iter().flatten() {
            if is_compound(self, entry) {
                has_compound = true;
                entries.extend(entry_for_each_status(entry));
            } else {
                entries.push(entry.to_owned());
            }
        }
        has_compound.then(|| format!(r#"{{"entry":[{}]}}"#, entries.join(",")))
    }
}

fn entry_for_each_status(entry: &str) -> Vec<String> {
    let id = json::at(entry.as_bytes(), "/id").unwrap_or("null");
    let time = json::at(entry.as_bytes(), "/time").unwrap_or("null");
    let mut parts = Vec::new();
    let mut size = 0;
    for change in elements(entry.as_bytes(), "/changes").unwrap_or_default() {
        let field = json::at(change.as_bytes(), "/field").unwrap_or("null");
        let metadata = json::at(change.as_bytes(), "/value/metadata").unwrap_or("null");

        for status in elements(change.as_bytes(), "/value/statuses").unwrap_or_default() {
            let value = format!(r#"{{"metadata":{metadata},"statuses":[{status}]}}"#);
            let part = format!(
                r#"{{"id":{id},"time":{time},"changes":[{{"field":{field},"value":{value}}}]}}"#
            );
            size += part.len();
            if size > MAX_GROWTH * entry.len() {
                return parts;
            }
            parts.push(part);
        }
    }
    parts
}
