//! The macros that turn a struct of declared options into code. The parent module says how to use them.

/// Declares a struct of options, and implements `Group`. `includes` lists other groups whose options are written in
/// the same table, and `derived` lists fields that are no options.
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
        $(includes { $($(#[$part_meta:meta])* $part_vis:vis $part:ident: $part_type:ty,)* })?
        $(derived { $($derived:tt)* })?
    ) => {
        $(#[$meta])*
        $vis struct $name {
            $($(#[doc = $doc])* $(#[$attribute])* $field_vis $field: $type,)*
            $($($(#[$part_meta])* $part_vis $part: $part_type,)*)?
            $($($derived)*)?
        }

        const _: () = {
            use $crate::declare::{Declared, Fault, Group, SecretValues, option};

            impl Group for $name {
                fn declared() -> Vec<Declared> {
                    let own = vec![$(option!(declared $field: option!(type $($written,)? $type), [$($doc)*] $($key $(= $value)?),*)),*];
                    [own, $($(<$part_type>::declared(),)*)?].into_iter().flatten().collect()
                }

                fn faults(&self) -> Vec<Fault> {
                    let mut faults = Vec::new();
                    $(
                        $(option!(check faults, $field, &self.$field, $key $(= $value)?);)*
                        option!(inner faults, $field, &self.$field $(, $written)?);
                    )*
                    $($(faults.extend(self.$part.faults());)*)?
                    faults
                }

                fn secret_values(&self) -> SecretValues {
                    let mut values = SecretValues::new();
                    $(option!(secrets values, $field, &self.$field $(, $written)?);)*
                    $($(values.extend(self.$part.secret_values());)*)?
                    values
                }
            }
        };
    };
}

/// Like [`declare!`], and implements `Read` too. The function after `finish` adjusts the struct once it is read.
macro_rules! options {
    (
        $(#[$meta:meta])*
        $vis:vis struct $name:ident { $($fields:tt)* }
        $(includes { $($parts:tt)* })?
        $(finish $finish:ident)?
    ) => {
        $crate::declare::declare! { $(#[$meta])* $vis struct $name { $($fields)* } includes { $($($parts)*)? } }
        $crate::declare::options! { @read $name { $($fields)* } { $($($parts)*)? } $($finish)? }
    };
    (
        @read $name:ident {
            $(
                $(#[doc = $doc:literal])*
                #[option($($key:ident $(= $value:tt)?),*)]
                $(#[$attribute:meta])*
                $field_vis:vis $field:ident: $type:ty $(as $written:ty)?,
            )*
        }
        { $($(#[$part_meta:meta])* $part_vis:vis $part:ident: $part_type:ty,)* }
        $($finish:ident)?
    ) => {
        const _: () = {
            use $crate::declare::{Read, option};
            use $crate::reader::{Reader, Stop, Table};

            impl Read for $name {
                fn read(table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
                    let read = Self {
                        $($field: option!(read table, reader, $field $(, $written)?),)*
                        $($part: Read::read(table, reader)?,)*
                    };
                    $($(option!(require table, reader, $field, &read.$field, $key $(= $value)?);)*)*
                    Ok(read$(.$finish(table))?)
                }
            }
        };
    };
}

/// Declares a private struct of options, which may grow. With `extends`, it adds options to a public struct. Without,
/// it is a new section, or a table that is the value of an option. Each field's type implements
/// `Shown`.
macro_rules! settings {
    ($(#[doc = $about:literal])* struct $name:ident { $($fields:tt)* }) => {
        $crate::declare::settings! {
            $(#[doc = $about])* struct $name extends $crate::declare::Nothing { $($fields)* }
        }

        const _: () = {
            use $crate::declare::{Declared, Fault, Group, Nothing, Read};
            use $crate::reader::{Entry, Reader, Stop, Table};

            impl Read for $name {
                fn read(table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
                    Self::extend(Nothing {}, table, reader)
                }
            }

            impl $crate::value::Shown for $name {
                fn shown(&self) -> Option<toml::Value> {
                    toml::Value::try_from(self).ok()
                }
            }

            impl $crate::value::Value for $name {
                const KIND: &'static str = "table";

                fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
                    Read::read(&entry.table(Self::declared())?, reader)
                }

                fn options() -> Vec<Declared> {
                    Self::declared()
                }

                fn inner_faults(&self) -> Vec<Fault> {
                    self.faults()
                }

                fn secrets(&self) -> Vec<Vec<u8>> {
                    self.secret_values().into_values().flatten().collect()
                }
            }
        };
    };
    (
        $(#[doc = $about:literal])*
        struct $name:ident extends $frozen:ty $(, $part:ident: $part_type:ty)? {
            $(
                $(#[doc = $doc:literal])*
                #[option($($key:ident $(= $value:tt)?),*)]
                $(#[cfg($cfg:meta)])?
                $field:ident: $type:ty,
            )*
        }
    ) => {
        $(#[doc = $about])*
        #[derive(Debug, Clone, serde::Serialize)]
        #[allow(unreachable_pub, reason = "most are used in other crates")]
        pub struct $name {
            #[serde(flatten)]
            pub frozen: $frozen,
            $(#[serde(flatten)] pub $part: $part_type,)?
            $(
                $(#[doc = $doc])*
                $(#[cfg($cfg)])?
                #[serde(serialize_with = "crate::value::serialize")]
                pub $field: $type,
            )*
            #[serde(skip)]
            unset: Vec<&'static str>,
        }

        #[allow(unused_imports, unused_mut, unused_variables, reason = "the struct may have no options yet")]
        const _: () = {
            use $crate::declare::{Declared, Fault, Group, Read, SecretValues, option};
            use $crate::reader::{Reader, Stop, Table};

            impl $name {
                /// Reads the options that `frozen` lacks.
                pub(crate) fn extend(frozen: $frozen, table: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
                    let mut unset = Vec::new();
                    let read = Self {
                        frozen,
                        $($part: Read::read(table, reader)?,)?
                        $($(#[cfg($cfg)])? $field: table.newer(stringify!($field), reader, &mut unset)?,)*
                        unset,
                    };
                    $($(#[cfg($cfg)])? { $(option!(require table, reader, $field, &read.$field, $key $(= $value)?);)* })*
                    Ok(read)
                }
            }

            impl Group for $name {
                fn declared() -> Vec<Declared> {
                    let mut all = <$frozen>::declared();
                    $(all.extend(<$part_type>::declared());)?
                    $($(#[cfg($cfg)])? all.push(option!(declared $field: $type, [$($doc)*] $($key $(= $value)?),*));)*
                    all
                }

                fn doc() -> &'static [&'static str] {
                    &[$($about),*]
                }

                fn faults(&self) -> Vec<Fault> {
                    let mut faults = self.frozen.faults();
                    $(faults.extend(self.$part.faults());)?
                    $($(#[cfg($cfg)])? {
                        $(option!(check faults, $field, &self.$field, $key $(= $value)?);)*
                        option!(inner faults, $field, &self.$field);
                    })*
                    faults
                }

                fn secret_values(&self) -> SecretValues {
                    let mut values = self.frozen.secret_values();
                    $(values.extend(self.$part.secret_values());)?
                    $($(#[cfg($cfg)])? { option!(secrets values, $field, &self.$field); })*
                    values
                }

                fn unset(&self) -> Vec<&'static str> {
                    let mut unset = self.unset.clone();
                    $(unset.extend(self.$part.unset());)?
                    unset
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

    (declared $field:ident: $type:ty, [$($doc:literal)*] $($key:ident $(= $value:tt)?),*) => {{
        #[allow(unused_mut, reason = "some attributes set nothing")]
        let mut declared = $crate::declare::Declared::of::<$type>(stringify!($field), &[$($doc),*]);
        $($crate::declare::option!(set declared, $key $(= $value)?);)*
        declared
    }};
    (set $it:ident, default = $toml:tt) => { $it.default = Some(stringify!($toml)) };
    (set $it:ident, example = $toml:tt) => { $it.example = Some(stringify!($toml)) };
    (set $it:ident, apart = $lines:tt) => { $it.apart = Some($lines) };
    (set $it:ident, only = $schemes:tt) => { $it.only = &$schemes };
    (set $it:ident, check = $check:tt) => {};
    (set $it:ident, require = $check:tt) => {};
    (set $it:ident, $key:ident = $value:tt) => { $it.$key = $value };
    (set $it:ident, $flag:ident) => { $it.$flag = true };

    (read $table:ident, $reader:ident, $field:ident) => { $table.get(stringify!($field), $reader)? };
    (read $table:ident, $reader:ident, $field:ident, $written:ty) => {
        $table.get::<$written>(stringify!($field), $reader)?.0
    };

    // Through `map_or`, a closure learns the type of its argument.
    (call ($check:expr), $it:expr) => { Some($it).map_or(Ok::<(), String>(()), $check) };
    (call $check:ident, $it:expr) => { $check($it) };

    (require $table:ident, $reader:ident, $field:ident, $it:expr, require = $check:tt) => {
        $reader.errors.take(option!(call $check, $it).map_err(|why| format!("`{}` {why}", $table.key(stringify!($field)))))
    };
    (require $($other:tt)*) => {};

    (check $faults:ident, $field:ident, $it:expr, check = $check:tt) => {
        $faults.extend(option!(call $check, $it).err().map(|why| Fault { option: stringify!($field).to_owned(), why }))
    };
    (check $($other:tt)*) => {};

    (inner $faults:ident, $field:ident, $it:expr) => {
        $faults.extend($crate::value::Value::inner_faults($it).into_iter().map(|Fault { option, why }| Fault {
            option: format!("{}.{option}", stringify!($field)),
            why,
        }))
    };
    (inner $($converted:tt)*) => {};

    (secrets $values:ident, $field:ident, $it:expr) => {
        $values.insert(stringify!($field), $crate::value::Value::secrets($it))
    };
    (secrets $($converted:tt)*) => {};
}

pub(crate) use {declare, option, options, settings};
