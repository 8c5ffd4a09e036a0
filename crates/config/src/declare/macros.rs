//! The macros that turn a struct of options into code, so that an option's type, default, check and
//! documentation are written only once, at its field.
//!
//! | macro | generates | use it for |
//! | --- | --- | --- |
//! | [`declare!`] | the struct and `impl Group`, which lists and checks its options | a struct that is read by hand |
//! | [`options!`] | the same, and `impl Read`, which builds it from a TOML table | a struct whose fields need serde attributes |
//! | [`settings!`] | the same, and `Serialize`. Options that have their default stay out of digests. | every other struct |
//!
//! This declaration:
//!
//! ```text
//! settings! {
//!     struct WaitSettings {
//!         /// How long to wait.
//!         #[option(default = "5s", check = above_zero)]
//!         wait: Duration,
//!     }
//! }
//! ```
//!
//! expands to roughly this:
//!
//! ```text
//! pub struct WaitSettings { pub wait: Duration, unset: Vec<&'static str> }
//!
//! impl Group for WaitSettings {
//!     fn declared()           // OptionSpec { name: "wait", default: "5s", .. }
//!     fn faults(&self)        // the error of above_zero(&self.wait)
//!     fn secret_values(&self) // the secrets in each field, which a reload compares
//!     fn unset(&self)         // ["wait"] if it has its default, so that it changes no fingerprint
//! }
//! impl Read for WaitSettings { .. }
//! ```
//!
//! The parent module lists what `#[option(…)]` takes, and [`per_option`](super::per_option) has the code
//! for a single field. The `const _: () = { … }` blocks keep imports out of the calling module.

/// Declares a struct of options, and implements `Group` for it. The struct's attributes must begin with `derive`.
///
/// `field: T as U` means that the value is parsed as `U`, a tuple struct around `T`. These optional
/// blocks can follow the struct:
///
/// - `extends`: other groups whose options are in the same TOML table, listed before the struct's own.
/// - `includes`: the same, but listed after the struct's own.
/// - `derived`: ordinary fields, which are not options.
/// - `unset_in`: the derived field that lists the options which have their default.
macro_rules! declare {
    (
        $(#[doc = $about:literal])*
        $(#[derive $derives:tt] $(#[$meta:meta])*)?
        $vis:vis struct $name:ident {
            $(
                $(#[doc = $doc:literal])*
                #[option($($key:ident $(= $value:tt)?),*)]
                $(#[$attribute:meta])*
                $field_vis:vis $field:ident: $type:ty $(as $wrapper:ty)?,
            )*
        }
        $(extends { $($base:ident: $base_type:ty,)* })?
        $(includes { $($(#[$part_meta:meta])* $part_vis:vis $part:ident: $part_type:ty,)* })?
        $(derived { $($derived:tt)* })?
        $(unset_in $unset_field:ident)?
    ) => {
        $(#[doc = $about])*
        $(#[derive $derives] $(#[$meta])*)?
        $vis struct $name {
            $($(pub $base: $base_type,)*)?
            $($(#[doc = $doc])* $(#[$attribute])* $field_vis $field: $type,)*
            $($($(#[$part_meta])* $part_vis $part: $part_type,)*)?
            $($($derived)*)?
        }

        #[allow(unused_imports, unused_mut, reason = "the struct may have no options of its own")]
        const _: () = {
            use $crate::declare::{OptionSpec, Fault, Group, SecretValues, Value, per_option};

            impl Group for $name {
                fn declared() -> Vec<OptionSpec> {
                    let own_options = vec![$({
                        let mut spec = OptionSpec::new::<per_option::parsed_type!($type $(as $wrapper)?)>(
                            stringify!($field),
                            &[$($doc),*],
                        );
                        $(per_option::set_attribute!(spec, $key $(= $value)?);)*
                        spec
                    }),*];

                    [
                        $($(<$base_type>::declared(),)*)?
                        own_options,
                        $($(<$part_type>::declared(),)*)?
                    ]
                    .concat()
                }

                fn faults(&self) -> Vec<Fault> {
                    let mut faults = Vec::new();
                    $($(faults.extend(self.$base.faults());)*)?

                    // For each field: its own `check`, then those of the options nested in it.
                    $(
                        $(per_option::run_check!(faults, $field, &self.$field, $key $(= $value)?);)*
                        let nested = per_option::empty_if_wrapped!(self.$field.inner_faults() $(, $wrapper)?);
                        faults.extend(Fault::within(stringify!($field), nested));
                    )*

                    $($(faults.extend(self.$part.faults());)*)?
                    faults
                }

                fn secret_values(&self) -> SecretValues {
                    let mut values = SecretValues::new();
                    $($(values.extend(self.$base.secret_values());)*)?

                    $(
                        let secrets = per_option::empty_if_wrapped!(self.$field.secrets() $(, $wrapper)?);
                        values.insert(stringify!($field), secrets);
                    )*

                    $($(values.extend(self.$part.secret_values());)*)?
                    values
                }

                fn doc() -> &'static [&'static str] {
                    &[$($about),*]
                }

                fn unset(&self) -> Vec<&'static str> {
                    let mut unset: Vec<&'static str> = Vec::new();
                    $($(unset.extend(self.$base.unset());)*)?
                    $(unset.extend(&self.$unset_field);)?
                    $($(unset.extend(self.$part.unset());)*)?
                    unset
                }
            }
        };
    };
}

/// Like [`declare!`], and also implements `Read`.
///
/// With `finish METHOD` after the struct, the result of reading is passed through `METHOD(self, table)`.
macro_rules! options {
    (
        $(#[doc = $about:literal])*
        $(#[derive $derives:tt] $(#[$meta:meta])*)?
        $vis:vis struct $name:ident {
            $(
                $(#[doc = $doc:literal])*
                #[option($($key:ident $(= $value:tt)?),*)]
                $(#[$attribute:meta])*
                $field_vis:vis $field:ident: $type:ty $(as $wrapper:ty)?,
            )*
        }
        $(includes { $($(#[$part_meta:meta])* $part_vis:vis $part:ident: $part_type:ty,)* })?
        $(finish $finish:ident)?
    ) => {
        $crate::declare::declare! {
            $(#[doc = $about])*
            $(#[derive $derives] $(#[$meta])*)?
            $vis struct $name {
                $(
                    $(#[doc = $doc])*
                    #[option($($key $(= $value)?),*)]
                    $(#[$attribute])*
                    $field_vis $field: $type $(as $wrapper)?,
                )*
            }
            $(includes { $($(#[$part_meta])* $part_vis $part: $part_type,)* })?
        }

        const _: () = {
            use $crate::declare::{Read, ReadError, Reader, Table, per_option};

            impl Read for $name {
                fn read(table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
                    let read = Self {
                        $($field: per_option::read_field!(table, reader, $field $(, $wrapper)?),)*
                        $($($part: Read::read(table, reader)?,)*)?
                    };

                    $($(per_option::run_require!(table, reader, $field, &read.$field, $key $(= $value)?);)*)*
                    Ok(read$(.$finish(table))?)
                }
            }
        };
    };
}

/// Like [`options!`], with public fields that are serialised as `hookgate check` shows them. Each field's type must
/// implement `Shown`.
macro_rules! settings {
    // Without `extends`: a section, or a table that is the value of an option.
    ($(#[doc = $about:literal])* struct $name:ident { $($fields:tt)* }) => {
        $crate::declare::settings! {
            $(#[doc = $about])*
            struct $name extends $crate::declare::NoOptions { $($fields)* }
        }

        // Let the struct be printed and read as the value of an option.
        $crate::declare::shown!($name);
        impl $crate::declare::Inner for $name {}
    };

    // With `extends`: the table also has the options of `$base`, to which the struct dereferences. `$part`
    // is a further group in the same table, such as the options that all handlers share.
    (
        $(#[doc = $about:literal])*
        struct $name:ident extends $base:ty $(, $part:ident: $part_type:ty)? {
            $(
                $(#[doc = $doc:literal])*
                #[option($($key:ident $(= $value:tt)?),*)]
                $field:ident: $type:ty,
            )*
        }
    ) => {
        $crate::declare::declare! {
            $(#[doc = $about])*
            #[derive(Debug, Clone)]
            #[allow(unreachable_pub, reason = "most are used in other crates")]
            pub struct $name {
                $(
                    $(#[doc = $doc])*
                    #[option($($key $(= $value)?),*)]
                    pub $field: $type,
                )*
            }
            extends { base: $base, $($part: $part_type,)? }
            derived { unset: Vec<&'static str>, }
            unset_in unset
        }

        #[allow(unused_imports, unused_mut, unused_variables, reason = "the struct may have no options of its own")]
        const _: () = {
            use $crate::declare::{Read, ReadError, Reader, Shown, ShownOptions, Table, per_option};

            // `serialize_with` on each field would compile every serializer's code again for each option.
            impl serde::Serialize for $name {
                fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                    #[derive(serde::Serialize)]
                    struct Flattened<'a> {
                        #[serde(flatten)]
                        base: &'a $base,
                        $(#[serde(flatten)] $part: &'a $part_type,)?
                        #[serde(flatten)]
                        own: ShownOptions,
                    }

                    let own = ShownOptions(vec![$((stringify!($field), Shown::shown(&self.$field))),*]);
                    serde::Serialize::serialize(&Flattened { base: &self.base, $($part: &self.$part,)? own }, out)
                }
            }

            impl $name {
                /// Reads the options that `base` lacks, and lists those with their default in `unset`.
                pub(crate) fn extend(base: $base, table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
                    let mut unset = Vec::new();
                    let read = Self {
                        base,
                        $($part: Read::read(table, reader)?,)?
                        $($field: table.get_noting_default(stringify!($field), reader, &mut unset)?,)*
                        unset,
                    };

                    $($(per_option::run_require!(table, reader, $field, &read.$field, $key $(= $value)?);)*)*
                    Ok(read)
                }
            }

            // A forward needs more than its table, so it has no `Read` and calls `extend` itself.
            // With `for<'a>`, the compiler accepts a bound that is false, and the impl does not apply.
            impl Read for $name where for<'a> $base: Read {
                fn read(table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
                    Self::extend(Read::read(table, reader)?, table, reader)
                }
            }

            impl std::ops::Deref for $name {
                type Target = $base;

                fn deref(&self) -> &$base {
                    &self.base
                }
            }

            impl std::ops::DerefMut for $name {
                fn deref_mut(&mut self) -> &mut $base {
                    &mut self.base
                }
            }
        };
    };
}

pub(crate) use {declare, options, settings};
