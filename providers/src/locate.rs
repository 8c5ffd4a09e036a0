//! Locations of values in a request.

mod condition;
mod dedup;
mod text;

pub use condition::Condition;
pub use dedup::{Reason, refuse_as_dedup_key};
pub use text::LocateError;
pub(crate) use text::header as header_name;

use crate::pointers::JsonLookup;

/// The location of a value: in a header, the JSON body, a form field, or the query.
///
/// If a JSON key, form field or query parameter is repeated, the last one counts, as with `JSON.parse`. However, the
/// request is refused if it repeats a header that hookgate reads, or a value that is used for authentication. Such a
/// repetition may be an attack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Locate {
    /// The value of a header (lower-case name).
    Header(&'static str),
    /// The value of a header, for providers with several header name prefixes ([`crate::Provider::families`]). This
    /// text is the name after the prefix. For example, `Family("id")` reads `svix-id` if the request's signature is in
    /// `svix-signature`.
    Family(&'static str),
    /// A value in a header of comma-separated `key=value` pairs. The fields are the header's name and the key.
    Pair(&'static str, &'static str),
    /// A scalar at a JSON pointer (RFC 6901) in the event. The event is the document or, in a batch, an element of it.
    Json(&'static str),
    /// A scalar at a JSON pointer in the whole document.
    Root(&'static str),
    /// `IfPresent(pointer, text)` yields `text` if the event has a non-null value at the JSON pointer. Otherwise it
    /// yields nothing.
    IfPresent(&'static str, &'static str),
    /// A field of a form body, URL-encoded or multipart.
    Form(&'static str),
    /// A parameter of the URL's query.
    Query(&'static str),
    /// A literal string. Only useful inside [`Locate::Join`].
    Lit(&'static str),
    /// The values at several locations, joined with the given separator. If any value is missing, there is no result.
    Join(&'static str, &'static [Locate]),
    /// The hex SHA-256 of the value at this location. Use it for values that are too long or too private to display.
    Digest(&'static Locate),
    /// The value at this location if the condition holds. Otherwise there is no result.
    If(&'static Condition, &'static Locate),
    /// `Occasion(header, objects)` is a delivery id for events that may have the same object and the same body. The
    /// header differs between such events, so there is no result without it. Its value follows the first value that is
    /// found at `objects`, as in `OBJECT/HEADER`.
    Occasion(&'static str, &'static [Locate]),
    /// The value at the first of these locations that has one.
    First(&'static [Locate]),
    /// The part of a value before the first occurrence of the separator. Without the separator, there is no result.
    Before(&'static str, &'static Locate),
}

impl Locate {
    /// Parses a location as written in configuration: `header:x-event-id`, `json:/data/id`, `form:id` or `query:id`.
    /// Several can be joined, as in `json:/account + json:/id`.
    ///
    /// Each distinct string is allocated once and never freed.
    pub fn parse(text: &str) -> Result<Self, LocateError> {
        text::parse(text)
    }

    /// Calls `visit` with each JSON pointer that this location contains.
    pub(crate) fn lookups(&self, visit: &mut impl FnMut(JsonLookup)) {
        match *self {
            Self::Join(_, parts) | Self::Occasion(_, parts) | Self::First(parts) => {
                parts.iter().for_each(|part| part.lookups(visit))
            }
            Self::If(condition, locate) => {
                condition.lookups(visit);
                locate.lookups(visit);
            }
            Self::Digest(locate) | Self::Before(_, locate) => locate.lookups(visit),
            _ => JsonLookup::from_locate(self).into_iter().for_each(visit),
        }
    }
}
