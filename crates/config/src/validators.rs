//! Validators that several options share through `#[option(check = …)]`. Each returns its error as the end
//! of a sentence that begins with the option's name.

use std::time::Duration;

use reqwest::Url;

use super::Rate;
use crate::declare::Size;

/// A quantity that can be zero. An option that is not set is not zero.
pub(crate) trait Quantity {
    fn is_zero(&self) -> bool;
}

macro_rules! quantities {
    ($($type:ty: $zero:expr),*) => {$(
        impl Quantity for $type {
            fn is_zero(&self) -> bool {
                *self == $zero
            }
        }
    )*};
}

quantities!(u16: 0, u32: 0, u64: 0, usize: 0, Size: Size(0), Duration: Duration::ZERO);

impl Quantity for Rate {
    fn is_zero(&self) -> bool {
        self.jobs == 0 || self.per.is_zero()
    }
}

impl<T: Quantity> Quantity for Option<T> {
    fn is_zero(&self) -> bool {
        self.as_ref().is_some_and(T::is_zero)
    }
}

pub(crate) fn refuse_if(is_wrong: bool, why: impl Into<String>) -> Result<(), String> {
    if is_wrong { Err(why.into()) } else { Ok(()) }
}

pub(crate) fn at_least_one(count: &impl Quantity) -> Result<(), String> {
    refuse_if(
        count.is_zero(),
        "is 0, which would block all work: make it at least 1",
    )
}

pub(crate) fn above_zero(duration: &impl Quantity) -> Result<(), String> {
    refuse_if(
        duration.is_zero(),
        "is 0: set a duration above zero, as in hookgate.default.toml",
    )
}

/// Some providers sign the request's URL, which begins with this one.
pub(crate) fn base_url(text: &Option<String>) -> Result<(), String> {
    let is_base = |url: Url| {
        matches!(url.scheme(), "http" | "https")
            && url.query().is_none()
            && url.fragment().is_none()
    };
    refuse_if(
        text.as_ref()
            .is_some_and(|text| !Url::parse(text).is_ok_and(is_base)),
        "is not an http or https URL without query and fragment: write https://host",
    )
}
