//! Creates a source's client from its `api` and `repair` options.

use std::time::Duration;

use hookgate_base::objects::{FetchError, stripe};
use hookgate_base::outbound::Resolver;
use hookgate_config::{Rate, Settings, SourceSettings};
use hookgate_net::{BoxError, Dialer};
use reqwest::Url;

use super::stripe::StripeObjects;
use super::url_template::TemplateObjects;
use crate::api::client::{Client, Purpose, RateLimits};
use crate::api::open::open_for;

/// Stripe allows 25 requests a second for each operation: <https://docs.stripe.com/rate-limits>.
const DEFAULT_RATE: Rate = Rate {
    jobs: 20,
    per: Duration::from_secs(1),
};
const STRIPE_URL: &str = "https://api.stripe.com";

pub(super) enum SourceClient {
    Stripe(Box<StripeObjects>),
    UrlTemplate(Box<TemplateObjects>),
}

impl SourceClient {
    pub(super) fn new(
        source: &SourceSettings,
        settings: &Settings,
        resolver: Resolver,
        rate_limits: &RateLimits,
    ) -> Result<Self, BoxError> {
        let rate_limit = rate_limits.of_source(source.name.as_str());
        let repair = if source.reconciliation().is_some() {
            Some(open_for(
                Purpose::Objects,
                source,
                settings,
                resolver.clone(),
                rate_limit.clone(),
            )?)
        } else {
            None
        };

        let api = source.api.as_deref();
        let rate = match &repair {
            Some(repair) => repair.abilities.reads,
            None => api.and_then(|api| api.rate).unwrap_or(DEFAULT_RATE),
        };
        let dialer = Dialer::new(&settings.outbound, resolver);
        let client = Client::new(
            base_url(source)?,
            source.api_connection(),
            &dialer,
            Purpose::Objects,
            rate_limit,
        )?;
        client.set_rates(rate, None, None);

        if source.provider.name == stripe::PROVIDER {
            return Ok(Self::Stripe(Box::new(StripeObjects {
                client,
                key: source.api_token().ok_or("`api.token` is not set")?.clone(),
                test_key: api.and_then(|api| api.test_token.clone()),
                version: source.api_version().map(str::to_owned),
                expand: source.api_expand().cloned().unwrap_or_default(),
            })));
        }

        let api = api.ok_or("`api` is not set")?;
        let url = api
            .object_url
            .as_ref()
            .ok_or("`api.object_url` is not set")?;
        for key in &url.keys {
            client.hide(key);
            if let Some(repair) = &repair {
                repair.client.hide(key);
            }
        }

        Ok(Self::UrlTemplate(Box::new(TemplateObjects {
            client,
            template: url.template.clone(),
            settings: api.clone(),
            repair: repair
                .filter(|_| !api.has_credentials())
                .map(|repair| repair.provider),
        })))
    }

    pub(super) fn stripe(&self) -> Result<&StripeObjects, FetchError> {
        match self {
            Self::Stripe(api) => Ok(api),
            Self::UrlTemplate(_) => {
                Err(FetchError::rejected("only Stripe's objects can be listed"))
            }
        }
    }
}

fn base_url(source: &SourceSettings) -> Result<Url, BoxError> {
    let api = source.api.as_deref();
    if let Some(template) = api.and_then(|api| api.object_url.as_ref()) {
        return Ok(template.origin.clone());
    }

    let own = api.and_then(|api| api.url.as_ref());
    match own.or_else(|| source.repair.as_ref()?.api_url.as_ref()) {
        Some(url) => Ok(url.0.clone()),
        None => Ok(Url::parse(STRIPE_URL)?),
    }
}
