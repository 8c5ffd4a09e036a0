//! Verifies a request, and decides where it goes: an authentic event to `accept`, a handshake to `handshake`, and
//! everything else to `reject`.

mod error;
mod public_keys;
mod signature;

use std::pin::pin;

use bytes::Bytes;
use chrono::Utc;
use hookgate_base::unpack;
use hookgate_providers::Request;

use crate::Ingest;
use crate::arrival::Verification;
use crate::credentials::secret_usage::WITHOUT_SECRET;
use crate::limits::body::Memory;
use crate::request::{Handled, SourceRequest};
pub(crate) use error::VerifyError;
pub(crate) use signature::Authentic;

impl Ingest {
    /// Verifies a request whose body has been read, and returns its response.
    pub(crate) async fn verify(
        &self,
        request: &SourceRequest<'_>,
        body: Bytes,
        memory: Memory,
    ) -> Handled {
        let source = request.source;
        let url = self.requested_url(request);
        let received = Request {
            method: request.parts.method.as_str(),
            url: &url,
            headers: &request.headers,
            body: &body,
        };

        let mut verdict = self
            .verify_with_secrets(source, &received, self.clock.now(), request.started)
            .await;

        // Either the database's clock or this machine's may be wrong, so a timestamp has to match only one of them.
        if verdict.as_ref().is_err_and(|why| why.is_about_timestamp()) {
            let by_own_clock =
                self.verify_with_secrets(source, &received, Utc::now(), request.started);
            verdict = Box::pin(by_own_clock).await.or(verdict);
        }

        match verdict {
            Ok(Authentic::Delivery {
                ref verified,
                secret,
                usage_id,
                ref unpacked,
            }) => {
                let usage_id = usage_id.unwrap_or(WITHOUT_SECRET);
                self.uses.record(&source.name, usage_id, self.clock.now());

                let verification = Verification {
                    provider: &source.provider,
                    verified,
                    secret,
                };
                // Reading a compressed body takes CPU time, which must not block other requests.
                let is_compressed = unpacked.is_some();
                let accepting = pin!(self.accept(request, body, memory, verification));
                unpack::poll_blocking_if(is_compressed, accepting).await
            }
            Ok(Authentic::Handshake(reply)) => {
                Box::pin(self.respond_to_handshake(request, &body, reply)).await
            }
            Err(why) => self.reject_unverified(request, &body, why),
        }
    }

    /// The URL as the sender wrote it, which some providers sign. Its base comes from `public_url`, or else from a trusted
    /// proxy, or else from the listener's address.
    fn requested_url(&self, request: &SourceRequest<'_>) -> String {
        let base = request
            .source
            .public_url
            .as_ref()
            .or(request.origin.base.as_ref())
            .unwrap_or(&self.listens_at);
        format!("{base}{}", request.target)
    }
}
