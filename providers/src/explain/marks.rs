//! Tells from the names of a request's headers whether a provider may have sent it.

use super::another::COMMON;
use super::signature_fields;
use crate::{Headers, Provider, Request};

/// The headers with which a provider authenticates its requests. Anybody can send them, so they prove nothing.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Marks(Vec<Vec<String>>);

impl Marks {
    /// The marks of this provider, for each of the ways in which it signs.
    pub fn of(provider: &Provider) -> Self {
        let request = Request {
            method: "POST",
            url: "",
            headers: &Headers::new(),
            body: &[],
        };
        Self(
            signature_fields::for_provider(provider, &request)
                .into_iter()
                .map(|places| places.headers)
                .collect(),
        )
    }

    /// Whether a request lacks none of them. `has` is asked for names in lower case. This holds for every request if the
    /// provider signs in the body or the URL.
    pub fn may_fit(&self, has: impl Fn(&str) -> bool) -> bool {
        self.0.is_empty()
            || self
                .0
                .iter()
                .any(|names| names.iter().all(|name| has(name)))
    }

    /// Whether a request has them all, and they are more than what many senders use, such as `authorization`.
    pub fn fit(&self, has: impl Fn(&str) -> bool) -> bool {
        let is_telling = |name: &String| !COMMON.contains(&name.as_str()) && name != "x-api-key";
        self.0.iter().any(|names| {
            names.first().is_some_and(is_telling) && names.iter().all(|name| has(name))
        })
    }
}
