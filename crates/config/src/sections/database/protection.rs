//! The parameters of a connection string that protect the connection. Each takes effect, or the string is refused.
//! <https://www.postgresql.org/docs/current/libpq-ssl.html>

use std::ops::RangeInclusive;
use std::path::PathBuf;

use secrecy::SecretString;

use super::parameters::Parameters;
use super::user_files::{Environment, in_home};

/// The ways to log in that `require_auth` can name.
const METHODS: [&str; 7] = [
    "password",
    "md5",
    "scram-sha-256",
    "gss",
    "sspi",
    "oauth",
    "none",
];

#[derive(Debug)]
pub struct Protection {
    pub mode: SslMode,
    /// Whom to trust. `None` if the server's certificate is not checked.
    pub roots: Option<Roots>,
    /// Files and folders with revocation lists.
    pub revocations: Vec<PathBuf>,
    /// The client's certificate and key.
    pub identity: Option<(Pem, Pem)>,
    /// Whether the server must ask for the client's certificate.
    pub must_identify: bool,
    pub sends_name: bool,
    /// Whether TLS begins without asking first.
    pub is_direct: bool,
    /// The allowed versions of TLS 1.
    pub minor_versions: RangeInclusive<u8>,
    pub channel_binding: Preference,
    /// The ways to log in that the server may ask for. `None` allows all.
    pub methods: Option<Vec<&'static str>>,
    /// The account that must own the other end of a Unix socket.
    pub peer: Option<String>,
}

/// From the weakest to the strictest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    Disable,
    Prefer,
    Require,
}

#[derive(Debug)]
pub enum Roots {
    /// These authorities, and no others.
    Own(Pem),
    /// Those of the operating system.
    System,
    /// Those of the operating system and Mozilla's, for a string that asks for a check and names none.
    Public,
}

/// Certificates or a key. Hosts without files put the text itself into a variable such as `PGSSLROOTCERT`.
#[derive(Debug)]
pub enum Pem {
    File(PathBuf),
    Text(SecretString),
}

impl Protection {
    pub(super) fn from_parameters(
        parameters: &mut Parameters,
        env: &Environment<'_>,
    ) -> Result<Self, String> {
        let wishes = [
            ("disable", Preference::Disable),
            ("prefer", Preference::Prefer),
            ("require", Preference::Require),
        ];
        let needs_gss = parameters.choice("gssencmode", &wishes)? == Some(Preference::Require);
        let why = "requires GSSAPI, and hookgate has none: use `sslmode=verify-full`";
        parameters.refuse_if(needs_gss, "gssencmode", why)?;
        let mode = mode(parameters)?;
        let is_direct = parameters
            .choice("sslnegotiation", &[("postgres", false), ("direct", true)])?
            == Some(true);
        let is_too_weak = is_direct && mode < SslMode::Require;
        parameters.refuse_if(
            is_too_weak,
            "sslnegotiation",
            "needs `sslmode=require` or stricter",
        )?;
        let usual = |file: &str| {
            in_home(env, ".postgresql")
                .map(|folder| folder.join(file))
                .filter(|file| file.exists())
        };
        let pem = |name, file| match parameters.get(name) {
            Some(text) if text.trim_start().starts_with("-----BEGIN") => {
                Some(Pem::Text(text.into()))
            }
            Some(path) => Some(Pem::File(path.into())),
            None => usual(file).map(Pem::File),
        };
        let roots = match parameters.get("sslrootcert") {
            Some("system") => Some(Roots::System),
            _ => pem("sslrootcert", "root.crt")
                .map(Roots::Own)
                .or((mode >= SslMode::VerifyCa).then_some(Roots::Public)),
        };
        let mut revocations: Vec<PathBuf> = ["sslcrl", "sslcrldir"]
            .into_iter()
            .filter_map(|name| parameters.get(name))
            .map(Into::into)
            .collect();
        if revocations.is_empty() {
            revocations.extend(usual("root.crl"));
        } else if roots.is_none() {
            return Err("has `sslcrl` or `sslcrldir`, but the certificate is not checked: add `sslrootcert`".into());
        }
        let certificate_modes = [
            ("disable", Preference::Disable),
            ("allow", Preference::Prefer),
            ("require", Preference::Require),
        ];
        let certificate_mode = parameters.choice("sslcertmode", &certificate_modes)?;
        let identity = match (
            pem("sslcert", "postgresql.crt"),
            pem("sslkey", "postgresql.key"),
        ) {
            _ if mode == SslMode::Disable || certificate_mode == Some(Preference::Disable) => None,
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (Some(_), None) if parameters.get("sslcert").is_some() => {
                return Err(parameters.refusal(
                    "sslcert",
                    "needs `sslkey`; the server's certificate goes into `sslrootcert`",
                ));
            }
            (None, Some(_)) if parameters.get("sslkey").is_some() => {
                return Err(parameters.refusal("sslkey", "needs `sslcert`"));
            }
            _ => None,
        };
        if mode == SslMode::VerifyCa && matches!(roots, Some(Roots::Public)) {
            let remark = "has `sslmode=verify-ca` without `sslrootcert`, so anybody's public certificate is accepted: use \
                          `sslmode=verify-full`";
            parameters.remarks.push(remark.into());
        }
        Ok(Self {
            mode,
            roots,
            revocations,
            identity,
            must_identify: certificate_mode == Some(Preference::Require),
            sends_name: parameters.choice("sslsni", &[("0", false), ("1", true)])? != Some(false),
            is_direct,
            minor_versions: minor_versions(parameters)?,
            channel_binding: parameters
                .choice("channel_binding", &wishes)?
                .unwrap_or(Preference::Prefer),
            methods: methods(parameters)?,
            peer: parameters.get("requirepeer").map(str::to_owned),
        })
    }

    /// Whether anything is asked of the login. The parameters of TLS are not meant: a Unix socket has no TLS.
    pub fn restricts_login(&self) -> bool {
        self.channel_binding == Preference::Require
            || self.must_identify
            || self.methods.is_some()
            || self.peer.is_some()
    }
}

fn mode(parameters: &Parameters) -> Result<SslMode, String> {
    let modes = [
        ("disable", SslMode::Disable),
        ("allow", SslMode::Allow),
        ("prefer", SslMode::Prefer),
        ("require", SslMode::Require),
        ("verify-ca", SslMode::VerifyCa),
        ("verify-full", SslMode::VerifyFull),
    ];
    match (
        parameters.choice("sslmode", &modes)?,
        parameters.get("sslrootcert"),
    ) {
        (None | Some(SslMode::VerifyFull), Some("system")) => Ok(SslMode::VerifyFull),
        (Some(_), Some("system")) => {
            Err(parameters.refusal("sslmode", "must be `verify-full` with `sslrootcert=system`"))
        }
        (mode, _) => Ok(mode.unwrap_or(SslMode::Prefer)),
    }
}

fn minor_versions(parameters: &Parameters) -> Result<RangeInclusive<u8>, String> {
    let version = |name| match parameters.get(name) {
        Some(_) => parameters.choice(
            name,
            &[("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)],
        ),
        None => Ok(None),
    };
    let versions = version("ssl_min_protocol_version")?.unwrap_or(2).max(2)
        ..=version("ssl_max_protocol_version")?.unwrap_or(3);
    let why = "must be at least TLSv1.2, and not below the minimum";
    parameters.refuse_if(versions.is_empty(), "ssl_max_protocol_version", why)?;
    Ok(versions)
}

fn methods(parameters: &Parameters) -> Result<Option<Vec<&'static str>>, String> {
    let list = parameters.list("require_auth");
    let Some(first) = list.first() else {
        return Ok(None);
    };
    let excludes = first.starts_with('!');
    let named = list.iter().map(|item| {
        item.strip_prefix(if excludes { "!" } else { "" })
            .filter(|name| METHODS.contains(name))
    });
    let Some(named) = named.collect::<Option<Vec<_>>>() else {
        let why = format!(
            "must list some of {}, either all or none with `!` in front",
            METHODS.join(", ")
        );
        return Err(parameters.refusal("require_auth", &why));
    };
    Ok(Some(
        METHODS
            .into_iter()
            .filter(|method| named.contains(method) != excludes)
            .collect(),
    ))
}
