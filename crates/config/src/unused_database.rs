//! Notices that the environment names a database, while the configuration lets hookgate run its own.
//!
//! Hosts such as Heroku set `DATABASE_URL` and give a process a disk that does not last. hookgate does not adopt the
//! variable by itself: it may be meant for another program, and the data may already be in `database.data`.

use secrecy::{ExposeSecret, SecretString};

use super::{Database, LoadOptions, Mode, Problem, Severity};

/// The variables in which hosts and their users usually put a Postgres URL.
const VARIABLES: [&str; 4] = [
    "DATABASE_URL",
    "HOOKGATE_DATABASE_URL",
    "POSTGRES_URL",
    "POSTGRESQL_URL",
];

/// The environment variables that name a database, with their values. The default has those of this process.
#[derive(Debug, Clone)]
pub struct DatabaseVariables(Vec<(&'static str, SecretString)>);

impl Default for DatabaseVariables {
    fn default() -> Self {
        Self::new(&LoadOptions::of_process(None, Mode::Serve))
    }
}

impl DatabaseVariables {
    pub fn new(options: &LoadOptions) -> Self {
        let value = |name| options.env.get(name).filter(|url| !url.trim().is_empty());
        Self(
            VARIABLES
                .into_iter()
                .filter_map(|name| Some((name, value(name)?.as_str().into())))
                .collect(),
        )
    }

    /// Returns a warning if `database.url` is not set, although a variable names a database.
    pub fn unused(&self, database: &Database) -> Option<Problem> {
        if database.url.is_some() {
            return None;
        }
        // sqlx's tools need a `DATABASE_URL`, which may lead to the socket of hookgate's own Postgres.
        let socket = std::path::absolute(database.data.join("socket")).ok()?;
        let (name, _) = self
            .0
            .iter()
            .find(|(_, url)| !url.expose_secret().contains(&*socket.to_string_lossy()))?;
        let sentence = format!(
            "{name} is set, but hookgate does not use it: without `database.url`, it keeps everything in a Postgres of \
             its own in {}. To use that other database, write `url = {{ env = \"{name}\" }}` under `[database]`; the \
             data is not moved",
            database.data.display()
        );
        Some(Problem {
            severity: Severity::Warning,
            sentence,
        })
    }
}
