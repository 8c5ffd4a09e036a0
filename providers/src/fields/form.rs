//! Forms, whether URL-encoded (<https://url.spec.whatwg.org/#urlencoded-parsing>) or multipart, and queries.

use std::borrow::Cow;
use std::cell::LazyCell;

use percent_encoding::percent_decode;

use super::charset;
use super::found::Occurrences;
use super::multipart::{self, Malformed, Part};
use super::{Cause, Found, Reading, media};
use crate::sha256::Sha256;
use crate::{Headers, Repeated, json};

const ENCODED: &str = "application/x-www-form-urlencoded";

/// Whether a request says that its body is a URL-encoded form.
pub(crate) fn is_form(headers: &Headers) -> bool {
    media::declared(headers, ENCODED).is_some()
}

/// Returns the URL's query as it was written.
pub(crate) fn whole_query(url: &str) -> Option<&str> {
    let (_, query) = url.split_once('?')?;
    Some(query.split_once('#').map_or(query, |(query, _)| query))
}

/// A form or a query.
#[derive(Clone, Copy)]
pub(crate) struct Form<'a> {
    bytes: &'a [u8],
    /// Set for a multipart form. It is empty if the request names no boundary, or several.
    pub(super) boundary: Option<&'a [u8]>,
    charset: Option<&'a [u8]>,
}

/// One occurrence of a field.
pub(super) struct Entry<'a> {
    /// What is written before the value: the name, or a part's header lines.
    pub(super) head: &'a [u8],
    pub(super) name: Cow<'a, [u8]>,
    /// The value as it is written.
    pub(super) written: &'a [u8],
    pub(super) part: Option<Part<'a>>,
}

impl<'a> Entry<'a> {
    pub(super) fn bytes(&self) -> Cow<'a, [u8]> {
        if self.part.is_some() {
            Cow::Borrowed(self.written)
        } else {
            unescaped(self.written)
        }
    }

    fn lossy(&self) -> Cow<'a, str> {
        charset::decode(self.bytes(), None).text
    }
}

fn unescaped(written: &[u8]) -> Cow<'_, [u8]> {
    if !written.contains(&b'+') {
        return percent_decode(written).into();
    }
    let spaced: Vec<u8> = written
        .iter()
        .map(|byte| if *byte == b'+' { b' ' } else { *byte })
        .collect();
    Cow::Owned(percent_decode(&spaced).collect())
}

impl<'a> Form<'a> {
    pub(crate) fn encoded(bytes: &'a [u8]) -> Self {
        Self {
            bytes,
            boundary: None,
            charset: None,
        }
    }

    pub(crate) fn query(url: &'a str) -> Self {
        Self::encoded(whole_query(url).unwrap_or_default().as_bytes())
    }

    /// The body, if the request says that it is a form.
    pub(crate) fn from_body(headers: &'a Headers, body: &'a [u8]) -> Option<Self> {
        if is_form(headers) {
            return Some(Self {
                charset: media::charset(headers),
                ..Self::encoded(body)
            });
        }
        let mut boundaries =
            media::parameters(media::declared(headers, "multipart/form-data")?, "boundary");
        let boundary = boundaries
            .next()
            .filter(|_| boundaries.next().is_none() && headers.single("content-type").is_ok());
        Some(Self {
            bytes: body,
            boundary: Some(boundary.unwrap_or_default()),
            charset: media::charset(headers),
        })
    }

    pub(crate) fn is_multipart(&self) -> bool {
        self.boundary.is_some()
    }

    /// Calls `visit` with each field. After an error, what it was given can't be trusted.
    pub(super) fn each(self, mut visit: impl FnMut(Entry<'a>)) -> Result<(), Malformed> {
        let Some(boundary) = self.boundary else {
            for pair in self
                .bytes
                .split(|byte| *byte == b'&')
                .filter(|pair| !pair.is_empty())
            {
                let mut halves = pair.splitn(2, |byte| *byte == b'=');
                let (head, written) = (
                    halves.next().unwrap_or(pair),
                    halves.next().unwrap_or(&pair[pair.len()..]),
                );
                visit(Entry {
                    head,
                    name: unescaped(head),
                    written,
                    part: None,
                });
            }
            return Ok(());
        };
        multipart::parts(boundary, self.bytes).try_for_each(|part| {
            part.map(|part| {
                visit(Entry {
                    head: part.head,
                    name: part.name.into(),
                    written: part.content,
                    part: Some(part),
                })
            })
        })
    }

    /// The last field of exactly this name, and how many there are. A damaged body has none.
    fn named(self, name: &str) -> (Option<Entry<'a>>, usize) {
        let mut found = (None, 0);
        let read = self.each(|entry| {
            if *entry.name == *name.as_bytes() {
                found = (Some(entry), found.1 + 1);
            }
        });
        read.map_or((None, 0), |()| found)
    }

    /// The value for an id or a key: that of the last field of exactly this name. Keys are stored, so a URL-encoded
    /// value is always taken as UTF-8, with replacement characters.
    pub(crate) fn last(self, name: &str) -> Option<Cow<'a, str>> {
        let entry = self.named(name).0?;
        match entry.part {
            None => Some(entry.lossy()),
            Some(part) => {
                let text = charset::decode(
                    entry.bytes(),
                    part.charset().or(self.charset_of(name).as_deref()),
                );
                (!text.is_damaged).then_some(text.text)
            }
        }
    }

    /// The value for a signature. A repeated field is an error. Otherwise hookgate could authenticate one of the
    /// values, while a handler's parser reads the other.
    pub(crate) fn only(self, name: &str) -> Result<Option<Cow<'a, str>>, Repeated> {
        Ok(self
            .only_bytes(name)?
            .map(|bytes| charset::decode(bytes, None).text))
    }

    pub(crate) fn only_bytes(self, name: &str) -> Result<Option<Cow<'a, [u8]>>, Repeated> {
        match self.named(name) {
            (_, 2..) => Err(Repeated),
            (entry, _) => Ok(entry.map(|entry| entry.bytes())),
        }
    }

    /// The field with all doubts about it. Some frameworks ignore the case of a name, so other spellings count too.
    pub(super) fn find(self, name: &str) -> Found<'a> {
        let declared = LazyCell::new(|| self.charset_of(name));
        let text = |bytes: Cow<'a, [u8]>| match std::str::from_utf8(&bytes) {
            Ok(_) => charset::decode(bytes, None),
            Err(_) => charset::decode(bytes, declared.as_deref()),
        };
        let mut all = Occurrences::default();
        let read = self.each(|mut entry| {
            if !name.is_ascii() && !entry.name.is_ascii() {
                entry.name = Cow::Owned(text(entry.name).text.into_owned().into_bytes());
            }
            if !entry.name.eq_ignore_ascii_case(name.as_bytes()) {
                return;
            }
            let reading = match entry.part {
                // Many senders declare their library's default, and another character set is hardly ever valid UTF-8.
                None => text(entry.bytes()).into(),
                Some(part) if !part.is_text() => Reading::Unreadable,
                Some(part)
                    if part
                        .charset()
                        .is_some_and(|label| label.eq_ignore_ascii_case(b"us-ascii")) =>
                {
                    text(entry.bytes()).into()
                }
                Some(part) => {
                    charset::decode(entry.bytes(), part.charset().or(declared.as_deref())).into()
                }
            };
            all.add(*entry.name == *name.as_bytes(), reading);
        });
        read.map_or_else(
            |Malformed| Found::unknown(Cause::Malformed),
            |()| all.judge(),
        )
    }

    /// The character set that the form declares for a field: in SendGrid's field `charsets`
    /// (<https://www.twilio.com/docs/sendgrid/for-developers/parsing-email/inbound-email>), in the field `_charset_`
    /// (<https://www.rfc-editor.org/rfc/rfc7578#section-4.6>), or in its `Content-Type`.
    fn charset_of(self, name: &str) -> Option<Cow<'a, [u8]>> {
        self.charsets()(name)
    }

    /// [`Self::charset_of`] for many fields, without reading the form for each.
    pub(super) fn charsets(self) -> impl Fn(&str) -> Option<Cow<'a, [u8]>> {
        let [list, common] =
            ["charsets", "_charset_"].map(|name| self.named(name).0.map(|entry| entry.bytes()));
        move |name| {
            let listed = list.as_ref().and_then(|list| {
                let pointer = format!("/{}", name.replace('~', "~0").replace('/', "~1"));
                Some(
                    json::scalar(json::at(list, &pointer)?)?
                        .into_owned()
                        .into_bytes()
                        .into(),
                )
            });
            listed
                .or_else(|| common.clone())
                .or(self.charset.map(Cow::Borrowed))
        }
    }

    /// A hash of a multipart form without its boundary, which is new in each retry.
    pub(crate) fn fingerprint(self) -> Option<[u8; 32]> {
        let mut hasher = Sha256::new();
        for part in multipart::parts(self.boundary?, self.bytes) {
            let Part { head, content, .. } = part.ok()?;
            for piece in [head, content] {
                hasher.update(&(piece.len() as u64).to_be_bytes());
                hasher.update(piece);
            }
        }
        Some(hasher.finish())
    }
}
