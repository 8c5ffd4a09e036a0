//! Reads a few values from a JSON document without building a tree.
//!
//! The document is read in one pass. Only objects on the way to a wanted value are examined. Everything else is skipped
//! without recursion, so deep nesting costs no memory. If any part of the document is invalid JSON, no values are
//! returned.

pub(crate) mod document;
mod duplicate_keys;

use std::borrow::Cow;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::value::RawValue;

use crate::fields::Cause;
use duplicate_keys::DuplicateKeys;

/// Removes a leading byte order mark, which some senders add and JSON parsers refuse.
pub(crate) fn without_bom(document: &[u8]) -> &[u8] {
    document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document)
}

/// The JSON text at each pointer, in the order of the pointers. If a key is repeated, its last occurrence counts.
pub(crate) fn scan<'de>(document: &'de [u8], pointers: &[&str]) -> Vec<Option<&'de str>> {
    Wanted::texts(pointers).scan(document)
}

/// The JSON text at one pointer, as [`scan`] finds it.
pub(crate) fn at<'de>(document: &'de [u8], pointer: &str) -> Option<&'de str> {
    scan(document, &[pointer]).pop().flatten()
}

/// The names in a JSON pointer, without their escapes: <https://www.rfc-editor.org/rfc/rfc6901#section-4>
pub fn steps(pointer: &str) -> impl Iterator<Item = Cow<'_, str>> {
    // Names without an escape are borrowed, which saves allocations for every request.
    pointer
        .split('/')
        .skip(1)
        .map(|step| match step.contains('~') {
            true => Cow::Owned(step.replace("~1", "/").replace("~0", "~")),
            false => Cow::Borrowed(step),
        })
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
        let mut wanted = Self {
            root: Node::default(),
            pointers: 0,
            has_presence: false,
        };
        for (pointer, need) in pointers {
            wanted.root.add(pointer, wanted.pointers, need);
            wanted.pointers += 1;
            wanted.has_presence |= need == Need::Presence;
        }
        wanted
    }

    pub(crate) fn texts(pointers: &[&'p str]) -> Self {
        Self::new(pointers.iter().map(|pointer| (*pointer, Need::Text)))
    }

    /// Returns the JSON text at each pointer, like [`scan`].
    pub(crate) fn scan<'de>(&self, document: &'de [u8]) -> Vec<Option<&'de str>> {
        self.read(document)
            .unwrap_or_else(|| vec![None; self.pointers])
    }

    /// Like [`Self::scan`], but `None` if the document is not JSON.
    pub(crate) fn read<'de>(&self, document: &'de [u8]) -> Option<Vec<Option<&'de str>>> {
        if self.pointers == 0 {
            return Some(Vec::new());
        }
        let may_skim = self.has_presence && std::str::from_utf8(document).is_ok();
        // A fast pass can fail on valid JSON. That happens if a pointer expects an object or array, but finds a string
        // that is not valid Unicode. So if the fast pass fails on a valid document, read the document again in the
        // slower, careful pass, which does not decode such strings.
        self.walk(
            document,
            if may_skim { Pass::Skimming } else { Pass::Fast },
            None,
        )
        .or_else(|| {
            serde_json::from_slice::<IgnoredAny>(without_bom(document)).ok()?;
            self.walk(document, Pass::Careful, None)
        })
    }

    fn walk<'de>(
        &self,
        document: &'de [u8],
        pass: Pass,
        duplicate_keys: Option<&mut DuplicateKeys<'de>>,
    ) -> Option<Vec<Option<&'de str>>> {
        let mut found = vec![None; self.pointers];
        let mut deserializer = serde_json::Deserializer::from_slice(without_bom(document));
        let walked = Walk {
            node: &self.root,
            found: &mut found,
            pass,
            duplicate_keys,
        }
        .deserialize(&mut deserializer);
        walked
            .and_then(|()| deserializer.end())
            .ok()
            .map(|()| found)
    }
}

/// The JSON text at a pointer, with the members that could be taken for those on its way.
fn with_duplicate_keys<'de>(
    document: &'de [u8],
    pointer: &str,
) -> Option<(Option<&'de str>, DuplicateKeys<'de>)> {
    let mut duplicate_keys = DuplicateKeys::default();
    let found = Wanted::texts(&[pointer])
        .walk(document, Pass::Careful, Some(&mut duplicate_keys))?
        .pop()?;
    Some((found, duplicate_keys))
}

/// The JSON text at a pointer, if all parsers agree on it. `None` if the document is not JSON.
pub(crate) fn alone<'de>(
    document: &'de [u8],
    pointer: &str,
) -> Option<Result<Option<&'de str>, Cause>> {
    let (found, duplicate_keys) = with_duplicate_keys(document, pointer)?;
    Some(duplicate_keys.doubt().map_or(Ok(found), Err))
}

/// Whether any key on the JSON pointer's path occurs twice in its object. Parsers disagree on which occurrence of a
/// repeated key they use. So a value that authenticates a request is refused if this function returns true for it.
pub(crate) fn repeats(document: &[u8], pointer: &str) -> bool {
    let text = String::from_utf8_lossy(document);
    with_duplicate_keys(text.as_bytes(), pointer)
        .is_some_and(|(_, duplicate_keys)| duplicate_keys.has_repeat())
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
    /// How many segments lead here.
    depth: usize,
    slots: Vec<usize>,
    needs_text: bool,
    children: Vec<(Cow<'p, str>, Node<'p>)>,
}

impl<'p> Node<'p> {
    fn add(&mut self, pointer: &'p str, slot: usize, need: Need) {
        let mut node = self;
        for segment in steps(pointer) {
            let index = match node.children.iter().position(|(name, _)| *name == segment) {
                Some(index) => index,
                None => {
                    node.children.push((
                        segment,
                        Self {
                            depth: node.depth + 1,
                            ..Self::default()
                        },
                    ));
                    node.children.len() - 1
                }
            };
            node = &mut node.children[index].1;
        }
        node.slots.push(slot);
        node.needs_text |= need == Need::Text;
    }

    fn child(&self, name: &[u8]) -> Option<&Self> {
        self.children
            .iter()
            .find(|(child, _)| child.as_bytes() == name)
            .map(|(_, node)| node)
    }

    fn forget(&self, found: &mut [Option<&str>]) {
        self.slots.iter().for_each(|slot| found[*slot] = None);
        self.children
            .iter()
            .for_each(|(_, child)| child.forget(found));
    }
}

struct Walk<'w, 'de> {
    node: &'w Node<'w>,
    found: &'w mut [Option<&'de str>],
    pass: Pass,
    /// If set, the walk follows one pointer, and notes the members that could be taken for those on its way.
    duplicate_keys: Option<&'w mut DuplicateKeys<'de>>,
}

impl<'w, 'de> Walk<'w, 'de> {
    fn to<'n>(&'n mut self, node: &'n Node<'n>) -> Walk<'n, 'de> {
        Walk {
            node,
            found: self.found,
            pass: self.pass,
            duplicate_keys: self.duplicate_keys.as_deref_mut(),
        }
    }

    /// Takes `text` as the value of this node, and finds the wanted values inside it.
    fn enter<E: Error>(self, text: &'de str) -> Result<(), E> {
        self.node
            .slots
            .iter()
            .for_each(|slot| self.found[*slot] = Some(text));
        if self.node.children.is_empty() || !text.starts_with(['{', '[']) {
            return Ok(());
        }
        // At least one wanted value is nested inside `text`, so parse `text` a second time to find it. This happens at
        // most once for each segment of a JSON pointer.
        serde_json::Deserializer::from_str(text)
            .deserialize_any(self)
            .map_err(E::custom)
    }

    fn visit_duplicate_keys<A: MapAccess<'de>>(
        mut self,
        mut map: A,
        name: &str,
        node: &'w Node<'w>,
    ) -> Result<(), A::Error> {
        while let Some((key, value)) = map.next_entry::<Key<'de>, &RawValue>()? {
            let is_it = self
                .duplicate_keys
                .as_mut()
                .is_some_and(|all| all.record(node.depth, name, &key.0, value.get()));
            if is_it {
                node.forget(self.found);
                self.to(node).enter(value.get())?;
            }
        }
        Ok(())
    }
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
        let Walk { node, pass, .. } = self;
        let is_skimmed = pass == Pass::Skimming && !node.needs_text && !node.children.is_empty();
        if is_skimmed || (node.slots.is_empty() && pass != Pass::Careful) {
            // `visit_unit` corrects this.
            node.slots
                .iter()
                .for_each(|slot| self.found[*slot] = Some("true"));
            return deserializer.deserialize_any(self);
        }
        self.enter(<&RawValue>::deserialize(deserializer)?.get())
    }
}

impl<'de> Visitor<'de> for Walk<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let parent = self.node;
        if let (Some(_), [(name, node)]) = (&self.duplicate_keys, &parent.children[..]) {
            return self.visit_duplicate_keys(map, name, node);
        }
        while let Some(key) = map.next_key::<Key<'de>>()? {
            match parent.child(&key.0) {
                Some(node) => {
                    node.forget(self.found);
                    map.next_value_seed(self.to(node))?;
                }
                None => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<(), A::Error> {
        let parent = self.node;
        for index in 0_usize.. {
            let node = parent
                .children
                .iter()
                .find(|(name, _)| name.parse() == Ok(index))
                .map(|(_, node)| node);
            let more = match node {
                Some(node) => seq.next_element_seed(self.to(node))?.is_some(),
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
        self.node
            .slots
            .iter()
            .for_each(|slot| self.found[*slot] = Some("null"));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
