//! Data keys, which seal payloads. Each is stored sealed with `secrets.sealing_key`.
//!
//! So a change of the sealing key seals only these few rows again, however many payloads are stored.
//! `maintenance/data_keys.rs` makes a new one each day.

use std::collections::HashMap;
use std::sync::{PoisonError, RwLock};

use chacha20poly1305::Key;
use chacha20poly1305::aead::Generate;
use hookgate_providers::Secret;
use sqlx::FromRow;

use super::{Cipher, Sealed, SealingKeys, Unopened};

/// The associated data used to encrypt data keys. It is no valid source name, so it can't match a source's secret.
const ROW: &str = "a data key";

/// A data key, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub(crate) struct DataKey {
    pub(crate) number: i32,
    /// The sealing key it is sealed under.
    pub(crate) key_id: Vec<u8>,
    pub(crate) sealed: Vec<u8>,
}

impl DataKey {
    /// Seals the key again, with the newest sealing key.
    pub(crate) fn reseal(&self, sealing: &SealingKeys) -> Result<Sealed, Unopened> {
        sealing.reseal(&self.key_id, &self.sealed, ROW)
    }
}

/// The data keys that this process knows.
#[derive(Default)]
pub struct DataKeys {
    sealing: SealingKeys,
    /// Whether new payloads are sealed. Payloads that were sealed before can be opened in any case.
    seals: bool,
    current: RwLock<Option<(DataKey, Cipher)>>,
    known: RwLock<HashMap<i32, Cipher>>,
}

/// Does not print keys.
impl std::fmt::Debug for DataKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataKeys").field("seals", &self.seals).finish_non_exhaustive()
    }
}

impl DataKeys {
    pub(crate) fn new(sealing: SealingKeys, seals: bool) -> Self {
        Self { sealing, seals, ..Self::default() }
    }

    /// Whether new payloads are sealed.
    pub(crate) fn seals(&self) -> bool {
        self.seals
    }

    /// Makes a new data key, sealed so that it can be stored.
    pub(crate) fn make(&self) -> Result<Sealed, Unopened> {
        let key = Secret::new(Key::generate().to_vec()).map_err(|_| Unopened::Altered)?;
        self.sealing.seal(&key, ROW).ok_or(Unopened::Altered)
    }

    /// Opens a stored key and remembers its cipher.
    pub(crate) fn learn(&self, row: &DataKey) -> Result<Cipher, Unopened> {
        let key = self.sealing.open(&row.key_id, &row.sealed, ROW)?;
        let cipher = Cipher::new(key.expose()).ok_or(Unopened::Altered)?;
        self.known.write().unwrap_or_else(PoisonError::into_inner).insert(row.number, cipher.clone());
        Ok(cipher)
    }

    /// Seals with this key from now on. It must be committed: payloads sealed with a lost key could never be read.
    pub(crate) fn seal_with(&self, row: DataKey) -> Result<(), Unopened> {
        let cipher = self.learn(&row)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Some((row, cipher));
        Ok(())
    }

    /// The key that payloads are sealed with, as it is stored.
    pub(crate) fn in_use(&self) -> Option<DataKey> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).as_ref().map(|(row, _)| row.clone())
    }

    /// The cipher for sealing, and its key's number. Returns `None` if payloads are not sealed.
    pub(crate) fn current(&self) -> Option<(i32, Cipher)> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        current.as_ref().map(|(row, cipher)| (row.number, cipher.clone()))
    }

    /// The cipher of this key number, if this process knows it.
    pub(crate) fn known(&self, number: i32) -> Option<Cipher> {
        self.known.read().unwrap_or_else(PoisonError::into_inner).get(&number).cloned()
    }

    /// Seals data that is stored on disk while the database is unreachable. It uses the sealing key itself, because the
    /// data keys are in the database. Returns `None` if payloads are not sealed.
    pub(crate) fn seal_on_disk(&self, plain: &[u8], name: &str) -> Option<Sealed> {
        self.seals.then(|| self.sealing.seal_bytes(plain, name)).flatten()
    }

    pub(crate) fn open_on_disk(&self, key: &[u8], sealed: &[u8], name: &str) -> Result<Vec<u8>, Unopened> {
        self.sealing.open_bytes(key, sealed, name)
    }
}
