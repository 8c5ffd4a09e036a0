//! A route's `path`, and the requests that it matches.
//!
//! Servers differ in which spellings of a path they take for the same. A route matches them all, because a request that
//! missed its route would also miss its approval.

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::declare::{shown, values};

/// A path such as `/orders/{id}/refunds` or `/admin/*`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PathPattern {
    text: String,
    segments: Vec<Segment>,
    /// Whether it ends in `*`, which takes any further segments.
    is_open: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Segment {
    /// Without escapes, in lower case.
    Fixed(String),
    Named(String),
}

values!(hidden PathPattern => "string");
shown!(PathPattern, |it| &it.text);

impl TryFrom<String> for PathPattern {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if !text.starts_with('/')
            || text.contains(['?', '#', ';', '\\'])
            || text.contains(char::is_whitespace)
        {
            return Err(
                "a route's path begins with a slash and has no query: write it like /orders/{id}/refunds",
            );
        }
        let fixed = text.strip_suffix("/*");
        let mut segments = Vec::new();
        for part in fixed
            .unwrap_or(&text)
            .split('/')
            .filter(|part| !part.is_empty())
        {
            let is_name = |name: &&str| {
                !name.is_empty()
                    && name
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
            };
            let segment = match part
                .strip_prefix('{')
                .and_then(|rest| rest.strip_suffix('}'))
                .filter(is_name)
            {
                Some(name) => Segment::Named(name.to_owned()),
                None if part.contains(['{', '}', '*'])
                    || part.starts_with([':', '<'])
                    || matches!(part, "." | "..") =>
                {
                    return Err(
                        "in a route's path, a segment is plain text, {NAME}, or * at the end",
                    );
                }
                None => Segment::Fixed(decoded(part).to_lowercase()),
            };
            if matches!(segment, Segment::Named(_)) && segments.contains(&segment) {
                return Err("a route's path has the same {NAME} twice: rename one");
            }
            segments.push(segment);
        }
        Ok(Self {
            is_open: fixed.is_some(),
            text,
            segments,
        })
    }
}

impl From<PathPattern> for String {
    fn from(pattern: PathPattern) -> Self {
        pattern.text
    }
}

impl PathPattern {
    /// The pattern as it is written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it ends in `*`.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// The names in braces.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.segments.iter().filter_map(|segment| match segment {
            Segment::Named(name) => Some(name.as_str()),
            Segment::Fixed(_) => None,
        })
    }

    /// The pattern without its names, which is the same however the pattern is spelled.
    pub fn shape(&self) -> String {
        let each = self.segments.iter().map(|segment| match segment {
            Segment::Named(_) => "{}",
            Segment::Fixed(text) => text.as_str(),
        });
        format!(
            "/{}",
            each.chain(self.is_open.then_some("*"))
                .collect::<Vec<_>>()
                .join("/")
        )
    }

    /// Whether every path that `other` matches is matched by this pattern too.
    pub fn covers(&self, other: &Self) -> bool {
        let (own, others) = (self.segments.len(), other.segments.len());
        let fits = if self.is_open {
            own <= others
        } else {
            own == others && !other.is_open
        };
        fits && self
            .segments
            .iter()
            .zip(&other.segments)
            .all(|(a, b)| matches!(a, Segment::Named(_)) || a == b)
    }

    /// The values for [`Self::names`], without escapes, if `path` matches.
    pub fn matches(&self, path: &str) -> Option<Vec<String>> {
        // Express splits a path before it removes the escapes, and a WSGI server afterwards.
        self.take(resolved(path.split('/').map(decoded)))
            .or_else(|| {
                let whole = path.contains(['%', '\\']).then(|| decoded(path))?;
                self.take(resolved(whole.split(['/', '\\']).map(str::to_owned)))
            })
    }

    fn take(&self, found: Vec<String>) -> Option<Vec<String>> {
        if found.len() < self.segments.len() || found.len() > self.segments.len() && !self.is_open {
            return None;
        }
        let mut values = Vec::new();
        for (segment, text) in self.segments.iter().zip(found) {
            match segment {
                Segment::Named(_) => values.push(text),
                Segment::Fixed(fixed) if bare(&text).to_lowercase() == *fixed => {}
                Segment::Fixed(_) => return None,
            }
        }
        Some(values)
    }
}

/// Whether a server might read a segment of `path` as "one level up".
pub fn has_parent_segment(path: &str) -> bool {
    path.contains(['.', '%'])
        && decoded(path)
            .split(['/', '\\'])
            .any(|segment| bare(segment) == "..")
}

/// A path without the differences between its spellings, except for case.
pub fn plain_path(path: &str) -> String {
    let segments = resolved(path.split('/').map(decoded));
    segments
        .iter()
        .map(|segment| format!("/{}", utf8_percent_encode(segment, NON_ALPHANUMERIC)))
        .collect()
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// A segment without what follows a semicolon, which Java's servers ignore.
fn bare(segment: &str) -> &str {
    segment.split(';').next().unwrap_or_default()
}

/// Applies `.` and `..`, and drops empty segments.
fn resolved(segments: impl Iterator<Item = String>) -> Vec<String> {
    let mut kept = Vec::new();
    for segment in segments {
        match bare(&segment) {
            "" | "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn pattern(text: &str) -> PathPattern {
        PathPattern::try_from(text.to_owned()).unwrap()
    }

    #[test]
    fn every_spelling_that_a_server_may_accept_matches() {
        let refunds = pattern("/orders/{id}/refunds");
        for path in [
            "/orders/7/refunds",
            "/Orders/7/REFUNDS/",
            "//orders/7//refunds",
            "/orders/%37/%72efunds",
            "/x/../orders/./7/refunds;v=1",
            "/orders%2F7%2Frefunds",
        ] {
            assert_eq!(refunds.matches(path), Some(vec!["7".to_owned()]), "{path}");
        }
        assert_eq!(
            refunds.matches("/orders/a%2Fb/refunds"),
            Some(vec!["a/b".to_owned()])
        );
        for path in [
            "/orders/refunds",
            "/orders/7/refunds/1",
            "/orders/7/refund",
            "/",
        ] {
            assert_eq!(refunds.matches(path), None, "{path}");
        }
        assert!(
            pattern("/admin/*").matches("/admin").is_some()
                && pattern("/*").matches("/a/b").is_some()
        );
    }

    #[test]
    fn invalid_proxy_path_patterns_are_rejected() {
        for text in [
            "orders",
            "/orders/:id",
            "/orders/<id>",
            "/a/*/b",
            "/a/{}",
            "/a/x{id}",
            "/{a}/{a}",
            "/a?b=1",
        ] {
            assert!(PathPattern::try_from(text.to_owned()).is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_pattern_that_covers_another_matches_all_its_paths(
            one in "(/(a|b|\\{x\\}|\\{y\\})){0,3}(/\\*)?",
            other in "(/(a|b|\\{x\\}|\\{y\\})){0,3}(/\\*)?",
            path in "(/(a|B|%61|\\.\\.|%2F|;|%|é|)){0,4}",
        ) {
            if let (Ok(one), Ok(other)) = (PathPattern::try_from(one), PathPattern::try_from(other))
                && let Some(values) = other.matches(&path)
            {
                prop_assert_eq!(values.len(), other.names().count());
                prop_assert!(!one.covers(&other) || one.matches(&path).is_some());
            }
        }
    }
}
