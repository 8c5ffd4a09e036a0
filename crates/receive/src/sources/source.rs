//! Defines `Source`, the runtime form of a configured source or customer endpoint: its provider, secrets, rate limiters
//! and responses.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_base::outbound::Network;
use hookgate_base::unpack::UnpackLimiter;
use hookgate_config::{self as config, Rate, ReplayGuard};
use hookgate_providers::Provider;
use hookgate_store::endpoint::Hidden;
use hookgate_store::sql::requests::repeats::Guard;
use http::HeaderValue;

use crate::credentials::secrets::LiveSecrets;
use crate::limits::rate::{MAX_PEERS, MAX_PEERS_PER_ENDPOINT, PeerRateLimiter, RateLimiter};
use crate::observe::request_metrics::RequestMetrics;
use crate::request::forwarded::Origin;
use crate::request::handshake;
use crate::response::Acknowledgement;
use crate::response::from_handler::wait_limit;
use crate::sources::path::PathRules;

/// The settings of a source or template in the configuration. All endpoints of a template share them.
#[derive(Debug)]
pub(crate) struct SourceConfig {
    /// The name in the configuration, which labels metrics.
    pub(crate) label: Arc<str>,
    pub(crate) metrics: RequestMetrics,
    pub(crate) provider: Provider,
    pub(crate) max_body: usize,
    /// The configured public base URL, without a trailing slash. Used to verify signatures that cover the URL.
    pub(crate) public_url: Option<String>,
    pub(crate) methods: Vec<&'static str>,
    /// `methods`, as the value of the header `Allow`.
    pub(crate) allow_header: HeaderValue,
    pub(crate) acknowledgement: Acknowledgement,
    /// Whether the acknowledgement comes from the option `reply`.
    pub(crate) has_custom_reply: bool,
    /// How long a request waits for a handler's response, counted from when the request's headers arrived.
    pub(crate) respond_within: Duration,
    /// The response to a request that fails verification.
    pub(crate) refusal: Acknowledgement,
    /// How to treat a possible replay attack: a request whose signed content was already received under another id.
    pub(crate) replay_guard: Guard,
    /// Whether events without an id are deduplicated by their content, as `dedup_ignore` asks.
    pub(crate) deduplicates_by_content: bool,
    pub(crate) has_own_delivery_id: bool,
    /// When the last authentic event came, in Unix milliseconds; 0 if there was none.
    pub(crate) last_event_ms: AtomicI64,
    pub(crate) max_silence: Option<Duration>,
    allow_from: Vec<Network>,
    subpaths: bool,
    rate: Option<Rate>,
    peer_rate: Option<Rate>,
    quarantine_rate: Option<Rate>,
}

/// A configured source, or a customer endpoint of a template. It dereferences to its [`SourceConfig`].
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) name: Arc<str>,
    pub(crate) config: Arc<SourceConfig>,
    pub(crate) secrets: LiveSecrets,
    pub(crate) path_rules: PathRules,
    pub(crate) handshake_limiter: RateLimiter,
    /// The rate limit for authentic requests. Forged requests don't count, so an attacker can't use up the limit.
    pub(crate) rate_limiter: Option<RateLimiter>,
    /// The rate limit per client address. It counts all requests, including those that fail verification.
    pub(crate) peer_rate_limiter: Option<PeerRateLimiter>,
    /// Limits the rate at which this process quarantines the source's refused requests. `None` if the source does not
    /// use the quarantine.
    pub(crate) quarantine_limiter: Option<RateLimiter>,
    /// The secret parts of the source's URLs, newest first. Stored request targets contain a placeholder instead.
    pub(crate) url_keys: Vec<Hidden>,
    /// Keeps one source's compressed bodies from delaying those of the others.
    pub(crate) unpack_limiter: UnpackLimiter,
    callers: Callers,
}

/// With `provider = "api"`, each secret is a caller's token.
#[derive(Debug)]
enum Callers {
    /// The name of each secret in the configuration.
    Named(Vec<String>),
    /// All tokens of an endpoint are its tenant's.
    Tenant(Box<str>),
}

impl Deref for Source {
    type Target = SourceConfig;

    fn deref(&self) -> &SourceConfig {
        &self.config
    }
}

impl Source {
    pub(crate) fn new(source: &config::SourceSettings, config: &config::Settings) -> Self {
        let names = source
            .secrets
            .iter()
            .map(|secret| secret.name().map(ToString::to_string).unwrap_or_default());
        let url_keys = source
            .url_key
            .iter()
            .map(|key| key.expose().to_owned().into())
            .collect();
        Self {
            secrets: LiveSecrets::new(source.keys.clone()),
            ..Self::without_secrets(
                source.name.as_str(),
                Arc::new(SourceConfig::new(source, config)),
                url_keys,
                Callers::Named(names.collect()),
                MAX_PEERS,
            )
        }
    }

    /// An endpoint, whose secrets are still to be set.
    pub(crate) fn for_endpoint(
        name: &str,
        template: Arc<SourceConfig>,
        url_keys: Vec<Hidden>,
        tenant: &str,
    ) -> Self {
        Self::without_secrets(
            name,
            template,
            url_keys,
            Callers::Tenant(tenant.into()),
            MAX_PEERS_PER_ENDPOINT,
        )
    }

    fn without_secrets(
        name: &str,
        config: Arc<SourceConfig>,
        url_keys: Vec<Hidden>,
        callers: Callers,
        max_peers: usize,
    ) -> Self {
        Self {
            name: name.into(),
            secrets: LiveSecrets::new(Vec::new()),
            path_rules: PathRules::new(url_keys.iter().map(Hidden::expose), config.subpaths),
            handshake_limiter: RateLimiter::new(handshake::RATE_LIMIT),
            rate_limiter: config.rate.map(|rate| RateLimiter::new(rate.into())),
            peer_rate_limiter: config
                .peer_rate
                .map(|rate| PeerRateLimiter::new(rate.into(), max_peers)),
            quarantine_limiter: config
                .quarantine_rate
                .map(|rate| RateLimiter::new(rate.into())),
            url_keys,
            unpack_limiter: UnpackLimiter::single(),
            callers,
            config,
        }
    }

    /// An endpoint's name is `TEMPLATE.ID`, whereas a configured source's name equals its label.
    pub(crate) fn is_endpoint(&self) -> bool {
        self.name.len() != self.label.len()
    }

    /// Whether this is an endpoint of the template with its current settings.
    pub(crate) fn uses_template(&self, template: &Arc<SourceConfig>) -> bool {
        Arc::ptr_eq(&self.config, template)
    }

    /// The secret part of the URL that senders should use.
    pub(crate) fn url_key(&self) -> Option<&str> {
        self.url_keys.first().map(Hidden::expose)
    }

    /// An endpoint's tenant. `None` for a configured source.
    pub(crate) fn tenant(&self) -> Option<&str> {
        match &self.callers {
            Callers::Named(_) => None,
            Callers::Tenant(tenant) => Some(&**tenant),
        }
    }

    /// Returns the name of the caller that authenticated with the secret whose number is `secret`.
    pub(crate) fn caller(&self, secret: i16) -> &str {
        match &self.callers {
            Callers::Named(names) => usize::try_from(secret)
                .ok()
                .and_then(|at| names.get(at))
                .map_or("", String::as_str),
            Callers::Tenant(tenant) => tenant,
        }
    }
}

impl SourceConfig {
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

        let acknowledgement = match &source.reply {
            Some(reply) => Acknowledgement::configured(reply),
            None => Acknowledgement::for_provider(&source.provider.reply),
        };
        Self {
            label: source.name.as_str().into(),
            metrics: RequestMetrics::new(source.name.as_str()),
            provider,
            max_body: source.max_body.unwrap_or(server.max_body),
            public_url: public_url.map(|url| url.trim_end_matches('/').to_owned()),
            allow_header: HeaderValue::from_str(&methods.join(", "))
                .unwrap_or(HeaderValue::from_static("POST")),
            methods,
            respond_within: source
                .respond_within
                .unwrap_or(wait_limit(source.provider.ack_deadline)),
            acknowledgement,
            has_custom_reply: source.reply.is_some(),
            refusal: Acknowledgement::for_provider(&source.provider.refusal),
            replay_guard: replay_guard(source),
            deduplicates_by_content: source.dedup_ignore.is_some(),
            has_own_delivery_id: source.has_own_delivery_id(),
            last_event_ms: AtomicI64::new(0),
            max_silence: source.max_silence,
            allow_from: source.allow_from.clone(),
            subpaths: source.subpaths || provider.takes_commands(),
            rate: source.rate,
            peer_rate: source.peer_rate,
            quarantine_rate: source.quarantine.then_some(config.quarantine.rate),
        }
    }

    /// Records when an authentic event arrived, so that a silent source can be detected.
    pub(crate) fn record_last_event(&self, at: DateTime<Utc>) {
        self.last_event_ms
            .store(at.timestamp_millis(), Ordering::Relaxed);
    }

    /// Keeps the time of the last event across a reload, because it may not be stored in the database yet.
    pub(crate) fn inherit_last_event(&self, previous: &Self) {
        let last_event_ms = previous.last_event_ms.load(Ordering::Relaxed);
        self.last_event_ms.store(last_event_ms, Ordering::Relaxed);
    }

    /// The path prefix in `public_url`. A proxy strips this prefix before the request reaches hookgate.
    pub(crate) fn prefix(&self) -> &str {
        let behind_scheme = self
            .public_url
            .as_deref()
            .and_then(|url| url.split_once("://"));
        behind_scheme
            .and_then(|(_, rest)| rest.find('/').map(|at| &rest[at..]))
            .unwrap_or_default()
    }

    /// Whether `allow_from` permits this sender's address. Other senders get the same 404 as for an unknown source.
    pub(crate) fn allows_sender(&self, origin: &Origin) -> bool {
        let is_listed = || {
            self.allow_from
                .iter()
                .any(|network| network.contains(origin.client))
        };
        self.allow_from.is_empty() || (origin.is_sender && is_listed())
    }
}

/// Chooses the source's replay guard. A guard is needed only if the provider signs the content but not the event id,
/// because anybody could then resend a captured event under a new id.
fn replay_guard(source: &config::SourceSettings) -> Guard {
    match source.replay_guard {
        _ if !source.provider.takes_repeats() => Guard::Off,
        ReplayGuard::Flag => Guard::Flag,
        ReplayGuard::Park => Guard::Park,
    }
}
