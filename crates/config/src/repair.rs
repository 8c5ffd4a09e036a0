//! `[source.NAME.repair]`: how hookgate reaches a provider's API, to get back the events that never arrived.

mod by_default;
mod endpoint;
pub mod providers;

use std::fmt;
use std::ops::Deref;
use std::time::Duration;

use hookgate_base::condition::Pattern;
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::aws::KeyId;
use super::forward::{Proxy, ProxyLogin, http_url, is_loopback};
use super::validators::{Quantity, above_zero, refuse_if};
use super::{Connection, ForwardTls, Http2, Invalid, Rate, Secret, has_credentials};
use crate::declare::{
    Entry, Fault, OptionSpec, ReadError, Reader, Value, checked, settings, shown, values,
};

const DAY: Duration = Duration::from_secs(86_400);
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

settings! {
    /// The credentials for a provider's API, and how it is used.
    struct RepairSettings {
        /// The API key or access token.
        #[option(example = { env = "STRIPE_API_KEY" })]
        token: Option<Secret>,
        /// The provider's id of the webhook endpoint. If it is not set, the endpoint is found by the source's URL, and
        /// then remembered.
        #[option(example = "we_1QhGate7Yk2Nn5")]
        endpoint: Option<ProviderId>,
        /// How often the provider's list of events is compared with the events received. The maximum is 1d.
        #[option(default = "15m", check = at_least_daily)]
        every: Duration,
        /// How far each comparison overlaps the previous one, to catch events that the provider lists late. The maximum
        /// is 30d.
        #[option(default = "1h", check = up_to_30_days)]
        overlap: Duration,
        /// How a missing event is recovered. `"resend"` asks the provider to send it again, and `"fetch"` reads it from
        /// the API. `"auto"` asks for a resend where that is possible, and fetches if none arrives.
        #[option(default = "auto")]
        method: RepairMethod,
        /// The rate limit for requests to the provider's API. It replaces hookgate's built-in limits for that provider.
        #[option(example = "10/s", check = rate_above_zero)]
        rate: Option<Rate>,
        /// The event types that the webhook endpoint subscribes to. Set this if the provider's API does not report
        /// them, or if the credentials lack permission to read them.
        #[option(default = [], example = ["invoice.*"])]
        events: Vec<Pattern>,
        /// Overrides the URL of the provider's API. It must use https, except on loopback. Credentials are only sent to
        /// this host.
        #[option(example = "https://api.stripe.com")]
        api_url: Option<ApiUrl>,
        /// Certificates for the API, as in a forward's `tls`.
        #[option(example = { ca = { file = "/run/secrets/ledger_ca.crt" } })]
        tls: Option<ForwardTls>,
        /// An http or https proxy for the API. `HTTP_PROXY` and similar variables are ignored.
        #[option(example = "http://proxy.internal:3128")]
        proxy: Option<Proxy>,
        /// Credentials for `proxy`.
        #[option(example = { user = "hookgate", password = { env = "PROXY_PASSWORD" } })]
        proxy_auth: Option<ProxyLogin>,
        /// For Stripe: the connected accounts whose events the endpoint receives. `["*"]` means all accounts, which is
        /// the default for a Connect endpoint.
        #[option(default = [], example = ["acct_1QhGate7Yk2Nn5"])]
        accounts: Vec<String>,
        /// For GitHub: the repository that has the hook.
        #[option(example = "acme/shop")]
        repository: Option<String>,
        /// For GitHub: the organization that has the hook.
        #[option(example = "acme")]
        organization: Option<String>,
        /// For GitHub: the id of an App, instead of `token`. Without `repository` and `organization`, the App's own
        /// hook is reconciled.
        #[option(example = 123456)]
        app_id: Option<ProviderId>,
        /// For GitHub: the App's private key, as PEM.
        #[option(example = { env = "GITHUB_APP_KEY" })]
        private_key: Option<Secret>,
        /// For GitLab: the path or id of the project that has the hook.
        #[option(example = "acme/shop")]
        project: Option<ProviderId>,
        /// For GitLab: the path or id of the group that has the hook.
        #[option(example = "acme")]
        group: Option<ProviderId>,
        /// For PayPal: the app's client id. It may also be written as a plain string.
        #[option(example = { env = "PAYPAL_CLIENT_ID" })]
        client_id: Option<KeyId>,
        /// For PayPal: the app's secret.
        #[option(example = { env = "PAYPAL_CLIENT_SECRET" })]
        client_secret: Option<Secret>,
        /// For Chargebee: the site's name, as in `NAME.chargebee.com`.
        #[option(example = "acme")]
        site: Option<String>,
    }
}

/// The table is large, and few sources have it.
impl Value for Box<RepairSettings> {
    const KIND: &'static str = RepairSettings::KIND;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
        <RepairSettings as Value>::read(entry, reader).map(Box::new)
    }

    fn options() -> Vec<OptionSpec> {
        RepairSettings::options()
    }

    fn inner_faults(&self) -> Vec<Fault> {
        RepairSettings::inner_faults(self)
    }

    fn secrets(&self) -> Vec<Vec<u8>> {
        RepairSettings::secrets(self)
    }
}

shown!(Box<RepairSettings>);

impl RepairSettings {
    /// The options that every provider takes.
    pub(super) const COMMON: [&str; 10] = [
        "endpoint",
        "every",
        "overlap",
        "method",
        "rate",
        "events",
        "api_url",
        "tls",
        "proxy",
        "proxy_auth",
    ];

    /// How to connect to the API.
    pub fn connection(&self) -> Connection {
        Connection {
            connect_timeout: CONNECT_TIMEOUT,
            http2: Http2::Auto,
            tls: self.tls.clone(),
            proxy: self.proxy.as_ref().map(|proxy| proxy.0.clone()),
            proxy_auth: self.proxy_auth.as_ref().map(|login| login.0.clone()),
        }
    }
}

/// What the configuration has to know of a provider that has repair. The providers themselves are in
/// `hookgate-repair`.
#[derive(Debug)]
pub struct RepairRules {
    /// The provider's name in the catalogue.
    pub provider: &'static str,
    /// The options that it takes besides the common ones. Those of other providers are refused.
    pub options: &'static [&'static str],
    /// See [`Self::default_api_url`].
    pub(crate) check: fn(&RepairSettings) -> Result<String, String>,
}

impl RepairRules {
    /// Checks the provider's options, and returns the API's address for when `api_url` is not set.
    pub fn default_api_url(&self, repair: &RepairSettings) -> Result<String, Invalid> {
        Ok((self.check)(repair)?)
    }

    pub(super) fn for_provider(provider: &str) -> Option<Self> {
        providers::ALL
            .into_iter()
            .find(|rules| rules.provider == provider)
    }
}

fn at_least_daily(every: &Duration) -> Result<(), String> {
    above_zero(every)?;
    refuse_if(
        *every > DAY,
        "is more than a day, and some providers list an event for only three: make it at most 1d",
    )
}

fn up_to_30_days(overlap: &Duration) -> Result<(), String> {
    refuse_if(
        *overlap > 30 * DAY,
        "is more than 30d, which each comparison would read again: make it shorter",
    )
}

pub(crate) fn rate_above_zero(rate: &Option<Rate>) -> Result<(), String> {
    refuse_if(
        rate.is_zero(),
        "is 0, so the provider could never be asked: make it at least 1",
    )
}

/// How a missing event is recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RepairMethod {
    Auto,
    Resend,
    Fetch,
}

values!(RepairMethod => "word");

/// What a provider calls one of its objects. It may be written as text or as a number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProviderId(String);

impl ProviderId {
    fn is_valid(text: &str) -> bool {
        !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || c.is_control())
    }
}

impl Deref for ProviderId {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ProviderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Value for ProviderId {
    const KIND: &'static str = "string or integer";

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
        if entry.value.get_ref().as_integer().is_some() {
            return Ok(Self(entry.deserialize::<u64>()?.to_string()));
        }
        let text: String = entry.deserialize()?;
        reader.accept(if Self::is_valid(&text) {
            Ok(Self(text))
        } else {
            Err(format!(
                "`{}` is empty or has a space in it: write it as the provider shows it",
                entry.key
            ))
        })
    }
}

shown!(ProviderId, |it| &it.0);

/// An address that credentials may be sent to.
#[derive(Debug, Clone)]
pub struct ApiUrl(pub Url);

impl Deref for ApiUrl {
    type Target = Url;

    fn deref(&self) -> &Url {
        &self.0
    }
}

impl ApiUrl {
    /// Errors do not quote the text, because it may contain credentials.
    pub(crate) fn parse(key: &str, text: &str) -> Result<Self, String> {
        if Url::parse(text).is_ok_and(|url| has_credentials(&url) || url.query().is_some()) {
            return Err(format!(
                "`{key}` has credentials or a query in it, which end up in logs: write only https://host/path"
            ));
        }
        let url = http_url(key, text)?;
        if url.scheme() == "http" && !is_loopback(&url) {
            return Err(format!(
                "`{key}` begins with http://, so credentials would be sent unencrypted: use https://"
            ));
        }
        Ok(Self(url))
    }
}

checked!(ApiUrl => "URL", from: |key, text: String, _| Self::parse(key, &text));
shown!(ApiUrl, |it| it.as_str());
