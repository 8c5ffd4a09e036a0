//! Reads a JSON document as a stream of tokens, without recursion. Keys can be sorted.

use std::borrow::Cow;
use std::ops::Range;

use serde::de::IgnoredAny;

use super::scan;

/// A JSON document with an index of its objects. The index is sorted by the position of each object's opening brace.
/// Arrays and scalars are not indexed.
pub(crate) struct Document<'t> {
    text: &'t str,
    objects: Vec<Object>,
    /// The members of all objects. Each object's members are contiguous.
    members: Vec<Member>,
}

/// The order of an object's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    /// In the order written, including repeated keys.
    AsWritten,
    /// Sorted by bytes. If a key is repeated, only its last occurrence is kept.
    Sorted,
}

/// A token of a document. White space, commas and colons are not reported.
#[derive(Clone, Copy)]
pub(crate) enum Token<'t> {
    /// A bracket or brace.
    Open(u8),
    Close(u8),
    /// A key, with its quotes; its value follows.
    Key(&'t str),
    /// A string, with its quotes.
    Text(&'t str),
    /// A number, `true`, `false` or `null`, as written.
    Plain(&'t str),
}

/// The positions of an object's braces, and the range of its members.
struct Object {
    open: u32,
    close: u32,
    members: Range<u32>,
}

/// A member of a JSON object: the byte offsets of its key's opening quote and of its value.
#[derive(Clone, Copy)]
struct Member {
    key: u32,
    value: u32,
}

/// A part of the document that `walk` has yet to visit.
enum Todo {
    Value(usize),
    /// The remaining elements of an array, to be visited after a nested object.
    Rest {
        at: usize,
        depth: usize,
    },
    Members(Range<u32>),
}

impl<'t> Document<'t> {
    /// Reads a document. `None` if it is not JSON, or is longer than four gigabytes. Members at the pointers in
    /// `without` are left out.
    pub(crate) fn read(text: &'t str, keys: Keys, without: &[&str]) -> Option<Self> {
        u32::try_from(text.len()).ok()?;
        serde_json::from_str::<IgnoredAny>(text).ok()?;
        let start = text.as_ptr() as usize;
        let found = scan(text.as_bytes(), without);
        let left_out: Vec<_> = found
            .into_iter()
            .flatten()
            .map(|value| value.as_ptr() as usize - start)
            .collect();
        let mut document = Self {
            text,
            objects: Vec::new(),
            members: Vec::new(),
        };
        // `pending` is a stack of the members of all unclosed objects. `open` records where each object's members begin
        // on that stack. When an object closes, its members are at the top.
        let mut pending = Vec::<Member>::new();
        let mut open = Vec::<(usize, usize)>::new();
        let mut at = 0;
        while let Some(byte) = text.as_bytes().get(at) {
            match byte {
                b'{' => {
                    open.push((document.objects.len(), pending.len()));
                    document.objects.push(Object {
                        open: short(at),
                        close: 0,
                        members: 0..0,
                    });
                }
                b'}' => {
                    let (object, first) = open.pop()?;
                    let members = document.keep(pending.drain(first..).collect(), keys, &left_out);
                    let object = document.objects.get_mut(object)?;
                    (object.close, object.members) = (short(at), members);
                }
                b'"' => {
                    let end = scalar_end(text, at);
                    let after = skip_blank(text, end);
                    if text.as_bytes().get(after) == Some(&b':') {
                        pending.push(Member {
                            key: short(at),
                            value: short(skip_blank(text, after + 1)),
                        });
                        at = after;
                    } else {
                        at = end - 1;
                    }
                }
                _ => {}
            }
            at += 1;
        }
        Some(document)
    }

    /// Adds the members of an object that has just closed to `self.members`, and returns their range there.
    fn keep(&mut self, mut members: Vec<Member>, keys: Keys, left_out: &[usize]) -> Range<u32> {
        let first = self.members.len();
        if keys == Keys::Sorted {
            // The sort is stable, so the last occurrence of a repeated key stays last.
            members.sort_by(|one, other| self.name(one).cmp(&self.name(other)));
        }
        for (index, member) in members.iter().enumerate() {
            let next = members.get(index + 1).filter(|_| keys == Keys::Sorted);
            let is_last = next.is_none_or(|next| self.name(next) != self.name(member));
            if is_last && !left_out.contains(&(member.value as usize)) {
                self.members.push(*member);
            }
        }
        short(first)..short(self.members.len())
    }

    fn key(&self, member: &Member) -> &'t str {
        let start = member.key as usize;
        &self.text[start..scalar_end(self.text, start)]
    }

    fn name(&self, member: &Member) -> Cow<'t, [u8]> {
        unescaped(self.key(member))
    }

    /// Calls `visit` with every token, until `visit` returns false.
    pub(crate) fn walk(&self, visit: &mut impl FnMut(Token<'t>) -> bool) {
        let mut todo = vec![Todo::Value(skip_blank(self.text, 0))];
        while let Some(next) = todo.pop() {
            let (at, depth) = match next {
                Todo::Value(at) => (at, 0),
                Todo::Rest { at, depth } => (at, depth),
                Todo::Members(Range { start, end }) if start == end => {
                    if !visit(Token::Close(b'}')) {
                        return;
                    }
                    continue;
                }
                Todo::Members(Range { start, end }) => {
                    let member = self.members[start as usize];
                    if !visit(Token::Key(self.key(&member))) {
                        return;
                    }
                    todo.push(Todo::Members(start + 1..end));
                    (member.value as usize, 0)
                }
            };
            if !self.value(at, depth, &mut todo, visit) {
                return;
            }
        }
    }

    /// Visits one value, or the remaining elements of an array. Stops at the first object's opening brace, and leaves
    /// the rest of the work in `todo`.
    fn value(
        &self,
        mut at: usize,
        mut depth: usize,
        todo: &mut Vec<Todo>,
        visit: &mut impl FnMut(Token<'t>) -> bool,
    ) -> bool {
        while let Some(byte) = self.text.as_bytes().get(at).copied() {
            let (token, end) = match byte {
                b',' | b' ' | b'\t' | b'\n' | b'\r' => {
                    at += 1;
                    continue;
                }
                b'[' => {
                    depth += 1;
                    (Token::Open(byte), at + 1)
                }
                b']' => {
                    depth -= 1;
                    (Token::Close(byte), at + 1)
                }
                b'{' => {
                    let found = self
                        .objects
                        .binary_search_by_key(&short(at), |object| object.open);
                    if let Some(object) = found.ok().and_then(|index| self.objects.get(index)) {
                        if depth > 0 {
                            todo.push(Todo::Rest {
                                at: object.close as usize + 1,
                                depth,
                            });
                        }
                        todo.push(Todo::Members(object.members.clone()));
                    }
                    return visit(Token::Open(byte));
                }
                _ => {
                    let end = scalar_end(self.text, at);
                    let text = &self.text[at..end];
                    (
                        if byte == b'"' {
                            Token::Text(text)
                        } else {
                            Token::Plain(text)
                        },
                        end,
                    )
                }
            };
            at = end;
            if !visit(token) {
                return false;
            }
            if depth == 0 {
                break;
            }
        }
        true
    }
}

/// Returns the offset just past the string, number or keyword that begins at `start`.
fn scalar_end(text: &str, start: usize) -> usize {
    let bytes = &text.as_bytes()[start..];
    let length = if bytes.first() == Some(&b'"') {
        // Treat the opening quote as escaped, so that it does not end the string.
        let mut escaped = true;
        let is_end = |byte: &u8| {
            let ends = *byte == b'"' && !escaped;
            escaped = *byte == b'\\' && !escaped;
            ends
        };
        bytes.iter().position(is_end).map(|index| index + 1)
    } else {
        bytes
            .iter()
            .position(|byte| matches!(byte, b',' | b']' | b'}' | b' ' | b'\t' | b'\n' | b'\r'))
    };
    length.map_or(text.len(), |length| start + length)
}

fn skip_blank(text: &str, start: usize) -> usize {
    let blank = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r');
    start + text.as_bytes()[start..].iter().take_while(blank).count()
}

/// The unescaped text of a quoted string. A string that is not valid Unicode is returned as written.
pub(crate) fn unescaped(quoted: &str) -> Cow<'_, [u8]> {
    let written = quoted
        .as_bytes()
        .get(1..quoted.len() - 1)
        .unwrap_or_default();
    match written
        .contains(&b'\\')
        .then(|| serde_json::from_str::<String>(quoted))
    {
        Some(Ok(text)) => Cow::Owned(text.into_bytes()),
        Some(Err(_)) => Cow::Borrowed(quoted.as_bytes()),
        None => Cow::Borrowed(written),
    }
}

/// Converts a byte offset to `u32`. This can't truncate, because [`Document::read`] refuses texts longer than
/// `u32::MAX`.
fn short(place: usize) -> u32 {
    place as u32
}
