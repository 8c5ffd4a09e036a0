//! The macros that turn a struct of declared options into code. The parent module says how to use them.

/// Declares a struct of options, and implements `Group`. [`options!`] and [`settings!`] add the reading.
///
/// The options of the groups in `extends` and `includes` are written in the same table, and are listed before and after
/// the struct's own. `derived` has fields that are no options, and `group` more methods of `Group`.
macro_rules! declare {
    (
        $(#[$meta:meta])*
        $vis:vis struct $name:ident {
            $(
                $(#[doc = $doc:literal])*
                #[option($($key:ident $(= $value:tt)?),*)]
                $(#[$attribute:meta])*
                $field_vis:vis $field:ident: $type:ty $(as $written:ty)?,
            )*
        }
        $(extends { $($base:ident: $base_type:ty,)* })?
        $(includes { $($(#[$part_meta:meta])* $part_vis:vis $part:ident: $part_type:ty,)* })?
        $(derived { $($derived:tt)* })?
        $(group { $($methods:tt)* })?
    ) => {
        $(#[$meta])*
        $vis struct $name {
            $($(#[serde(flatten)] pub $base: $base_type,)*)?
            $($(#[doc = $doc])* $(#[$attribute])* $field_vis $field: $type,)*
            $($($(#[$part_meta])* $part_vis $part: $part_type,)*)?
            $($($derived)*)?
        }

        #[allow(unused_imports, unused_mut, reason = "the struct may have no options of its own")]
        const _: () = {
            use $crate::declare::{Declared, Fault, Group, SecretValues, option};
            use $crate::declare::Value;

            impl Group for $name {
                fn declared() -> Vec<Declared> {
                    let own = vec![$({
                        let mut it = Declared::of::<option!(type $($written,)? $type)>(stringify!($field), &[$($doc),*]);
                        $(option!(set it, $key $(= $value)?);)*
                        it
                    }),*];
                    [$($(<$base_type>::declared(),)*)? own, $($(<$part_type>::declared(),)*)?].concat()
                }

                fn faults(&self) -> Vec<Fault> {
                    let mut faults = Vec::new();
                    $($(faults.extend(self.$base.faults());)*)?
                    $(
                        $(option!(check faults, $field, &self.$field, $key $(= $value)?);)*
                        let inner = option!(value $($written)?; self.$field.inner_faults());
                        faults.extend(Fault::within(stringify!($field), inner));
                    )*
                    $($(faults.extend(self.$part.faults());)*)?
                    faults
                }

                fn secret_values(&self) -> SecretValues {
                    let mut values = SecretValues::new();
                    $($(values.extend(self.$base.secret_values());)*)?
                    $(values.insert(stringify!($field), option!(value $($written)?; self.$field.secrets()));)*
                    $($(values.extend(self.$part.secret_values());)*)?
                    values
                }

                $($($methods)*)?
            }
        };
    };
}

/// Declares a struct that is read option by option. The method after `finish` adjusts it once it is read.
macro_rules! options {
    (
        $(#[$meta:meta])*
        $vis:vis struct $name:ident {
            $(
                $(#[doc = $doc:literal])*
                #[option($($key:ident $(= $value:tt)?),*)]
                $(#[$attribute:meta])*
                $field_vis:vis $field:ident: $type:ty $(as $written:ty)?,
            )*
        }
        $(includes { $($(#[$part_meta:meta])* $part_vis:vis $part:ident: $part_type:ty,)* })?
        $(finish $finish:ident)?
    ) => {
        $crate::declare::declare! {
            $(#[$meta])*
            $vis struct $name {
                $($(#[doc = $doc])* #[option($($key $(= $value)?),*)] $(#[$attribute])* $field_vis $field: $type $(as $written)?,)*
            }
            $(includes { $($(#[$part_meta])* $part_vis $part: $part_type,)* })?
        }

        const _: () = {
            use $crate::declare::{Read, option};
            use $crate::declare::{Reader, Stop, Table};

            impl Read for $name {
                fn read(table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
                    let read = Self {
                        $($field: option!(read table, reader, $field $(, $written)?),)*
                        $($($part: Read::read(table, reader)?,)*)?
                    };
                    $($(option!(require table, reader, $field, &read.$field, $key $(= $value)?);)*)*
                    Ok(read$(.$finish(table))?)
                }
            }
        };
    };
}

/// Declares a private struct of options, which may grow. With `extends`, it adds options to a public struct. Without,
/// it is a new section, or a table that is the value of an option. Each field's type implements `Shown`.
macro_rules! settings {
    ($(#[doc = $about:literal])* struct $name:ident { $($fields:tt)* }) => {
        $crate::declare::settings! { $(#[doc = $about])* struct $name extends $crate::declare::Nothing { $($fields)* } }
        $crate::declare::shown!($name);
        impl $crate::declare::Inner for $name {}
    };
    (
        $(#[doc = $about:literal])*
        struct $name:ident extends $frozen:ty $(, $part:ident: $part_type:ty)? {
            $($(#[doc = $doc:literal])* #[option($($key:ident $(= $value:tt)?),*)] $field:ident: $type:ty,)*
        }
    ) => {
        $crate::declare::declare! {
            $(#[doc = $about])*
            #[derive(Debug, Clone, serde::Serialize)]
            #[allow(unreachable_pub, reason = "most are used in other crates")]
            pub struct $name {
                $(
                    $(#[doc = $doc])*
                    #[option($($key $(= $value)?),*)]
                    #[serde(serialize_with = "crate::declare::serialize")]
                    pub $field: $type,
                )*
            }
            extends { frozen: $frozen, $($part: $part_type,)? }
            derived { #[serde(skip)] unset: Vec<&'static str>, }
            group {
                fn doc() -> &'static [&'static str] {
                    &[$($about),*]
                }

                fn unset(&self) -> Vec<&'static str> {
                    [self.unset.clone(), $(self.$part.unset())?].concat()
                }
            }
        }

        #[allow(unused_imports, unused_mut, unused_variables, reason = "the struct may have no options of its own")]
        const _: () = {
            use $crate::declare::{Read, option};
            use $crate::declare::{Reader, Stop, Table};

            impl $name {
                /// Reads the options that `frozen` lacks.
                pub(crate) fn extend(frozen: $frozen, table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
                    let mut unset = Vec::new();
                    let read = Self {
                        frozen,
                        $($part: Read::read(table, reader)?,)?
                        $($field: table.newer(stringify!($field), reader, &mut unset)?,)*
                        unset,
                    };
                    $($(option!(require table, reader, $field, &read.$field, $key $(= $value)?);)*)*
                    Ok(read)
                }
            }

            // With `for`, the bound may be false. It is for a source and a forward, which need more than their table.
            impl Read for $name where for<'a> $frozen: Read {
                fn read(table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
                    Self::extend(Read::read(table, reader)?, table, reader)
                }
            }

            impl std::ops::Deref for $name {
                type Target = $frozen;

                fn deref(&self) -> &$frozen {
                    &self.frozen
                }
            }

            impl std::ops::DerefMut for $name {
                fn deref_mut(&mut self) -> &mut $frozen {
                    &mut self.frozen
                }
            }
        };
    };
}

/// The pieces of code that the macros above generate for one option.
macro_rules! option {
    (type $first:ty $(, $second:ty)?) => { $first };

    (set $it:ident, default = $toml:tt) => { $it.default = Some(stringify!($toml)) };
    (set $it:ident, example = $toml:tt) => { $it.example = Some(stringify!($toml)) };
    (set $it:ident, apart = $lines:tt) => { $it.apart = Some($lines) };
    (set $it:ident, only = $schemes:tt) => { $it.only = &$schemes };
    (set $it:ident, check = $check:tt) => {};
    (set $it:ident, require = $check:tt) => {};
    (set $it:ident, $key:ident = $value:tt) => { $it.$key = $value };
    (set $it:ident, $flag:ident) => { $it.$flag = true };

    (read $table:ident, $reader:ident, $field:ident) => { $table.get(stringify!($field), $reader)? };
    (read $table:ident, $reader:ident, $field:ident, $written:ty) => { $table.get::<$written>(stringify!($field), $reader)?.0 };

    // A field that is written as another type is no `Value` itself.
    (value; $list:expr) => { $list };
    (value $written:ty; $list:expr) => { Vec::new() };

    // Through `map_or`, a closure learns the type of its argument.
    (call ($check:expr), $it:expr) => { Some($it).map_or(Ok::<(), String>(()), $check) };
    (call $check:ident, $it:expr) => { $check($it) };

    (require $table:ident, $reader:ident, $field:ident, $it:expr, require = $check:tt) => {
        $reader.errors.take(option!(call $check, $it).map_err(|why| format!("`{}` {why}", $table.key(stringify!($field)))))
    };
    (require $($other:tt)*) => {};

    (check $faults:ident, $field:ident, $it:expr, check = $check:tt) => {
        $faults.extend(option!(call $check, $it).err().map(|why| Fault { option: stringify!($field).to_owned(), why: why.into() }))
    };
    (check $($other:tt)*) => {};
}

pub(crate) use {declare, option, options, settings};
