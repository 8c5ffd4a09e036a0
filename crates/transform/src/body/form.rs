//! A URL-encoded or multipart form, or a query. A field that does not change keeps its bytes and its place.

use std::borrow::Cow;
use std::collections::{HashMap, VecDeque};

use hookgate_base::percent::RESERVED;
use hookgate_providers::fields::layout::{Layout, Slot};
use percent_encoding::{AsciiSet, percent_encode};

use super::text::{Check, Escape, Text};
use super::{FORM, Unfit};

/// What `encodeURIComponent` escapes.
const ESCAPED: &AsciiSet = &RESERVED.remove(b'!').remove(b'*').remove(b'\'').remove(b'(').remove(b')');

#[derive(PartialEq)]
pub(crate) enum Value<'f> {
    Text(Cow<'f, str>),
    File { filename: Option<Cow<'f, str>>, content_type: Option<Cow<'f, str>>, bytes: Cow<'f, [u8]> },
}

/// A name, and one of its values.
pub(crate) type Field<'f> = (Cow<'f, str>, Value<'f>);

pub(crate) struct Form<'b> {
    content_type: &'b str,
    bytes: &'b [u8],
    layout: Layout,
}

impl<'b> Form<'b> {
    pub(crate) fn of(content_type: &'b str, bytes: &'b [u8]) -> Option<Self> {
        let mut layout = Layout::of(content_type, bytes)?;
        let values = || layout.slots.iter().map(|slot| &slot.value);
        // The label is wrong, so new values are written like the others.
        if layout.boundary.is_none()
            && values().any(|it| !it.is_ascii())
            && values().all(|it| str::from_utf8(it).is_ok())
        {
            layout.charset = None;
            layout.slots.iter_mut().filter(|slot| slot.name.is_ascii()).for_each(|slot| slot.charset = None);
        }
        Some(Self { content_type, bytes, layout })
    }

    pub(crate) fn encoded(bytes: &'b [u8]) -> Self {
        let layout = Layout { boundary: None, charset: None, slots: Vec::new() };
        Self::of(FORM, bytes).unwrap_or(Self { content_type: FORM, bytes, layout })
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        self.layout.slots.iter().map(|slot| (self.name(&slot.name).text, self.value(slot)))
    }

    /// The index and text of the last field of this name.
    pub(super) fn document(&self, name: &str) -> Option<(usize, Text<'static>)> {
        let (index, slot) = self.layout.slots.iter().enumerate().rfind(|(_, slot)| slot.name == name.as_bytes())?;
        Some((index, Text::of_document(&slot.value, slot.charset.as_deref()).into_owned()))
    }

    /// Another character set counts too, because `URLSearchParams` reads every form as UTF-8.
    pub(super) fn is_damaged(&self) -> bool {
        self.layout.slots.iter().any(|slot| {
            slot.filename.iter().chain([&slot.name]).any(|name| self.name(name).is_damaged())
                || !slot.is_file && (str::from_utf8(&slot.value).is_err() || self.text(slot).is_damaged())
        })
    }

    fn name<'s>(&self, bytes: &'s [u8]) -> Text<'s> {
        Text::of_value(bytes, self.layout.charset.as_deref())
    }

    /// As in a filter, the label of a part is believed unless it says ASCII.
    fn text<'s>(&self, slot: &'s Slot) -> Text<'s> {
        match slot.charset.as_deref() {
            Some(label) if label.eq_ignore_ascii_case(b"utf-16") => Text::of_document(&slot.value, Some(label)),
            Some(label) if self.layout.boundary.is_some() && !label.eq_ignore_ascii_case(b"us-ascii") => {
                Text::labelled(&slot.value, Some(label))
            }
            label => Text::of_value(&slot.value, label),
        }
    }

    fn value<'s>(&self, slot: &'s Slot) -> Value<'s> {
        if !slot.is_file {
            return Value::Text(self.text(slot).text);
        }
        let [filename, content_type] =
            [&slot.filename, &slot.content_type].map(|it| Some(self.name(it.as_ref()?).text));
        Value::File { filename, content_type, bytes: Cow::Borrowed(&slot.value) }
    }

    /// The form with another value in one field.
    pub(super) fn with(&self, index: usize, value: &[u8]) -> Result<Vec<u8>, Unfit> {
        let entry = |(at, slot)| if at == index { self.refilled(slot, value) } else { Ok(self.kept(slot)) };
        Ok(self.joined(&self.layout.slots.iter().enumerate().map(entry).collect::<Result<Vec<_>, _>>()?))
    }

    /// The form with exactly these fields. Those that it does not have yet come last.
    pub(crate) fn edited(&self, fields: &[Field<'_>], check: Check<'_>) -> Result<Vec<u8>, Unfit> {
        let old: Vec<_> = self.fields().collect();
        // For each name: how many of its places are left, and which of `fields` have none yet.
        let mut open: HashMap<&str, (usize, VecDeque<usize>)> = HashMap::new();
        old.iter().for_each(|(name, _)| open.entry(name).or_default().0 += 1);
        fields.iter().enumerate().for_each(|(at, (name, _))| open.entry(name).or_default().1.push_back(at));
        let (mut entries, mut order) = (Vec::new(), Vec::new());
        let mut is_same = old.len() == fields.len();
        for (slot, (name, value)) in self.layout.slots.iter().zip(&old) {
            let (places, waiting) = open.entry(name).or_default();
            *places -= 1;
            let next = waiting.front().map(|at| &fields[*at]);
            let is_kept = next.is_some_and(|(_, new)| new == value);
            is_same &= is_kept;
            entries.push(match next {
                _ if is_kept => self.kept(slot),
                Some(field) if *places < waiting.len() => self.changed(slot, field, check)?,
                _ => continue,
            });
            order.extend(waiting.pop_front());
        }
        if is_same {
            return Ok(self.bytes.to_vec());
        }
        let mut added: Vec<_> = open.into_values().flat_map(|(_, waiting)| waiting).collect();
        added.sort_unstable();
        for at in &added {
            entries.push(self.added(&fields[*at], check)?);
        }
        let bytes = self.joined(&entries);
        self.read_back(&bytes, order.iter().chain(&added).map(|at| &fields[*at]))?;
        Ok(bytes)
    }

    /// Some fields say how the others are read, so a change to one can damage those.
    fn read_back<'f>(&self, bytes: &[u8], fields: impl Iterator<Item = &'f Field<'f>>) -> Result<(), Unfit> {
        let form = Form::of(self.content_type, bytes);
        let mut pairs = form.iter().flat_map(Form::fields).zip(fields);
        match pairs.find(|((_, read), (_, meant))| matches!(meant, Value::Text(_)) && read != meant) {
            None => Ok(()),
            Some((_, (name, _))) => Err(Unfit(format!(
                "the field `{name}` would be read in another character set: leave `charsets` and `_charset_` alone"
            ))),
        }
    }

    fn kept(&self, slot: &Slot) -> Cow<'b, [u8]> {
        Cow::Borrowed(&self.bytes[slot.head.start..slot.written.end])
    }

    fn changed(&self, slot: &Slot, field: &Field<'_>, check: Check<'_>) -> Result<Cow<'b, [u8]>, Unfit> {
        match (&field.1, self.value(slot)) {
            (Value::Text(new), Value::Text(_)) => {
                let old = self.text(slot);
                self.refilled(slot, &old.rewritten(&old.compared(new), Escape::None, check)?)
            }
            (Value::File { filename, content_type, bytes }, Value::File { filename: name, content_type: kind, .. })
                if *filename == name && *content_type == kind =>
            {
                self.refilled(slot, bytes)
            }
            _ => self.added(field, check),
        }
    }

    fn refilled(&self, slot: &Slot, value: &[u8]) -> Result<Cow<'b, [u8]>, Unfit> {
        let describes_value = |line: &[u8]| {
            ["\ncontent-length:", "\ncontent-md5:"]
                .iter()
                .any(|name| line.to_ascii_lowercase().starts_with(name.as_bytes()))
        };
        let lines = self.bytes[slot.head.clone()].split(|byte| *byte == b'\r').filter(|line| !describes_value(line));
        self.entry(&lines.collect::<Vec<_>>().join(&b'\r'), value)
    }

    fn added(&self, (name, value): &Field<'_>, check: Check<'_>) -> Result<Cow<'b, [u8]>, Unfit> {
        let written = |text: &str| self.name(b"").rewritten(&[text], Escape::None, check);
        // https://html.spec.whatwg.org/multipage/form-control-infrastructure.html#multipart-form-data
        let line = |text: &str| text.replace('\r', "%0D").replace('\n', "%0A");
        let quoted = |text: &str| format!("\"{}\"", line(text).replace('"', "%22"));
        let head = || format!("\r\nContent-Disposition: form-data; name={}", quoted(name));
        match (value, &self.layout.boundary) {
            (Value::Text(text), None) => self.entry(&escaped(&written(name)?), &written(text)?),
            (Value::Text(text), Some(_)) => self.entry(&written(&head())?, &written(text)?),
            (Value::File { filename, content_type, bytes }, Some(_)) => {
                let filename = quoted(filename.as_deref().unwrap_or("blob"));
                let content_type = line(content_type.as_deref().unwrap_or("application/octet-stream"));
                self.entry(
                    &written(&format!("{}; filename={filename}\r\nContent-Type: {content_type}", head()))?,
                    bytes,
                )
            }
            (Value::File { .. }, None) => Err(Unfit(format!(
                "`{name}` is a file, which only a received multipart form can hold: give bytes.toBase64()"
            ))),
        }
    }

    fn entry(&self, head: &[u8], value: &[u8]) -> Result<Cow<'b, [u8]>, Unfit> {
        let Some(boundary) = &self.layout.boundary else { return Ok([head, b"=", &escaped(value)].concat().into()) };
        let part = [head, b"\r\n\r\n", value].concat();
        match memchr::memmem::find(&part, &[b"\n--", &boundary[..]].concat()) {
            Some(_) => Err(Unfit("a line of a new value begins with the form's boundary: remove or encode it".into())),
            None => Ok(part.into()),
        }
    }

    fn joined(&self, entries: &[Cow<'_, [u8]>]) -> Vec<u8> {
        let Some(boundary) = &self.layout.boundary else { return entries.join(&b'&') };
        let between = [b"\r\n--", &boundary[..]].concat();
        let closing = [&between[..], b"--\r\n"].concat();
        let start = self.layout.slots.first().map_or(&between[2..], |slot| &self.bytes[..slot.head.start]);
        let end = self.layout.slots.last().map_or(&closing[..], |slot| &self.bytes[slot.written.end..]);
        if entries.is_empty() { closing[2..].to_vec() } else { [start, &entries.join(&between[..]), end].concat() }
    }
}

fn escaped(bytes: &[u8]) -> Vec<u8> {
    percent_encode(bytes, ESCAPED).to_string().into_bytes()
}
