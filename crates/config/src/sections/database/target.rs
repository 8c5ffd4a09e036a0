//! What a connection string asks for: which servers, which login, and how the connection is protected.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use secrecy::SecretString;

use super::parameters::Parameters;
use super::protection::Protection;
use super::user_files::{self, Environment};
use crate::Invalid;

/// libpq would wait for ever, but then a host that has vanished would never be reported.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Where Debian, Homebrew and Postgres' own build put the socket.
const SOCKET_FOLDERS: [&str; 3] = ["/var/run/postgresql", "/private/tmp", "/tmp"];

/// A connection string, completed from its service and the environment.
#[derive(Debug)]
pub struct Target {
    /// At least one.
    pub hosts: Vec<Host>,
    pub user: String,
    pub database: String,
    password: Option<SecretString>,
    passfile: Option<PathBuf>,
    /// The user's settings for each session.
    pub options: Option<String>,
    pub statement_cache: Option<u32>,
    /// Whether a server that does not accept writes is passed over.
    pub seeks_primary: bool,
    pub is_shuffled: bool,
    /// For each address, from the first packet to the end of the login.
    pub connect_timeout: Duration,
    pub tcp: Tcp,
    pub protection: Protection,
}

/// One of the servers.
#[derive(Debug)]
pub struct Host {
    /// A host name, an IP address, a socket's folder, or `@` and the name of an abstract socket.
    pub name: String,
    /// Replaces the lookup of `name`.
    pub address: Option<IpAddr>,
    pub port: u16,
}

/// How a dead peer is noticed. `None` leaves the system's value.
#[derive(Debug)]
pub struct Tcp {
    pub keepalives: bool,
    pub idle: Option<Duration>,
    pub interval: Option<Duration>,
    pub count: Option<u32>,
    pub user_timeout: Option<Duration>,
}

impl Target {
    /// An error continues a sentence that begins with the option's name.
    pub(super) fn from_parameters(
        parameters: &mut Parameters,
        env: &Environment<'_>,
    ) -> Result<Self, String> {
        let hosts = hosts(parameters)?;
        let seeks_primary = seeks_primary(parameters)? || hosts.len() > 1;
        let protection = Protection::from_parameters(parameters, env)?;
        refuse_other_protocols(parameters)?;
        let owned = |name| parameters.get(name).map(str::to_owned);
        let user = owned("user").or_else(|| user_files::user_name(env));
        let user = user.ok_or("names no user, and this process's account has no name: add one")?;
        let positive = |name| {
            parameters
                .number(name)
                .map(|number| number.filter(|number| *number > 0))
        };
        let seconds = |name| {
            positive(name).map(|number| number.map(|number| Duration::from_secs(number.into())))
        };
        Ok(Self {
            hosts,
            database: owned("dbname").unwrap_or_else(|| user.clone()),
            user,
            password: owned("password").map(Into::into),
            passfile: owned("passfile")
                .map(Into::into)
                .or_else(|| user_files::in_home(env, ".pgpass")),
            options: owned("options"),
            statement_cache: parameters.number("statement-cache-capacity")?,
            seeks_primary,
            is_shuffled: parameters.choice(
                "load_balance_hosts",
                &[("disable", false), ("random", true)],
            )? == Some(true),
            connect_timeout: seconds("connect_timeout")?.unwrap_or(CONNECT_TIMEOUT),
            tcp: Tcp {
                keepalives: parameters.number("keepalives")? != Some(0),
                idle: seconds("keepalives_idle")?,
                interval: seconds("keepalives_interval")?,
                count: positive("keepalives_count")?,
                user_timeout: positive("tcp_user_timeout")?
                    .map(|number| Duration::from_millis(number.into())),
            },
            protection,
        })
    }

    /// The password for this host, or why there is none. The password file is read at each call, so it may change.
    pub fn password(&self, host: &Host) -> Result<SecretString, Invalid> {
        if let Some(password) = &self.password {
            return Ok(password.clone());
        }
        let file = self.passfile.as_deref().ok_or("the URL has none")?;
        let alias = if SOCKET_FOLDERS.contains(&host.name.as_str()) {
            "localhost"
        } else {
            &host.name
        };
        user_files::password(
            file,
            &[&host.name, alias],
            [&host.port.to_string(), &self.database, &self.user],
        )
        .map(Into::into)
        .map_err(|why| {
            Invalid::caused(
                format!("`database.url` and PGPASSWORD have none, and {why}"),
                why,
            )
        })
    }
}

impl Host {
    /// The path of the Unix socket, if the host is reached by one. That of an abstract socket begins with NUL.
    pub fn socket(&self) -> Option<PathBuf> {
        let folder = match self.name.strip_prefix('@') {
            Some(name) => Some(format!("\0{name}")),
            None => self.name.starts_with('/').then(|| self.name.clone()),
        };
        folder
            .filter(|_| self.address.is_none())
            .map(|folder| socket_in(&folder, self.port))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.escape_debug();
        let port = self.port;
        match self.socket() {
            Some(_) => write!(f, "{name}/.s.PGSQL.{port}"),
            None if self.name.contains(':') => write!(f, "[{name}]:{port}"),
            None => write!(f, "{name}:{port}"),
        }
    }
}

fn socket_in(folder: &str, port: u16) -> PathBuf {
    Path::new(folder).join(format!(".s.PGSQL.{port}"))
}

fn hosts(parameters: &Parameters) -> Result<Vec<Host>, String> {
    let (names, addresses, ports) = (
        parameters.list("host"),
        parameters.list("hostaddr"),
        parameters.list("port"),
    );
    let is_uneven = !names.is_empty() && !addresses.is_empty() && names.len() != addresses.len();
    parameters.refuse_if(is_uneven, "hostaddr", "must have one address for each host")?;
    let count = names.len().max(addresses.len()).max(1);
    let why = "must have one port for all hosts, or one for each";
    parameters.refuse_if(ports.len() > 1 && ports.len() != count, "port", why)?;
    let item = |list: &[&str], index: usize| {
        list.get(index)
            .filter(|item| !item.is_empty())
            .map(|item| (*item).to_owned())
    };
    let host = |index| {
        let port = item(&ports, if ports.len() > 1 { index } else { 0 })
            .map_or(Some(5432), |port| port.parse().ok());
        let port = port
            .filter(|port| *port > 0)
            .ok_or_else(|| parameters.refusal("port", "must be from 1 to 65535"))?;
        let address = item(&addresses, index)
            .map(|address| address.parse::<IpAddr>())
            .transpose();
        let address = address.map_err(|_| {
            parameters.refusal("hostaddr", "must be an IP address: put a name into `host`")
        })?;
        let name = item(&names, index)
            .or_else(|| address.map(|address| address.to_string()))
            .unwrap_or_else(|| {
                SOCKET_FOLDERS
                    .into_iter()
                    .find(|folder| socket_in(folder, port).exists())
                    .unwrap_or("localhost")
                    .to_owned()
            });
        Ok(Host {
            name,
            address,
            port,
        })
    };
    (0..count).map(host).collect()
}

fn seeks_primary(parameters: &mut Parameters) -> Result<bool, String> {
    const NAME: &str = "target_session_attrs";
    let words = [
        "any",
        "read-write",
        "primary",
        "prefer-standby",
        "read-only",
        "standby",
    ];
    match parameters.choice(NAME, &words.map(|word| (word, word)))? {
        None | Some("any") => Ok(false),
        Some("read-only" | "standby") => Err(parameters.refusal(
            NAME,
            "asks for a standby, but hookgate writes: use `read-write`",
        )),
        Some("prefer-standby") => {
            let remark = parameters.refusal(
                NAME,
                "prefers a standby, but hookgate writes: it takes the primary",
            );
            parameters.remarks.push(remark);
            Ok(true)
        }
        Some(_) => Ok(true),
    }
}

fn refuse_other_protocols(parameters: &Parameters) -> Result<(), String> {
    let replicates = parameters
        .get("replication")
        .is_some_and(|value| !["0", "false", "off", "no"].contains(&value));
    parameters.refuse_if(
        replicates,
        "replication",
        "asks for a session that can't run hookgate's SQL: remove it",
    )?;
    let is_newer = parameters
        .get("min_protocol_version")
        .is_some_and(|version| version != "3.0");
    let why = "is above 3.0, the version that hookgate speaks: remove it";
    parameters.refuse_if(is_newer, "min_protocol_version", why)?;
    parameters
        .choice(
            "max_protocol_version",
            &[("3.0", ()), ("3.2", ()), ("latest", ())],
        )
        .map(drop)
}
