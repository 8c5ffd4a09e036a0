//! Reads objects from providers' APIs, for `fetch`, the state table and backfill. It uses repair's HTTP client, and
//! shares each source's rate limit with repair.

mod errors;
mod source_client;
mod stored_events;
mod stripe;
mod url_template;

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use hookgate_base::locked;
use hookgate_base::objects::{
    BoxFuture, FetchBy, FetchError, FetchErrorKind, Fetched, ObjectPage, ObjectReader, ObjectRef,
    Priority, Scope,
};
use hookgate_base::outbound::Resolver;
use hookgate_base::sealing::DataKeys;
use hookgate_config::{Settings, SourceSettings, declared_name};
use hookgate_net::BoxError;
use sqlx::PgPool;

use crate::api::client::RateLimits;
use crate::scheduler::Scheduler;
use crate::target::Target;
use source_client::SourceClient;
use stored_events::StoredEvents;

/// An endpoint's credentials can change without a reload, so they are read again after this time.
const ENDPOINT_CLIENT_LIFETIME: Duration = Duration::from_secs(30);

/// The API clients of all sources in this process. Each is created when it is first used.
pub struct ObjectClients {
    pool: PgPool,
    rate_limits: RateLimits,
    stored_events: StoredEvents,
    /// `None` if no source has an API.
    active: ArcSwapOption<ActiveConfig>,
}

struct ActiveConfig {
    settings: Arc<Settings>,
    resolver: Resolver,
    clients: Mutex<HashMap<String, CachedClient>>,
}

struct CachedClient {
    client: Arc<SourceClient>,
    expires_at: Option<Instant>,
}

impl CachedClient {
    fn is_valid(&self) -> bool {
        self.expires_at.is_none_or(|at| Instant::now() < at)
    }
}

impl ActiveConfig {
    fn cached(&self, name: &str) -> Option<Arc<SourceClient>> {
        let clients = locked(&self.clients);
        let cached = clients.get(name).filter(|cached| cached.is_valid())?;
        Some(Arc::clone(&cached.client))
    }

    /// Returns the client to use, which is another task's if that was faster.
    fn cache(&self, name: &str, client: CachedClient) -> Arc<SourceClient> {
        let mut clients = locked(&self.clients);
        clients.retain(|_, cached| cached.is_valid());
        Arc::clone(&clients.entry(name.to_owned()).or_insert(client).client)
    }
}

impl fmt::Debug for ObjectClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectClients").finish_non_exhaustive()
    }
}

/// Checks that a client can be created for a source's `api`. It makes no request.
pub fn check(
    source: &SourceSettings,
    settings: &Settings,
    resolver: Resolver,
) -> Result<(), BoxError> {
    if !source.template {
        SourceClient::new(source, settings, resolver, &RateLimits::default())?;
    }
    Ok(())
}

impl ObjectClients {
    pub fn new(
        pool: PgPool,
        data_keys: Arc<DataKeys>,
        settings: &Settings,
        resolver: &Resolver,
        repair: &Scheduler,
    ) -> Self {
        let clients = Self {
            stored_events: StoredEvents::new(pool.clone(), data_keys),
            pool,
            rate_limits: repair.rate_limits.clone(),
            active: ArcSwapOption::empty(),
        };
        clients.reload(settings, resolver);
        clients
    }

    /// Uses these settings from now on. Reads in progress finish with the previous ones.
    pub fn reload(&self, settings: &Settings, resolver: &Resolver) {
        let is_used = settings
            .sources
            .values()
            .any(|source| source.can_fetch().is_ok());
        self.active.store(is_used.then(|| {
            Arc::new(ActiveConfig {
                settings: Arc::new(settings.clone()),
                resolver: resolver.clone(),
                clients: Mutex::default(),
            })
        }));
    }

    async fn client(&self, name: &str) -> Result<Arc<SourceClient>, FetchError> {
        let unusable = |why: String| {
            FetchError::rejected(format!(
                "can't read the objects of the source {name}: {why}"
            ))
        };
        let not_configured =
            || unusable("set its `api` in this process's configuration".to_owned());

        let active = self.active.load_full().ok_or_else(not_configured)?;
        if let Some(client) = active.cached(name) {
            return Ok(client);
        }

        let declared = active
            .settings
            .sources
            .get(declared_name(name))
            .ok_or_else(not_configured)?;
        declared
            .can_fetch()
            .map_err(|why| unusable(why.to_string()))?;
        let source = if declared.template {
            self.endpoint(&active, declared, name).await?
        } else {
            declared.clone()
        };

        let client = SourceClient::new(
            &source,
            &active.settings,
            active.resolver.clone(),
            &self.rate_limits,
        )
        .map_err(|error| unusable(error.to_string()))?;
        let cached = CachedClient {
            client: Arc::new(client),
            expires_at: declared
                .template
                .then(|| Instant::now() + ENDPOINT_CLIENT_LIFETIME),
        };
        Ok(active.cache(name, cached))
    }

    /// A 404 is a deletion only if a stored webhook says so. Every other failure remains an error.
    async fn confirm_deletion(
        &self,
        source: &str,
        object: &ObjectRef,
        error: FetchError,
    ) -> Result<Fetched, FetchError> {
        let (FetchErrorKind::NotFound(read), Some(event)) =
            (error.kind, object.stored_event.as_deref())
        else {
            return Err(error);
        };

        match self.stored_events.has_later_deletion(source, event).await {
            Ok(true) => Ok(Fetched { data: None, read }),
            Ok(false) => Err(error),
            Err(cause) => {
                let message = format!("{error} (the search for a deletion event failed: {cause})");
                Err(FetchError::new(error.kind, message))
            }
        }
    }

    /// Stripe rejects every request for an account that has disconnected. A wrong key has the same effect, so a stored
    /// webhook must confirm the disconnection.
    async fn confirm_disconnection(
        &self,
        source: &str,
        object: &ObjectRef,
        error: FetchError,
    ) -> FetchError {
        let (FetchErrorKind::Rejected, Some(account), Some(event)) = (
            error.kind,
            object.scope.account.as_deref(),
            object.stored_event.as_deref(),
        ) else {
            return error;
        };

        let search = self.stored_events.is_disconnected(source, account, event);
        match search.await {
            Ok(true) => FetchError::new(
                FetchErrorKind::Inaccessible,
                "the connected account has disconnected, so its objects can't be fetched",
            ),
            Ok(false) => error,
            Err(cause) => {
                let message = format!("{error} (the search for a disconnection failed: {cause})");
                FetchError::new(error.kind, message)
            }
        }
    }

    /// The settings of an endpoint, with its own `repair` credentials.
    async fn endpoint(
        &self,
        active: &ActiveConfig,
        template: &SourceSettings,
        name: &str,
    ) -> Result<SourceSettings, FetchError> {
        let no_credentials = || {
            FetchError::rejected(format!(
                "the endpoint {name} has no credentials for its provider's API: set its `repair`"
            ))
        };

        let repair = template.repair.as_deref().ok_or_else(no_credentials)?;
        let template = Target::new(
            template.clone(),
            repair.clone(),
            Arc::clone(&active.settings),
            active.resolver.clone(),
            self.rate_limits.clone(),
        );
        let endpoint = template
            .for_endpoint(&self.pool, name)
            .await
            .map_err(|error| {
                FetchError::new(
                    FetchErrorKind::Unavailable,
                    format!("can't read the credentials of the endpoint {name}: {error}"),
                )
            })?;

        let endpoint = endpoint.ok_or_else(no_credentials)?;
        endpoint.api().map_err(FetchError::rejected)?;
        Ok(endpoint.source)
    }
}

impl ObjectReader for ObjectClients {
    fn get<'a>(
        &'a self,
        source: &'a str,
        object: &'a ObjectRef,
        priority: Priority,
    ) -> BoxFuture<'a, Result<Fetched, FetchError>> {
        Box::pin(async move {
            let client = self.client(source).await?;
            match &*client {
                SourceClient::Stripe(api) => match api.get(object, priority).await {
                    Ok(fetched) => Ok(fetched),
                    Err(error) => Err(self.confirm_disconnection(source, object, error).await),
                },
                SourceClient::UrlTemplate(api) => match api.get(object).await {
                    Ok(fetched) => Ok(fetched),
                    Err(error) => self.confirm_deletion(source, object, error).await,
                },
            }
        })
    }

    fn list<'a>(
        &'a self,
        source: &'a str,
        kind: &'a str,
        scope: &'a Scope,
        cursor: Option<&'a str>,
    ) -> BoxFuture<'a, Result<ObjectPage, FetchError>> {
        Box::pin(async move {
            let client = self.client(source).await?;
            client.stripe()?.list(kind, scope, cursor).await
        })
    }

    fn livemodes<'a>(&'a self, source: &'a str) -> BoxFuture<'a, Result<Vec<bool>, FetchError>> {
        Box::pin(async move {
            let client = self.client(source).await?;
            Ok(client.stripe()?.livemodes())
        })
    }

    fn fetch_by(&self, source: &str) -> Option<FetchBy> {
        let active = self.active.load_full()?;
        let declared = active.settings.sources.get(declared_name(source))?;
        Some(declared.fetch_by())
    }

    fn expands(&self, source: &str, kind: &str) -> bool {
        let Some(active) = self.active.load_full() else {
            return false;
        };
        let declared = active.settings.sources.get(declared_name(source));
        declared
            .and_then(SourceSettings::api_expand)
            .is_some_and(|expand| expand.contains_key(kind))
    }
}
