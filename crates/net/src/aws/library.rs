//! Adapts our HTTP client, file access and `ring` to the traits of `reqsign`, the library that fetches AWS credentials.
//! The library gets no access to environment variables.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hookgate_base::locked;
use hookgate_config::ForwardTls;
use http::{Request, Response};
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{Context, Error, FileRead, HttpSend, Result};
use reqwest::Url;
use ring::{digest, hmac};

use super::transport::{Failure, Transport};
use crate::Dialer;

/// Sends the requests of one renewal.
#[derive(Debug, Clone)]
pub(super) struct Http {
    dialer: Dialer,
    tls: Option<ForwardTls>,
    timeout: Duration,
    /// Replaces Amazon's URL for refreshing an SSO login, for which the library has no setting.
    pub(super) refresh_at: Option<String>,
    /// The library drops most causes.
    failure: Arc<Mutex<Option<Failure>>>,
}

impl Http {
    pub(super) fn new(dialer: Dialer, tls: Option<ForwardTls>, timeout: Duration) -> Self {
        Self {
            dialer,
            tls,
            timeout,
            refresh_at: None,
            failure: Arc::default(),
        }
    }

    pub(super) fn context(&self) -> Context {
        Context::new()
            .with_http_send(self.clone())
            .with_file_read(Files(None))
            .with_crypto(Ring)
    }

    /// Why a request has failed, if one has.
    pub(super) fn failure(&self) -> Option<Failure> {
        locked(&self.failure).take()
    }
}

impl HttpSend for Http {
    async fn http_send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>> {
        if let Some(url) = self
            .refresh_at
            .as_ref()
            .filter(|_| request.uri().path() == "/token")
        {
            *request.uri_mut() = url.parse().map_err(http::Error::from)?;
        }
        let url = Url::parse(&request.uri().to_string()).map_err(unexpected)?;
        let transport = Transport::new(&url, self.tls.as_ref(), self.timeout, &self.dialer)
            .map_err(unexpected)?;
        transport
            .send(&request.map(Into::into))
            .await
            .map_err(|failure| {
                *locked(&self.failure) = Some(failure.clone());
                unexpected(failure)
            })
    }
}

fn unexpected(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::unexpected(error.to_string()).with_source(error)
}

/// The name under which the library finds the text in [`Files`].
pub(super) const SSO_CONFIG: &str = "the SSO settings";

/// Reads files. The library's own reading of AWS's configuration differs from ours, so it gets this text instead.
#[derive(Debug)]
pub(super) struct Files(pub(super) Option<String>);

impl FileRead for Files {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>> {
        if let Some(text) = self.0.as_ref().filter(|_| path == SSO_CONFIG) {
            return Ok(text.clone().into());
        }
        let unreadable =
            |error| Error::unexpected(format!("{path} cannot be read")).with_source(error);
        tokio::fs::read(path).await.map_err(unreadable)
    }
}

#[derive(Debug)]
struct Ring;

impl CryptoProvider for Ring {
    fn sha1(&self, input: &[u8]) -> Result<[u8; 20]> {
        sized(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input))
    }

    fn sha256(&self, input: &[u8]) -> Result<[u8; 32]> {
        sized(digest::digest(&digest::SHA256, input))
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> Result<[u8; 20]> {
        sized(hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key),
            input,
        ))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32]> {
        sized(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input))
    }
}

fn sized<const N: usize>(hash: impl AsRef<[u8]>) -> Result<[u8; N]> {
    hash.as_ref().try_into().map_err(unexpected)
}
