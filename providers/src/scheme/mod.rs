//! Authenticates requests by checking their signatures or tokens.
//!
//! The providers' official libraries are each lenient in different ways. These schemes apply the same strict rules to
//! all providers:
//!
//! - Hex must be in the expected case, and base64 must be canonical and padded. Other forms are accepted only if the
//!   provider's own library accepts them. Signatures are compared in constant time after decoding.
//! - A Unix timestamp must be plain decimal digits, and the signature covers those digits as written. Any timestamp
//!   must be within the tolerance (inclusive), whether in the past or the future. (Some official libraries accept any
//!   future time.)
//! - A request is refused if it repeats a value that the provider sends only once. This applies to headers, keys within
//!   a header, form fields and query parameters.
//! - A request is authentic if any of its signatures matches any active secret. The numbers of signatures and secrets
//!   are limited.
//! - The time is checked after the signature, so only authentic requests are refused as "too old". However, no key is
//!   fetched for a request that is too old. If its signature can't be checked without a fetch, it is refused with
//!   `KeyNotFetched`.
//!
//! This file lists the schemes, and passes each operation on to the scheme's own file. If a provider has several
//! schemes, `select.rs` finds the one that a request *carries*, which means that its signature is present.

mod adyen;
mod algorithm;
mod app_store;
mod carried;
mod certificate;
mod compare;
mod describe;
pub(crate) mod dropbox_sign;
mod ebay;
mod encoding;
mod hash;
pub mod jwt;
mod key;
mod key_set;
mod listing;
mod message;
mod paypal;
mod pem;
mod plivo;
mod provider_key;
mod public_key;
mod select;
mod signed;
mod signs_url;
mod sns;
pub mod standard_webhooks;
pub mod timestamp;
mod token;
mod twilio;
mod vonage_sms;

pub use algorithm::Algorithm;
pub use encoding::Encoding;
pub use hash::Hash;
pub use jwt::{Jwt, JwtAlgorithm};
pub(crate) use key::Key;
pub use key::KeyForm;
pub use listing::Listing;
pub use message::Part;
pub(crate) use provider_key::Stop;
pub use public_key::PublicKey;
pub use signed::{EmptyBody, Signed};
use standard_webhooks::SharedSecret;
pub use standard_webhooks::{SharedKey, StandardWebhooks};
pub use timestamp::{Timestamp, Unit};
pub use token::Token;

use std::borrow::Cow;

use crate::{Headers, Keys, Reject, Request, Secret, SecretError, SignError, Unsigned};

/// The maximum number of signatures in one request. Key rotation needs two or three.
pub const MAX_SIGNATURES: usize = 20;

/// How a provider's requests are authenticated.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Scheme {
    /// No scheme is set, so every request is refused. This is the value in [`crate::Provider::DEFAULT`].
    Undeclared,
    /// A signature over parts of the request.
    Signed(Signed),
    /// The Standard Webhooks specification, and Svix, on which it is based.
    StandardWebhooks(StandardWebhooks),
    /// A JSON Web Token.
    Jwt(Jwt),
    /// A shared token. It authenticates the sender, but does not protect the request against changes.
    Token(Token),
    /// HTTP Basic authentication with `user:password` as the secret. It does not protect the request against changes.
    Basic,
    /// Twilio's signature, which covers the URL. Twilio may have signed the URL in one of several equivalent forms.
    Twilio,
    /// Adyen's signatures, one in each item of the body.
    AdyenItems,
    /// Amazon SNS's signature, which is inside the message. The source's secret is the topic's ARN, and the public key
    /// is fetched from AWS.
    Sns,
    /// PayPal's signature, which protects the body only through a checksum. The source's secret is the webhook id, and
    /// the public key is fetched from PayPal.
    PayPal,
    /// eBay's signature. The source's secret is `CLIENT_ID:SECRET`, the credentials for fetching eBay's public key.
    Ebay,
    /// Dropbox Sign's signature in a form field. It covers the time and type of the event.
    DropboxSign,
    /// Vonage's signature for SMS, which covers the parameters.
    VonageSms,
    /// Several alternative schemes. Only one is checked: the first whose signature is present in the request.
    /// A public-key signature gives way to a later signature if none of the secrets is a key of its kind.
    FirstCarried(&'static [Scheme]),
    /// Several alternative schemes. The request must have a signature for exactly one of them.
    OnlyCarried(&'static [Scheme]),
    /// The App Store's signed payload, whose certificates lead to Apple's root. The source's secret names the app.
    AppStore,
}

/// The current time, and the tolerance that the source configures.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    /// The current time, in Unix seconds.
    pub(crate) now: i64,
    /// The maximum difference between a signed timestamp and `now`, in seconds. Overrides the scheme's default.
    pub(crate) tolerance_s: Option<u32>,
}

impl Clock {
    pub(crate) fn at(now: i64) -> Self {
        Self {
            now,
            tolerance_s: None,
        }
    }
}

impl Scheme {
    /// Verifies the request's signature and timestamp, and returns the index of the matching secret. `family` is the
    /// prefix of the request's header names, as found by [`Scheme::family`].
    pub(crate) fn check(
        &self,
        request: &Request<'_>,
        family: &str,
        secrets: &[Secret],
        clock: Clock,
        keys: &Keys,
    ) -> Result<usize, Stop> {
        let index = match self {
            Self::Undeclared => return Err(Reject::SecretUnusable.into()),
            Self::Signed(signed) => signed.check(request, family, secrets, clock)?,
            Self::StandardWebhooks(scheme) => scheme.check(request, family, secrets, clock)?,
            Self::Jwt(jwt) => jwt.check_signer(request, secrets, clock, keys)?,
            Self::Token(token) => token.check(request, secrets)?,
            Self::Basic => token::check_basic(request, secrets)?,
            Self::Twilio => twilio::check(request, secrets)?,
            Self::AdyenItems => adyen::check(request, secrets)?,
            Self::AppStore => app_store::check(request, secrets, clock)?,
            Self::Sns => sns::check(request, secrets, clock, keys)?,
            Self::PayPal => paypal::check(request, secrets, clock, keys)?,
            Self::Ebay => ebay::check(request, secrets, clock, keys)?,
            Self::DropboxSign => dropbox_sign::check(request, secrets)?,
            Self::VonageSms => vonage_sms::check(request, secrets, clock)?,
            Self::FirstCarried(schemes) => {
                let chosen = select::first_carried(schemes, request, family, secrets)?;
                chosen.check(request, family, secrets, clock, keys)?
            }
            Self::OnlyCarried(schemes) => {
                let chosen = select::only_carried(schemes, request, family)?;
                chosen.check(request, family, secrets, clock, keys)?
            }
        };
        Ok(index)
    }

    /// Signs a request and returns the headers to add to it.
    pub(crate) fn sign(
        &self,
        unsigned: &Unsigned<'_>,
        family: &str,
        secret: &Secret,
    ) -> Result<Headers, SignError> {
        match self {
            Self::Undeclared
            | Self::AdyenItems
            | Self::Sns
            | Self::AppStore
            | Self::DropboxSign
            | Self::VonageSms => Err(SignError::NotSignable),
            Self::PayPal => paypal::sign(unsigned, secret),
            Self::Ebay => ebay::sign(unsigned, secret),
            Self::Twilio => twilio::sign(unsigned, secret),
            Self::Signed(signed) => signed.sign(unsigned, family, secret),
            Self::StandardWebhooks(scheme) => scheme.sign(unsigned, family, secret),
            Self::Jwt(jwt) => jwt.sign(unsigned, secret),
            Self::Token(token) => token.sign(unsigned, secret),
            Self::Basic => token::sign_basic(secret),
            // The schemes take different kinds of secrets, so use the first scheme that can sign with this secret.
            Self::FirstCarried(schemes) | Self::OnlyCarried(schemes) => {
                let results = schemes
                    .iter()
                    .map(|scheme| scheme.sign(unsigned, family, secret));
                first_success(results).unwrap_or(Err(SignError::NotSignable))
            }
        }
    }

    /// Whether this scheme accepts secrets with a version prefix, as in `v1,whsec_BASE64`.
    pub(crate) fn takes_versioned_secrets(&self) -> bool {
        matches!(
            self,
            Self::StandardWebhooks(StandardWebhooks {
                shared: SharedSecret::VersionedList,
                ..
            })
        )
    }

    /// Checks that the secret has a form that this scheme, or one of its alternatives, can use.
    pub(crate) fn check_secret(&self, secret: &Secret) -> Result<(), SecretError> {
        match self {
            Self::Undeclared
            | Self::Token(_)
            | Self::Twilio
            | Self::DropboxSign
            | Self::VonageSms => Ok(()),
            Self::AppStore => app_store::check_secret(secret),
            Self::Sns => sns::check_secret(secret),
            Self::PayPal => paypal::check_secret(secret),
            Self::Ebay => ebay::check_secret(secret),
            Self::AdyenItems => KeyForm::Hex.derive_key(secret).map(|_| ()),
            Self::Signed(signed) => signed.check_secret(secret),
            Self::StandardWebhooks(scheme) => scheme.check_secret(secret),
            Self::Jwt(jwt) => jwt.check_secret(secret),
            Self::Basic => KeyForm::Named.derive_key(secret).map(|_| ()),
            Self::FirstCarried(schemes) | Self::OnlyCarried(schemes) => {
                let results = schemes.iter().map(|scheme| scheme.check_secret(secret));
                first_success(results).unwrap_or(Ok(()))
            }
        }
    }

    /// Extracts the JSON document from a body that wraps it: a token's claims, or a field of a multipart form. Returns
    /// `None` for other schemes.
    pub(crate) fn document<'r>(&self, request: &Request<'r>) -> Option<Cow<'r, [u8]>> {
        match self {
            Self::Jwt(jwt) => jwt.document(request.body).map(Cow::Owned),
            Self::AppStore => app_store::document(request.body).map(Cow::Owned),
            Self::DropboxSign => dropbox_sign::document(request).ok().flatten(),
            _ => None,
        }
    }
}

/// Returns the first success, or else the first error. Returns `None` if there are no results.
fn first_success<T, E>(results: impl Iterator<Item = Result<T, E>>) -> Option<Result<T, E>> {
    let mut first_error = None;
    for result in results {
        if result.is_ok() {
            return Some(result);
        }
        if first_error.is_none() {
            first_error = Some(result);
        }
    }
    first_error
}
