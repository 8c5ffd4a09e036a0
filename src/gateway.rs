//! Builds a gateway from a configuration and handlers, and starts it.
//!
//! A start checks the configuration (`gateway/acceptance.rs`, as `check` and a reload do), binds the listeners and
//! builds the roles (`gateway/parts.rs`). None of that needs the database. `gateway/completion.rs` then connects,
//! checks the schema and activates the file, while the listeners already serve. `gateway/reload.rs` applies a
//! changed file, and `gateway/running.rs` stops the roles.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hookgate_base::outbound::Names;
use hookgate_base::sealing::DataKeys;
use hookgate_config::{
    self as config, ConfigError, Mode, Problem, ProcessRole, Settings, Severity,
};
use hookgate_deliver::handler::{Handler, SharedState};
use hookgate_embedded::{Embedded, Options};
use hookgate_maintenance::key_rotation::{self, Rewrapped};
use hookgate_maintenance::watching_standbys;
use hookgate_receive::credentials::public_keys::TestServer;
use hookgate_receive::intake::bucket::{Resealed, reseal};
use hookgate_store::database::{self, Pools, Route};
use hookgate_store::sql::config::registry;
use sqlx::PgPool;

use crate::Error;

mod acceptance;
mod backfill;
mod background;
mod completion;
mod endpoints;
mod ingest;
mod intake_logs;
mod listeners;
mod operator_role;
mod parts;
mod provided;
mod public_port;
mod reload;
mod running;
mod stores;
mod worker;

cfg_select! {
    feature = "proxy" => {
        mod proxies;
    }
    _ => {
        mod no_proxies;
        use no_proxies as proxies;
    }
}

use acceptance::AcceptedConfig;
pub use endpoints::{Endpoint, EndpointError, EndpointFilter, EndpointSpec, Endpoints};
use listeners::Listeners;
pub(crate) use listeners::listen_at;
use provided::Provided;
pub use running::Running;

/// A gateway. Begin with [`Gateway::builder`].
#[derive(Debug)]
pub struct Gateway;

impl Gateway {
    /// Begins to build a gateway.
    pub fn builder() -> Builder {
        Builder::default()
    }
}

/// The handlers, state and configuration of a gateway that has not started yet.
#[derive(Debug, Default)]
pub struct Builder {
    settings: Option<Settings>,
    program: Program,
    state: SharedState,
    test_server: Option<TestServer>,
    /// The socket at `server.ingest`, if the service manager keeps it open after the gateway has stopped.
    pub(crate) kept_socket: Option<std::net::TcpListener>,
    /// Whether `kept_socket` has been open since the previous process.
    pub(crate) is_socket_inherited: bool,
}

impl Builder {
    /// Adds a handler. Each handler needs a unique name.
    #[must_use]
    pub fn handler(mut self, handler: Handler) -> Self {
        self.program.handlers.push(handler);
        self
    }

    /// Adds a value for handlers, which get it by its type with [`Context::state`](crate::Context::state).
    #[must_use]
    pub fn state<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.state.insert(value);
        self
    }

    /// Sets the configuration. This is not needed with [`Builder::run_cli`], which loads the configuration itself. A
    /// gateway without a configuration has no sources and listens on loopback only.
    #[must_use]
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = Some(settings);
        self
    }

    /// Sets the function that reads the configuration at each reload. Without this function, the gateway can't reload.
    /// [`Builder::run_cli`] provides the function itself.
    #[must_use]
    pub fn reload_settings_with(
        mut self,
        load: impl Fn() -> Result<Settings, ConfigError> + Send + Sync + 'static,
    ) -> Self {
        self.program.loader = Some(Loader(Box::new(load)));
        self
    }

    /// Uses the database that this pool connects to, so that `database.url` is not needed. If that option is set too, it
    /// must name the same server and database, and hookgate connects with it.
    ///
    /// hookgate still opens its own connections, with the pool sizes in `[database]`. So your program's queries can't
    /// use up the connections that hookgate needs to acknowledge webhooks. Your pool's session settings do not affect
    /// hookgate either.
    #[must_use]
    pub fn pool(mut self, pool: &PgPool) -> Self {
        self.program.provided.pool = Some(pool.clone());
        self
    }

    /// Opens no ports. The program serves [`Running::ingest_router`] and [`Running::operator_router`] itself.
    #[must_use]
    pub fn without_listeners(mut self) -> Self {
        self.program.provided.server = true;
        self
    }

    /// Decides whether a gateway that starts during an outage of its database waits for it. By default, one with an
    /// intake log waits, and any other fails with an error. `serve` of [`Builder::run_cli`] waits unless this says no.
    ///
    /// If the gateway waits, [`Builder::start`] returns within a few seconds, with the ports open. Requests go to the
    /// intake log, or get 503. [`Running::started`] tells how the start ends.
    #[must_use]
    pub fn wait_for_database(mut self, waits: bool) -> Self {
        self.program.waits = Some(waits);
        self
    }

    /// Like [`Builder::wait_for_database`], unless the program has decided.
    pub(crate) fn waiting_by_default(mut self, waits: bool) -> Self {
        self.program.waits.get_or_insert(waits);
        self
    }

    /// Names the environment from which the configuration is loaded, if it is not only that of the process.
    pub(crate) fn environment(mut self, options: &config::LoadOptions) -> Self {
        self.program.provided.variables = config::DatabaseVariables::new(options);
        self
    }

    /// For `dev`: keeps the admin API usable without a token on systems that can't tell local users apart.
    pub(crate) fn for_development(mut self) -> Self {
        self.program.is_for_development = true;
        self
    }

    /// False after [`Builder::without_listeners`].
    pub(crate) fn opens_listeners(&self) -> bool {
        !self.program.provided.server
    }

    /// The program's own handlers.
    pub(crate) fn handlers(&self) -> &[Handler] {
        &self.program.handlers
    }

    /// The warning that the environment names another database than the one that [`Builder::migrate`] uses.
    pub(crate) fn unused_database(&self) -> Option<Problem> {
        self.program
            .provided
            .variables
            .unused(&self.complete_settings().ok()?)
    }

    /// Adapts a configuration to the pool and server that the program provides, as a start does.
    pub(crate) fn completed(&self, config: Settings) -> Result<Settings, Error> {
        self.program.provided.complete(config)
    }

    /// For hookgate's own tests: fetches providers' public keys from a local server instead of the real providers.
    #[doc(hidden)]
    pub fn test_server(mut self, test_server: TestServer) -> Self {
        self.test_server = Some(test_server);
        self
    }

    /// For hookgate's own tests: overrides the DNS lookup of destinations' host names.
    #[doc(hidden)]
    pub fn names(mut self, names: Names) -> Self {
        self.program.names = Some(names);
        self
    }

    /// For hookgate's own tests: leaves out retention, archiving, search indexes, sampled gauges and the warm-up and
    /// resizing of pools. Crash recovery still runs.
    #[doc(hidden)]
    pub fn without_housekeeping(mut self) -> Self {
        self.program.skips_housekeeping = true;
        self
    }

    /// Brings the database's schema up to date.
    pub async fn migrate(&self) -> Result<(), Error> {
        let config = self.complete_settings()?;
        for remark in config
            .database
            .url
            .iter()
            .flat_map(|url| url.remarks(config.database.pooler))
        {
            tracing::warn!("config.problem: {remark}");
        }
        let database = self.program.provided.open(&config).await?;
        let migrated =
            watching_standbys(&database.pools, database::migrate(&database.pools.operator)).await;
        database.close(config.server.shutdown_grace).await;
        migrated
    }

    /// Re-encrypts the stored keys and secrets with the newest `secrets.sealing_key`: the data keys, which encrypt
    /// payloads, the credentials of endpoints, and the secrets that providers sent during pairing. If `forget` is true,
    /// data keys that can't be decrypted are discarded. Then does the same for the objects of a bucket log.
    pub(crate) async fn rewrap(&self, forget: bool) -> Result<(Rewrapped, Resealed), Error> {
        let config = self.complete_settings()?;
        if config.secrets.sealing_key.is_none() {
            return Err(Error::invalid_config(
                "there is no `secrets.sealing_key` to seal with",
            ));
        }
        let database = self.program.provided.open(&config).await?;
        let rewrapping = key_rotation::rewrap(&database.pools.operator, &config.secrets, forget);
        let rewrapped = watching_standbys(&database.pools, rewrapping).await;
        let log = stores::bucket_log_once(&config, &database.pools).await;
        database.close(config.server.shutdown_grace).await;
        let rewrapped = rewrapped.map_err(Error::database("nothing could be sealed anew"))?;
        let unsealed = |why: &dyn std::fmt::Display| {
            Error::invalid_config(format!(
                "the intake log is not sealed anew, so keep the old key and run this again: {why}"
            ))
        };
        let Some(log) = log.map_err(|why| unsealed(&why))? else {
            return Ok((rewrapped, Resealed::default()));
        };
        let keys = DataKeys::new(config.secrets.keys().clone(), false);
        Ok((
            rewrapped,
            reseal(log, keys).await.map_err(|why| unsealed(&why))?,
        ))
    }

    /// The names of the sources and handlers that the database holds. Changes nothing. `None` without a schema.
    pub(crate) async fn registered(&self) -> Result<Option<Vec<String>>, Error> {
        let config = self.complete_settings()?;
        let database = self.program.provided.open(&config).await?;
        let names = async {
            registry::names(&mut *database::single(&database.pools.operator).await?).await
        }
        .await;
        database.close(config.server.shutdown_grace).await;
        names.map_err(Error::database(
            "the database's sources and handlers can't be read",
        ))
    }

    /// Checks the configuration and the handlers as [`Builder::start`] does, but opens neither a port nor the database.
    /// Returns the problems, most severe first. `start` refuses the configuration exactly if one of them is an error.
    pub fn check(&self) -> Vec<Problem> {
        match or_defaults(self.settings.clone()) {
            Ok(config) => self.program.problems(config),
            Err(error) => vec![Problem {
                severity: Severity::Error,
                sentence: error.to_string(),
            }],
        }
    }

    /// Starts the gateway with the roles in `server.roles`. When this returns, the listening ports are open.
    ///
    /// If the database is away, a gateway with an intake log starts without it, and any other fails. See
    /// [`Builder::wait_for_database`].
    pub async fn start(self) -> Result<Running, Error> {
        let Self {
            settings,
            program,
            state,
            test_server,
            kept_socket,
            is_socket_inherited,
        } = self;
        let accepted = program.accept(or_defaults(settings)?)?;
        accepted.log_remarks();
        let AcceptedConfig {
            config, handlers, ..
        } = accepted;
        // Bind the ports first, so that an address conflict is reported before anything else has started. A platform
        // also kills a process that binds late, as after a long migration. Connections wait for the start at first.
        let mut listeners = if program.provided.server {
            Listeners::default()
        } else {
            Listeners::bind(&config.server, kept_socket)?
        };
        listeners.is_public_inherited = is_socket_inherited;
        listeners.bind_proxies(&config)?;
        let database = Box::pin(Database::prepare(
            &config.database,
            program.provided.pool.as_ref(),
        ))
        .await?;
        // Boxed, because the caller's future would hold it, and unoptimized code copies that onto the stack many times.
        Box::pin(parts::start(
            config,
            program,
            handlers,
            Arc::new(state),
            listeners,
            database,
            test_server,
        ))
        .await
    }

    fn complete_settings(&self) -> Result<Settings, Error> {
        self.program
            .provided
            .complete(or_defaults(self.settings.clone())?)
    }
}

/// Whether a process with these settings puts requests into an intake log.
fn has_intake_log(config: &Settings) -> bool {
    config.intake.has_log() && config.server.roles.contains(&ProcessRole::Ingest)
}

/// The settings that the program supplied, or else the defaults. With those, a gateway has no sources and can't receive
/// webhooks, so it listens on loopback only.
fn or_defaults(supplied: Option<Settings>) -> Result<Settings, Error> {
    if let Some(settings) = supplied {
        return Ok(settings);
    }
    tracing::warn!(
        "config.problem: the gateway has no configuration, so it has no sources and listens on loopback only: call \
         `Builder::settings`, or start it with `Builder::run_cli`"
    );
    let mut config =
        Settings::from_toml("", &BTreeMap::new(), Mode::Dev).map_err(Error::configuration)?;
    config
        .server
        .ingest
        .set_ip(std::net::Ipv4Addr::LOCALHOST.into());
    Ok(config)
}

/// The callback that reads the configuration on each reload.
struct Loader(Box<dyn Fn() -> Result<Settings, ConfigError> + Send + Sync>);

impl std::fmt::Debug for Loader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Loader")
    }
}

/// The builder's inputs that are kept after startup, because configuration reloads need them.
#[derive(Debug, Default)]
struct Program {
    loader: Option<Loader>,
    /// The Rust handlers that the application passed to the builder, unmodified.
    handlers: Vec<Handler>,
    names: Option<Names>,
    provided: Provided,
    /// See [`Builder::wait_for_database`].
    waits: Option<bool>,
    /// See [`Builder::without_housekeeping`].
    skips_housekeeping: bool,
    /// See [`Builder::for_development`].
    is_for_development: bool,
}

/// The connection pools, and the Postgres server if hookgate runs its own.
#[derive(Debug)]
struct Database {
    route: Arc<Route>,
    pools: Pools,
    embedded: Option<Embedded>,
}

impl Database {
    fn on(route: Route, settings: &config::DatabaseSettings, embedded: Option<Embedded>) -> Self {
        Self {
            pools: Pools::on(&route, settings),
            route: Arc::new(route),
            embedded,
        }
    }

    /// Prepares the way to `database.url`, or else to the database of the program's pool, or else starts a Postgres in the
    /// data folder. Connects to none of them.
    async fn prepare(
        settings: &config::DatabaseSettings,
        pool: Option<&PgPool>,
    ) -> Result<Self, Error> {
        let (route, embedded) = match (pool, &settings.url) {
            (_, Some(url)) if pool.is_none() || url.target().is_some() => (Route::to(url)?, None),
            (Some(pool), _) => (Route::from(&*pool.connect_options()), None),
            (None, _) => {
                let mut options = Options::new(&settings.data);
                options.pg_bin.clone_from(&settings.pg_bin);
                let embedded = Embedded::start(&options).await.map_err(Error::embedded)?;
                hookgate_base::git_ignore::folder(
                    embedded.data_folder(),
                    hookgate_base::git_ignore::DATA,
                );
                let mut route = Route::from(&embedded.connect_options());
                route.addresses = embedded_addresses(&settings.data);
                (route, Some(embedded))
            }
        };
        Ok(Self::on(route, settings, embedded))
    }

    async fn close(self, within: Duration) {
        self.pools.close(within).await;
        if let Some(embedded) = self.embedded
            && let Err(error) = embedded.stop().await
        {
            tracing::warn!(%error, "embedded.stop_failed");
        }
    }
}

/// The addresses of an embedded Postgres are its folder's full path and inode. A folder that is moved keeps the inode, and
/// a copy in another folder has neither.
fn embedded_addresses(data: &Path) -> Vec<String> {
    let folder = std::fs::canonicalize(data).unwrap_or_else(|_| data.to_owned());
    let mut addresses = vec![folder.display().to_string()];
    if let Ok(metadata) = folder.metadata() {
        addresses.push(format!("inode {}:{}", metadata.dev(), metadata.ino()));
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::{Gateway, embedded_addresses};

    #[test]
    fn a_moved_data_folder_keeps_an_address_but_another_folder_shares_none() {
        let parent = tempfile::tempdir().unwrap();
        let [original, moved, other] =
            ["original", "moved", "other"].map(|name| parent.path().join(name));
        std::fs::create_dir(&original).unwrap();
        std::fs::create_dir(&other).unwrap();
        let known = embedded_addresses(&original);
        std::fs::rename(&original, &moved).unwrap();

        let is_known = |folder| {
            let addresses = embedded_addresses(folder);
            addresses.iter().any(|address| known.contains(address))
        };
        assert!(is_known(&moved));
        assert!(!is_known(&other));
    }

    #[test]
    fn a_gateway_without_a_configuration_listens_on_loopback_only() {
        let server = Gateway::builder().complete_settings().unwrap().server;
        assert!(
            server.ingest.ip().is_loopback() && server.operator.ip().is_loopback(),
            "{server:?}"
        );
    }
}
