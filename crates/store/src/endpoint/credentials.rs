//! An endpoint's credentials: the keys of its URL, its secrets, and its access to the provider's API. They are sealed
//! together as JSON, and open only under the endpoint's own name.

use std::fmt;

use chrono::{DateTime, Utc};
use hookgate_base::sealing::{Sealed, SealingKeys, UnsealError};
use schemars::JsonSchema;
use secrecy::zeroize::{Zeroize, Zeroizing};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

/// The most secrets, and the most URLs, that are valid at once.
const MAX_VALID_CREDENTIALS: usize = 8;
/// The numbers of secrets begin again at 0 here, where those of paired secrets begin.
const SECRET_NUMBER_LIMIT: i16 = 100;

/// A rotation would leave too many secrets or URLs valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "overlap: the endpoint has {MAX_VALID_CREDENTIALS} valid {0} already: wait until one expires, or give the overlap 0s"
)]
pub struct TooMany(&'static str);

/// Text that `Debug` does not show, and that is wiped when it is dropped.
#[derive(Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(transparent)]
#[schemars(inline)]
pub struct Hidden(String);

impl Hidden {
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Hidden {
    fn from(text: String) -> Self {
        Self(text)
    }
}

/// Serde's own error would quote a secret that was written as a number.
impl<'de> Deserialize<'de> for Hidden {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        match Value::deserialize(input)? {
            Value::String(text) => Ok(Self(text)),
            _ => Err(serde::de::Error::custom("it must be a string")),
        }
    }
}

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hidden")
    }
}

impl Drop for Hidden {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

/// An endpoint's own values for options of `[source.NAME.repair]`, by the option's name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RepairOptions(Map<String, Value>);

impl RepairOptions {
    pub fn expose(&self) -> &Map<String, Value> {
        &self.0
    }
}

impl From<Map<String, Value>> for RepairOptions {
    fn from(options: Map<String, Value>) -> Self {
        Self(options)
    }
}

impl fmt::Debug for RepairOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RepairOptions")
    }
}

/// The last segment of an endpoint's URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UrlKey {
    pub key: Hidden,
    /// When a key that was replaced stops working.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<DateTime<Utc>>,
}

impl UrlKey {
    fn random() -> Self {
        Self {
            key: hex::encode(rand::random::<[u8; 16]>()).into(),
            expires_at: None,
        }
    }
}

/// A secret that verifies requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSecret {
    /// Stored with each delivery that the secret verifies. It is below 100, where paired secrets begin.
    pub number: i16,
    pub value: Hidden,
    pub added_at: DateTime<Utc>,
    /// When a secret that was replaced stops working.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<DateTime<Utc>>,
}

/// Everything about an endpoint that is sealed. Expired keys and secrets stay until the next change, so whoever uses
/// one compares its `expires_at` with the time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The key of the URL that the endpoint shows.
    pub url_key: Hidden,
    /// The keys that it had before, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_url_keys: Vec<UrlKey>,
    /// The last keys that have expired, newest first. They open nothing, but quarantined requests may be signed with them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    expired_url_keys: Vec<Hidden>,
    /// Newest first. There may be none, because some providers want the URL before they show the secret.
    pub secrets: Vec<EndpointSecret>,
    /// The number for the next secret.
    next_number: i16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair: Option<RepairOptions>,
}

impl Credentials {
    /// In bytes. It is enough for a public key as PEM.
    pub const MAX_SECRET_BYTES: usize = 8192;

    /// A random URL key, and nothing else.
    #[allow(clippy::new_without_default, reason = "a random key is no default")]
    pub fn new() -> Self {
        let url_key = UrlKey::random().key;
        Self {
            url_key,
            former_url_keys: Vec::new(),
            expired_url_keys: Vec::new(),
            secrets: Vec::new(),
            next_number: 0,
            repair: None,
        }
    }

    /// Makes `value` the newest secret, and lets the others expire by `until`. Returns whether that changed anything, so
    /// a repeat neither adds a secret nor prolongs one.
    pub fn set_secret(
        &mut self,
        value: &Hidden,
        now: DateTime<Utc>,
        until: DateTime<Utc>,
    ) -> Result<bool, TooMany> {
        self.drop_expired(now);
        let before = self.secrets.clone();
        let known = self
            .secrets
            .iter()
            .position(|secret| secret.value == *value);
        let newest = match known {
            Some(place) => EndpointSecret {
                expires_at: None,
                ..self.secrets.remove(place)
            },
            None => EndpointSecret {
                number: self.take_number(),
                value: value.clone(),
                added_at: now,
                expires_at: None,
            },
        };
        for former in &mut self.secrets {
            former.expires_at = Some(former.expires_at.map_or(until, |end| end.min(until)));
        }
        self.secrets.insert(0, newest);
        self.drop_expired(now);
        if self.secrets.len() > MAX_VALID_CREDENTIALS {
            Err(TooMany("secrets"))
        } else {
            Ok(self.secrets != before)
        }
    }

    /// Draws a new URL key, and lets the others expire by `until`.
    pub fn rotate_url(&mut self, now: DateTime<Utc>, until: DateTime<Utc>) -> Result<(), TooMany> {
        let key = std::mem::replace(&mut self.url_key, UrlKey::random().key);
        self.former_url_keys.insert(
            0,
            UrlKey {
                key,
                expires_at: None,
            },
        );
        for former in &mut self.former_url_keys {
            former.expires_at = Some(former.expires_at.map_or(until, |end| end.min(until)));
        }
        self.drop_expired(now);
        if self.former_url_keys.len() >= MAX_VALID_CREDENTIALS {
            Err(TooMany("URLs"))
        } else {
            Ok(())
        }
    }

    fn drop_expired(&mut self, now: DateTime<Utc>) {
        self.secrets
            .retain(|secret| secret.expires_at.is_none_or(|end| end > now));
        let expired = self
            .former_url_keys
            .extract_if(.., |key| key.expires_at.is_some_and(|end| end <= now));
        let mut expired: Vec<Hidden> = expired.map(|former| former.key).collect();
        expired.append(&mut self.expired_url_keys);
        expired.truncate(MAX_VALID_CREDENTIALS);
        self.expired_url_keys = expired;
    }

    /// The keys of all URLs that are remembered, valid or not, newest first.
    pub fn into_url_keys(self) -> Vec<Hidden> {
        let former = self.former_url_keys.into_iter().map(|former| former.key);
        [self.url_key]
            .into_iter()
            .chain(former)
            .chain(self.expired_url_keys)
            .collect()
    }

    fn take_number(&mut self) -> i16 {
        loop {
            let number = self.next_number;
            self.next_number = (number + 1) % SECRET_NUMBER_LIMIT;
            if self.secrets.iter().all(|secret| secret.number != number) {
                return number;
            }
        }
    }

    /// Returns `None` if no sealing key is configured.
    pub fn seal(&self, keys: &SealingKeys, name: &str) -> Option<Sealed> {
        keys.seal_bytes(
            &Zeroizing::new(serde_json::to_vec(self).ok()?),
            &row_name(name),
        )
    }

    /// Opens the columns `key_id` and `sealed` of the endpoint `name`.
    pub fn open(
        keys: &SealingKeys,
        name: &str,
        key_id: &[u8],
        sealed: &[u8],
    ) -> Result<Self, UnsealError> {
        let json = Zeroizing::new(keys.open_bytes(key_id, sealed, &row_name(name))?);
        serde_json::from_slice(&json).map_err(|_| UnsealError::Altered)
    }

    /// Seals the same bytes with the newest key, so that what a newer release has added stays.
    pub fn reseal(
        keys: &SealingKeys,
        name: &str,
        key_id: &[u8],
        sealed: &[u8],
    ) -> Result<Sealed, UnsealError> {
        keys.reseal(key_id, sealed, &row_name(name))
    }
}

/// The associated data. No name in the file has a dot, so it differs from that of every paired secret.
fn row_name(name: &str) -> String {
    format!("endpoint/{name}")
}
