//! `[database]`: which Postgres, and how many connections to it.

mod url;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::error::Complaints;
use super::secret::{Keyring, SecretSetting};
pub use url::DatabaseUrl;

/// The Postgres to use, and how many connections to it.
#[derive(Debug, Clone, Serialize)]
pub struct Database {
    /// The server to use. If `None`, hookgate runs its own in `data`.
    pub url: Option<DatabaseUrl>,
    /// Folder of hookgate's own Postgres.
    pub data: PathBuf,
    /// The folder with the Postgres server binaries. If `None`, hookgate searches for them.
    pub pg_bin: Option<PathBuf>,
    /// The size of the connection pool that records deliveries.
    pub ingest_connections: u32,
    /// The size of the connection pool for claiming jobs, storing their results and running handlers' transactions.
    pub worker_connections: u32,
    /// The size of the connection pool for the API and the dashboard.
    pub operator_connections: u32,
    /// Whether to LISTEN for work from other processes. Workers poll in any case.
    pub listen: bool,
    /// Whether `url` leads to a pooler in transaction mode.
    pub pooler: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table of settings")]
pub(super) struct DatabaseSettings {
    url: Option<SecretSetting>,
    data: PathBuf,
    pg_bin: Option<PathBuf>,
    ingest_connections: u32,
    worker_connections: u32,
    operator_connections: u32,
    listen: bool,
    pooler: bool,
}

impl DatabaseSettings {
    pub(super) fn resolve(self, keyring: &Keyring<'_>, complaints: &mut Complaints) -> Database {
        let url = self.url.and_then(|url| complaints.take(url::fetch(keyring, url)));
        Database {
            url,
            data: self.data,
            pg_bin: self.pg_bin,
            ingest_connections: self.ingest_connections,
            worker_connections: self.worker_connections,
            operator_connections: self.operator_connections,
            listen: self.listen,
            pooler: self.pooler,
        }
    }
}
