//! The placeholder values that a request shares with its retries.

use uuid::Uuid;

use crate::template::Template;

const KEY: &str = "key";
const RANDOM: &str = "random";

/// Returns whether `name` is a placeholder that scenarios can use.
pub(crate) fn is_placeholder(name: &str) -> bool {
    [KEY, RANDOM].contains(&name)
}

/// The placeholder values for one logical request. Its retries reuse the same `{key}` and `{random}`.
#[derive(Debug, Clone)]
pub(crate) struct Placeholders {
    key: String,
    random: String,
}

impl Placeholders {
    pub(crate) fn new() -> Self {
        Self {
            key: text(),
            random: text(),
        }
    }

    /// Returns a copy with the same `{key}` but a new `{random}`.
    pub(crate) fn other(&self) -> Self {
        Self {
            key: self.key.clone(),
            random: text(),
        }
    }

    /// Returns a copy with the same `{random}` but a new `{key}`.
    pub(crate) fn with_new_key(&self) -> Self {
        Self {
            key: text(),
            random: self.random.clone(),
        }
    }

    pub(crate) fn random(&self) -> &str {
        &self.random
    }

    /// Replaces these values with placeholders, of which that of the key reads `key`.
    pub(crate) fn unfill(&self, text: &str, key: &str) -> String {
        text.replace(&self.key, key)
            .replace(&self.random, "{random}")
    }

    pub(crate) fn fill(&self, template: &Template) -> String {
        template.fill(|place| {
            if place == KEY {
                self.key.clone()
            } else {
                self.random.clone()
            }
        })
    }
}

fn text() -> String {
    Uuid::new_v4().simple().to_string()
}
