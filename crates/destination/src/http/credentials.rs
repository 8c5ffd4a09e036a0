//! The credentials that are added to a request last, because they expire or cover it: OAuth2 tokens and AWS's signature.

use std::sync::Arc;
use std::time::Duration;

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
    pub(crate) fn new(forward: &ForwardSettings, dialer: &Dialer) -> Result<Self, BoxError> {
        let dialer = &dialer.expecting(None);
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
        let lacking =
            |what, why| Failure::Unreachable(format!("not sent, for lack of {what}: {why}"));
        match &self.0 {
            Source::Fixed => {}
            Source::OAuth2(tokens) => {
                let header = tokens
                    .header(left(deadline) / 2)
                    .await
                    .map_err(|why| lacking("an OAuth2 token", why))?;
                headers.insert(AUTHORIZATION, header);
            }
            Source::Aws(signer) => {
                let mut signed = Url::parse(url).map_err(|_| invalid_url())?;
                let signing = signer.sign(method, &mut signed, headers, body, left(deadline) / 2);
                signing
                    .await
                    .map_err(|why| lacking("AWS credentials", why.to_string()))?;
                *url = signed.into();
            }
        }
        Ok(())
    }

    /// A token for a login to Kafka, unless the credentials are fixed.
    pub(crate) async fn token(&self, limit: Duration) -> Result<Option<String>, String> {
        Ok(match &self.0 {
            Source::Fixed => None,
            Source::OAuth2(tokens) => {
                let header = tokens
                    .header(limit)
                    .await
                    .map_err(|why| format!("there is no OAuth2 token: {why}"))?;
                String::from_utf8_lossy(header.as_bytes())
                    .split_once(' ')
                    .map(|(_, token)| token.to_owned())
            }
            Source::Aws(signer) => Some(
                signer
                    .msk_token(limit)
                    .await
                    .map_err(|why| why.to_string())?,
            ),
        })
    }

    /// Drops a token that a broker has refused, and says what to do.
    pub(crate) fn token_refused(&self, token: &str) -> String {
        match &self.0 {
            Source::Fixed => "check `auth` and `sasl_extensions`".to_owned(),
            Source::OAuth2(tokens) => {
                format!("Bearer {token}")
                    .parse()
                    .iter()
                    .for_each(|header| tokens.refused(header));
                "the retry has a new one; check the scopes and audience in `oauth2`, and `sasl_extensions`".to_owned()
            }
            Source::Aws(signer) => format!(
                "allow `kafka-cluster:Connect`, {}",
                signer.rejected(Rejection::Keys)
            ),
        }
    }

    pub(crate) fn accepted(&self) {
        if let Source::OAuth2(tokens) = &self.0 {
            tokens.accepted();
        }
    }

    /// Looks at a refusal of a request with the headers `sent`. If it is about the credentials and not about the event,
    /// says what happens next or what to do. Such a refusal is retried whatever `permanent` holds.
    pub(crate) fn refused(
        &self,
        status: StatusCode,
        said: &str,
        sent: &HeaderMap,
    ) -> Option<String> {
        match &self.0 {
            Source::OAuth2(tokens) if status == StatusCode::UNAUTHORIZED => {
                tokens.refused(sent.get(AUTHORIZATION)?);
                Some("the retry has a new token".to_owned())
            }
            Source::Aws(signer) => Rejection::from_response(status.as_u16(), said)
                .map(|rejection| signer.rejected(rejection)),
            Source::Fixed | Source::OAuth2(_) => None,
        }
    }
}
