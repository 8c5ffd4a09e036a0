//! `[database]`: the Postgres server to use, and the sizes of the connection pools.

mod url;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::config_error::Complaints;
use super::secret::{Keyring, SecretSetting};
pub use url::DatabaseUrl;

/// The Postgres to use, and how many connections to it.
#[derive(Debug, Clone, Serialize)]
pub struct Database {
    /// The Postgres connection URL. If `None`, hookgate runs its own Postgres server in the directory `data`.
    pub url: Option<DatabaseUrl>,
    /// The data directory of the Postgres server that hookgate runs when `url` is not set.
    pub data: PathBuf,
    /// The folder with the Postgres server binaries. If `None`, hookgate searches for them.
    pub pg_bin: Option<PathBuf>,
    /// The size of the connection pool that records deliveries.
    pub ingest_connections: u32,
    /// The size of the connection pool for handlers' transactions. Claiming jobs and storing their results use a
    /// separate pool of fixed size.
    pub worker_connections: u32,
    /// The size of the connection pool for the API, the dashboard and maintenance.
    pub operator_connections: u32,
    /// Whether to use Postgres `LISTEN` to learn of jobs that other processes create. Workers also poll, regardless of
    /// this setting.
    pub listen: bool,
    /// Whether `url` points to a connection pooler in transaction mode, such as PgBouncer.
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
