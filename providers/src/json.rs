//! Reads a few values from a JSON document without building a tree.
//!
//! The document is read in one pass. Only objects on the way to a wanted value are examined. Everything else is skipped
//! without recursion, so deep nesting costs no memory. If any part of the document is invalid JSON, no values are
//! returned.

pub(crate) mod document;

use std::borrow::Cow;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// Removes a leading byte order mark, which some senders add and JSON parsers refuse.
pub(crate) fn without_bom(document: &[u8]) -> &[u8] {
    document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document)
}

/// The JSON text at each pointer, in the order of the pointers. If a key is repeated, its last occurrence counts.
pub(crate) fn scan<'de>(document: &'de [u8], pointers: &[&str]) -> Vec<Option<&'de str>> {
    Wanted::new(pointers.iter().map(|pointer| (*pointer, Need::Text))).scan(document)
}

/// What is wanted of the value at a pointer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Text,
    /// Only whether the value exists, and whether it is `null`. Any other value may be reported as `true`. An object
    /// with wanted members is then read once, not twice.
    Presence,
}

/// A set of JSON pointers, parsed once so that they can be looked up in many documents.
pub(crate) struct Wanted<'p> {
    root: Node<'p>,
    pointers: usize,
    has_presence: bool,
}

impl<'p> Wanted<'p> {
    pub(crate) fn new(pointers: impl IntoIterator<Item = (&'p str, Need)>) -> Self {
        let mut wanted = Self { root: Node::default(), pointers: 0, has_presence: false };
        for (pointer, need) in pointers {
            wanted.root.add(pointer, wanted.pointers, need);
            wanted.pointers += 1;
            wanted.has_presence |= need == Need::Presence;
        }
        wanted
    }

    /// Returns the JSON text at each pointer, like [`scan`].
    pub(crate) fn scan<'de>(&self, document: &'de [u8]) -> Vec<Option<&'de str>> {
        let mut found = vec![None; self.pointers];
        if found.is_empty() {
            return found;
        }
        let mut walk = |pass| {
            let mut deserializer = serde_json::Deserializer::from_slice(without_bom(document));
            let walked = Walk { node: &self.root, found: &mut found, pass }.deserialize(&mut deserializer);
            let is_whole = walked.and_then(|()| deserializer.end()).is_ok();
            if !is_whole {
                found.fill(None);
            }
            is_whole
        };
        let may_skim = self.has_presence && std::str::from_utf8(document).is_ok();
        // A fast pass can fail on valid JSON. That happens if a pointer expects an object or array, but finds a string
        // that is not valid Unicode. So if the fast pass fails on a valid document, read the document again in the
        // slower, careful pass, which does not decode such strings.
        if !walk(if may_skim { Pass::Skimming } else { Pass::Fast })
            && serde_json::from_slice::<IgnoredAny>(without_bom(document)).is_ok()
        {
            walk(Pass::Careful);
        }
        found
    }
}

/// Whether any key on the JSON pointer's path occurs twice in its object. Parsers disagree on which occurrence of a
/// repeated key they use. So a value that authenticates a request is refused if this function returns true for it.
pub(crate) fn repeats(document: &[u8], pointer: &str) -> bool {
    struct Count<'n>(&'n str, usize);
    impl<'de> Visitor<'de> for &mut Count<'_> {
        type Value = ();
        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("an object")
        }
        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
            while let Some((key, _)) = map.next_entry::<Key<'de>, IgnoredAny>()? {
                self.1 += usize::from(*key.0 == *self.0.as_bytes());
            }
            Ok(())
        }
    }
    let is_repeated = |(slash, _): (usize, &str)| {
        let name = pointer[slash + 1..].split('/').next().unwrap_or_default().replace("~1", "/").replace("~0", "~");
        let object = scan(document, &[&pointer[..slash]]).first().copied().flatten().unwrap_or_default();
        let mut count = Count(&name, 0);
        let counted = serde_json::Deserializer::from_str(object).deserialize_map(&mut count);
        counted.is_ok() && count.1 > 1
    };
    pointer.match_indices('/').any(is_repeated)
}

/// An object key, read as bytes. This way, a key with invalid Unicode, such as the lone surrogate `"\ud83d"`, does not
/// prevent reading the other members.
struct Key<'de>(Cow<'de, [u8]>);

impl<'de> Deserialize<'de> for Key<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl<'de> Visitor<'de> for Bytes {
            type Value = Key<'de>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a key")
            }
            fn visit_borrowed_bytes<E>(self, key: &'de [u8]) -> Result<Self::Value, E> {
                Ok(Key(Cow::Borrowed(key)))
            }
            fn visit_bytes<E>(self, key: &[u8]) -> Result<Self::Value, E> {
                Ok(Key(Cow::Owned(key.to_vec())))
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}

/// Returns the JSON text of each array element, or `None` if the text is not an array.
pub(crate) fn elements(array: &str) -> Option<Vec<&str>> {
    elements_up_to(array, usize::MAX)
}

/// Returns the JSON text of each array element, or `None` if there are more than `most` elements.
pub(crate) fn elements_up_to(array: &str, most: usize) -> Option<Vec<&str>> {
    struct Elements(usize);
    impl<'de> Visitor<'de> for Elements {
        type Value = Vec<&'de str>;
        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "an array of at most {} elements", self.0)
        }
        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
            let mut elements = Vec::new();
            while let Some(element) = seq.next_element::<&RawValue>()? {
                if elements.len() == self.0 {
                    return Err(A::Error::invalid_length(self.0 + 1, &self));
                }
                elements.push(element.get());
            }
            Ok(elements)
        }
    }
    let mut deserializer = serde_json::Deserializer::from_str(array);
    let elements = deserializer.deserialize_seq(Elements(most)).ok()?;
    deserializer.end().ok().map(|()| elements)
}

/// Converts a JSON scalar to text. Strings are unescaped. Numbers and booleans stay as written, so no digit is lost.
/// Returns `None` for null, objects, arrays, and strings that are invalid Unicode (a lone surrogate).
pub(crate) fn scalar(json: &str) -> Option<Cow<'_, str>> {
    match json.as_bytes().first()? {
        b'"' if !json.contains('\\') => serde_json::from_str::<&str>(json).ok().map(Cow::Borrowed),
        b'"' => serde_json::from_str::<String>(json).ok().map(Cow::Owned),
        b'-' | b'0'..=b'9' | b't' | b'f' => Some(Cow::Borrowed(json)),
        _ => None,
    }
}

/// The wanted pointers, as a tree of their segments.
#[derive(Default)]
struct Node<'p> {
    slots: Vec<usize>,
    needs_text: bool,
    children: Vec<(Cow<'p, str>, Node<'p>)>,
}

impl<'p> Node<'p> {
    fn add(&mut self, pointer: &'p str, slot: usize, need: Need) {
        let mut node = self;
        for segment in pointer.split('/').skip(1) {
            // Segments without an escape are borrowed, which saves allocations for every request.
            let segment = match segment.contains('~') {
                true => Cow::Owned(segment.replace("~1", "/").replace("~0", "~")),
                false => Cow::Borrowed(segment),
            };
            let index = match node.children.iter().position(|(name, _)| *name == segment) {
                Some(index) => index,
                None => {
                    node.children.push((segment, Self::default()));
                    node.children.len() - 1
                }
            };
            node = &mut node.children[index].1;
        }
        node.slots.push(slot);
        node.needs_text |= need == Need::Text;
    }

    fn child(&self, name: &[u8]) -> Option<&Self> {
        self.children.iter().find(|(child, _)| child.as_bytes() == name).map(|(_, node)| node)
    }

    fn forget(&self, found: &mut [Option<&str>]) {
        self.slots.iter().for_each(|slot| found[*slot] = None);
        self.children.iter().for_each(|(_, child)| child.forget(found));
    }
}

struct Walk<'w, 'de> {
    node: &'w Node<'w>,
    found: &'w mut [Option<&'de str>],
    pass: Pass,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Like `Fast`, but a value is not read as raw text just for [`Need::Presence`]. Raw text must be UTF-8, so the
    /// two agree only on documents that are.
    Skimming,
    /// Only wanted values are read as raw text.
    Fast,
    /// Each value on a pointer's path is first read as raw text, and then parsed a second time to find its members.
    Careful,
}

impl<'de> DeserializeSeed<'de> for Walk<'_, 'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Walk { node, found, pass } = self;
        let is_skimmed = pass == Pass::Skimming && !node.needs_text && !node.children.is_empty();
        if is_skimmed || (node.slots.is_empty() && pass != Pass::Careful) {
            // `visit_unit` corrects this.
            node.slots.iter().for_each(|slot| found[*slot] = Some("true"));
            return deserializer.deserialize_any(Walk { node, found, pass });
        }
        let text = <&RawValue>::deserialize(deserializer)?.get();
        node.slots.iter().for_each(|slot| found[*slot] = Some(text));
        if node.children.is_empty() || text.starts_with('"') {
            return Ok(());
        }
        // At least one wanted value is nested inside `text`, so parse `text` a second time to find it. This happens at
        // most once for each segment of a JSON pointer.
        let mut inside = serde_json::Deserializer::from_str(text);
        inside.deserialize_any(Walk { node, found, pass }).map_err(D::Error::custom)
    }
}

impl<'de> Visitor<'de> for Walk<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<Key<'de>>()? {
            match self.node.child(&key.0) {
                Some(node) => {
                    node.forget(self.found);
                    map.next_value_seed(Walk { node, found: self.found, pass: self.pass })?;
                }
                None => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        for index in 0_usize.. {
            let node = self.node.children.iter().find(|(name, _)| name.parse() == Ok(index)).map(|(_, node)| node);
            let more = match node {
                Some(node) => seq.next_element_seed(Walk { node, found: self.found, pass: self.pass })?.is_some(),
                None => seq.next_element::<IgnoredAny>()?.is_some(),
            };
            if !more {
                break;
            }
        }
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }
    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }
    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }
    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }
    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }
    fn visit_unit<E>(self) -> Result<(), E> {
        self.node.slots.iter().for_each(|slot| self.found[*slot] = Some("null"));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
