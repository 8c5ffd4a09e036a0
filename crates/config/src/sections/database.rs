//! `[database]`: the Postgres server to use, and the sizes of the connection pools.

mod parameters;
pub mod protection;
mod syntax;
pub mod target;
pub(crate) mod url;
pub mod user_files;

use std::path::PathBuf;

use serde::Serialize;

use crate::declare::{checked, options};
use crate::validators::at_least_one;
use crate::values::data_folder::DataFolder;
pub use url::DatabaseUrl;
pub(crate) use url::ForwardDatabase;

options! {
    /// The Postgres database, and each process's three connection pools. Connections are opened on demand. A process
    /// that runs handlers uses three additional connections to claim jobs and store their results, and `listen` uses
    /// one more.
    #[derive(Debug, Clone, Serialize)]
    pub struct DatabaseSettings {
        /// The connection string for Postgres 14 to 19. If it is not set, hookgate starts its own Postgres in `data`.
        /// It can be a secret or a plain `"postgres://…"` string, whose password is masked wherever the configuration
        /// is shown. In a user name or password, write @ as %40, : as %3A, / as %2F, ? as %3F, # as %23 and % as %25.
        /// As with `psql`, you can use multiple hosts, the `host=… dbname=…` format and the `PG*` variables.
        #[option(example = { env = "DATABASE_URL" })]
        pub url: Option<DatabaseUrl>,
        /// The data directory of the Postgres that hookgate starts if `url` is not set. A relative path begins at the
        /// configuration file. It begins at the working directory instead if it exists there, or if the file's
        /// directory is read-only.
        #[option(default = "./hookgate-data")]
        pub data: PathBuf as DataFolder,
        /// The directory that contains the Postgres server binaries, if hookgate does not find them. You can also set
        /// `HOOKGATE_PG_BIN`.
        #[option(example = "/usr/lib/postgresql/17/bin")]
        pub pg_bin: Option<PathBuf>,
        /// The size of the pool for storing requests.
        #[option(default = 3, check = at_least_one)]
        pub ingest_connections: u32,
        /// The size of the pool for the transactions that handlers open with `cx.tx()`.
        #[option(default = 16, check = at_least_one)]
        pub worker_connections: u32,
        /// The size of the pool for the API, the dashboard and maintenance.
        #[option(default = 3, check = at_least_one)]
        pub operator_connections: u32,
        /// Whether processes tell each other about new jobs with LISTEN and NOTIFY. They also poll every `worker.poll`,
        /// so jobs still run if this is off. Turn it off behind a connection pooler that does not support LISTEN.
        #[option(default = true)]
        pub listen: bool,
        /// Whether `url` points to PgBouncer or another connection pooler, in any pool mode. hookgate then keeps no
        /// session state: it sets its limits and prepares its statements in every transaction, and wraps even a single
        /// statement in a transaction. Requires `listen = false`, and `max_prepared_statements = 0` in PgBouncer.
        #[option(default = false)]
        pub pooler: bool,
        /// Whether hookgate starts its own Postgres if `url` is not set. Turn it off on hosts without a persistent
        /// disk, so that a missing `url` is an error. You can also set `HOOKGATE_OWN_POSTGRES=0`.
        #[option(default = true)]
        pub own_postgres: bool,
        /// Whether a request counts as stored only once a synchronous standby has it. The database then counts as
        /// unavailable while no standby confirms commits, `synchronous_standby_names` is empty, or `synchronous_commit`
        /// is `local`. Requires `url`.
        #[option(default = false)]
        pub replicated: bool,
    }
}

checked!(
    DatabaseUrl => "URL or secret",
    from: |_, written, keyring| url::fetch(keyring, written),
    secrets: |it| vec![it.expose().into(), it.fingerprint.into()]
);
