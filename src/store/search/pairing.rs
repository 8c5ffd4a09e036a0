//! Reads a source's pairing window and the metadata of its paired secrets. The secrets' values are never read.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::{FromRow, PgConnection};

use super::Stamp;

/// The last pairing window that was opened for a source.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "PairingWindow")]
pub(crate) struct WindowRow {
    pub(crate) opened_at: Stamp,
    pub(crate) opened_by: String,
    pub(crate) closes_at: Stamp,
    /// Whether the window still accepts a secret.
    pub(crate) open: bool,
    /// The number of the secret that was accepted in this window.
    pub(crate) secret: Option<i16>,
}

/// The source's window, if one was ever opened.
pub(crate) async fn window(conn: &mut PgConnection, source: &str) -> sqlx::Result<Option<WindowRow>> {
    sqlx::query_as(
        "select w.opened_at, w.opened_by, w.closes_at, w.secret,
                w.secret is null and w.closes_at > clock_timestamp() as open
           from hookgate.pairing_windows w join hookgate.sources s on s.id = w.source
          where s.name = $1",
    )
    .bind(source)
    .fetch_optional(conn)
    .await
}

/// The metadata of a secret that a provider sent in a pairing handshake. The secret itself is not included.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "PairedSecretRow")]
pub(crate) struct SecretRow {
    /// The number that identifies this secret in stored deliveries.
    pub(crate) number: i16,
    #[serde(skip)]
    pub(crate) key_id: Vec<u8>,
    pub(crate) paired_at: Stamp,
    /// The operator who opened the pairing window.
    pub(crate) opened_by: String,
    pub(crate) forgotten_at: Option<Stamp>,
}

/// Lists the source's paired secrets, newest first, including those that were deleted.
pub(crate) async fn secrets(conn: &mut PgConnection, source: &str) -> sqlx::Result<Vec<SecretRow>> {
    sqlx::query_as(
        "select p.number, p.key_id, p.paired_at, p.opened_by, p.forgotten_at
           from hookgate.paired_secrets p join hookgate.sources s on s.id = p.source
          where s.name = $1 order by p.number desc",
    )
    .bind(source)
    .fetch_all(conn)
    .await
}
