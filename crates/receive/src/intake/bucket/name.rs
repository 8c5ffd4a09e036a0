//! Names the objects of the bucket log. A listing thus tells their order, their age and how many requests they hold.

use std::fmt;

use chrono::{DateTime, NaiveDateTime, SubsecRound, Utc};

/// The folder of the objects that wait for the database. hookgate moves whatever else it finds there, so the rest of
/// the bucket is safe to share.
pub(crate) const WAITING: &str = "waiting";
/// The folder of the objects that were set aside, each as `{reason}/{name}`.
pub(crate) const ASIDE: &str = "aside";

const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.6fZ";

/// An object's name within its folder: `{time}-{gateway}-{counter}-{entries}`. Names compare as their texts do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    /// When the object was put together, by the database's clock.
    pub time: DateTime<Utc>,
    /// A random number of the process that wrote the object.
    gateway: u64,
    counter: u32,
    /// The number of requests in the object.
    pub entries: u16,
    /// For an entry that was set aside on its own, its index in the object that it came from.
    part: Option<u16>,
}

impl Name {
    pub fn new(time: DateTime<Utc>, gateway: u64, counter: u32, entries: u16) -> Self {
        Self {
            time: time.trunc_subsecs(6),
            gateway,
            counter,
            entries,
            part: None,
        }
    }

    /// Returns `None` unless hookgate could have written exactly this text.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('-');
        let name = Self {
            time: NaiveDateTime::parse_from_str(fields.next()?, TIME_FORMAT)
                .ok()?
                .and_utc(),
            gateway: u64::from_str_radix(fields.next()?, 16).ok()?,
            counter: fields.next()?.parse().ok()?,
            entries: fields.next()?.parse().ok()?,
            part: fields.next().map(str::parse).transpose().ok()?,
        };
        (name.to_string() == text).then_some(name)
    }

    /// The name of an object that holds only this object's entry number `index`.
    pub(crate) fn for_entry(self, index: u16) -> Self {
        if self.entries == 1 {
            self
        } else {
            Self {
                entries: 1,
                part: Some(index),
                ..self
            }
        }
    }

    /// Where the object is while it waits for the database.
    pub fn waiting(self) -> String {
        format!("{WAITING}/{self}")
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            time,
            gateway,
            counter,
            entries,
            part,
        } = self;
        write!(
            f,
            "{}-{gateway:016x}-{counter:010}-{entries:03}",
            time.format(TIME_FORMAT)
        )?;
        part.map_or(Ok(()), |part| write!(f, "-{part:03}"))
    }
}

/// Why an object was set aside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The database refuses the object's only entry, or does not know its source.
    Refused,
    /// The object was altered, renamed or forged.
    Damaged,
    /// The object names a sealing key that no draining gateway had.
    UnknownKey,
    /// The object names a format that no draining gateway knew.
    UnknownFormat,
    /// hookgate gives no object such a name.
    Foreign,
}

impl Reason {
    const ALL: [Self; 5] = [
        Self::Refused,
        Self::Damaged,
        Self::UnknownKey,
        Self::UnknownFormat,
        Self::Foreign,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Damaged => "damaged",
            Self::UnknownKey => "unknown_key",
            Self::UnknownFormat => "unknown_format",
            Self::Foreign => "foreign",
        }
    }

    /// Where an object of this name is once it was set aside for this reason.
    pub fn place(self, name: impl fmt::Display) -> String {
        format!("{ASIDE}/{}/{name}", self.as_str())
    }

    /// The inverse of [`Reason::place`].
    pub(crate) fn parse_path(place: &str) -> Option<(Self, &str)> {
        let (reason, name) = within(ASIDE, place)?.split_once('/')?;
        Some((
            Self::ALL
                .into_iter()
                .find(|known| known.as_str() == reason)?,
            name,
        ))
    }
}

/// The rest of `place`, if it is in `folder`.
pub(crate) fn within<'p>(folder: &str, place: &'p str) -> Option<&'p str> {
    place.strip_prefix(folder)?.strip_prefix('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(micros: i64, gateway: u64, counter: u32) -> Name {
        Name::new(
            DateTime::from_timestamp_micros(1_800_000_000_000_000 + micros).unwrap(),
            gateway,
            counter,
            12,
        )
    }

    #[test]
    fn names_sort_as_their_texts_do_and_are_read_back() {
        let whole = name(0, 0xff, 10);
        let names = [
            name(0, 0xf, 99),
            name(0, 0xff, 9),
            whole.for_entry(2),
            whole.for_entry(10),
            whole,
            name(1, 0, 0),
        ];
        assert!(names.is_sorted() && names.map(|name| name.to_string()).is_sorted());
        assert_eq!(
            names.map(|name| Name::parse(&name.to_string())),
            names.map(Some)
        );
        assert_eq!(
            whole.waiting(),
            "waiting/20270115T080000.000000Z-00000000000000ff-0000000010-012"
        );
    }

    #[test]
    fn non_canonical_object_names_are_not_parsed() {
        let text = name(0, 0xff, 10).to_string();
        for other in [
            "",
            "notes.txt",
            &text.to_uppercase(),
            &text.replace("-012", "-12"),
            &format!("{text}-001-1"),
        ] {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }
}
