//! Keeps the credentials of the chosen source, and renews them before they expire.

use std::sync::{Arc, Mutex};

use chrono::{DateTime, TimeDelta, Utc};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use hookgate_base::locked;
use hookgate_config::aws::{Access, Credentials};
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use tokio::task::AbortHandle;

use super::sources::CredentialFetcher;
use crate::Dialer;

/// How long credentials are used at least before their source is asked again.
pub(super) const RENEW_AFTER: TimeDelta = TimeDelta::seconds(60);
/// The same at most, if asking is costly.
const RENEW_WITHIN: TimeDelta = TimeDelta::hours(1);
/// How long before their end such credentials are renewed.
const MARGIN: TimeDelta = TimeDelta::minutes(5);

/// Why there are no credentials. The text says what to do.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{text}")]
pub(crate) struct NoCredentials {
    pub(super) text: String,
    /// Whether the source is merely away.
    pub(crate) is_retriable: bool,
}

/// Credentials for a client of `object_store`.
pub(crate) fn provider(access: &Access, dialer: &Dialer) -> AwsCredentialProvider {
    Arc::new(Provider(CredentialCache::new(access, dialer)))
}

#[derive(Debug)]
struct CachedCredentials {
    credential: Arc<AwsCredential>,
    renew_at: DateTime<Utc>,
    expires: DateTime<Utc>,
}

type Renewal = Shared<BoxFuture<'static, Result<Arc<AwsCredential>, NoCredentials>>>;

#[derive(Debug)]
pub(super) struct CredentialCache {
    asker: CredentialFetcher,
    held: Mutex<Option<CachedCredentials>>,
    /// The latest renewal, with its task.
    latest: Mutex<Option<(Renewal, AbortHandle)>>,
}

impl CredentialCache {
    /// Asks nobody until the first request is signed.
    pub(super) fn new(access: &Access, dialer: &Dialer) -> Arc<Self> {
        let asker = CredentialFetcher {
            access: access.clone(),
            dialer: dialer.for_aws(),
            sso: Default::default(),
        };
        Arc::new(Self {
            asker,
            held: Mutex::default(),
            latest: Mutex::default(),
        })
    }

    pub(super) fn from(&self) -> &Credentials {
        &self.asker.access.credentials
    }

    /// While credentials are valid, new ones are fetched in the background, so that no request waits for their source.
    pub(super) async fn current(self: &Arc<Self>) -> Result<Arc<AwsCredential>, NoCredentials> {
        let now = Utc::now();
        if let Some(held) = locked(&self.held)
            .as_mut()
            .filter(|held| now < held.expires)
        {
            if held.renew_at <= now {
                held.renew_at = now + RENEW_AFTER;
                // A failure is reported once the credentials have expired.
                drop(self.renewal());
            }
            return Ok(Arc::clone(&held.credential));
        }
        self.renewal().await
    }

    /// Makes the next request ask the source again.
    pub(super) fn forget(&self) {
        *locked(&self.held) = None;
    }

    /// The renewal that is under way, or a new one. It goes on if a caller's deadline is shorter than the source takes.
    fn renewal(self: &Arc<Self>) -> Renewal {
        let mut latest = locked(&self.latest);
        if let Some((renewal, _)) = latest.as_ref().filter(|(_, task)| !task.is_finished()) {
            return renewal.clone();
        }
        let renewing = Arc::clone(self);
        let task = tokio::spawn(async move { renewing.renew().await });
        let handle = task.abort_handle();
        let broken = |error: tokio::task::JoinError| {
            Err(NoCredentials {
                text: error.to_string(),
                is_retriable: true,
            })
        };
        let renewal = task
            .map(move |ended| ended.unwrap_or_else(broken))
            .boxed()
            .shared();
        *latest = Some((renewal.clone(), handle));
        renewal
    }

    async fn renew(&self) -> Result<Arc<AwsCredential>, NoCredentials> {
        let now = Utc::now();
        let (credential, expires) = self.asker.ask(self.from()).await?;
        let pause = match self.from() {
            Credentials::Container { .. } => RENEW_AFTER,
            _ => (expires - now - MARGIN).clamp(RENEW_AFTER, RENEW_WITHIN),
        };
        let credential = Arc::new(credential);
        *locked(&self.held) = Some(CachedCredentials {
            credential: Arc::clone(&credential),
            renew_at: now + pause,
            expires,
        });
        Ok(credential)
    }
}

#[derive(Debug)]
struct Provider(Arc<CredentialCache>);

impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    fn get_credential<'own, 'call>(
        &'own self,
    ) -> BoxFuture<'call, object_store::Result<Arc<AwsCredential>>>
    where
        'own: 'call,
    {
        let wrapped = |error: NoCredentials| object_store::Error::Generic {
            store: "AWS",
            source: error.into(),
        };
        Box::pin(async move { self.0.current().await.map_err(wrapped) })
    }
}
