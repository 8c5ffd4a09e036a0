//! Parses `database.url`, and makes sure that no part of the password is mistaken for another part of the URL.
//!
//! A URL parser splits a password at an unescaped `/`, `?` or `#`. The first part is read as the host or port, and the
//! rest as the path, query or fragment. Parts of the password could then be displayed, logged or sent in a DNS query.

use std::fmt;

use reqwest::Url;
use serde::{Serialize, Serializer};
use sqlx::postgres::PgConnectOptions;

use crate::config::secret::{Keyring, Reference, Secret, WrittenSecret, fault};

const ESCAPE: &str = "in a user name or password write @ as %40, : as %3A, / as %2F, ? as %3F, # as %23 and % as %25";

/// A connection URL. It is shown without its password.
#[derive(Clone)]
pub struct DatabaseUrl(Secret);

impl DatabaseUrl {
    /// Builds a URL that identifies the database of an application-supplied pool. The URL has no credentials and is
    /// never used to connect.
    pub(crate) fn of_pool(options: &PgConnectOptions) -> Self {
        let (host, port) = (options.get_host(), options.get_port());
        Self(Secret::of_program(format!("postgres://{host}:{port}/{}", options.get_database().unwrap_or_default())))
    }

    /// The whole URL, including the password.
    pub fn expose(&self) -> &str {
        self.0.expose()
    }

    /// Where the URL came from.
    pub fn reference(&self) -> &Reference {
        self.0.reference()
    }

    /// Removes the query parameters that the Postgres client does not know. The client would log their values, which
    /// may be secrets such as `sslpassword`. Returns the cleaned URL and, for a warning in the log, the names of the
    /// removed parameters. A name is left out if it has characters other than `a-z`, `_` and `-`.
    pub(crate) fn known(&self) -> (String, Vec<String>) {
        let Ok(mut url) = Url::parse(self.expose()) else {
            return (self.expose().to_owned(), Vec::new());
        };
        let pairs: Vec<(String, String)> = url.query_pairs().into_owned().collect();
        let (known, unknown): (Vec<_>, Vec<_>) = pairs.into_iter().partition(|(name, _)| is_known(name));
        if unknown.is_empty() {
            return (self.expose().to_owned(), Vec::new());
        }
        url.set_query(None);
        if !known.is_empty() {
            url.query_pairs_mut().extend_pairs(known);
        }
        (url.into(), unknown.into_iter().map(|(name, _)| name).filter(|name| is_plain(name)).collect())
    }
}

/// Whether the Postgres client recognizes this URL query parameter.
fn is_known(name: &str) -> bool {
    const KNOWN: [&str; 18] = [
        "sslmode",
        "ssl-mode",
        "sslrootcert",
        "ssl-root-cert",
        "ssl-ca",
        "sslcert",
        "ssl-cert",
        "sslkey",
        "ssl-key",
        "statement-cache-capacity",
        "host",
        "hostaddr",
        "port",
        "dbname",
        "user",
        "password",
        "application_name",
        "options",
    ];
    KNOWN.contains(&name) || name.starts_with("options[")
}

fn is_plain(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_lowercase() || c == '_' || c == '-')
}

impl fmt::Display for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Query parameters may hold a password too (`?password=`), so all of them are left out.
        let Ok(mut shown) = Url::parse(self.expose()) else { return write!(f, "{} (unreadable)", self.reference()) };
        if shown.password().is_some() {
            let _ = shown.set_password(Some("hidden"));
        }
        shown.set_query(None);
        shown.set_fragment(None);
        match self.reference() {
            Reference::Literal => write!(f, "{shown}"),
            reference => write!(f, "{reference} ({shown})"),
        }
    }
}

impl fmt::Debug for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DatabaseUrl({self})")
    }
}

impl Serialize for DatabaseUrl {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(self)
    }
}

/// Reads `database.url`. Unlike other secrets, the URL may be a literal in the file, because many URLs have no
/// password. A literal with a password is accepted too, and the password is masked in output.
pub(super) fn fetch(keyring: &Keyring<'_>, setting: WrittenSecret) -> Result<DatabaseUrl, String> {
    let secret = keyring.fetch_any("database.url", setting)?;
    let from = secret.reference();
    if let Some(fault) = fault(secret.expose(), None) {
        return Err(format!("`database.url` ({from}) {fault}"));
    }
    let url = Url::parse(secret.expose()).ok().filter(|url| matches!(url.scheme(), "postgres" | "postgresql"));
    match url {
        Some(url) if has_split_password(&url) => Err(format!(
            "`database.url` ({from}) has an @ after its host, so its password probably contains an unescaped special \
             character: {ESCAPE}"
        )),
        Some(_) => Ok(DatabaseUrl(secret)),
        None => Err(format!(
            "`database.url` ({from}) is not a Postgres URL: write postgres://user:password@host:5432/database; {ESCAPE}"
        )),
    }
}

/// Whether the URL's path, query or fragment contains an `@`. This happens if the password has an unescaped `/`, `?` or
/// `#`: the parser starts the path, query or fragment at that character, before the `@` that ends the password. An `@`
/// in the value of a known parameter, such as `user=me@tenant`, does not count.
fn has_split_password(url: &Url) -> bool {
    let parameter = |pair: &str| pair.contains('@') && !is_known(pair.split('=').next().unwrap_or_default());
    url.path().contains('@')
        || url.fragment().is_some_and(|fragment| fragment.contains('@'))
        || url.query().is_some_and(|query| query.split('&').any(parameter))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::config::{Config, Mode};

    fn loaded(url: &str) -> Result<Config, String> {
        let env = BTreeMap::from([("DB".to_owned(), url.to_owned())]);
        Config::from_toml("database.url = { env = 'DB' }", &env, Mode::Serve).map_err(|error| error.to_string())
    }

    #[test]
    fn a_password_that_was_not_escaped_is_refused_and_no_piece_of_it_is_shown() {
        for password in
            ["p@MARK1#MARK2", "p@MARK1/MARK2", "p@MARK1?MARK2", "12/MARK", "MARK/1", "12?a=b&MARK", "MARK#", "1#MARK"]
        {
            let refused = loaded(&format!("postgres://app:{password}@127.0.0.1:1/app")).expect_err(password);
            assert!(refused.contains("%40") && refused.contains("env:DB") && !refused.contains("MARK"), "{refused}");
        }
    }

    #[test]
    fn what_the_client_does_not_know_is_kept_from_it() {
        let url = "postgres://app:p%40ss@h/app?sslpassword=MARK&sslmode=require&user=me@tenant&channel_binding=require";
        let config = loaded(url).expect("accepted");
        let url = config.database.url.as_ref().expect("there");
        let (known, unknown) = url.known();
        assert_eq!(known, "postgres://app:p%40ss@h/app?sslmode=require&user=me%40tenant");
        assert_eq!(unknown, ["sslpassword", "channel_binding"]);
        assert!(!config.to_toml().contains("MARK"), "{}", config.to_toml());
        for url in ["postgres:///app?host=/run/postgresql", "postgres://app@%2Frun/app", "postgres://a:b@c@h/app"] {
            assert!(loaded(url).is_ok(), "{url}");
        }
    }
}
