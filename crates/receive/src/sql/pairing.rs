//! Queries for pairing, in which a provider sends its signing secret in a handshake. The table `pairing_windows` stores
//! the period in which a source may accept such a secret. The table `paired_secrets` stores the accepted secrets,
//! encrypted.

use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_base::sealing::Sealed;
use hookgate_store::sql::search::Stamp;
use hookgate_store::sql::sql;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::{FromRow, PgConnection};

/// Secrets received in a pairing handshake are numbered from this value. Lower numbers identify secrets from the
/// configuration.
pub(crate) const FIRST_SECRET_NUMBER: i16 = 100;

/// The state of a pairing window when a handshake arrives.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub(crate) struct Window {
    pub(crate) source: i32,
    pub(crate) opened_by: String,
    /// Whether the window is still open, by the database's clock.
    pub(crate) is_open: bool,
    /// The number of the secret that was accepted in this window.
    pub(crate) secret: Option<i16>,
}

/// Opens a source's pairing window and replaces an earlier one. Returns `None` if there is no such source.
pub(crate) async fn open(
    conn: &mut PgConnection,
    source: &str,
    length: Duration,
    opened_by: &str,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    let query = "\
         insert into hookgate.pairing_windows (source, opened_at, opened_by, closes_at)
         select id, clock_timestamp(), $3, clock_timestamp() + $2 * interval '1 millisecond'
           from hookgate.sources where name = $1
             on conflict (source) do update
            set opened_at = excluded.opened_at, opened_by = excluded.opened_by, closes_at = excluded.closes_at,
                secret = null
         returning closes_at";
    sql!(query, source, length.as_millis() as f64, opened_by)
        .optional_value(conn)
        .await
}

/// Whether a source's pairing window is still open by the clock, even if it has accepted a secret.
pub(crate) async fn is_open(conn: &mut PgConnection, source: &str) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.pairing_windows
                         where source = (select id from hookgate.sources where name = $1) and closes_at > clock_timestamp())";
    sql!(query, source).value(conn).await
}

/// Locks a source's pairing window, so that two concurrent handshakes can't both use the window.
pub(crate) async fn lock(conn: &mut PgConnection, source: &str) -> sqlx::Result<Option<Window>> {
    let query = "\
         select w.source, w.opened_by, w.closes_at > clock_timestamp() as is_open, w.secret
           from hookgate.pairing_windows w join hookgate.sources s on s.id = w.source
          where s.name = $1 for no key update of w";
    sql!(query, source).optional(conn).await
}

/// Returns the number to assign to the source's next paired secret. The caller must have locked the pairing window, so
/// that two handshakes can't get the same number.
pub(crate) async fn next_number(conn: &mut PgConnection, source: i32) -> sqlx::Result<i16> {
    let query = "select (coalesce(max(number), $2 - 1) + 1)::smallint from hookgate.paired_secrets where source = $1";
    sql!(query, source, FIRST_SECRET_NUMBER).value(conn).await
}

/// Stores an accepted secret, and marks the locked window as used by writing the secret's number to the window's row.
pub(crate) async fn store_secret(
    conn: &mut PgConnection,
    window: &Window,
    number: i16,
    sealed: &Sealed,
) -> sqlx::Result<()> {
    let query = "\
         with taken as (
             insert into hookgate.paired_secrets (source, number, key_id, sealed, paired_at, opened_by)
             values ($1, $2, $3, $4, clock_timestamp(), $5)
         )
         update hookgate.pairing_windows set secret = $2 where source = $1";
    sql!(
        query,
        window.source,
        number,
        sealed.key.as_slice(),
        &sealed.bytes,
        &window.opened_by
    )
    .run(conn)
    .await
}

/// A stored secret.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct Row {
    pub source: String,
    pub number: i16,
    pub key_id: Vec<u8>,
    pub sealed: Vec<u8>,
}

/// Returns the undeleted paired secrets of `sources`, or of all sources if `None`, newest first within each source.
pub async fn all(conn: &mut PgConnection, sources: Option<&[String]>) -> sqlx::Result<Vec<Row>> {
    let query = "\
         select s.name as source, p.number, p.key_id, p.sealed
           from hookgate.paired_secrets p join hookgate.sources s on s.id = p.source
          where ($1::text[] is null or s.name = any($1)) and p.sealed is not null
          order by s.name, p.number desc";
    sql!(query, sources).all(conn).await
}

/// Like [`all`], for the sources with these ids.
pub(crate) async fn for_sources(conn: &mut PgConnection, ids: &[i32]) -> sqlx::Result<Vec<Row>> {
    let query = "\
         select (select name from hookgate.sources where id = p.source) as source, p.number, p.key_id, p.sealed
           from unnest($1::int[]) as w(id)
          cross join lateral (select * from hookgate.paired_secrets where source = w.id offset 0) p
          where p.sealed is not null order by p.number desc";
    sql!(query, ids).all(conn).await
}

/// The associated data for encrypting a paired secret. It makes decryption fail if the secret is copied to another row.
pub fn row_name(source: &str, number: i16) -> String {
    format!("{source}/{number}")
}

/// Stores a secret that was re-encrypted with another sealing key.
pub async fn replace(conn: &mut PgConnection, row: &Row, sealed: &Sealed) -> sqlx::Result<()> {
    let query = "\
         update hookgate.paired_secrets p set key_id = $3, sealed = $4
           from hookgate.sources s
          where s.id = p.source and s.name = $1 and p.number = $2 and p.sealed is not null";
    sql!(
        query,
        &row.source,
        row.number,
        sealed.key.as_slice(),
        &sealed.bytes
    )
    .run(conn)
    .await
}

/// Deletes a secret but keeps its row, so that the number is not reused. Returns `false` if the secret does not exist
/// or is already deleted.
pub(crate) async fn forget(
    conn: &mut PgConnection,
    source: &str,
    number: i16,
) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.paired_secrets p set sealed = null, forgotten_at = clock_timestamp()
           from hookgate.sources s
          where s.id = p.source and s.name = $1 and p.number = $2 and p.sealed is not null";
    Ok(sql!(query, source, number).affected(conn).await? == 1)
}

/// The last pairing window that was opened for a source.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "PairingWindow")]
pub struct WindowRow {
    pub opened_at: Stamp,
    pub opened_by: String,
    pub closes_at: Stamp,
    /// Whether the window still accepts a secret.
    pub open: bool,
    /// The number of the secret that was accepted in this window.
    pub secret: Option<i16>,
}

/// The source's window, if one was ever opened.
pub async fn window(conn: &mut PgConnection, source: &str) -> sqlx::Result<Option<WindowRow>> {
    let query = "\
         select w.opened_at, w.opened_by, w.closes_at, w.secret,
                w.secret is null and w.closes_at > clock_timestamp() as open
           from hookgate.pairing_windows w join hookgate.sources s on s.id = w.source
          where s.name = $1";
    sql!(query, source).optional(conn).await
}

/// The metadata of a secret that a provider sent in a pairing handshake. The secret itself is not included.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "PairedSecretRow")]
pub struct SecretRow {
    /// The number that identifies this secret in stored deliveries.
    pub number: i16,
    #[serde(skip)]
    pub key_id: Vec<u8>,
    pub paired_at: Stamp,
    /// The operator who opened the pairing window.
    pub opened_by: String,
    pub forgotten_at: Option<Stamp>,
}

/// Lists the source's paired secrets, newest first, including those that were deleted.
pub async fn secrets(conn: &mut PgConnection, source: &str) -> sqlx::Result<Vec<SecretRow>> {
    let query = "\
         select p.number, p.key_id, p.paired_at, p.opened_by, p.forgotten_at
           from hookgate.paired_secrets p join hookgate.sources s on s.id = p.source
          where s.name = $1 order by p.number desc";
    sql!(query, source).all(conn).await
}
