//! `[database]`: the Postgres server to use, and the sizes of the connection pools.

mod parameters;
pub mod protection;
mod syntax;
pub mod target;
pub(crate) mod url;
pub mod user_files;

use std::path::PathBuf;

use serde::Serialize;

use crate::declare::{checked, options, settings};
use crate::rules::at_least_one;
pub use url::DatabaseUrl;
pub(crate) use url::ForwardDatabase;

settings! {
    /// The Postgres to use, and this process's three pools of connections to it. Connections are opened on demand. A
    /// process that runs handlers uses three more to claim jobs and store their results, and `listen` takes one.
    struct DatabaseSettings extends Database {
        /// Whether hookgate runs its own Postgres if `url` is not set. Turn it off where the disk does not last, so
        /// that a missing `url` is an error. `HOOKGATE_OWN_POSTGRES=0` does that too.
        #[option(default = true)]
        own_postgres: bool,
        /// Whether a request counts as stored only once a synchronous standby has it. The database then counts as
        /// unavailable while no standby confirms commits, `synchronous_standby_names` is empty, or `synchronous_commit`
        /// is `off` or `local`. Needs `url`.
        #[option(default = false)]
        replicated: bool,
    }
}

options! {
    /// The options of `[database]`.
    #[derive(Debug, Clone, Serialize)]
    pub struct Database {
        /// The Postgres to use (14 to 18). If it is not set, hookgate runs its own in `data`. A plain `"postgres://…"`
        /// works too; a password in it is masked wherever the configuration is shown. In a user name or password write
        /// @ as %40, : as %3A, / as %2F, ? as %3F, # as %23 and % as %25. It is read as `psql` reads it, with several
        /// hosts, `host=… dbname=…` and the `PG*` variables.
        #[option(example = { env = "DATABASE_URL" })]
        pub url: Option<DatabaseUrl>,
        /// The folder of hookgate's own Postgres.
        #[option(default = "./hookgate-data")]
        pub data: PathBuf,
        /// The folder of Postgres server binaries, if hookgate does not find them. `HOOKGATE_PG_BIN` sets it too.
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
        /// Whether to notify other processes of new work, and to LISTEN for theirs. Without it, processes find each
        /// other's work by `worker.poll`. They poll in any case. Turn it off behind a pooler that does not support
        /// LISTEN.
        #[option(default = true)]
        pub listen: bool,
        /// Whether `url` leads to PgBouncer, or another pooler, in any mode. hookgate then keeps no state in sessions:
        /// it sets its limits and prepares its statements in every transaction, and wraps even a single statement in a
        /// transaction. Needs `listen = false`, and `max_prepared_statements = 0` in PgBouncer.
        #[option(default = false)]
        pub pooler: bool,
    }
}

checked!(
    DatabaseUrl => "URL or secret",
    from: |_, written, keyring| url::fetch(keyring, written),
    secrets: |it| vec![it.expose().into(), it.fingerprint.into()]
);
