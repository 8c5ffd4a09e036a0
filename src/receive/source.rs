//! A source as requests meet it: its provider, secrets, limits and responses, made ready from the configuration.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use hookgate_providers::Provider;
use http::HeaderValue;

use super::address::PathRules;
use super::decompress::DecompressionQueue;
use super::handshake;
use super::origin::Origin;
use super::rate_limit::{Paced, PacedPeers};
use super::reply::Acknowledgement;
use super::respond::wait_limit;
use super::secrets::LiveSecrets;
use crate::config::{self, Network, ReplayGuard};
use crate::store::repeats::Guard;

/// A configured ingest endpoint.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) name: Arc<str>,
    pub(crate) provider: Provider,
    pub(crate) secrets: Arc<LiveSecrets>,
    pub(crate) max_body: usize,
    /// The configured public base URL, without a trailing slash. Used to verify signatures that cover the URL.
    pub(crate) public_url: Option<String>,
    pub(crate) path_rules: PathRules,
    pub(crate) methods: Vec<&'static str>,
    pub(crate) allow: HeaderValue,
    pub(crate) acknowledgement: Acknowledgement,
    /// How long a request waits for a handler's response, counted from when the request's headers arrived.
    pub(crate) respond_within: Duration,
    pub(crate) refusal: Acknowledgement,
    /// How to treat a possible replay attack: a request whose signed content was already received under another id.
    pub(crate) guard: Guard,
    pub(crate) handshakes: Paced,
    /// The rate limit for authentic requests. Forged requests don't count, so an attacker can't use up the limit.
    pub(crate) deliveries: Option<Paced>,
    /// The rate limit per client address. It counts all requests, including those that fail verification.
    pub(crate) peers: Option<PacedPeers>,
    /// Limits the rate at which this process quarantines the source's refused requests. `None` if the source does not
    /// use the quarantine.
    pub(crate) quarantine: Option<Paced>,
    /// When the last authentic event came, in Unix milliseconds; 0 if there was none.
    pub(super) heard_ms: AtomicI64,
    /// The secret part of the source's URL. Stored request targets contain a placeholder instead.
    pub(super) url_key: Option<config::Secret>,
    allow_from: Vec<Network>,
    pub(super) decompression: DecompressionQueue,
    /// The names of the source's secrets. With `provider = "api"`, each secret is a caller's token, and its name
    /// identifies that caller.
    callers: Vec<String>,
}

impl Source {
    pub(crate) fn new(source: &config::SourceSettings, config: &config::Settings) -> Self {
        let server = &config.server;
        let public_url = source.public_url.as_ref().or(server.public_url.as_ref());
        let mut methods: Vec<&'static str> = source.provider.accepts().collect();
        let mut provider = source.provider;
        if provider.takes_commands() {
            methods.extend(["GET", "HEAD"]);
            // A command's event id is its idempotency key. Don't require it during verification. The key is validated
            // later, which gives the caller a more specific error.
            provider.delivery_id = &[];
        }
        let subpaths = source.subpaths || provider.takes_commands();
        let acknowledgement = match &source.reply {
            Some(own) => Acknowledgement::configured(own),
            None => Acknowledgement::of_provider(&source.provider.reply),
        };
        let names = source.secrets.iter().map(|secret| secret.name().map(ToString::to_string).unwrap_or_default());
        Self {
            name: source.name.as_str().into(),
            provider,
            secrets: Arc::new(LiveSecrets::new(source.keys.clone())),
            max_body: source.max_body.unwrap_or(server.max_body),
            public_url: public_url.map(|url| url.trim_end_matches('/').to_owned()),
            path_rules: PathRules::new(source.url_key.as_ref().map(config::Secret::expose), subpaths),
            allow: HeaderValue::from_str(&methods.join(", ")).unwrap_or(HeaderValue::from_static("POST")),
            methods,
            respond_within: source.respond_within.unwrap_or(wait_limit(source.provider.ack_deadline)),
            acknowledgement,
            refusal: Acknowledgement::of_provider(&source.provider.refusal),
            guard: guard(source),
            handshakes: Paced::new(handshake::PACE),
            deliveries: source.rate.map(|rate| Paced::new(rate.into())),
            peers: source.peer_rate.map(|rate| PacedPeers::new(rate.into())),
            quarantine: source.quarantine.then(|| Paced::new(config.quarantine.rate.into())),
            heard_ms: AtomicI64::new(0),
            url_key: source.url_key.clone(),
            allow_from: source.allow_from.clone(),
            decompression: DecompressionQueue::new(),
            callers: names.collect(),
        }
    }

    /// Returns the name of the caller that authenticated with the secret at index `secret`.
    pub(crate) fn caller(&self, secret: i16) -> &str {
        usize::try_from(secret).ok().and_then(|place| self.callers.get(place)).map_or("", String::as_str)
    }

    /// The path prefix in `public_url`. A proxy strips this prefix before the request reaches hookgate.
    pub(crate) fn prefix(&self) -> &str {
        let behind_scheme = self.public_url.as_deref().and_then(|url| url.split_once("://"));
        behind_scheme.and_then(|(_, rest)| rest.find('/').map(|at| &rest[at..])).unwrap_or_default()
    }

    /// Whether `allow_from` permits this sender's address. Other senders get the same 404 as for an unknown source.
    pub(crate) fn is_open_to(&self, Origin { client, is_sender, .. }: &Origin) -> bool {
        self.allow_from.is_empty() || (*is_sender && self.allow_from.iter().any(|network| network.contains(*client)))
    }
}

/// Chooses the source's replay guard. A guard is needed only if the provider signs the content but not the event id,
/// because anybody could then resend a captured event under a new id.
fn guard(source: &config::Source) -> Guard {
    match source.replay_guard {
        _ if !source.provider.takes_repeats() => Guard::Off,
        ReplayGuard::Flag => Guard::Flag,
        ReplayGuard::Park => Guard::Park,
    }
}
