//! The types that an option can have: how each is read, named in the reference and shown by `hookgate check`.
//!
//! | a new type is | write |
//! | --- | --- |
//! | read and printed by serde | `values!(Order => "word")` |
//! | made from what serde reads, with an error that names the option | [`checked!`], and [`shown!`] |
//! | a table of options | [`settings!`](crate::declare::settings) |

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use hookgate_base::condition::{HoldWhen, Pattern, When};
use hookgate_base::judge::AnswerRules;
use hookgate_base::outbound::Network;
use http::HeaderValue;
use serde::{Deserialize, Serialize, Serializer};

use super::{Entry, Fault, Group, OptionSpec, Read, ReadError, Reader, unless_rejected};
use crate::secret::{Secret, WrittenSecret};
use crate::values::{duration, listen_address, size};
use crate::{Name, Rate};

/// The type of an option.
pub trait Value: Sized {
    /// The type's name in the reference.
    const KIND: &'static str;
    const IS_LIST: bool = false;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError>;

    /// The value of an option that is not written and has no default. `None` if such an option is required.
    fn absent() -> Option<Self> {
        None
    }

    /// The options inside, if the value is a table of declared options.
    fn options() -> Vec<OptionSpec> {
        Vec::new()
    }

    /// What the checks of the options inside find.
    fn inner_faults(&self) -> Vec<Fault> {
        Vec::new()
    }

    /// The values of the secrets inside.
    fn secrets(&self) -> Vec<Vec<u8>> {
        Vec::new()
    }
}

/// A value that `hookgate check` can print. The result never holds a secret, and is `None` if the option is not set.
pub(crate) trait Shown {
    fn shown(&self) -> Option<toml::Value>;
}

pub(crate) fn serialize<S: Serializer>(value: &impl Shown, out: S) -> Result<S::Ok, S::Error> {
    value.shown().serialize(out)
}

/// The names and shown values of several options. They are serialised as a map, in this order.
pub(crate) struct ShownOptions(pub(crate) Vec<(&'static str, Option<toml::Value>)>);

impl Serialize for ShownOptions {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

/// Implements [`Value`] for a type that needs a conversion after serde has parsed it.
///
/// - `$kind` is the type's name in the reference.
/// - `from: |key, parsed, keyring| …` converts it. Its error is a whole sentence, and loading continues
///   to find more errors.
/// - `absent` and `secrets` implement the methods of the same names.
macro_rules! checked {
    ($type:ty => $kind:expr, from: $from:expr $(, absent: $absent:expr)? $(, secrets: |$it:ident| $secrets:expr)?) => {
        const _: () = {
            use $crate::declare::{Entry, Reader, ReadError};

            impl $crate::declare::Value for $type {
                const KIND: &'static str = $kind;

                fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
                    entry.checked(reader, $from)
                }

                $(fn absent() -> Option<Self> {
                    Some($absent)
                })?

                $(fn secrets(&self) -> Vec<Vec<u8>> {
                    let $it = self;
                    $secrets
                })?
            }
        };
    };
}

/// Implements [`Shown`] by serialising the value, or what the closure makes of it.
macro_rules! shown {
    ($type:ty) => {
        $crate::declare::shown!($type, |it| it);
    };
    ($type:ty, |$it:ident| $shown:expr) => {
        impl $crate::declare::Shown for $type {
            fn shown(&self) -> Option<toml::Value> {
                let $it = self;
                toml::Value::try_from($shown).ok()
            }
        }
    };
}

/// Makes types with `Serialize` and `Deserialize` usable as options, each with its name in the reference. With
/// `hidden`, the types need only `Deserialize`, and can't be printed.
macro_rules! values {
    (hidden $($type:ty => $kind:literal),* $(,)?) => {
        $($crate::declare::checked!($type => $kind, from: |_, it, _| Ok(it));)*
    };
    ($($type:ty => $kind:literal),* $(,)?) => {$(
        $crate::declare::values!(hidden $type => $kind);
        $crate::declare::shown!($type);
    )*};
}

pub(crate) use {checked, shown, values};

values! {
    bool => "boolean",
    u16 => "integer",
    u32 => "integer",
    u64 => "integer",
    usize => "integer",
    i64 => "integer",
    f64 => "number",
    String => "string",
    PathBuf => "path",
    Name => "name",
    Pattern => "pattern",
    Network => "network",
    Rate => "rate",
    Size => "size",
    toml::Table => "table",
    BTreeSet<crate::ProcessRole> => "list of words",
}

values!(hidden When => "conditions", WrittenSecret => "secret", BTreeMap<String, WrittenSecret> => "table");

checked!(HoldWhen => When::KIND, from: |key, written, _| Self::new(key, written).map_err(|error| error.to_string()));
shown!(HoldWhen);

checked!(AnswerRules => "list of rules", from: |key, written, _| {
    Self::new(key, written).map_err(|why| why.to_string())
});
shown!(AnswerRules);

checked!(SocketAddr => "address", from: |_, listen_address::Text(it), _| Ok(it));
shown!(SocketAddr);

checked!(Duration => "duration", from: |_, duration::Text(it), _| Ok(it));
shown!(Duration, |it| duration::Text(*it));

checked!(Secret => "secret", from: |key, it, keyring| keyring.fetch(key, it), secrets: |it| vec![it.expose().into()]);
shown!(Secret);

// A text that can be sent in a header. It is printed, so a credential must be a `Secret` instead.
checked!(HeaderValue => "string", from: |key, text: String, _| {
    let value = text.parse().ok().filter(|value: &Self| value.to_str().is_ok());
    value.ok_or_else(|| format!("`{key}` can't be sent in a header: use printable ASCII"))
});
shown!(HeaderValue, |it| it.to_str().ok());

/// A number of bytes, written with its unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Size(#[serde(with = "size")] pub usize);

/// A table of declared options that is the value of an option.
pub(crate) trait Inner: Group + Read {
    /// Returns the option `name`, if messages call the table by it.
    const NAME: Option<fn(&Self) -> &Name> = None;
}

impl<T: Inner> Value for T {
    const KIND: &'static str = "table";

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
        let table = entry.table(T::declared())?;
        Read::read(
            &if T::NAME.is_some() {
                table.with_name()
            } else {
                table
            },
            reader,
        )
    }

    fn options() -> Vec<OptionSpec> {
        T::declared()
    }

    fn inner_faults(&self) -> Vec<Fault> {
        T::NAME.map_or_else(
            || self.faults(),
            |name| Fault::within(name(self).as_str(), self.faults()).collect(),
        )
    }

    fn secrets(&self) -> Vec<Vec<u8>> {
        self.secret_values().into_values().flatten().collect()
    }
}

impl<T: Value> Value for Option<T> {
    const KIND: &'static str = T::KIND;
    const IS_LIST: bool = T::IS_LIST;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
        unless_rejected(T::read(entry, reader))
    }

    fn absent() -> Option<Self> {
        Some(None)
    }

    fn options() -> Vec<OptionSpec> {
        T::options()
    }

    fn inner_faults(&self) -> Vec<Fault> {
        self.iter().flat_map(T::inner_faults).collect()
    }

    fn secrets(&self) -> Vec<Vec<u8>> {
        self.iter().flat_map(T::secrets).collect()
    }
}

impl<T: Shown> Shown for Option<T> {
    fn shown(&self) -> Option<toml::Value> {
        self.as_ref()?.shown()
    }
}

impl<T: Value> Value for Vec<T> {
    const KIND: &'static str = T::KIND;
    const IS_LIST: bool = true;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
        entry
            .list()?
            .into_iter()
            .filter_map(|entry| unless_rejected(T::read(entry, reader)).transpose())
            .collect()
    }

    fn options() -> Vec<OptionSpec> {
        T::options()
    }

    fn inner_faults(&self) -> Vec<Fault> {
        self.iter().flat_map(T::inner_faults).collect()
    }

    fn secrets(&self) -> Vec<Vec<u8>> {
        self.iter().flat_map(T::secrets).collect()
    }
}

impl<T: Shown> Shown for Vec<T> {
    fn shown(&self) -> Option<toml::Value> {
        Some(toml::Value::Array(
            self.iter().filter_map(T::shown).collect(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use toml::de::DeValue;

    use super::*;
    use crate::secret::Keyring;

    #[test]
    fn a_header_value_is_printable_ascii() {
        let mut reader = Reader::new(Keyring::EMPTY, Default::default());
        let entry = |text| Entry {
            key: "team".to_owned(),
            value: DeValue::parse(text).unwrap(),
        };
        assert_eq!(
            HeaderValue::read(entry("'a b'"), &mut reader).ok().shown(),
            Some("a b".into())
        );
        assert!(HeaderValue::read(entry("'é'"), &mut reader).is_err());
        assert!(
            reader
                .refusal()
                .to_string()
                .starts_with("`team` can't be sent in a header")
        );
    }
}
