//! `[source.NAME]`: reads and validates the settings of one ingest endpoint.

pub(crate) mod api;
mod hmac;
mod object_url;

use std::time::Duration;

use hookgate_base::outbound::Network;
use hookgate_providers::{
    IdNames, MAX_SECRETS, Overrides, Provider, Secret as Key, SignedForm, Warning,
};
use serde::{Deserialize, Serialize, Serializer};

use super::secret::{BlankSecret, Secret, WrittenSecret};
use super::tenants::TenantFrom;
use super::validators::{Quantity, base_url, refuse_if};
use super::values::locations::{Locations, listed};
use super::values::size;
use super::{Invalid, Mode, Name, Rate, RepairSettings, Reply, RetentionClass, provider};
use crate::declare::{ReadError, Reader, Size, Table, declare, values};
use api::SourceApiSettings;
use hmac::{HMAC_EXAMPLE, hmac_options};

pub(crate) const TOKEN_EXAMPLE: &str =
    "[source.ci]\nprovider = \"token\"\nsecrets = [{ env = \"CI_SECRET\" }]";
const TENANTS_EXAMPLE: &str =
    "[source.shops]\nprovider = \"shopify\"\nsecrets = [{ env = \"SHOPIFY_SECRET\" }]";

// `provider` already includes the values of `signed`, `tolerance`, `hmac` and the locations of ids. Those fields are kept
// only for display and for checks.
declare! {
    /// A source receives webhooks at `/in/NAME`.
    #[derive(Debug, Clone, Serialize)]
    pub struct SourceSettings {
        /// The provider's name, from `hookgate providers list`. For any other sender, use `"hmac"` and fill in
        /// `[source.NAME.hmac]`, or use `"token"` if it does not sign its requests. With `"api"`, your own services
        /// post commands to `/in/NAME/OPERATION` with a bearer token and an Idempotency-Key, and each command is
        /// executed once.
        #[option(example = "stripe")]
        #[serde(serialize_with = "by_name")]
        pub provider: Provider as String,
        /// Whether the source receives requests. A disabled source returns 404, like an unknown one.
        #[option(default = true, inherited)]
        pub enabled: bool,
        /// The active secrets. A request may match any of them, and the delivery shows which one did. One newline at
        /// the end of a file is not part of the secret; every other byte is. The list may be empty only if the provider
        /// sends its secret in a handshake. For `"api"`, these are the bearer tokens, and each needs a `name`, which
        /// identifies the caller.
        #[option(example = [{ name = "new", env = "STRIPE_SECRET" }, { name = "old", file = "/run/secrets/stripe_old" }])]
        pub secrets: Vec<Secret>,
        /// A secret URL suffix, `/in/NAME/KEY`, for providers that do not sign requests. Use `openssl rand -hex 16`, or
        /// any 16 to 128 characters from `A-Z a-z 0-9 - . _ ~`. A wrong key is treated like an unknown source. The key
        /// is never stored.
        #[option(example = { env = "STRIPE_URL_KEY" })]
        pub url_key: Option<Secret>,
        /// Whether all paths below `/in/NAME` belong to the source too. The rest of the path is part of the signed URL
        /// and is stored with the delivery. For `"api"`, this is always on.
        #[option(default = false, inherited)]
        pub subpaths: bool,
        /// The part of this source's URL before `/in/`, if it is not `server.public_url`.
        #[option(example = "https://other.example.com", check = base_url)]
        pub public_url: Option<String>,
        /// The tenant that the events belong to. The API and the dashboard show it with each delivery.
        #[option(example = "acme")]
        pub tenant: Option<Name>,
        /// The source's share of a handler's concurrency, from 1 to 100, relative to the handler's other sources.
        #[option(default = 1, check = up_to_100, inherited)]
        pub weight: u16,
        /// Which form of a compressed body (`Content-Encoding`) the signature covers: `"received"` for the compressed
        /// bytes, or `"decoded"` for the uncompressed ones. The default depends on the provider, and is almost always
        /// `"received"`.
        #[option(example = "decoded")]
        pub signed: Option<SignedForm>,
        /// How far a signed timestamp may be in the past or the future, from 1s to 1d. The default is the provider's
        /// recommendation.
        #[option(example = "5m", inherited)]
        #[serde(serialize_with = "crate::declare::serialize")]
        pub tolerance: Option<Duration>,
        /// The maximum size of a request body, if it differs from `server.max_body`.
        #[option(example = "1MB", inherited)]
        #[serde(serialize_with = "size::serialize_optional")]
        pub max_body: Option<usize> as Option<Size>,
        /// An IP allowlist for the source. Requests from other networks get 404, as if the source did not exist. An
        /// empty list allows all networks. Behind a proxy, list the proxy in `server.trusted_proxies`, or every request
        /// seems to come from the proxy.
        #[option(default = [], example = ["192.0.2.0/24", "2001:db8::/32"], inherited)]
        pub allow_from: Vec<Network>,
        /// The rate limit for the source's deliveries. The number is also the burst size. Above the limit, requests get
        /// 429 and Retry-After. Each process counts separately.
        #[option(example = "1000/s", check = rate_above_zero, inherited)]
        pub rate: Option<Rate>,
        /// Like `rate`, but for the requests from one address, valid or not.
        #[option(example = "100/s", check = rate_above_zero, inherited)]
        pub peer_rate: Option<Rate>,
        /// What happens when a known delivery id arrives with a different body. `"park"` stores the delivery, opens an
        /// incident, and runs it only after `hookgate replay ID`. `"skip"` does the same without an incident.
        /// `"process"` handles it as a separate delivery. The default is `"park"`,
        /// unless the source sets `delivery_id` and meets two conditions. First, the signature must cover the body, or
        /// the provider must authenticate with a plain token or HTTP Basic. Second, the id must be signed if changing
        /// it could bypass a check. Those checks are `replay_guard = "park"` and, for some providers, the comparison of
        /// the event type with the body. This option has no effect for `"api"`.
        #[option(example = "park", inherited)]
        pub on_conflict: OnConflict as Option<OnConflict>,
        /// Protection against replay attacks. Some providers sign the body but not the delivery id (GitHub, Shopify).
        /// Anyone who has seen one request can then send it again under another id. `"flag"` links such a delivery to
        /// the first and handles it. `"park"` stores it without running it, like a conflict. Some providers send
        /// identical bodies for different events, and `"park"` holds those back too. It has no effect for `"api"`.
        #[option(default = "flag", inherited)]
        pub replay_guard: ReplayGuard,
        /// Whether rejected requests are kept, within the limits in `[quarantine]`.
        #[option(default = true, inherited)]
        pub quarantine: bool,
        /// Which period from `[retention]` applies: `"short"`, `"standard"` or `"long"`.
        #[option(default = "standard", inherited)]
        pub retention: RetentionClass,
        /// Overrides where the event id for deduplication is read. Request ids, trace headers, attempt counters and
        /// timestamps are not accepted, because they can change between retries. `[]` turns deduplication off. This
        /// option is not allowed for `"api"`.
        #[option(example = ["json:/id"])]
        pub delivery_id: Option<Vec<String>> as Locations,
        /// Overrides where the event type is read. For `"api"`, it applies if the URL contains no operation, and
        /// defaults to the body's `type` field.
        #[option(example = ["json:/type"])]
        pub event_type: Option<Vec<String>> as Locations,
        /// Overrides where the ordering key is read.
        #[option(example = ["json:/data/object/id"])]
        pub ordering_key: Option<Vec<String>> as Locations,
        /// Overrides where the version is read. The version is a date or a number that increases with each change to an
        /// object.
        #[option(example = ["json:/created"])]
        pub version: Option<Vec<String>> as Locations,
        /// Overrides the response that the provider expects. `status` is 200 to 299. `body` has at most 4096 bytes, and
        /// defaults to hookgate's JSON with the delivery id. It is not allowed for `"api"`.
        #[option(example = { status = 200, body = "ok", content_type = "text/plain" })]
        pub reply: Option<Reply>,
        /// How long a handler with `respond` has to produce its response, counted from the arrival of the request's
        /// headers. After that, the sender gets the normal acknowledgement and the job keeps running. The default is
        /// the provider's timeout minus a margin of one sixth or half a second, whichever is greater. For `"api"`, it
        /// limits `Prefer: wait=N`.
        #[option(example = "2s")]
        #[serde(serialize_with = "crate::declare::serialize")]
        pub respond_within: Option<Duration>,
        /// The signature scheme for `provider = "hmac"`. Use it for any sender that signs with HMAC and is not built
        /// in.
        #[option(options = hmac_options, apart = HMAC_EXAMPLE)]
        pub hmac: Option<toml::Table>,
        /// Reconciliation: recovers missed events through the provider's API. Each provider has its own credential
        /// options, and setting those of another provider is an error. A source with `api.token` may not need this
        /// table: see `api.repair`.
        #[option(in_digest_if_set)]
        #[serde(serialize_with = "crate::declare::serialize")]
        pub repair: Option<Box<RepairSettings>>,
        /// The provider's API, from which objects are read for `fetch` and `hookgate backfill`. Stripe needs only
        /// `token`, or nothing if the source has `repair`. Other providers need `object_url`.
        #[option(in_digest_if_set)]
        #[serde(serialize_with = "crate::declare::serialize")]
        pub api: Option<Box<SourceApiSettings>>,
        /// Whether the source is a template for endpoints, which are created at runtime. Each endpoint has its own URL,
        /// secrets and tenant, so a template has no `secrets`, `url_key` or `tenant`. Its other options apply to each
        /// endpoint separately. It requires `secrets.sealing_key`, except in `hookgate dev`.
        #[option(default = false, in_digest_if_set)]
        pub template: bool,
        /// For `provider = "token"`: where the token is, as `header:NAME` or `query:NAME`. If it is not set, the token is
        /// in `Authorization: Bearer` or in `?token=`.
        #[option(example = "header:x-ci-token", apart = TOKEN_EXAMPLE, in_digest_if_set)]
        #[serde(serialize_with = "crate::declare::serialize")]
        pub token_in: Option<String>,
        /// Where to read the tenant from a request, if the events of all your customers arrive at one URL. Use
        /// `"provider"` for GitHub, Shopify, Slack and Stripe, and a location such as `"json:/account"` for other
        /// providers. Each tenant gets its own lanes and a fair share of every handler's capacity.
        #[option(example = "provider", apart = TENANTS_EXAMPLE, in_digest_if_set)]
        #[serde(serialize_with = "crate::declare::serialize")]
        pub tenant_from: Option<TenantFrom>,
        /// How long the source may receive no webhook before that opens an incident (`source.silent`), at least 1m. For a
        /// template, a webhook at any of its endpoints counts. By default, the limit is learned from a week of traffic.
        #[option(example = "1h", check = at_least_a_minute, in_digest_if_set)]
        #[serde(serialize_with = "crate::declare::serialize")]
        pub max_silence: Option<Duration>,
        /// Fields of a JSON body that deduplication ignores, such as the time of sending. A request that has a known
        /// event id and differs only in these fields is a duplicate. Events without an id are deduplicated by the rest
        /// of their body, which must then differ between events. This option is not allowed for `"api"`.
        #[option(example = ["json:/sent_at"], in_digest_if_set)]
        #[serde(serialize_with = "crate::declare::serialize")]
        pub dedup_ignore: Option<Vec<String>>,
    }
    derived {
        /// The name in the URL.
        #[serde(skip)]
        pub name: Name,
        /// The verification keys derived from `secrets`, in the same order.
        #[serde(skip)]
        pub keys: Vec<Key>,
        /// The reconciliation that follows from `api`, if `repair` is not set.
        #[serde(skip)]
        pub default_repair: Option<Box<RepairSettings>>,
    }
}

impl SourceSettings {
    /// This template as the source that its endpoint `name` is, as yet without a secret or a key in its URL.
    pub fn as_endpoint(&self, name: &str) -> Result<Self, Invalid> {
        let mut endpoint = self.clone();
        endpoint.name = Name::of_endpoint(name)?;
        endpoint.template = false;
        Ok(endpoint)
    }

    /// This endpoint with the secret that is the value of `variable`.
    pub fn with_secret(mut self, variable: &str, secret: &str) -> Result<Self, Invalid> {
        self.keys = vec![provider::endpoint_key(&self.provider, secret)?];
        self.secrets = vec![Secret::from_variable(variable, secret)];
        Ok(self)
    }

    /// This endpoint with the key in its URL.
    pub fn with_url_key(mut self, url_key: &str) -> Self {
        self.url_key = Some(Secret::from_program(url_key.to_owned()));
        self
    }
}

fn up_to_100(weight: &u16) -> Result<(), String> {
    refuse_if(
        !(1..=100).contains(weight),
        format!("is {weight}: make it 1 to 100; to disable the source, set `enabled = false`"),
    )
}

fn at_least_a_minute(silence: &Option<Duration>) -> Result<(), String> {
    refuse_if(
        silence.is_some_and(|silence| silence < Duration::from_secs(60)),
        "is too short: make it at least 1m",
    )
}

fn rate_above_zero(rate: &Option<Rate>) -> Result<(), String> {
    refuse_if(
        rate.is_zero(),
        "is 0, which would block all work: make it at least 1, or set `enabled = false`",
    )
}

/// Checks that a `url_key` is URL-safe and long enough to resist guessing. The error message never includes the key.
fn usable_in_url(setting: &str, key: Secret) -> Result<Secret, String> {
    let plain =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~');
    if (16..=128).contains(&key.expose().len()) && key.expose().bytes().all(plain) {
        return Ok(key);
    }
    Err(format!(
        "`{setting}` ({}) must be 16 to 128 of A-Z, a-z, 0-9, `-`, `.`, `_` and `~`, since it is part of a URL: \
         `openssl rand -hex 16` makes one",
        key.reference()
    ))
}

/// Fetches a source's secrets. In development, a blank one is reported and left out, so that the other sources work
/// until the provider has issued it.
fn read_secrets(source: &Table<'_>, reader: &mut Reader<'_>) -> Result<Vec<Secret>, ReadError> {
    let setting = source.key("secrets");
    let mut secrets = Vec::new();
    for written in source.get::<Vec<WrittenSecret>>("secrets", reader)? {
        let is_skipped =
            reader.keyring.mode == Mode::Dev && reader.keyring.is_blank(&written.place);
        match reader.keyring.fetch(&setting, written) {
            Err(sentence) if is_skipped => reader.blank_secrets.push(BlankSecret {
                option: setting.clone(),
                sentence,
            }),
            fetched => secrets.extend(reader.errors.take(fetched)),
        }
    }
    Ok(secrets)
}

fn refuse_options_of_endpoints(template: &Table<'_>, reader: &mut Reader<'_>) {
    for option in ["secrets", "url_key", "tenant"]
        .into_iter()
        .filter(|option| template.entry(option).is_some())
    {
        reader.errors.push(format!(
            "`{}` is set, and so is `{}`: remove it, because each endpoint of a template gets its own when it is created",
            template.key(option),
            template.key("template")
        ));
    }
}

fn by_name<S: Serializer>(provider: &Provider, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(provider.name)
}

impl SourceSettings {
    /// The path that providers call, with `url_key` unmasked. Used for display to the operator, and for hookgate's own
    /// requests to this source.
    pub fn ingest_path(&self) -> String {
        match &self.url_key {
            Some(key) => format!("/in/{}/{}", self.name, key.expose()),
            None => format!("/in/{}", self.name),
        }
    }

    /// Reconciliation looks for receipts under the provider's event ids. With other ids, every event would seem to be
    /// missing.
    pub(crate) fn has_provider_ids(&self) -> bool {
        hookgate_providers::find(self.provider.name)
            .is_some_and(|usual| usual.delivery_id == self.provider.delivery_id)
    }

    /// Whether the configuration, and not the provider's rules, says where the event id is.
    pub fn has_own_delivery_id(&self) -> bool {
        let is_configured = self.delivery_id.is_some() || self.hmac.is_some();
        is_configured && !self.provider.delivery_id.is_empty()
    }

    pub(super) fn read(
        name: Name,
        table: &Table<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<Self, ReadError> {
        let provider: String = table.get("provider", reader)?;
        let setting = table.key("secrets");
        let is_template: bool = table.get("template", reader)?;
        if is_template {
            refuse_options_of_endpoints(table, reader);
        }
        let count = if is_template {
            0
        } else {
            table.get::<Vec<WrittenSecret>>("secrets", reader)?.len()
        };
        if count > MAX_SECRETS {
            reader.errors.push(format!(
                "`{setting}` has {count} secrets and at most {MAX_SECRETS} are tried: remove the oldest"
            ));
        }
        let secrets: Vec<Secret> = if is_template {
            Vec::new()
        } else {
            read_secrets(table, reader)?
        };
        let url_key: Option<Secret> = table.get("url_key", reader)?;
        let url_key = url_key.and_then(|key| {
            reader
                .errors
                .take(usable_in_url(&table.key("url_key"), key))
        });
        let reply = table.get("reply", reader)?;
        let choice = provider::Choice {
            source: name.as_str(),
            provider: &provider,
            hmac: table.get("hmac", reader)?,
            token_in: table.get("token_in", reader)?,
            signed: table.get("signed", reader)?,
            tolerance: table.get("tolerance", reader)?,
            overrides: Overrides {
                delivery_id: table.get("delivery_id", reader)?,
                event_type: table.get("event_type", reader)?,
                ordering_key: table.get("ordering_key", reader)?,
                version: table.get("version", reader)?,
            },
            dedup_ignore: table.get("dedup_ignore", reader)?,
        };
        let provider = reader.accept(provider::resolve(&choice))?;
        let provider::Choice {
            hmac,
            signed,
            tolerance,
            overrides,
            ..
        } = choice;
        if count == 0 && !is_template && !provider.offers_secrets() {
            reader.errors.push(format!(
                "`{setting}` is empty: without a secret anyone could post to /in/{name}; add {{ env = \"VARIABLE\" }}"
            ));
        }
        for secret in secrets
            .iter()
            .filter(|secret| provider.takes_commands() && secret.name().is_none())
        {
            reader.errors.push(format!(
                "`{setting}` ({reference}) has no `name`, which identifies the caller: write {{ name = \"CALLER\", … \
                 }}, the same for all tokens of one caller",
                reference = secret.reference()
            ));
        }
        let keys = secrets
            .iter()
            .filter_map(|secret| {
                reader
                    .errors
                    .take(provider::key(&setting, &provider, secret))
            })
            .collect();
        let replay_guard = table.get("replay_guard", reader)?;
        let on_conflict: Option<OnConflict> = table.get("on_conflict", reader)?;
        Ok(Self {
            name,
            provider,
            enabled: table.get("enabled", reader)?,
            secrets,
            keys,
            url_key,
            subpaths: table.get("subpaths", reader)?,
            public_url: table.get("public_url", reader)?,
            reply,
            respond_within: table.get("respond_within", reader)?,
            tenant: table.get("tenant", reader)?,
            weight: table.get("weight", reader)?,
            signed,
            tolerance,
            max_body: table
                .get::<Option<Size>>("max_body", reader)?
                .map(|size| size.0),
            allow_from: table.get("allow_from", reader)?,
            rate: table.get("rate", reader)?,
            peer_rate: table.get("peer_rate", reader)?,
            on_conflict: on_conflict
                .unwrap_or_else(|| OnConflict::default_for(&provider, replay_guard)),
            replay_guard,
            quarantine: table.get("quarantine", reader)?,
            retention: table.get("retention", reader)?,
            delivery_id: overrides.delivery_id.map(listed),
            event_type: overrides.event_type.map(listed),
            ordering_key: overrides.ordering_key.map(listed),
            version: overrides.version.map(listed),
            hmac,
            repair: table.get("repair", reader)?,
            default_repair: None,
            api: table.get("api", reader)?,
            template: is_template,
            token_in: table.get("token_in", reader)?,
            tenant_from: table.get("tenant_from", reader)?,
            max_silence: table.get("max_silence", reader)?,
            dedup_ignore: table.get("dedup_ignore", reader)?,
        })
    }
}

values!(OnConflict => "word", ReplayGuard => "word");
values!(hidden SignedForm => "word");

/// How to handle a request that has the same event id as an earlier request, but a different body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnConflict {
    /// The delivery is stored, but gets no jobs until an operator replays it.
    Park,
    /// The request is handled as a separate delivery.
    Process,
    /// Like `Park`, but no incident is opened.
    Skip,
}

impl OnConflict {
    /// Returns the default for `on_conflict`. It is `Park`, except for a source with a custom `delivery_id`. A custom
    /// id may identify an order or a ticket, so different events can share it, and `Park` would run only the first of
    /// them. Such a source therefore defaults to `Process`, unless `Process` would allow one of the two attacks below.
    fn default_for(provider: &Provider, guard: ReplayGuard) -> Self {
        let is_own_id = provider.id_names == IdNames::Event("") && !provider.delivery_id.is_empty();
        // Attack 1: if the signature does not cover the body, an attacker can resend a captured request with another
        // body. `Park` keeps that request from running. Providers that send a plain token are exempt, because `Park`
        // would not help: an attacker who captures the token can send any event.
        let is_token =
            |warning: &Warning| matches!(warning, Warning::SecretInRequest | Warning::SecretInUrl);
        let trusts_body = provider.covers.body || provider.warnings().iter().any(is_token);
        // Attack 2: with `Process`, a request with a known id but a different body skips two checks: for replay
        // attacks, and for a forged event type. If the id is not signed, an attacker can skip both checks by changing
        // the id to a known one. This matters only if the source uses one of these checks to park requests.
        let is_guarded = !provider.covers.id
            && (matches!(guard, ReplayGuard::Park) || !provider.type_signs.is_empty());
        if is_own_id && trusts_body && !is_guarded {
            Self::Process
        } else {
            Self::Park
        }
    }
}

/// How to handle a possible replay attack: a request that repeats earlier signed content with a different id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplayGuard {
    /// Marks the request as a repeat of the original delivery, and runs its handlers as usual.
    Flag,
    /// Marks the request as a repeat of the original delivery. No handler runs until an operator replays it.
    Park,
}
