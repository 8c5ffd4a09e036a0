//! Verification for providers that sign with their own private key. The public key is fetched unless the operator
//! configures it.
//!
//! Such a provider signs the webhooks of all its customers with the same key, so a valid signature is not enough. Each
//! secret therefore specifies the topic, webhook or account to accept requests from. The secret may also include the
//! public key, in which case nothing is fetched.
//!
//! All checks that need no key run before the fetch, so that requests which fail them can't trigger fetches. If the key
//! is already available, the signature is checked before the timestamp, so that only authentic requests are refused as
//! "too old".

use super::key_set::KeySet;
use super::pem;
use crate::{KeyRequest, Keys, Reject, Secret, SecretError};

/// Why verification stopped without accepting the request.
pub(crate) enum Stop {
    /// The request is refused.
    Reject(Reject),
    /// This key has to be fetched first.
    NeedKey(Box<KeyRequest>),
}

impl<R: Into<Reject>> From<R> for Stop {
    fn from(reject: R) -> Self {
        Self::Reject(reject.into())
    }
}

/// A parsed secret: the topic, webhook or account to accept requests from, and optionally the provider's public keys.
pub(super) struct Held<'s> {
    /// The topic, webhook or account to accept requests from. Empty if the secret contains only a public key. That
    /// public key is then shared by all of the source's secrets that contain no key.
    pub(super) meant: &'s str,
    pub(super) keys: Option<KeySet>,
}

impl<'s> Held<'s> {
    pub(super) fn from_secret(secret: &'s Secret) -> Result<Self, SecretError> {
        if secret.verify_token().is_some() {
            return Err(SecretError::VerifyToken);
        }
        let text = std::str::from_utf8(secret.bytes()).map_err(|_| SecretError::NotPublicKey)?;
        let start = [text.find(pem::BEGIN), text.find('{')]
            .into_iter()
            .flatten()
            .min();
        let (meant, key) = text.split_at(start.unwrap_or(text.len()));
        let keys = match start {
            Some(_) => Some(KeySet::parse(key.as_bytes()).ok_or(SecretError::NotPublicKey)?),
            None => None,
        };
        Ok(Self {
            meant: meant.trim(),
            keys,
        })
    }
}

/// Returns the index of the first secret that accepts the request. The callback `means` must confirm that the request
/// is for the account named in the secret. The signature must also be valid under the configured or fetched public key.
pub(super) fn matching(
    secrets: &[Secret],
    means: impl Fn(&str) -> bool,
    fetched: impl Fn(&str) -> Result<KeySet, Stop>,
    verifies: impl Fn(&str, &KeySet) -> Result<bool, Reject>,
    is_fresh: Result<(), Reject>,
) -> Result<usize, Stop> {
    let held: Vec<_> = secrets
        .iter()
        .map(|secret| Held::from_secret(secret).ok())
        .collect();
    let shared = || {
        held.iter()
            .flatten()
            .filter(|held| held.meant.is_empty())
            .filter_map(|held| held.keys.as_ref())
    };
    let mut refused = if held.iter().all(Option::is_none) {
        Reject::SecretUnusable
    } else {
        Reject::NotForThisSource
    };
    let mut needed = None;
    for (index, held) in held.iter().enumerate() {
        let Some(held) = held.as_ref().filter(|held| means(held.meant)) else {
            continue;
        };
        let verifies = |keys: &KeySet| verifies(held.meant, keys);
        let verdict = match &held.keys {
            Some(keys) => verifies(keys),
            None if shared().next().is_some() => any(shared(), &verifies),
            None => match fetched(held.meant) {
                Ok(keys) => verifies(&keys),
                Err(Stop::Reject(reject)) => Err(reject),
                Err(Stop::NeedKey(_)) if is_fresh.is_err() => Err(Reject::KeyNotFetched),
                Err(Stop::NeedKey(request)) => {
                    needed.get_or_insert(request);
                    continue;
                }
            },
        };
        match verdict {
            Ok(true) => return Ok(is_fresh.map(|()| index)?),
            Ok(false) => refused = Reject::SignatureMismatch,
            Err(reject) => refused = reject,
        }
    }
    Err(needed.map_or(Stop::Reject(refused), Stop::NeedKey))
}

fn any<'k>(
    sets: impl Iterator<Item = &'k KeySet>,
    verifies: &impl Fn(&KeySet) -> Result<bool, Reject>,
) -> Result<bool, Reject> {
    let mut verdict = Err(Reject::KeyUnknown);
    for keys in sets {
        match verifies(keys) {
            Ok(true) => return Ok(true),
            other => verdict = other,
        }
    }
    verdict
}

/// Parses the keys that were fetched for `request`. Returns `Stop::NeedKey` if they have not been fetched yet.
pub(super) fn keys_at(request: KeyRequest, keys: &Keys) -> Result<KeySet, Stop> {
    match keys.get(&request) {
        Some(answer) => Ok(KeySet::parse(answer).ok_or(Reject::KeyUnusable)?),
        None => Err(Stop::NeedKey(Box::new(request))),
    }
}
