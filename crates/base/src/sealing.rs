//! Encrypts ("seals") stored secrets with a key that is never stored in the database. Payloads are encrypted with
//! separate [`DataKeys`], which are themselves stored as sealed secrets.
//!
//! The cipher is XChaCha20-Poly1305 with a random nonce for each secret. The associated data identifies the row, so a
//! secret that is copied to another row or source can't be decrypted. A key's id is the first 8 bytes of its SHA-256
//! hash. The id is enough to select the right key, but does not help to guess the key's 32 random bytes.

mod compressed_body;
mod payload_keys;
mod sealed_payload;

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chacha20poly1305::aead::inout::InOutBuf;
use chacha20poly1305::aead::{Aead, AeadInOut, Generate, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use hookgate_providers::Secret;
use sha2::{Digest, Sha256};

pub use compressed_body::body_size;
pub use payload_keys::DataKey;
pub use payload_keys::DataKeys;
pub use sealed_payload::{
    SealedRequest, StoredAnswer, TooLarge, missing_key, renumbered_text, sealed_text,
};

const NONCE: usize = 24;
/// The number of bytes that encryption adds: the nonce and the authentication tag.
const OVERHEAD: usize = NONCE + 16;

/// Identifies a key.
pub type KeyId = [u8; 8];

/// A cipher initialised with one key. Its output is the nonce, followed by the ciphertext and the authentication tag.
#[derive(Clone)]
pub struct Cipher(XChaCha20Poly1305);

impl Cipher {
    /// Returns `None` if the key does not have 32 bytes.
    fn new(key: &[u8]) -> Option<Self> {
        XChaCha20Poly1305::new_from_slice(key).ok().map(Self)
    }

    /// Encrypts `plain`, with `row` as the associated data. Returns `None` if the input exceeds the cipher's limit of
    /// 256 GB.
    pub fn seal(&self, plain: &[u8], row: &str) -> Option<Vec<u8>> {
        let nonce = XNonce::generate();
        let mut sealed = Vec::with_capacity(plain.len() + OVERHEAD);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(plain);
        let inside = InOutBuf::from(&mut sealed[NONCE..]);
        let tag = self
            .0
            .encrypt_inout_detached(&nonce, row.as_bytes(), inside)
            .ok()?;
        sealed.extend_from_slice(&tag);
        Some(sealed)
    }

    pub fn open(&self, sealed: &[u8], row: &str) -> Result<Vec<u8>, UnsealError> {
        let (nonce, sealed) = sealed
            .split_first_chunk::<NONCE>()
            .ok_or(UnsealError::Altered)?;
        let payload = Payload {
            msg: sealed,
            aad: row.as_bytes(),
        };
        self.0
            .decrypt(&XNonce::from(*nonce), payload)
            .map_err(|_| UnsealError::Altered)
    }
}

/// A configured sealing key.
#[derive(Clone)]
pub struct SealingKey {
    id: KeyId,
    cipher: Cipher,
    /// A key for the MACs of operators' sessions.
    sessions: [u8; 32],
}

impl SealingKey {
    /// Parses a key, which is 32 bytes in base64. The error explains how to generate a key.
    pub fn parse(text: &str) -> Result<Self, NoKey> {
        let bytes = BASE64_STANDARD.decode(text).map_err(|_| NoKey)?;
        let cipher = Cipher::new(&bytes).ok_or(NoKey)?;
        let mut id = KeyId::default();
        id.copy_from_slice(&Sha256::digest(&bytes)[..8]);
        let sessions = Sha256::new_with_prefix("hookgate sessions ")
            .chain_update(&bytes)
            .finalize()
            .into();
        Ok(Self {
            id,
            cipher,
            sessions,
        })
    }
}

impl fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealingKey(redacted)")
    }
}

/// The error for a sealing key that is not 32 bytes in base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is not the base64 of 32 bytes: make one with `openssl rand -base64 32`")]
pub struct NoKey;

/// The current sealing key, and older keys that are used only for decryption.
#[derive(Debug, Clone, Default)]
pub struct SealingKeys {
    newest: Option<SealingKey>,
    older: Vec<SealingKey>,
}

/// A sealed secret, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sealed {
    pub key: KeyId,
    /// The nonce, followed by the ciphertext and the authentication tag.
    pub bytes: Vec<u8>,
}

/// Why a sealed secret can't be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    #[error(
        "it was sealed with the key {}, which is not configured: set `secrets.sealing_key` to it, or list it in \
         `secrets.sealing_key_old`",
        hex::encode(.0)
    )]
    KeyUnknown(KeyId),
    #[error("it was sealed with the data key {0}, which was deleted by `hookgate rewrap --forget`")]
    Forgotten(i32),
    #[error("it can't be decrypted with its key: the row was altered, or copied from another row")]
    Altered,
}

impl SealingKeys {
    /// Without `newest` nothing can be encrypted, but the `older` keys can still decrypt secrets.
    pub fn new(newest: Option<SealingKey>, older: Vec<SealingKey>) -> Self {
        Self { newest, older }
    }

    /// Adds a key that everybody knows, so that endpoints need no setup on a developer's machine. It encrypts only if
    /// `may_seal` and there is no other. It always decrypts, so that those endpoints outlive the setting of a real key.
    pub fn with_development_key(&self, may_seal: bool) -> Self {
        let known = SealingKey::parse(&BASE64_STANDARD.encode(Sha256::digest("hookgate dev"))).ok();
        match &self.newest {
            None if may_seal => Self::new(known, self.older.clone()),
            newest => Self::new(
                newest.clone(),
                self.older.iter().cloned().chain(known).collect(),
            ),
        }
    }

    /// Whether a key is configured for encrypting new secrets.
    pub fn can_seal(&self) -> bool {
        self.newest.is_some()
    }

    /// The MAC key for operators' sessions. Gateways with the same newest sealing key derive the same MAC key.
    pub fn session_key(&self) -> Option<&[u8; 32]> {
        self.newest.as_ref().map(|key| &key.sessions)
    }

    /// Classifies a key id as the current sealing key, an older configured key, or an unknown key.
    pub fn age_of(&self, key: &[u8]) -> KeyAge {
        let is = |known: &SealingKey| known.id == key;
        match (
            self.newest.as_ref().is_some_and(is),
            self.older.iter().any(is),
        ) {
            (true, _) => KeyAge::Current,
            (false, true) => KeyAge::Old,
            (false, false) => KeyAge::Missing,
        }
    }

    /// Encrypts a secret so that it can be decrypted only for the database row that `row` names. Returns `None` if no
    /// sealing key is configured.
    pub fn seal(&self, secret: &Secret, row: &str) -> Option<Sealed> {
        self.seal_bytes(secret.expose(), row)
    }

    pub fn seal_bytes(&self, plain: &[u8], row: &str) -> Option<Sealed> {
        let key = self.newest.as_ref()?;
        Some(Sealed {
            key: key.id,
            bytes: key.cipher.seal(plain, row)?,
        })
    }

    /// Decrypts a secret that was sealed for this row.
    pub fn open(&self, key: &[u8], sealed: &[u8], row: &str) -> Result<Secret, UnsealError> {
        Secret::new(self.open_bytes(key, sealed, row)?).map_err(|_| UnsealError::Altered)
    }

    pub fn open_bytes(&self, key: &[u8], sealed: &[u8], row: &str) -> Result<Vec<u8>, UnsealError> {
        let known = self
            .newest
            .iter()
            .chain(&self.older)
            .find(|known| known.id == key);
        let unknown = || UnsealError::KeyUnknown(key.try_into().unwrap_or_default());
        known.ok_or_else(unknown)?.cipher.open(sealed, row)
    }

    /// Re-encrypts a stored secret with the newest sealing key.
    pub fn reseal(&self, key: &[u8], sealed: &[u8], row: &str) -> Result<Sealed, UnsealError> {
        self.seal(&self.open(key, sealed, row)?, row)
            .ok_or(UnsealError::Altered)
    }
}

crate::states! {
    /// Which of this process's sealing keys has a given id.
    enum KeyAge {
        Current = "current",
        Old = "old",
        Missing = "unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> SealingKey {
        SealingKey::parse(&BASE64_STANDARD.encode([byte; 32])).expect("a key")
    }

    fn keys(newest: u8, older: &[u8]) -> SealingKeys {
        SealingKeys::new(
            Some(key(newest)),
            older.iter().map(|byte| key(*byte)).collect(),
        )
    }

    #[test]
    fn sealed_secret_decrypts_only_unmodified_with_its_own_key_and_row() {
        let secret = Secret::new("from-a-handshake").unwrap();
        let sealed = keys(1, &[]).seal(&secret, "asana/100").unwrap();
        assert_eq!(
            keys(1, &[]).open(&sealed.key, &sealed.bytes, "asana/100"),
            Ok(secret.clone())
        );
        assert_eq!(
            keys(2, &[1]).open(&sealed.key, &sealed.bytes, "asana/100"),
            Ok(secret.clone()),
            "rolled"
        );
        assert_eq!(
            keys(2, &[]).open(&sealed.key, &sealed.bytes, "asana/100"),
            Err(UnsealError::KeyUnknown(key(1).id))
        );
        assert_eq!(
            keys(1, &[]).open(&sealed.key, &sealed.bytes, "asana/101"),
            Err(UnsealError::Altered)
        );
        assert_eq!(
            keys(1, &[]).open(&sealed.key, &sealed.bytes[..10], "asana/100"),
            Err(UnsealError::Altered)
        );
        for at in 0..sealed.bytes.len() {
            let mut altered = sealed.bytes.clone();
            altered[at] ^= 1;
            assert_eq!(
                keys(1, &[]).open(&sealed.key, &altered, "asana/100"),
                Err(UnsealError::Altered),
                "byte {at}"
            );
        }
        let again = keys(1, &[]).seal(&secret, "asana/100").unwrap();
        assert_ne!(again.bytes, sealed.bytes, "a fresh nonce each time");
    }

    #[test]
    fn sealing_key_must_be_32_bytes_in_base64() {
        for text in [
            "",
            "secret",
            &BASE64_STANDARD.encode([1; 31]),
            &BASE64_STANDARD.encode([1; 33]),
            &"0".repeat(64),
        ] {
            assert!(SealingKey::parse(text).is_err(), "{text}");
        }
        assert_eq!(format!("{:?}", key(1)), "SealingKey(redacted)");
    }
}
