//! The code that [the struct macros](super::macros) generate for a single option.
//!
//! A macro can't search `#[option(default = 1, check = f)]` for one attribute. So `set_attribute!`,
//! `run_check!` and `run_require!` are called once for every attribute, and expand to nothing for those
//! that are not theirs.

/// The type that an option is parsed as: `T` for `field: T`, and the wrapper `U` for `field: T as U`.
macro_rules! parsed_type {
    ($type:ty) => {
        $type
    };
    ($type:ty as $wrapper:ty) => {
        $wrapper
    };
}

/// Copies one attribute into the option's `OptionSpec`.
macro_rules! set_attribute {
    ($spec:ident, default = $toml:tt) => {
        $spec.default = Some(stringify!($toml))
    };
    ($spec:ident, example = $toml:tt) => {
        $spec.example = Some(stringify!($toml))
    };
    ($spec:ident, apart = $lines:tt) => {
        $spec.apart = Some($lines)
    };
    ($spec:ident, only = $schemes:tt) => {
        $spec.only = &$schemes
    };
    ($spec:ident, check = $validator:tt) => {};
    ($spec:ident, require = $validator:tt) => {};
    ($spec:ident, $key:ident = $value:tt) => {
        $spec.$key = $value
    };
    ($spec:ident, $flag:ident) => {
        $spec.$flag = true
    };
}

/// Reads an option from its table, and takes it out of its wrapper if it has one.
macro_rules! read_field {
    ($table:ident, $reader:ident, $field:ident) => {
        $table.get(stringify!($field), $reader)?
    };
    ($table:ident, $reader:ident, $field:ident, $wrapper:ty) => {
        $table.get::<$wrapper>(stringify!($field), $reader)?.0
    };
}

/// Evaluates `$list`, which calls a method of `Value` on a field. With a wrapper, the field's own type
/// need not implement `Value`, so the result is an empty list.
macro_rules! empty_if_wrapped {
    ($list:expr) => {
        $list
    };
    ($list:expr, $wrapper:ty) => {
        Vec::new()
    };
}

/// Calls a validator, which is a function's name, or a path or closure in parentheses.
macro_rules! call_validator {
    // Passing a closure to `map_or` lets the compiler infer the type of its argument.
    (($validator:expr), $value:expr) => {
        Some($value).map_or(Ok::<(), String>(()), $validator)
    };
    ($validator:ident, $value:expr) => {
        $validator($value)
    };
}

/// For `require = f`: adds the error of `f` to the reader, so that loading fails.
macro_rules! run_require {
    ($table:ident, $reader:ident, $field:ident, $value:expr, require = $validator:tt) => {{
        let result = $crate::declare::per_option::call_validator!($validator, $value);
        let result = result.map_err(|why| format!("`{}` {why}", $table.key(stringify!($field))));
        $reader.errors.take(result);
    }};
    ($($other_attribute:tt)*) => {};
}

/// For `check = f`: adds the error of `f` to `$faults`, which are reported after loading.
macro_rules! run_check {
    ($faults:ident, $field:ident, $value:expr, check = $validator:tt) => {
        if let Err(why) = $crate::declare::per_option::call_validator!($validator, $value) {
            $faults.push($crate::declare::Fault {
                option: stringify!($field).to_owned(),
                why: why.into(),
            });
        }
    };
    ($($other_attribute:tt)*) => {};
}

pub(crate) use {
    call_validator, empty_if_wrapped, parsed_type, read_field, run_check, run_require,
    set_attribute,
};
