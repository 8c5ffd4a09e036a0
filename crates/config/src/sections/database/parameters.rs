//! Collects the parameters of a connection from its string, its service and the `PG*` variables, in that order.
//! <https://www.postgresql.org/docs/current/libpq-connect.html#LIBPQ-PARAMKEYWORDS>

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use super::syntax::Written;
use super::user_files::{self, Environment};

/// The parameters that take effect, each with the variable that supplies it if the string does not.
const SUPPORTED: [(&str, &str); 37] = [
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("dbname", "PGDATABASE"),
    ("gssencmode", "PGGSSENCMODE"),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("keepalives", ""),
    ("keepalives_count", ""),
    ("keepalives_idle", ""),
    ("keepalives_interval", ""),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION"),
    ("min_protocol_version", "PGMINPROTOCOLVERSION"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("port", "PGPORT"),
    ("replication", ""),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("service", "PGSERVICE"),
    ("servicefile", "PGSERVICEFILE"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcert", "PGSSLCERT"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslsni", "PGSSLSNI"),
    ("statement-cache-capacity", ""),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("tcp_user_timeout", ""),
    ("user", "PGUSER"),
];

/// sqlx's other names for parameters.
const ALIASES: [(&str, &str); 5] = [
    ("ssl-mode", "sslmode"),
    ("ssl-root-cert", "sslrootcert"),
    ("ssl-ca", "sslrootcert"),
    ("ssl-cert", "sslcert"),
    ("ssl-key", "sslkey"),
];

/// Why a parameter of libpq or of another driver has no effect. Leaving these out weakens no connection.
fn without_effect(name: &str) -> Option<&'static str> {
    Some(match name {
        "application_name" | "fallback_application_name" => "hookgate names its sessions itself",
        "client_encoding" => "hookgate always talks UTF8",
        "krbsrvname" | "gsslib" | "gssdelegation" => "hookgate has no GSSAPI",
        "oauth_issuer" | "oauth_client_id" | "oauth_client_secret" | "oauth_scope" => {
            "hookgate has no OAuth login"
        }
        "scram_client_key" | "scram_server_key" => "hookgate logs in with `password`",
        "sslcompression" => "hookgate does not compress",
        "sslkeylogfile" => "hookgate writes no session keys",
        "sslpassword" => "hookgate reads only keys that are not encrypted",
        "schema" | "currentSchema" | "search_path" => {
            "hookgate's own tables are in the schema `hookgate`. For other tables, write `options=-csearch_path%3DNAME`"
        }
        "connection_limit" | "pool_timeout" | "pool" => {
            "hookgate sizes its pools itself: see `[database]`"
        }
        _ => return None,
    })
}

pub(super) fn is_known(name: &str) -> bool {
    SUPPORTED
        .iter()
        .chain(&ALIASES)
        .any(|(known, _)| *known == name)
        || without_effect(name).is_some()
        || name.starts_with("options[")
}

/// Whether a parameter that hookgate does not know may ask for protection, perhaps misspelt or in another driver's
/// words.
fn may_protect(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    [
        "ssl", "tls", "cert", "crypt", "auth", "channel", "gss", "verify",
    ]
    .iter()
    .any(|part| name.contains(part))
        || ["require", "verify-ca", "verify-full"].contains(&value)
}

/// The values of the parameters that take effect.
#[derive(Default)]
pub(super) struct Parameters {
    /// Each value, with the variable that it came from.
    values: BTreeMap<&'static str, (String, Option<&'static str>)>,
    /// What has no effect, or another than the user may expect. Each continues a sentence like an error.
    pub(super) remarks: Vec<String>,
    /// Whether Prisma's `pgbouncer=true` is there.
    pub(super) names_pooler: bool,
}

impl Parameters {
    /// Takes the parameters of the string alone.
    pub(super) fn new(written: &Written) -> Result<Self, String> {
        let mut this = Self::default();
        let mut least_mode = None;
        let mut follows_secret = false;
        for (name, value) in &written.pairs {
            let name = ALIASES
                .iter()
                .find(|(alias, _)| alias == name)
                .map_or(name.as_str(), |(_, name)| name);
            let setting = name
                .strip_prefix("options[")
                .and_then(|rest| rest.strip_suffix(']'));
            match (name, value.as_str()) {
                // JDBC, node-postgres and asyncpg write `ssl`, and Prisma `sslaccept`.
                ("ssl" | "requiressl", "true" | "1" | "require" | "no-verify") => {
                    least_mode = least_mode.or(Some("require"))
                }
                ("ssl", "verify-full") | ("sslaccept", "strict") => {
                    least_mode = Some("verify-full")
                }
                ("ssl" | "requiressl", "false" | "0" | "disable" | "prefer")
                | ("sslaccept", "accept_invalid_certs") => {}
                ("sslmode", "no-verify") => this.set("sslmode", "require"),
                ("pgbouncer", _) => this.names_pooler = value == "true",
                _ if setting.is_some() => {
                    let escaped =
                        format!("{}={value}", setting.unwrap_or_default()).replace('\\', "\\\\");
                    this.add_options(&format!("-c {}", escaped.replace(' ', "\\ ")));
                }
                ("options", _) if written.is_url => this.add_options(value),
                _ => this.take(name, value, follows_secret, written.is_url)?,
            }
            // What follows a password may be a piece of it. In a URL's front part, no piece gets this far.
            follows_secret = name.contains("password") || (follows_secret && !is_known(name));
        }
        let is_as_strict = |least| match this.get("sslmode") {
            Some("verify-full") => true,
            mode => least == "require" && mode == Some("verify-ca"),
        };
        if let Some(least) = least_mode.filter(|least| !is_as_strict(*least)) {
            this.set("sslmode", least);
        }
        Ok(this)
    }

    fn set(&mut self, name: &'static str, value: &str) {
        self.values.insert(name, (value.to_owned(), None));
    }

    fn add_options(&mut self, more: &str) {
        let all = self
            .get("options")
            .map_or_else(|| more.to_owned(), |earlier| format!("{earlier} {more}"));
        self.set("options", &all);
    }

    fn take(
        &mut self,
        name: &str,
        value: &str,
        follows_secret: bool,
        is_url: bool,
    ) -> Result<(), String> {
        let is_plain = !follows_secret
            && name
                .chars()
                .all(|c| c.is_ascii_alphabetic() || c == '_' || c == '-');
        let shown = if is_plain {
            format!("the parameter `{name}`")
        } else {
            "a parameter".to_owned()
        };
        if let Some((name, _)) = SUPPORTED.iter().find(|(known, _)| *known == name) {
            self.set(name, value);
        } else if let Some(why) = without_effect(name) {
            let is_so_anyway =
                name == "client_encoding" && value.replace('-', "").eq_ignore_ascii_case("utf8");
            self.remarks.extend(
                (!is_so_anyway).then(|| format!("has `{name}`, which has no effect: {why}")),
            );
        } else if !is_url {
            return Err(format!(
                "has {shown} that libpq does not know: write `host=… port=… dbname=… user=… password='…'`, with spaces \
                 between them"
            ));
        } else if may_protect(name, value) {
            return Err(format!(
                "has {shown} that hookgate does not know, or not with this value, and that may be meant to protect the \
                 connection: remove it, and use libpq's `sslmode`, `sslrootcert`, `sslcert`, `sslkey` or `channel_binding`"
            ));
        } else {
            self.remarks.push(format!(
                "has {shown} that libpq does not know, and that has no effect: remove it"
            ));
        }
        Ok(())
    }

    /// Fills the gaps from the service, and then from the variables.
    pub(super) fn complete(&mut self, env: &Environment<'_>) -> Result<(), String> {
        let given = |name, variable| self.get(name).map(str::to_owned).or_else(|| env(variable));
        if let Some(service) = given("service", "PGSERVICE") {
            let pairs = user_files::service(&service, given("servicefile", "PGSERVICEFILE"), env)?;
            let service = Self::new(&Written {
                pairs,
                is_url: false,
            })
            .map_err(|why| format!("names a service that {why}"))?;
            self.remarks.extend(service.remarks);
            for (name, value) in service.values {
                self.values.entry(name).or_insert(value);
            }
        }
        for (name, variable) in SUPPORTED
            .into_iter()
            .filter(|(_, variable)| !variable.is_empty())
        {
            if !self.values.contains_key(name)
                && let Some(value) = env(variable)
            {
                self.values.insert(name, (value, Some(variable)));
            }
        }
        if env("PGREQUIRESSL").is_some_and(|value| value.starts_with('1')) {
            self.values
                .entry("sslmode")
                .or_insert(("require".into(), Some("PGREQUIRESSL")));
        }
        Ok(())
    }

    /// A hash that changes if any value does.
    pub(super) fn fingerprint(&self) -> [u8; 32] {
        Sha256::digest(format!("{:?}", self.values)).into()
    }

    /// An empty value asks for the default.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.values
            .get(name)
            .map(|(value, _)| value.as_str())
            .filter(|value| !value.is_empty())
    }

    /// The items of a value with commas.
    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        self.get(name)
            .map(|list| list.split(',').map(str::trim).collect())
            .unwrap_or_default()
    }

    /// An error about a parameter, which says where its value came from.
    pub(super) fn refusal(&self, name: &str, why: &str) -> String {
        match self.values.get(name) {
            Some((_, Some(variable))) => {
                format!("takes `{name}` from the variable {variable}, and it {why}")
            }
            _ => format!("has `{name}`, which {why}"),
        }
    }

    pub(super) fn refuse_if(&self, is_wrong: bool, name: &str, why: &str) -> Result<(), String> {
        if is_wrong {
            Err(self.refusal(name, why))
        } else {
            Ok(())
        }
    }

    /// An empty value is refused here: it may be what is left of `sslmode=$MODE`.
    pub(super) fn choice<T: Copy>(
        &self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, String> {
        let Some((value, _)) = self.values.get(name) else {
            return Ok(None);
        };
        let found = choices
            .iter()
            .find(|(word, _)| word.eq_ignore_ascii_case(value));
        found.map(|(_, choice)| Some(*choice)).ok_or_else(|| {
            let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
            self.refusal(name, &format!("must be one of: {}", words.join(", ")))
        })
    }

    /// As for libpq, a negative number is the same as zero.
    pub(super) fn number(&self, name: &str) -> Result<Option<u32>, String> {
        let number = self
            .get(name)
            .map(|value| value.trim().parse::<i32>())
            .transpose();
        let number = number.map_err(|_| self.refusal(name, "must be a whole number"))?;
        Ok(number.map(|number| number.max(0).unsigned_abs()))
    }
}
