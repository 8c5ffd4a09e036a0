//! The credentials that are added to a request last, because they expire or cover it: OAuth2 tokens and AWS's signature.

use std::sync::Arc;

use bytes::Bytes;
use hookgate_config::ForwardSettings;
use hookgate_net::aws::{Rejection, Signer};
use hookgate_net::http::endpoint::invalid_url;
use hookgate_net::{BoxError, Dialer, Failure, left};
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode};
use reqwest::Url;
use tokio::time::Instant;

use super::oauth2::Tokens;

pub(crate) struct Credentials(Source);

enum Source {
    /// None, or those that are among the configured headers.
    Fixed,
    OAuth2(Arc<Tokens>),
    Aws(Signer),
}

impl Credentials {
    pub(crate) fn of(forward: &ForwardSettings, dialer: &Dialer) -> Result<Self, BoxError> {
        Ok(Self(match &forward.oauth2 {
            Some(oauth2) => Source::OAuth2(Tokens::new(oauth2, forward, dialer)?),
            None if forward.signs_for_aws() => {
                let (service, access) = forward.aws_access()?;
                Source::Aws(Signer::new(service, &access, dialer))
            }
            None => Source::Fixed,
        }))
    }

    /// Completes a request, which must not change afterwards. This takes at most half of the time that is left, so that
    /// the attempt is recorded as not sent, and not as one that timed out.
    pub(crate) async fn add(
        &self,
        method: &Method,
        url: &mut String,
        headers: &mut HeaderMap,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let lacking = |what, why| Failure::Unreachable(format!("not sent, for lack of {what}: {why}"));
        match &self.0 {
            Source::Fixed => {}
            Source::OAuth2(tokens) => {
                let header = tokens.header(left(deadline) / 2).await.map_err(|why| lacking("an OAuth2 token", why))?;
                headers.insert(AUTHORIZATION, header);
            }
            Source::Aws(signer) => {
                let mut signed = Url::parse(url).map_err(|_| invalid_url())?;
                let signing = signer.sign(method, &mut signed, headers, body, left(deadline) / 2);
                signing.await.map_err(|why| lacking("AWS credentials", why.to_string()))?;
                *url = signed.into();
            }
        }
        Ok(())
    }

    pub(super) fn accepted(&self) {
        if let Source::OAuth2(tokens) = &self.0 {
            tokens.accepted();
        }
    }

    /// Looks at a refusal of a request with the headers `sent`. If it is about the credentials and not about the event,
    /// says what happens next or what to do. Such a refusal is retried whatever `permanent` holds.
    pub(crate) fn refused(&self, status: StatusCode, said: &str, sent: &HeaderMap) -> Option<String> {
        match &self.0 {
            Source::OAuth2(tokens) if status == StatusCode::UNAUTHORIZED => {
                tokens.refused(sent.get(AUTHORIZATION)?);
                Some("the retry has a new token".to_owned())
            }
            Source::Aws(signer) => Rejection::of(status.as_u16(), said).map(|rejection| signer.rejected(rejection)),
            Source::Fixed | Source::OAuth2(_) => None,
        }
    }
}
