//! Makes the client for a source's provider, within the provider's rate limits.

use std::time::Duration;

use hookgate_base::outbound::{Controller, Resolver, Unexpected, check_address};
use hookgate_config::{Settings, SourceSettings};
use hookgate_net::{BoxError, Dialer};
use reqwest::Url;

use crate::api::client::{Client, Purpose, RateLimit};
use crate::api::{Abilities, ApiResult, Endpoint, EventResult, Kind, Listed, ProviderApi};
use crate::providers::KINDS;

/// Why a source's settings give no client for its provider.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("the source has no `repair`: add the credentials for its provider's API")]
    NotSet,
    #[error("the events of `{0}` can't be reconciled")]
    Provider(String),
    #[error("`repair.api_url` {0}")]
    Address(#[from] Unexpected),
    /// The provider's options, or those of the connection.
    #[error(transparent)]
    Options(#[from] BoxError),
}

impl Kind {
    /// The kind of the provider with this name in the catalogue.
    pub fn for_provider(provider: &str) -> Option<&'static Self> {
        KINDS
            .iter()
            .copied()
            .find(|kind| kind.rules.provider == provider)
    }
}

/// Refuses what [`open`] refuses. Of a template only the connection is checked, because its endpoints bring the rest.
pub fn check(
    source: &SourceSettings,
    settings: &Settings,
    resolver: Resolver,
) -> Result<(), OpenError> {
    let Some(repair) = source.repair.as_ref().filter(|_| source.template) else {
        return open(source, settings, resolver).map(drop);
    };
    let url = repair
        .api_url
        .as_ref()
        .map_or("https://unknown.invalid", |url| url.as_str());
    let url = Url::parse(url).map_err(BoxError::from)?;
    Client::new(
        url,
        repair.connection(),
        &Dialer::new(&settings.outbound, resolver),
        Purpose::Repair,
        RateLimit::default(),
    )?;
    Ok(())
}

/// Makes no request, and needs no database. The result keeps to the provider's rates, or to `repair.rate`, and holds
/// the provider's pauses and temporary tokens: keep it for as long as the settings stay the same.
pub fn open(
    source: &SourceSettings,
    settings: &Settings,
    resolver: Resolver,
) -> Result<PacedApi, OpenError> {
    open_for(
        Purpose::Repair,
        source,
        settings,
        resolver,
        RateLimit::default(),
    )
}

/// Like [`open`], with a rate limit that the source's other clients share.
pub(crate) fn open_for(
    purpose: Purpose,
    source: &SourceSettings,
    settings: &Settings,
    resolver: Resolver,
    rate_limit: RateLimit,
) -> Result<PacedApi, OpenError> {
    let repair = source.reconciliation().ok_or(OpenError::NotSet)?;
    let provider = &source.provider.name;
    let kind =
        Kind::for_provider(provider).ok_or_else(|| OpenError::Provider(provider.to_string()))?;
    let usual = kind.rules.default_api_url(repair).map_err(BoxError::from)?;
    let url = match &repair.api_url {
        Some(url) => Url::clone(url),
        None => usual
            .parse()
            .map_err(|_| BoxError::from(format!("{usual} is not a URL: set `repair.api_url`")))?,
    };
    // Names are judged when they are resolved.
    if let Ok(address) = url
        .host_str()
        .unwrap_or_default()
        .trim_matches(['[', ']'])
        .parse()
    {
        check_address(Controller::Operator, address, &settings.outbound.allow)?;
    }
    let client = Client::new(
        url,
        repair.connection(),
        &Dialer::new(&settings.outbound, resolver),
        purpose,
        rate_limit,
    )?;
    let api = (kind.open)(repair, client.clone());
    let mut abilities = api.abilities();
    if let Some(rate) = repair.rate {
        abilities.reads = rate;
        abilities.resends = abilities.resends.map(|_| rate);
    }
    if let Some(rate) = source.api.as_ref().and_then(|api| api.rate) {
        abilities.reads = rate;
    }
    client.set_rates(abilities.reads, abilities.resends, api.resend_budget());
    Ok(PacedApi {
        provider: api,
        abilities,
        client,
    })
}

/// A provider's API, with the client that it uses.
pub struct PacedApi {
    pub provider: Box<dyn ProviderApi>,
    /// The provider's, with `repair.rate`.
    pub(crate) abilities: Abilities,
    pub(crate) client: Client,
}

/// The client can't tell a resend from another request, so their rate is kept here.
impl PacedApi {
    pub(crate) fn resend_wait(&self) -> Duration {
        self.client.resend_wait()
    }

    pub(crate) async fn resend(
        &self,
        endpoint: &Endpoint,
        event: &Listed,
    ) -> ApiResult<EventResult<()>> {
        self.client.wait_to_resend().await?;
        self.provider.resend(endpoint, event).await
    }
}
