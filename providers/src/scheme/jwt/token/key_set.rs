//! Verifies a token whose issuer chooses the algorithm, as an OpenID provider does. That takes `ring`, because the
//! libraries that verify webhooks without a C compiler lack P-384 here.

use ring::signature::{
    self as algorithms, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde_json::Value;

use super::{Token, padded};

/// Why a token is not known to come from the owner of a key set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unverified {
    /// Its header has `crit`.
    Extension,
    /// Its algorithm is unknown, or has no public key.
    Algorithm,
    /// No key fits its signature.
    Signature,
}

impl Token<'_> {
    /// `keys` is a key set: <https://www.rfc-editor.org/rfc/rfc7517#section-5>.
    pub fn verify(&self, keys: &Value) -> Result<(), Unverified> {
        let set = |name| self.header.get(name).filter(|value| !value.is_null());
        if set("crit").is_some() {
            return Err(Unverified::Extension);
        }
        let name = self.in_header("alg").unwrap_or_default();
        let algorithm = Algorithm::named(name).ok_or(Unverified::Algorithm)?;
        // Keys that the token itself brings or links (`jwk`, `jku`, `x5c`) prove nothing, and are ignored.
        let is_meant = |key: &&Value| {
            set("kid").is_none_or(|kid| key["kid"] == *kid)
                && (key["use"].is_null() || key["use"] == "sig")
                && (key["alg"].is_null() || key["alg"] == name)
        };
        let mut meant = keys["keys"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(is_meant);
        meant
            .find_map(|key| algorithm.verify(key, self.signed.as_bytes(), &self.signature))
            .ok_or(Unverified::Signature)
    }
}

/// The algorithms of RFC 7518 section 3.1 and RFC 8037 that `ring` has. `none` and those with a shared secret are left
/// out on purpose.
enum Algorithm {
    Rsa(&'static RsaParameters),
    /// With the name of its curve.
    Ecdsa(
        &'static algorithms::EcdsaVerificationAlgorithm,
        &'static str,
    ),
    Ed25519,
}

impl Algorithm {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&algorithms::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&algorithms::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&algorithms::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&algorithms::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&algorithms::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&algorithms::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Ecdsa(&algorithms::ECDSA_P256_SHA256_FIXED, "P-256"),
            "ES384" => Self::Ecdsa(&algorithms::ECDSA_P384_SHA384_FIXED, "P-384"),
            "EdDSA" | "Ed25519" => Self::Ed25519,
            _ => return None,
        })
    }

    /// Returns `None` if the signature is wrong, or the key is of another type.
    fn verify(&self, key: &Value, message: &[u8], signature: &[u8]) -> Option<()> {
        let part = |name: &str| padded(key[name].as_str()?);
        match *self {
            Self::Rsa(parameters) if key["kty"] == "RSA" => {
                // Some libraries write a leading zero (RFC 7518 section 6.3.1.1), which `ring` refuses.
                let number = |name| {
                    Some(
                        part(name)?
                            .into_iter()
                            .skip_while(|byte| *byte == 0)
                            .collect::<Vec<u8>>(),
                    )
                };
                RsaPublicKeyComponents {
                    n: number("n")?,
                    e: number("e")?,
                }
                .verify(parameters, message, signature)
                .ok()
            }
            Self::Ecdsa(algorithm, curve) if key["kty"] == "EC" && key["crv"] == curve => {
                let uncompressed = [vec![4], part("x")?, part("y")?].concat();
                UnparsedPublicKey::new(algorithm, uncompressed)
                    .verify(message, signature)
                    .ok()
            }
            Self::Ed25519 if key["kty"] == "OKP" && key["crv"] == "Ed25519" => {
                UnparsedPublicKey::new(&algorithms::ED25519, part("x")?)
                    .verify(message, signature)
                    .ok()
            }
            _ => None,
        }
    }
}
