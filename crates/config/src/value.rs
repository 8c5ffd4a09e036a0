//! The types that an option can have: how each is read, named in the reference and shown by `hookgate check`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use http::HeaderValue;
use serde::{Serialize, Serializer};

use super::declare::{Declared, Fault};
use super::reader::{Entry, Reader, Stop, unless_refused};
use super::secret::{Secret, WrittenSecret};
use super::{Name, Rate, duration, size};
use hookgate_base::condition::Pattern;
use hookgate_base::condition::{HoldWhen, When};
use hookgate_base::outbound::Network;

/// The type of an option. For a type that serde can read, [`values!`] implements this trait.
pub trait Value: Sized {
    /// The type's name in the reference.
    const KIND: &'static str;
    const IS_LIST: bool = false;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop>;

    /// The value of an option that is not written and has no default. `None` if such an option is required.
    fn absent() -> Option<Self> {
        None
    }

    /// The options inside, if the value is a table of declared options.
    fn options() -> Vec<Declared> {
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

/// Makes types with `Serialize` and `Deserialize` usable as options, each with its name in the reference. With
/// `hidden`, the types need only `Deserialize`, and can't be printed.
macro_rules! values {
    (hidden $($type:ty => $kind:literal),* $(,)?) => {$(
        impl $crate::value::Value for $type {
            const KIND: &'static str = $kind;

            fn read(
                entry: $crate::reader::Entry<'_>,
                _: &mut $crate::reader::Reader<'_>,
            ) -> Result<Self, $crate::reader::Stop> {
                entry.deserialize()
            }
        }
    )*};
    ($($type:ty => $kind:literal),* $(,)?) => {$(
        $crate::value::values!(hidden $type => $kind);

        impl $crate::value::Shown for $type {
            fn shown(&self) -> Option<toml::Value> {
                toml::Value::try_from(self).ok()
            }
        }
    )*};
}
pub(crate) use values;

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
    SocketAddr => "address",
    Name => "name",
    Pattern => "pattern",
    Network => "network",
    Rate => "rate",
    toml::Table => "table",
    BTreeSet<super::ProcessRole> => "list of words",
}

values!(hidden When => "conditions", WrittenSecret => "secret", BTreeMap<String, WrittenSecret> => "table");

impl Value for HoldWhen {
    const KIND: &'static str = When::KIND;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
        reader.accept(Self::new(&entry.key, entry.deserialize()?))
    }
}

impl Shown for HoldWhen {
    fn shown(&self) -> Option<toml::Value> {
        toml::Value::try_from(self).ok()
    }
}

impl Value for Duration {
    const KIND: &'static str = "duration";

    fn read(entry: Entry<'_>, _: &mut Reader<'_>) -> Result<Self, Stop> {
        entry.deserialize_with(duration::deserialize)
    }
}

impl Shown for Duration {
    fn shown(&self) -> Option<toml::Value> {
        Some(duration::show(*self).into())
    }
}

/// A number of bytes, written with its unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size(pub usize);

impl Value for Size {
    const KIND: &'static str = "size";

    fn read(entry: Entry<'_>, _: &mut Reader<'_>) -> Result<Self, Stop> {
        entry.deserialize_with(size::deserialize).map(Self)
    }
}

impl Shown for Size {
    fn shown(&self) -> Option<toml::Value> {
        Some(size::show(self.0).into())
    }
}

/// A text that can be sent in a header. It is printed, so a credential must be a [`Secret`] instead.
impl Value for HeaderValue {
    const KIND: &'static str = "string";

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
        let value = entry.deserialize::<String>()?.parse().ok().filter(|value: &Self| value.to_str().is_ok());
        reader.accept(value.ok_or_else(|| format!("`{}` can't be sent in a header: use printable ASCII", entry.key)))
    }
}

impl Shown for HeaderValue {
    fn shown(&self) -> Option<toml::Value> {
        self.to_str().ok().map(Into::into)
    }
}

impl Value for Secret {
    const KIND: &'static str = "secret";

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
        reader.accept(reader.keyring.fetch(&entry.key, entry.deserialize()?))
    }

    fn secrets(&self) -> Vec<Vec<u8>> {
        vec![self.expose().into()]
    }
}

impl Shown for Secret {
    fn shown(&self) -> Option<toml::Value> {
        toml::Value::try_from(self).ok()
    }
}

impl<T: Value> Value for Option<T> {
    const KIND: &'static str = T::KIND;
    const IS_LIST: bool = T::IS_LIST;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
        unless_refused(T::read(entry, reader))
    }

    fn absent() -> Option<Self> {
        Some(None)
    }

    fn options() -> Vec<Declared> {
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

/// For a large table that few entries have.
impl<T: Value> Value for Box<T> {
    const KIND: &'static str = T::KIND;
    const IS_LIST: bool = T::IS_LIST;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
        T::read(entry, reader).map(Box::new)
    }

    fn options() -> Vec<Declared> {
        T::options()
    }

    fn inner_faults(&self) -> Vec<Fault> {
        T::inner_faults(self)
    }

    fn secrets(&self) -> Vec<Vec<u8>> {
        T::secrets(self)
    }
}

impl<T: Shown> Shown for Box<T> {
    fn shown(&self) -> Option<toml::Value> {
        T::shown(self)
    }
}

impl<T: Value> Value for Vec<T> {
    const KIND: &'static str = T::KIND;
    const IS_LIST: bool = true;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
        entry.list()?.into_iter().filter_map(|entry| unless_refused(T::read(entry, reader)).transpose()).collect()
    }

    fn options() -> Vec<Declared> {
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
        Some(toml::Value::Array(self.iter().filter_map(T::shown).collect()))
    }
}
