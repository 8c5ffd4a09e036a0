//! Advice for testing a source when `hookgate send` can't produce the provider's signature.

use hookgate_providers::scheme::jwt::JwtAlgorithm;
use hookgate_providers::scheme::{Algorithm, PublicKey, Scheme};
use hookgate_providers::{Provider, SignError};

use crate::sample::error::SampleError;

/// Converts a signing error to a [`SampleError`]. For some errors, adds advice on another way to test the source.
pub fn failure(provider: &Provider, error: SignError) -> SampleError {
    let failure = SampleError::new(format!(
        "a request of {} cannot be signed: {error}",
        provider.title
    ));
    match error {
        SignError::Secret(_) | SignError::PublicKey | SignError::UnusableId => failure,
        SignError::SignedHeaderMissing => SampleError::new(format!(
            "a request of {} cannot be signed: a field or header that the signature covers is missing",
            provider.title
        ))
        .with_advice(format!("`hookgate providers show {}` says what is signed", provider.name)),
        _ => failure.with_advice(advice(provider)),
    }
}

/// Returns advice on how to test a source when `hookgate send` can't sign requests for its provider.
pub fn advice(provider: &Provider) -> String {
    match private_key(&provider.scheme) {
        Some(command) => format!(
            "to try the source here, add a key of your own to its secrets until you are done: `{command} > own.pem`, and \
             {{ file = \"own.pem\" }}; a private key verifies what it signs"
        ),
        None => {
            "let the provider send a test event (docs: `hookgate providers show`), or check a captured request with \
                 `hookgate explain`"
                .to_owned()
        }
    }
}

/// The command that makes a private key for this scheme, if the scheme verifies with public keys.
pub fn private_key(scheme: &Scheme) -> Option<&'static str> {
    const P256: &str = "openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256";
    const RSA: &str = "openssl genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048";
    match scheme {
        Scheme::Signed(signed) => match signed.algorithm {
            Algorithm::PublicKey(PublicKey::Ed25519) => Some("openssl genpkey -algorithm ed25519"),
            Algorithm::PublicKey(PublicKey::EcdsaP256 | PublicKey::EcdsaP256Jose) => Some(P256),
            Algorithm::PublicKey(_) => Some(RSA),
            _ => None,
        },
        Scheme::Jwt(jwt) => match jwt.algorithms.first() {
            Some(JwtAlgorithm::Rs256) => Some(RSA),
            Some(JwtAlgorithm::Es256) => Some(P256),
            _ => None,
        },
        Scheme::FirstCarried(schemes) | Scheme::OnlyCarried(schemes) => {
            schemes.first().and_then(private_key)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use hookgate_providers::find;

    use super::*;

    #[test]
    fn signing_error_says_that_a_field_or_header_is_missing() {
        let said = failure(
            find("mailgun").expect("built in"),
            SignError::SignedHeaderMissing,
        )
        .to_string();
        assert!(said.contains("a field or header"), "{said}");
    }

    #[test]
    fn advice_for_an_unsignable_provider_names_the_key_type_or_a_test_event() {
        let advised = |name: &str| advice(find(name).expect("built in"));
        assert!(advised("discord").contains("ed25519"));
        assert!(advised("sendgrid").contains("P-256"));
        assert!(advised("travis-ci").contains("RSA"));
        assert!(advised("mailgun").contains("test event"));
    }
}
