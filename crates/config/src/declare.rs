//! Declares options. All that hookgate knows about an option stands at its field:
//!
//! ```text
//! /// How long to wait. This comment is the option's text in the reference and in hookgate.default.toml.
//! #[option(default = "5s", check = above_zero, reload)]
//! wait: Duration,
//! ```
//!
//! | in `#[option(…)]` | meaning |
//! | --- | --- |
//! | `default = TOML` | The value if none is written. Without a default, the option is required unless it is an `Option`. |
//! | `example = TOML` | What hookgate.default.toml shows if there is no default, or in a source or handler. |
//! | `check = f` | `f(&value)` says what is wrong, as the end of a sentence that begins with the option's name. |
//! | `require = f` | Like `check`, but loading fails, so `hookgate check` does not print the configuration. |
//! | `reload` | A reload accepts a change, which `gateway/reload.rs` must apply. Implied in sources and handlers. |
//! | `inherited` | `[source_defaults]` or `[forward_defaults]` may set it too. |
//! | `in_digest_if_set` | Digests leave the option out while it has its default. |
//! | `only = ["http"]` | Only the kinds of destination with these schemes take it. A forward to another kind is refused. |
//! | `apart = "LINES"` | The example does not fit with the others, and gets a source or forward of its own, as with `NATS_EXAMPLE`. |
//! | `name`, `kind`, `options` | Replace what follows from the field's name and type: see [`OptionSpec`]. |
//!
//! `f` is a function's name, or a path or closure in parentheses; [`validators`](super::validators) has the usual ones.
//! [`value`] has the usual types, and says how to add one. `name: T as U` says that the option is written
//! as a `U`, a tuple struct around `T`.
//! After a change, run `HOOKGATE_RENEW=1 cargo test -p hookgate-config default_file`.
//!
//! Digests of the settings are stored, so a new option must not change them while it is unset. In a [`settings!`] struct
//! it never does. In another struct, give it `in_digest_if_set`.

mod macros;
pub(crate) mod per_option;
mod reader;
mod value;

use std::collections::BTreeMap;

use serde::Serialize;

pub(crate) use macros::{declare, options, settings};
pub(crate) use reader::{Entry, ReadError, Reader, Table, unless_rejected};
pub(crate) use value::{
    Inner, Shown, ShownOptions, Size, Value, checked, serialize, shown, values,
};

/// What is declared about an option or a section.
#[derive(Clone, Copy)]
pub struct OptionSpec {
    pub name: &'static str,
    pub(crate) doc: &'static [&'static str],
    pub kind: &'static str,
    pub(crate) is_list: bool,
    pub(crate) is_optional: bool,
    pub default: Option<&'static str>,
    pub example: Option<&'static str>,
    pub apart: Option<&'static str>,
    pub reload: bool,
    pub(crate) inherited: bool,
    pub(crate) in_digest_if_set: bool,
    /// A scheme of each kind of destination that takes the option. Empty if all do.
    pub only: &'static [&'static str],
    /// The options inside, if this is a table.
    pub options: fn() -> Vec<OptionSpec>,
    /// Fails if a value does not have the option's type.
    pub(crate) validate: fn(Entry<'_>, &mut Reader<'_>) -> Result<(), ReadError>,
}

impl OptionSpec {
    pub fn new<T: Value>(name: &'static str, doc: &'static [&'static str]) -> Self {
        Self {
            name,
            doc,
            kind: T::KIND,
            is_list: T::IS_LIST,
            is_optional: T::absent().is_some(),
            default: None,
            example: None,
            apart: None,
            reload: false,
            inherited: false,
            in_digest_if_set: false,
            only: &[],
            options: T::options,
            validate: |entry, reader| T::read(entry, reader).map(drop),
        }
    }

    pub fn section<G: Group>(name: &'static str) -> Self {
        Self {
            options: G::declared,
            ..Self::new::<toml::Table>(name, G::doc())
        }
    }
}

/// What is wrong with one option.
pub struct Fault {
    /// The option's name within its table, such as `timeout` or `shares.live`.
    pub option: String,
    /// The rest of a sentence that begins with the option's name.
    pub why: String,
}

impl Fault {
    /// Names the faults of an inner table from the table around it.
    pub(crate) fn within(table: &str, faults: Vec<Self>) -> impl Iterator<Item = Self> {
        faults.into_iter().map(move |Self { option, why }| Self {
            option: format!("{table}.{option}"),
            why,
        })
    }
}

/// The values of secrets, by option. A reload compares them, because a value can change under the same reference.
pub(crate) type SecretValues = BTreeMap<&'static str, Vec<Vec<u8>>>;

/// A struct of declared options. The macros of this module implement it. The defaults are for a part without options.
pub trait Group {
    fn declared() -> Vec<OptionSpec>
    where
        Self: Sized,
    {
        Vec::new()
    }

    /// The text that introduces the group in the reference.
    fn doc() -> &'static [&'static str]
    where
        Self: Sized,
    {
        &[]
    }

    /// Runs each option's `check`.
    fn faults(&self) -> Vec<Fault> {
        Vec::new()
    }

    fn secret_values(&self) -> SecretValues {
        SecretValues::new()
    }

    /// The options of a [`settings!`] struct that have their default.
    fn unset(&self) -> Vec<&'static str> {
        Vec::new()
    }
}

/// A group that can be read from a table.
pub(crate) trait Read: Sized {
    fn read(table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError>;
}

/// What a [`settings!`] struct extends if it shares no options with another.
#[derive(Debug, Clone, Serialize)]
pub struct NoOptions {}

impl Group for NoOptions {}

impl Read for NoOptions {
    fn read(_: &Table<'_>, _: &mut Reader<'_>) -> Result<Self, ReadError> {
        Ok(Self {})
    }
}
