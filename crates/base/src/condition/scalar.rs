//! Defines the constants that conditions compare values with: strings, numbers and booleans.

use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde::ser::{Serialize, Serializer};
use serde_json::Number;

/// A string, number or boolean that a condition compares a value with. Create it with `into()`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scalar(pub(super) ScalarValue);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ScalarValue {
    Text(String),
    Number(Number),
    Bool(bool),
    /// A number that JSON can't express, such as infinity. The gateway refuses it at startup.
    NoNumber,
}

impl From<&str> for Scalar {
    fn from(text: &str) -> Self {
        Self(ScalarValue::Text(text.to_owned()))
    }
}

impl From<String> for Scalar {
    fn from(text: String) -> Self {
        Self(ScalarValue::Text(text))
    }
}

impl From<bool> for Scalar {
    fn from(value: bool) -> Self {
        Self(ScalarValue::Bool(value))
    }
}

impl From<i32> for Scalar {
    fn from(number: i32) -> Self {
        Self(ScalarValue::Number(number.into()))
    }
}

impl From<i64> for Scalar {
    fn from(number: i64) -> Self {
        Self(ScalarValue::Number(number.into()))
    }
}

impl From<u64> for Scalar {
    fn from(number: u64) -> Self {
        Self(ScalarValue::Number(number.into()))
    }
}

impl From<f64> for Scalar {
    fn from(number: f64) -> Self {
        Self(Number::from_f64(number).map_or(ScalarValue::NoNumber, ScalarValue::Number))
    }
}

impl Serialize for Scalar {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            ScalarValue::Text(text) => out.serialize_str(text),
            ScalarValue::Number(number) => number.serialize(out),
            ScalarValue::Bool(value) => out.serialize_bool(*value),
            ScalarValue::NoNumber => out.serialize_f64(f64::NAN),
        }
    }
}

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        struct Any;
        impl Visitor<'_> for Any {
            type Value = Scalar;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a string, a number, true or false")
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Scalar, E> {
                Ok(text.into())
            }
            fn visit_bool<E: Error>(self, value: bool) -> Result<Scalar, E> {
                Ok(value.into())
            }
            fn visit_i64<E: Error>(self, number: i64) -> Result<Scalar, E> {
                Ok(number.into())
            }
            fn visit_u64<E: Error>(self, number: u64) -> Result<Scalar, E> {
                Ok(number.into())
            }
            fn visit_f64<E: Error>(self, number: f64) -> Result<Scalar, E> {
                Ok(number.into())
            }
        }
        input.deserialize_any(Any)
    }
}
