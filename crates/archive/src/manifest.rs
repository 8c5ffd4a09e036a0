//! The manifest beside each object. With it, the object can be checked and restored without the database that wrote it.

use chrono::NaiveDate;
use hookgate_base::sealing::{DataKey, SealingKeys, UnsealError};
use hookgate_store::sql::search::Stamp;
use serde::{Deserialize, Serialize};
use sqlx::FromRow;
use uuid::Uuid;

use crate::record::Base64;
use crate::{ArchiveError, Record};

/// The version of the format. It changes only if an earlier reader would misread an object.
pub(super) const FORMAT: u32 = 1;
pub const OBJECT_SUFFIX: &str = ".ndjson.zst";
pub const MANIFEST_SUFFIX: &str = ".manifest.json";

/// Describes one object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    /// Tells apart the databases that share a prefix.
    pub deployment: Uuid,
    /// The object's name, relative to `archive.url`.
    pub object: String,
    #[serde(flatten)]
    pub place: Provenance,
    #[serde(flatten)]
    pub contents: Contents,
    pub(crate) written_at: Stamp,
    /// The object of which this is a newer version. Both exist only for a moment, or until a gateway runs again.
    pub(crate) replaces: Option<String>,
    pub data_keys: Vec<WrappedKey>,
    /// Shows that a gateway wrote the manifest. `None` if that gateway had no sealing key.
    pub(crate) proof: Option<Proof>,
}

/// An empty text, sealed with the manifest's statements as associated data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proof {
    sealing_key: Base64,
    sealed: Base64,
}

/// Whose deliveries an object has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, FromRow)]
pub struct Provenance {
    pub source: String,
    pub retention: String,
    pub day: NaiveDate,
}

/// The counts and the checksum of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, FromRow)]
pub struct Contents {
    pub first_id: Uuid,
    pub last_id: Uuid,
    pub deliveries: i32,
    pub attempts: i32,
    pub erased: i32,
    pub bytes: i64,
    /// Of the compressed bytes, in hex.
    pub sha256: String,
}

/// A data key, encrypted with the sealing key whose id is `sealing_key`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    pub number: i32,
    pub(crate) sealing_key: Base64,
    pub sealed: Base64,
}

impl Manifest {
    /// Parses the manifest with this name.
    pub fn parse(name: &str, bytes: &[u8]) -> Result<Self, ArchiveError> {
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        let damaged = |_| ArchiveError::Damaged {
            name: name.to_owned(),
            why: "it is no manifest".to_owned(),
        };
        match serde_json::from_slice(bytes).map_err(damaged)? {
            Version { format: FORMAT } => serde_json::from_slice(bytes).map_err(damaged),
            Version { format } => Err(ArchiveError::UnsupportedFormat {
                name: name.to_owned(),
                format,
            }),
        }
    }

    pub(super) fn with_proof(self, keys: &SealingKeys) -> Self {
        let sealed = keys.seal_bytes(&[], &self.authenticated_data());
        let proof = sealed.map(|sealed| Proof {
            sealing_key: Base64(sealed.key.to_vec()),
            sealed: Base64(sealed.bytes),
        });
        Self { proof, ..self }
    }

    /// Checks that a gateway with one of these keys wrote the manifest. Returns `None` if it has no proof.
    pub fn authenticate(&self, keys: &SealingKeys) -> Option<Result<(), UnsealError>> {
        let Proof {
            sealing_key,
            sealed,
        } = self.proof.as_ref()?;
        Some(
            keys.open_bytes(&sealing_key.0, &sealed.0, &self.authenticated_data())
                .map(drop),
        )
    }

    /// What the proof covers. The checksum stands for the object's content.
    fn authenticated_data(&self) -> String {
        let (
            Provenance {
                source,
                retention,
                day,
            },
            all,
        ) = (&self.place, &self.contents);
        let keys: Vec<_> = self
            .data_keys
            .iter()
            .map(|key| (key.number, &key.sealed))
            .collect();
        let names = (
            self.format,
            self.deployment,
            &self.object,
            &self.replaces,
            source,
            retention,
            day,
        );
        let counts = (
            all.first_id,
            all.last_id,
            all.deliveries,
            all.attempts,
            all.erased,
            all.bytes,
            &all.sha256,
        );
        format!("a manifest {}", serde_json::json!([names, counts, keys]))
    }

    /// The name of this object's manifest.
    pub(crate) fn name_for(object: &str) -> String {
        format!(
            "{}{MANIFEST_SUFFIX}",
            object.strip_suffix(OBJECT_SUFFIX).unwrap_or(object)
        )
    }
}

impl Provenance {
    /// A name that no deployment has used before, so that no object is ever overwritten.
    pub(super) fn new_name(&self) -> String {
        format!(
            "{}/{}/{}{OBJECT_SUFFIX}",
            self.source,
            self.day,
            Uuid::now_v7()
        )
    }
}

impl Contents {
    pub(super) fn count(&mut self, record: &Record) {
        if self.deliveries == 0 {
            self.first_id = record.id;
        }
        self.last_id = record.id;
        self.deliveries += 1;
        self.attempts = self
            .attempts
            .saturating_add(i32::try_from(record.attempts.len()).unwrap_or(i32::MAX));
        self.erased += i32::from(record.erased_at.is_some());
    }
}

impl From<DataKey> for WrappedKey {
    fn from(
        DataKey {
            number,
            key_id,
            sealed,
        }: DataKey,
    ) -> Self {
        Self {
            number,
            sealing_key: Base64(key_id),
            sealed: Base64(sealed),
        }
    }
}

impl From<WrappedKey> for DataKey {
    fn from(
        WrappedKey {
            number,
            sealing_key,
            sealed,
        }: WrappedKey,
    ) -> Self {
        Self {
            number,
            key_id: sealing_key.0,
            sealed: sealed.0,
        }
    }
}
