//! Formats a forward's settings for display, and hides a secret in the destination's URL. Services such as Slack use
//! the URL's path as the credential.

use std::collections::BTreeMap;
use std::fmt;

use reqwest::Url;
use serde::{Serialize, Serializer};

use super::{Forward, Name};

impl Forward {
    /// Returns the destination URL for display. A secret path and query are hidden.
    pub(crate) fn shown_to(&self) -> Url {
        let mut url = self.to.clone();
        if self.to_is_secret {
            url.set_path("/***");
            url.set_query(None);
        }
        url
    }
}

impl Serialize for Forward {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        Self::serialize(&Self { to: self.shown_to(), ..self.clone() }, out)
    }
}

impl fmt::Debug for Forward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Forward({})", serde_json::to_value(self).unwrap_or_default())
    }
}

/// Whether `HOOKGATE__FORWARD__NAME__TO` sets the forward's URL.
pub(super) fn is_overridden(name: &Name, env: &BTreeMap<String, String>) -> bool {
    let wanted = format!("HOOKGATE__FORWARD__{name}__TO").replace('-', "_");
    env.keys().any(|variable| variable.replace('-', "_").eq_ignore_ascii_case(&wanted))
}
