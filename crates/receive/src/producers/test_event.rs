//! Verifies and records a test event, which an operator made up. The limits on senders do not apply to it, and it does
//! not count as a use of the secret.

use std::sync::Arc;

use hookgate_providers::{Headers, Provider, Request, Secret};
use tokio::time::Instant;

use crate::Ingest;
use crate::arrival::{Arrival, RawRequest, Verification};
use crate::record::recorder::{NotDurable, Recorded};
use crate::rejected::release::Receiving;
use crate::request::verify::Authentic;
use crate::sources::directory::LookupError;
use crate::sources::path::{KEY_REMOVED, PathRules};
use crate::sources::source::Source;

/// A source or an endpoint that takes test events. A shutdown waits until this is dropped.
pub struct Target {
    ingest: Arc<Ingest>,
    source: Arc<Source>,
}

/// Why a test event can't be sent.
#[derive(Debug, thiserror::Error)]
pub enum TestEventError {
    #[error("this gateway receives no webhooks: use one with the role ingest")]
    NoIngestRole,
    #[error("a template receives nothing itself: send the event to one of its endpoints")]
    Template,
    #[error("this gateway has no source and no enabled endpoint of this name")]
    UnknownSource,
    #[error("the endpoint can't be read from the database now: try again")]
    DatabaseUnavailable,
    #[error("this gateway can't unseal the endpoint's secrets: correct `secrets.sealing_key`")]
    Undecryptable,
    #[error(
        "this source takes commands, which run in their caller's name: post one with a caller's token"
    )]
    TakesCommands,
    #[error("the body is larger than the source's `max_body` of {max_body} bytes")]
    TooLarge { max_body: usize },
    #[error("this body is a handshake, which no handler gets")]
    Handshake,
    #[error("the source rejects this request: {reason}")]
    Rejected { reason: String },
}

impl Receiving {
    /// Fails if this process can't send a test event to the source.
    pub async fn test_target(&self, name: &str) -> Result<Target, TestEventError> {
        let ingest = self.ingest.upgrade().ok_or(TestEventError::NoIngestRole)?;
        if ingest.sources.template(name).is_some() {
            return Err(TestEventError::Template);
        }

        let source = ingest.directory.find(name).await.map_err(|why| match why {
            LookupError::Unknown => TestEventError::UnknownSource,
            LookupError::Unavailable => TestEventError::DatabaseUnavailable,
            LookupError::Undecryptable => TestEventError::Undecryptable,
        })?;
        if source.provider.takes_commands() {
            return Err(TestEventError::TakesCommands);
        }
        Ok(Target { ingest, source })
    }
}

impl Target {
    pub fn provider(&self) -> &Provider {
        &self.source.provider
    }

    pub fn secrets(&self) -> Vec<Secret> {
        self.source.secrets.current().secrets().to_vec()
    }

    /// The time by which signatures are checked, in Unix seconds.
    pub fn now(&self) -> i64 {
        self.ingest.clock.now().timestamp()
    }

    /// The URL that a provider would sign, with its secret key.
    pub fn url(&self) -> String {
        let base = self
            .source
            .public_url
            .as_ref()
            .unwrap_or(&self.ingest.listens_at);
        format!(
            "{base}{}",
            PathRules::restore(&self.stored_path(), self.source.url_key())
        )
    }

    fn stored_path(&self) -> String {
        let key = self
            .source
            .url_key()
            .map(|_| format!("/{KEY_REMOVED}"))
            .unwrap_or_default();
        format!("/in/{}{key}", self.source.name)
    }

    /// Verifies the request like a webhook. `query` is empty or begins with `?`.
    pub async fn verify(
        &self,
        method: &str,
        query: &str,
        headers: &Headers,
        body: &[u8],
    ) -> Result<Arrival, TestEventError> {
        let Self { ingest, source } = self;
        if body.len() > source.max_body {
            return Err(TestEventError::TooLarge {
                max_body: source.max_body,
            });
        }

        let url = self.url() + query;
        let request = Request {
            method,
            url: &url,
            headers,
            body,
        };

        let (verified, secret) = match ingest
            .verify_with_secrets(source, &request, ingest.clock.now(), Instant::now())
            .await
        {
            Ok(Authentic::Delivery {
                verified, secret, ..
            }) => (verified, secret),
            Ok(Authentic::Handshake(_)) => return Err(TestEventError::Handshake),
            Err(why) => {
                let reason = why.as_str().replace('_', " ");
                return Err(TestEventError::Rejected { reason });
            }
        };

        let raw = RawRequest::new(
            method,
            &(self.stored_path() + query),
            headers,
            body.to_vec().into(),
        );
        let verification = Verification {
            provider: &source.provider,
            verified: &verified,
            secret,
        };

        let mut arrival = Arrival::test(
            ingest.clock.stamp(),
            Arc::clone(&source.name),
            raw,
            verification,
        );
        arrival.tenant = source.tenant().map(Box::from);
        Ok(arrival)
    }

    /// Bypasses the intake log, so that the delivery exists once this returns.
    pub async fn record(&self, arrival: Arrival) -> Result<Recorded, NotDurable> {
        let memory = self
            .ingest
            .limits
            .reserve_for(&arrival.body)
            .map_err(|_| NotDurable::Busy)?;
        self.ingest
            .intake
            .record_directly(Box::new(arrival), memory)
            .await
    }
}
