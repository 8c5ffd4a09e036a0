//! The properties of a provider's scheme that the tests need.

use hookgate_providers::scheme::{
    Algorithm, Encoding, Jwt, Listing, Scheme, jwt::Signer, jwt::TokenPlace,
};

use crate::signed::Signed;

impl Signed {
    fn first_scheme(&self) -> Scheme {
        match self.provider.scheme {
            Scheme::FirstCarried(schemes) | Scheme::OnlyCarried(schemes) => schemes[0],
            scheme => scheme,
        }
    }

    /// How many seconds a request's timestamp may be in the past and in the future.
    pub(crate) fn tolerance(&self) -> Option<(i64, i64)> {
        match self.first_scheme() {
            Scheme::Signed(signed) => {
                let timestamp = signed.timestamp?;
                Some((
                    timestamp.tolerance_s.into(),
                    timestamp.tolerance_s.max(timestamp.ahead_s).into(),
                ))
            }
            Scheme::PayPal => Some((3 * 86_400, 3 * 86_400)),
            Scheme::StandardWebhooks(scheme) => {
                Some((scheme.tolerance_s.into(), scheme.tolerance_s.into()))
            }
            _ => None,
        }
    }

    /// Whether changing the letter case in the signature header may leave the request valid. That is true of some
    /// providers' hex signatures, and of HTTP authentication scheme names such as `Bearer`.
    pub(crate) fn takes_any_case(&self) -> bool {
        match self.first_scheme() {
            Scheme::Signed(signed) => signed.encoding == Encoding::HexAnyCase,
            Scheme::Jwt(Jwt {
                at: TokenPlace::Header(_, prefix) | TokenPlace::HeaderOptional(_, prefix),
                ..
            }) => !prefix.is_empty(),
            scheme => matches!(scheme, Scheme::Basic),
        }
    }

    /// Whether the provider sends multiple signatures in repeated or numbered headers.
    pub(crate) fn is_one_of_many_lines(&self) -> bool {
        matches!(self.first_scheme(), Scheme::Signed(signed) if matches!(signed.listing, Listing::Repeated | Listing::Numbered))
    }

    /// Tests that corrupt a request byte by byte try only every n-th byte. Returns n, which is 1 for a provider's first
    /// sample, and larger for its other samples, which are signed the same way. It is also larger for public-key
    /// signatures, which are slow in unoptimised builds.
    pub(crate) fn stride(&self) -> usize {
        match self.first_scheme() {
            Scheme::Signed(signed) if matches!(signed.algorithm, Algorithm::PublicKey(_)) => 97,
            Scheme::PayPal | Scheme::Ebay => 97,
            Scheme::Jwt(jwt) if jwt.signer != Signer::Secrets => 97,
            Scheme::Jwt(_) => 7,
            _ if !self.is_first() => 11,
            _ => 1,
        }
    }
}
