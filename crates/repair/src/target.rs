//! What a turn works on: a source of the file, or an endpoint, with the client for its provider.

use std::sync::{Arc, OnceLock};

use chrono::Utc;
use hookgate_base::outbound::Resolver;
use hookgate_config::{Group, RepairSettings, Settings, SourceSettings};
use hookgate_store::database::{query, with_poll_timeout};
use hookgate_store::endpoint::Credentials;
use hookgate_store::sql::config::endpoints;
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;

use crate::PacedApi;
use crate::api::client::{Purpose, RateLimits};
use crate::api::open::open_for;
use crate::webhooks::endpoint::SourceUrl;

/// A source with `repair`, as this process has it.
pub(crate) struct Target {
    pub(crate) source: SourceSettings,
    pub(crate) repair: RepairSettings,
    pub(crate) url: SourceUrl,
    /// Cancelled when a reload changes or removes the source.
    pub(crate) replaced: CancellationToken,
    settings: Arc<Settings>,
    resolver: Resolver,
    rate_limits: RateLimits,
    api: OnceLock<Result<PacedApi, String>>,
}

impl Target {
    pub(crate) fn new(
        source: SourceSettings,
        repair: RepairSettings,
        settings: Arc<Settings>,
        resolver: Resolver,
        rate_limits: RateLimits,
    ) -> Self {
        let url = SourceUrl::new(&source, &settings.server);
        Self {
            source,
            repair,
            url,
            replaced: CancellationToken::new(),
            settings,
            resolver,
            rate_limits,
            api: OnceLock::new(),
        }
    }

    /// Whether the source is reconciled without a `repair` table.
    pub(crate) fn is_default(&self) -> bool {
        self.source.default_repair.is_some()
    }

    /// Whether the options outside the source that repair depends on are still the same.
    pub(crate) fn agrees_with(&self, settings: &Settings) -> bool {
        let keys = |of: &Settings| of.secrets.secret_values();
        self.settings.outbound.allow == settings.outbound.allow
            && (!self.source.template || keys(&self.settings) == keys(settings))
    }

    /// Reads an endpoint of this template, for one turn: keeping a client for each would take too much memory. Returns
    /// `None` if it has lost its repair meanwhile. If its options can't be used, [`Self::api`] says why.
    pub(crate) async fn for_endpoint(
        &self,
        pool: &PgPool,
        name: &str,
    ) -> sqlx::Result<Option<Self>> {
        let row = with_poll_timeout(query(pool, async |conn| {
            endpoints::by_name(conn, name).await
        }))
        .await?;
        let Some(opened) =
            row.and_then(|row| row.credentials(self.settings.secrets.endpoint_keys()))
        else {
            return Ok(None);
        };
        let sealed = "the endpoint's credentials do not open: give this gateway the `secrets.sealing_key` that sealed them";
        let target = match opened
            .map_err(|_| sealed.to_owned())
            .and_then(|opened| self.with(name, &opened))
        {
            Ok(target) => target,
            Err(why) => {
                let source = self.source.clone();
                let repair = self.repair.clone();
                let template = Self::new(
                    source,
                    repair,
                    Arc::clone(&self.settings),
                    self.resolver.clone(),
                    self.rate_limits.clone(),
                );
                Some(Self {
                    api: OnceLock::from(Err(why)),
                    ..template
                })
            }
        };
        Ok(target.map(|target| Self {
            replaced: self.replaced.clone(),
            ..target
        }))
    }

    fn with(&self, name: &str, credentials: &Credentials) -> Result<Option<Self>, String> {
        let Some(own) = &credentials.repair else {
            return Ok(None);
        };
        let repair = self.source.repair_of_endpoint(own.expose())?;
        let mut source = self
            .source
            .as_endpoint(name)?
            .with_url_key(credentials.url_key.expose());
        source.repair = Some(Box::new(repair.clone()));
        let target = Self::new(
            source,
            repair,
            Arc::clone(&self.settings),
            self.resolver.clone(),
            self.rate_limits.clone(),
        );
        let now = Utc::now();
        let former = credentials
            .former_url_keys
            .iter()
            .filter(|key| key.expires_at.is_none_or(|end| end > now));
        let url = target
            .url
            .with_former_keys(name, former.map(|former| former.key.expose()));
        Ok(Some(Self { url, ..target }))
    }

    /// It outlives the turns, because it holds connections and temporary tokens.
    pub(crate) fn api(&self) -> Result<&PacedApi, String> {
        let opened = || {
            let rate_limit = self.rate_limits.of_source(self.source.name.as_str());
            open_for(
                Purpose::Repair,
                &self.source,
                &self.settings,
                self.resolver.clone(),
                rate_limit,
            )
            .map_err(|error| error.to_string())
        };
        self.api.get_or_init(opened).as_ref().map_err(String::clone)
    }
}
