//! `[source.NAME.api]`: how hookgate reads objects from a provider's API.

use std::collections::BTreeMap;

use hookgate_base::objects::{FetchBy, stripe};
use hookgate_providers::Objects;

use super::object_url::ObjectUrl;
use crate::declare::{
    Entry, Fault, OptionSpec, ReadError, Reader, Value, checked, settings, shown,
};
use crate::forward::{Proxy, ProxyLogin, StaticHeader};
use crate::repair::{ApiUrl, CONNECT_TIMEOUT, rate_above_zero};
use crate::{Connection, ForwardTls, Http2, Invalid, Rate, Secret, SourceSettings};

settings! {
    /// The credentials and URLs for reading a provider's objects.
    struct SourceApiSettings {
        /// The API key, which is sent as a bearer token. The default is to use the credentials of `repair`.
        #[option(example = { env = "STRIPE_API_KEY" })]
        token: Option<Secret>,
        /// For Stripe: the key for test mode events, if `token` is a live key. A Connect endpoint receives both modes.
        #[option(example = { env = "STRIPE_TEST_API_KEY" })]
        test_token: Option<Secret>,
        /// For Stripe: the API version of fetched objects. The default is the event's version, or else the account's.
        #[option(example = "2026-03-25.dahlia")]
        version: Option<String>,
        /// For Stripe: the fields to expand, for each type of object. Stripe omits some fields, such as a price's
        /// `tiers`, unless they are expanded. Events never have them, so objects of these types are always fetched.
        #[option(example = { price = ["tiers"] })]
        expand: Option<Expand>,
        /// For Stripe: overrides the URL of the API. The default is `repair.api_url`, if that is set.
        #[option(example = "https://api.stripe.com")]
        url: Option<ApiUrl>,
        /// For other providers: the URL of an object. In the path and the query, `{id}` and `{type}` are replaced with
        /// the object's id and type, and a JSON pointer such as `{/order/number}` with that field of the event. It
        /// must use https, except on loopback. Credentials are only sent to this host. If the URL contains a key,
        /// write `{ env = "…" }` or `{ file = "…" }`.
        #[option(example = "https://api.mollie.com/v2/payments/{id}")]
        object_url: Option<ObjectUrl>,
        /// With `object_url`: the JSON pointer of the object, if the response wraps it.
        #[option(example = "/data")]
        object_pointer: Option<String>,
        /// With `object_url`: the header that carries `token`, if the API does not take a bearer token.
        #[option(example = "x-shopify-access-token")]
        token_header: Option<String>,
        /// With `object_url`: credentials as in a forward's `auth`, instead of `token`.
        #[option(example = { basic = { user = "acme", password = { env = "PROVIDER_PASSWORD" } } })]
        auth: Option<StaticHeader>,
        /// The rate limit that fetches, backfills and reconciliation share. Each process counts separately. The default is the
        /// limit of `repair`, or else 20/s.
        #[option(example = "10/s", check = rate_above_zero)]
        rate: Option<Rate>,
        /// Certificates for the API, as in a forward's `tls`. If the source has `repair`, set this option there.
        #[option(example = { ca = { file = "/run/secrets/ledger_ca.crt" } })]
        tls: Option<ForwardTls>,
        /// An http or https proxy for the API. If the source has `repair`, set this option there.
        #[option(example = "http://proxy.internal:3128")]
        proxy: Option<Proxy>,
        /// Credentials for `proxy`.
        #[option(example = { user = "hookgate", password = { env = "PROXY_PASSWORD" } })]
        proxy_auth: Option<ProxyLogin>,
        /// Whether `token` is also used to recover missed events, if the source has a public URL and no `repair` table.
        /// This is on by default for Stripe, Paddle, Square, WorkOS and Chargebee, except in `hookgate dev`.
        #[option(example = true)]
        repair: Option<bool>,
    }
}

/// The table is large, and few sources have it.
impl Value for Box<SourceApiSettings> {
    const KIND: &'static str = SourceApiSettings::KIND;

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
        <SourceApiSettings as Value>::read(entry, reader).map(Box::new)
    }

    fn options() -> Vec<OptionSpec> {
        SourceApiSettings::options()
    }

    fn inner_faults(&self) -> Vec<Fault> {
        SourceApiSettings::inner_faults(self)
    }

    fn secrets(&self) -> Vec<Vec<u8>> {
        SourceApiSettings::secrets(self)
    }
}

shown!(Box<SourceApiSettings>);

impl SourceApiSettings {
    pub fn has_credentials(&self) -> bool {
        self.token.is_some() || self.test_token.is_some() || self.auth.is_some()
    }
}

impl SourceSettings {
    /// Checks that objects can be read from the provider's API. The error says which option to set.
    pub fn can_fetch(&self) -> Result<(), Invalid> {
        let name = &self.name;
        if self.template {
            // A customer can sign any event for their endpoint, and could use shared credentials to read others' objects.
            let uses_endpoint_credentials = self.repair.as_ref().is_some_and(|repair| {
                repair.token.is_none()
                    && repair.private_key.is_none()
                    && repair.client_secret.is_none()
            });
            if !uses_endpoint_credentials {
                return Err(format!(
                    "give the template a `[source.{name}.repair]` table without credentials, and each endpoint its own"
                ).into());
            }
        }

        let api = self.api.as_deref();
        if self.provider.name != stripe::PROVIDER {
            if api.is_none_or(|api| api.object_url.is_none()) {
                return Err(
                    format!("set `source.{name}.api.object_url` to the URL of an object").into(),
                );
            }
        } else if self.repair.is_none() && api.is_none_or(|api| api.token.is_none()) {
            return Err(format!("set `source.{name}.api.token` to a Stripe API key").into());
        }
        Ok(())
    }

    /// What identifies the object of an event at the provider's API.
    pub fn fetch_by(&self) -> FetchBy {
        let built_in = hookgate_providers::find(self.provider.name);
        if built_in.is_none_or(|provider| provider.objects() != Objects::Defined) {
            return FetchBy::OrderingKey;
        }
        if !self.provider.had_unknown_objects() {
            return FetchBy::Object;
        }

        // These two were the only ways to fetch before the provider's objects were defined.
        let url = self.api.as_ref().and_then(|api| api.object_url.as_ref());
        let names_object =
            url.is_some_and(|url| url.template.contains("{id}") || url.template.contains("{type}"));
        if self.provider.objects() == Objects::OrderingKey {
            FetchBy::OrderingKey
        } else if names_object {
            FetchBy::Object
        } else {
            FetchBy::EventFields
        }
    }

    /// The fields to expand, by type of object. Every type has at least one.
    pub fn api_expand(&self) -> Option<&BTreeMap<String, Vec<String>>> {
        Some(&self.api.as_ref()?.expand.as_ref()?.0)
    }

    /// The pinned API version of fetched objects.
    pub fn api_version(&self) -> Option<&str> {
        self.api.as_ref()?.version.as_deref()
    }

    /// The main API key for reading objects.
    pub fn api_token(&self) -> Option<&Secret> {
        let own = self.api.as_ref().and_then(|api| api.token.as_ref());
        own.or_else(|| self.repair.as_ref()?.token.as_ref())
    }

    /// How to connect to the provider's API.
    pub fn api_connection(&self) -> Connection {
        if let Some(repair) = &self.repair {
            return repair.connection();
        }

        let api = self.api.as_deref();
        Connection {
            connect_timeout: CONNECT_TIMEOUT,
            http2: Http2::Auto,
            tls: api.and_then(|api| api.tls.clone()),
            proxy: api.and_then(|api| Some(api.proxy.as_ref()?.0.clone())),
            proxy_auth: api.and_then(|api| Some(api.proxy_auth.as_ref()?.0.clone())),
        }
    }
}

/// The paths of the fields to expand, by type of object.
#[derive(Debug, Clone)]
pub struct Expand(BTreeMap<String, Vec<String>>);

impl Expand {
    fn parse(key: &str, mut by_type: BTreeMap<String, Vec<String>>) -> Result<Self, String> {
        by_type.retain(|_, paths| !paths.is_empty());

        for (kind, paths) in &by_type {
            if stripe::object_type(kind).is_none() {
                return Err(format!(
                    "`{key}` has the type {kind:?}, which hookgate can't fetch: use the value of the object's `object` \
                     field, such as \"price\""
                ));
            }
            if let Some(path) = paths.iter().find(|path| !is_field_path(path)) {
                return Err(format!(
                    "`{key}` has the invalid path {path:?}: write up to {} field names with dots between them, such as \
                     \"items.data.price.tiers\"",
                    stripe::MAX_EXPAND_DEPTH
                ));
            }
        }
        Ok(Self(by_type))
    }
}

fn is_field_path(path: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    path.split('.').all(is_name) && path.split('.').count() <= stripe::MAX_EXPAND_DEPTH
}

checked!(Expand => "table", from: |key, by_type, _| Self::parse(key, by_type));
shown!(Expand, |it| &it.0);
