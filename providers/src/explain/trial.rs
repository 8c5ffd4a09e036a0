//! Verifies modified copies of a refused request to find out why it failed. The total work is limited.

use std::cell::Cell;

use super::Refused;
use crate::{Headers, Provider, Reject, Request, Secret, authenticate};

/// The maximum number of verifications for one explanation. Each one hashes the body.
const MAX_VERIFICATIONS: u32 = 4_000;
/// The maximum number of bytes that all verifications together may hash.
const MAX_HASHED_BYTES: usize = 1 << 30;

/// A refused request that is changed and verified repeatedly.
pub(super) struct Trial<'a> {
    pub(super) refused: &'a Refused<'a>,
    left: Cell<u32>,
    left_bytes: Cell<usize>,
}

impl<'a> Trial<'a> {
    pub(super) fn new(refused: &'a Refused<'a>) -> Self {
        Self {
            refused,
            left: Cell::new(MAX_VERIFICATIONS),
            left_bytes: Cell::new(MAX_HASHED_BYTES),
        }
    }

    /// Whether the modified request has a valid signature under any active secret.
    pub(super) fn proves(&self, request: &Request<'_>) -> bool {
        self.proves_of(self.refused.provider, request)
    }

    pub(super) fn proves_body(&self, body: &[u8]) -> bool {
        self.proves(&Request {
            body,
            ..self.refused.request
        })
    }

    pub(super) fn proves_headers(&self, headers: &Headers) -> bool {
        let Request {
            method, url, body, ..
        } = self.refused.request;
        self.proves(&Request {
            method,
            url,
            headers,
            body,
        })
    }

    /// Whether the request has a valid signature under the scheme of `provider`.
    pub(super) fn proves_of(&self, provider: &Provider, request: &Request<'_>) -> bool {
        self.refused
            .secrets
            .iter()
            .any(|secret| self.is_signed_with(provider, request, secret))
    }

    pub(super) fn proves_secret(&self, secret: &Secret) -> bool {
        self.is_signed_with(self.refused.provider, &self.refused.request, secret)
    }

    /// Whether `secret` signed the request. The result is also true if the request is refused for its timestamp's age.
    /// Verification checks the age only after it has found the signature valid.
    fn is_signed_with(&self, provider: &Provider, request: &Request<'_>, secret: &Secret) -> bool {
        let (Some(left), Some(bytes)) = (
            self.left.get().checked_sub(1),
            self.left_bytes.get().checked_sub(request.body.len()),
        ) else {
            return false;
        };
        self.left.set(left);
        self.left_bytes.set(bytes);
        let verdict = authenticate(
            provider,
            request,
            std::slice::from_ref(secret),
            self.refused.keys,
            self.refused.now,
        );
        matches!(
            verdict,
            Ok(_) | Err(Reject::TimestampTooOld | Reject::TimestampInFuture)
        )
    }
}
