//! `[[forward]]`: a built-in handler that sends received events to a destination.

mod auth_header;
mod permanent;
mod reserved;
mod retry_safety_settings;
mod rules;
mod shown;
mod signing;
mod transport;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use reqwest::Url;
use secrecy::ExposeSecret;
use serde::{Deserialize, Serialize, Serializer};

use super::config_error::Complaints;
use super::secret::{Keyring, Place, Reference, SecretSetting};
use super::{HandlerPolicy, Mode, Name, OnFailure, Order, Pattern, Rate, Source, duration, places, policy};
use crate::condition::{Condition, Filter, When};
pub(super) use auth_header::Auth;
use auth_header::Basic;
pub use permanent::Permanent;
pub(crate) use reserved::{is_of_a_hop, is_ours};
pub(crate) use retry_safety_settings::with_key;
pub use retry_safety_settings::{Method, Repeats};
pub(crate) use rules::{AllRules, Rules};
use signing::Sign;
pub use signing::Signing;
use transport::TlsSettings;
pub use transport::{Connection, ForwardTls, Http2};

/// The settings of a forward, the built-in handler that posts received events to a URL or publishes them to NATS.
#[derive(Clone, Serialize)]
// `remote = "Self"` derives a plain `serialize` function instead of the trait. `shown.rs` implements the trait: it
// masks the URL `to` if that is secret, and then calls the derived function.
#[serde(remote = "Self")]
pub struct Forward {
    /// The handler's name.
    pub name: Name,
    /// The sources that the handler subscribes to.
    pub from: Pattern,
    /// The event types that the handler subscribes to.
    pub events: Vec<Pattern>,
    /// The destination's HTTP or HTTPS URL. If `subject` is set, this is the URL of a NATS server instead.
    #[serde(serialize_with = "as_text")]
    pub to: Url,
    /// Whether the URL `to` was read from an environment variable or a file. If so, its path and query are displayed as
    /// `***`.
    #[serde(skip)]
    pub to_is_secret: bool,
    /// The subject on the NATS server. `{event}` and `{source}` are replaced by the event's type and source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// How the request is signed.
    #[serde(flatten)]
    pub signing: Signing,
    /// Headers added to every request.
    #[serde(serialize_with = "as_table", skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<StaticHeader>,
    /// Whether the destination has a circuit breaker.
    pub breaker: bool,
    /// Credentials for the destination, sent in the `authorization` header.
    #[serde(serialize_with = "as_shown", skip_serializing_if = "Option::is_none")]
    pub auth: Option<StaticHeader>,
    /// How the forward connects to its destination.
    #[serde(flatten)]
    pub connection: Connection,
    /// The response statuses after which a job is not retried.
    pub permanent: Permanent,
    /// Conditions that an event must meet in addition to having a matching type. The list may be empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub when: Vec<Condition>,
    /// Whether the destination's response is returned to the webhook's sender.
    pub respond: bool,
    /// How retries avoid repeating an effect at the destination.
    #[serde(flatten)]
    pub repeats: Repeats,
    /// The handler's execution settings, such as ordering and retries.
    #[serde(flatten)]
    pub policy: HandlerPolicy,
}

/// A header added to every request of a forward.
#[derive(Debug, Clone)]
pub struct StaticHeader {
    /// The header's name.
    pub name: HeaderName,
    /// The header's value. A credential, or a value from a variable or file, is marked sensitive so that `Debug` hides
    /// it.
    pub value: HeaderValue,
    /// Where the value came from.
    pub reference: Reference,
}

fn as_text<S: Serializer>(url: &Url, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&with_key(url, "{key}"))
}

fn as_table<S: Serializer>(headers: &[StaticHeader], out: S) -> Result<S::Ok, S::Error> {
    out.collect_map(headers.iter().map(|header| (header.name.as_str(), shown(header))))
}

pub(super) fn as_shown<S: Serializer>(header: &Option<StaticHeader>, out: S) -> Result<S::Ok, S::Error> {
    out.collect_str(&header.as_ref().map(shown).unwrap_or_default())
}

pub(super) fn as_optional_text<S: Serializer>(url: &Option<Url>, out: S) -> Result<S::Ok, S::Error> {
    out.collect_str(url.as_ref().map_or("", Url::as_str))
}

fn shown(header: &StaticHeader) -> String {
    match header.value.to_str() {
        Ok(text) if !header.value.is_sensitive() => text.to_owned(),
        _ => format!("{} (set, {} bytes)", header.reference, header.value.len()),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table of settings")]
pub(super) struct ForwardSettings {
    name: Name,
    from: Pattern,
    events: Vec<Pattern>,
    to: SecretSetting,
    subject: Option<String>,
    sign: Sign,
    secret: Option<SecretSetting>,
    #[serde(default)]
    headers: BTreeMap<String, SecretSetting>,
    auth: Option<Auth>,
    #[serde(with = "duration")]
    connect_timeout: Duration,
    http2: Http2,
    tls: Option<TlsSettings>,
    proxy: Option<String>,
    proxy_auth: Option<Basic>,
    permanent: Permanent,
    attempts: Option<u32>,
    #[serde(with = "duration::list")]
    retry: Vec<Duration>,
    #[serde(default, with = "duration::optional")]
    give_up_after: Option<Duration>,
    #[serde(with = "duration")]
    timeout: Duration,
    concurrency: usize,
    rate: Option<Rate>,
    burst: Option<u32>,
    breaker: bool,
    #[serde(with = "duration")]
    backoff_base: Duration,
    backoff_factor: u32,
    #[serde(with = "duration")]
    backoff_cap: Duration,
    #[serde(with = "duration")]
    block_for: Duration,
    order: Order,
    on_failure: OnFailure,
    #[serde(with = "duration")]
    reorder_window: Duration,
    #[serde(default, with = "places")]
    ordering_key: Option<Vec<String>>,
    #[serde(default, with = "places")]
    version: Option<Vec<String>>,
    when: Option<When>,
    #[serde(default)]
    respond: bool,
    #[serde(default)]
    method: Method,
    lookup: Option<String>,
    #[serde(default, with = "duration::optional")]
    lookup_wait: Option<Duration>,
    #[serde(default)]
    hold: bool,
    #[serde(default, with = "duration::optional")]
    hold_for: Option<Duration>,
    #[serde(default)]
    idempotent: bool,
    #[serde(default, with = "duration::optional")]
    key_ttl: Option<Duration>,
}

/// `[forward_defaults]`. This type exists only to validate the section, even if no forward inherits from it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table of settings")]
#[expect(dead_code, reason = "forwards inherit the table before this is read")]
pub(super) struct ForwardDefaults {
    events: Vec<Pattern>,
    sign: Sign,
    breaker: bool,
    #[serde(with = "duration")]
    connect_timeout: Duration,
    http2: Http2,
    permanent: Permanent,
}

impl ForwardSettings {
    /// Validates the settings and builds the forward. `sources` holds all configured sources. With `sign = "provider"`,
    /// the sources that match `from` determine the signature scheme.
    pub(super) fn resolve(
        self,
        sources: &BTreeMap<Name, Source>,
        keyring: &Keyring<'_>,
        complaints: &mut Complaints,
    ) -> Option<Forward> {
        let prefix = format!("forward.{}", self.name);
        if self.events.is_empty() {
            complaints
                .push(format!("`{prefix}.events` is empty, so nothing is forwarded: write [\"*\"] for everything"));
        }
        let to_is_secret = !matches!(self.to.place, Place::Literal(_)) || shown::is_overridden(&self.name, keyring.env);
        let to = match &self.to.place {
            Place::Literal(text) => text.expose_secret().to_owned(),
            _ => complaints.take(keyring.fetch_any(&format!("{prefix}.to"), self.to))?.expose().to_owned(),
        };
        let rules = Rules::of(&to);
        let to = complaints.take((rules.address)(&prefix, &to));
        let of_some_kinds = [
            ("subject", self.subject.is_some()),
            ("secret", self.secret.is_some()),
            ("proxy", self.proxy.is_some()),
            ("respond", self.respond),
            ("method", self.method != Method::default()),
            ("lookup", self.lookup.is_some()),
            ("hold", self.hold),
        ];
        let mut set = of_some_kinds.into_iter().filter(|(_, is_set)| *is_set);
        complaints.take(set.try_for_each(|(setting, _)| rules.permit(&prefix, setting)));
        let wanted = retry_safety_settings::Wanted {
            prefix: &prefix,
            method: self.method,
            lookup: self.lookup.as_deref(),
            lookup_wait: self.lookup_wait,
            hold: self.hold,
            hold_for: self.hold_for,
            idempotent: self.idempotent,
            key_ttl: self.key_ttl,
        };
        let repeats = complaints.take(wanted.resolve());
        let (sign, secret) =
            if rules.takes.contains(&"secret") { (self.sign, self.secret) } else { (Sign::None, None) };
        let wanted = signing::Wanted { prefix: &prefix, from: &self.from, sign, secret };
        let signing = wanted.resolve(sources, keyring, complaints);
        let mut headers = Vec::new();
        for (name, value) in self.headers {
            headers.extend(complaints.take(header(&prefix, &name, value, keyring)));
        }
        let auth = self.auth.map(|auth| complaints.take(auth.resolve(&prefix, keyring)));
        if auth.is_some() && headers.iter().any(|header| header.name == http::header::AUTHORIZATION) {
            complaints.push(format!(
                "`{prefix}.auth` and `{prefix}.headers.authorization` both set the credentials: remove one of the two"
            ));
        }
        let wanted = transport::Wanted {
            prefix: &prefix,
            secure: to.as_ref().map(|to| rules.tls_schemes.contains(&to.scheme())),
            connect_timeout: self.connect_timeout,
            http2: self.http2,
            tls: self.tls,
            proxy: self.proxy,
            proxy_auth: self.proxy_auth,
        };
        let connection = wanted.resolve(keyring, complaints);
        let added: Vec<StaticHeader> = auth.iter().flatten().cloned().collect();
        if signing.iter().any(|signing| !signing.written_by_it(&added).is_empty()) {
            complaints.push(format!(
                "`{prefix}.auth` is a header that `{prefix}.sign` = \"provider\" writes itself: remove one of the two"
            ));
        }
        for name in signing.iter().flat_map(|signing| signing.written_by_it(&headers)) {
            complaints.push(format!(
                "`{prefix}.headers.{name}` is a header that `{prefix}.sign` = \"provider\" writes itself: remove one of the \
                 two"
            ));
        }
        let when = self.when.map(|When(conditions)| conditions);
        if let Some(conditions) = &when {
            complaints.take(Filter::of(&format!("{prefix}.when"), conditions));
        }
        let (attempts, give_up_after) = policy::written(self.attempts, &self.retry, self.give_up_after);
        let forward = Forward {
            name: self.name,
            from: self.from,
            events: self.events,
            to: to?,
            to_is_secret,
            subject: self.subject,
            signing: signing?,
            headers,
            breaker: self.breaker,
            auth: match auth {
                Some(auth) => Some(auth?),
                None => None,
            },
            connection: connection?,
            permanent: self.permanent,
            when: when.unwrap_or_default(),
            respond: self.respond,
            repeats: repeats?,
            policy: HandlerPolicy {
                attempts,
                timeout: self.timeout,
                concurrency: self.concurrency,
                rate: self.rate,
                burst: self.burst,
                backoff_base: self.backoff_base,
                backoff_factor: self.backoff_factor,
                backoff_cap: self.backoff_cap,
                retry: self.retry,
                give_up_after,
                block_for: self.block_for,
                order: self.order,
                on_failure: self.on_failure,
                reorder_window: self.reorder_window,
                ordering_key: self.ordering_key,
                version: self.version,
            },
        };
        complaints.take((rules.check)(&prefix, &forward)).map(|()| forward)
    }
}

/// Parses a setting that holds an HTTP URL.
pub(crate) fn http_url(prefix: &str, setting: &str, text: &str) -> Result<Url, String> {
    // These errors do not quote the URL, because it may contain credentials.
    let url = Url::parse(text).map_err(|error| {
        format!("`{prefix}.{setting}` is not a URL ({error}): write http://host/path or https://host/path")
    })?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(format!(
            "`{prefix}.{setting}` has the scheme `{}`: only http and https are supported",
            url.scheme()
        ));
    }
    if has_credentials(&url) {
        return Err(format!(
            "`{prefix}.{setting}` has credentials in it, which end up in logs: put them in \
             `{prefix}.auth`, as {{ bearer = {{ env = \"VARIABLE\" }} }} or \
             {{ basic = {{ user = \"…\", password = {{ env = \"VARIABLE\" }} }} }}"
        ));
    }
    written_out(&format!("{prefix}.{setting}"), text, &url)?;
    if url.fragment().is_some() {
        return Err(format!("`{prefix}.{setting}` has a fragment (#…), which HTTP does not send: remove it"));
    }
    Ok(url)
}

/// Whether a URL holds a user name or a password.
pub(crate) fn has_credentials(url: &Url) -> bool {
    !url.username().is_empty() || url.password().is_some()
}

/// Refuses an IPv4 address that is not in dotted decimal form. For example, HTTP clients read `0x7f.1` and `2130706433`
/// as 127.0.0.1. Such forms hide the real destination from readers, and from tools that check a generated configuration
/// for private addresses.
pub(crate) fn written_out(key: &str, text: &str, url: &Url) -> Result<(), String> {
    let Some(address) = url.host_str().filter(|host| host.parse::<Ipv4Addr>().is_ok()) else {
        return Ok(());
    };
    let after = text.split_once("//").and_then(|(_, rest)| rest.strip_prefix(address));
    if after.is_some_and(|after| after.is_empty() || after.starts_with([':', '/', '?', '#'])) {
        return Ok(());
    }
    Err(format!("`{key}` is a non-standard form of {address}: use standard dotted-decimal notation"))
}

const CREDENTIALS: [&str; 3] = ["authorization", "cookie", "x-api-key"];

fn header(prefix: &str, name: &str, setting: SecretSetting, keyring: &Keyring<'_>) -> Result<StaticHeader, String> {
    let key = format!("{prefix}.headers.{name}");
    let name: HeaderName = name
        .to_ascii_lowercase()
        .parse()
        .map_err(|_| format!("`{}` is not a header name: use letters, digits and -", key.escape_debug()))?;
    // `Content-Encoding` can't be configured either. The body is forwarded exactly as it was received, so a configured
    // encoding might not match the body.
    if is_of_a_hop(name.as_str()) || is_ours(name.as_str()) || name == http::header::CONTENT_ENCODING {
        return Err(format!("`{key}` is a header that hookgate or HTTP sets itself: choose another name"));
    }
    let literal = matches!(setting.place, Place::Literal(_));
    if literal && keyring.mode != Mode::Dev && CREDENTIALS.contains(&name.as_str()) {
        return Err(format!(
            "`{key}` contains a plaintext credential: write {{ env = \"VARIABLE\" }} or {{ file = \"path\" }}"
        ));
    }
    let secret = keyring.fetch_any(&key, setting)?;
    let mut value: HeaderValue = secret.expose().parse().map_err(|_| {
        format!(
            "`{key}` ({}) has a line break, a control character or a non-ASCII character in it, which a header can't \
             hold",
            secret.reference()
        )
    })?;
    value.set_sensitive(!literal || CREDENTIALS.contains(&name.as_str()));
    Ok(StaticHeader { name, value, reference: secret.reference().clone() })
}
