//! Verifies an ID token: <https://openid.net/specs/openid-connect-core-1_0.html#IDTokenValidation>. This module does no
//! I/O. An error continues a sentence that begins with "the ID token".

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{self as algorithms, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// By how many seconds the provider's clock may differ from ours.
const SKEW: f64 = 120.0;

/// What a token must say.
pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) client: &'a str,
    pub(super) nonce: &'a str,
    /// The time, in Unix seconds.
    pub(super) now: i64,
}

/// Returns the token's claims, which have a `sub`. `keys` is the provider's key set (RFC 7517 section 5).
pub(super) fn verify(token: &str, keys: &Value, expected: &Expected<'_>) -> Result<Value, &'static str> {
    const MALFORMED: &str = "is not a signed JWT: turn off the encryption of ID tokens at the provider";
    let (signed, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
    let (header, claims) = signed.split_once('.').ok_or(MALFORMED)?;
    let (header, claims) = object(header).zip(object(claims)).ok_or(MALFORMED)?;
    let signature = decoded(signature).ok_or(MALFORMED)?;
    if !header["crit"].is_null() {
        return Err("needs an extension of JWT that hookgate does not have");
    }
    let name = header["alg"].as_str().unwrap_or_default();
    let algorithm = Algorithm::named(name).ok_or(
        "is not signed with a public key's algorithm that hookgate has: choose RS256 or ES256 at the provider",
    )?;
    // Keys that the token itself brings or links (`jwk`, `jku`, `x5c`) prove nothing, and are ignored.
    let is_meant = |key: &&Value| {
        (header["kid"].is_null() || key["kid"] == header["kid"])
            && (key["use"].is_null() || key["use"] == "sig")
            && (key["alg"].is_null() || key["alg"] == name)
    };
    let mut meant = keys["keys"].as_array().into_iter().flatten().filter(is_meant);
    if !meant.any(|key| algorithm.verify(key, signed.as_bytes(), &signature).is_some()) {
        return Err("is not signed by any of the provider's keys (an RSA key needs at least 2,048 bits)");
    }
    check(&claims, expected)?;
    Ok(claims)
}

fn check(claims: &Value, expected: &Expected<'_>) -> Result<(), &'static str> {
    let Expected { issuer, client, nonce, now } = *expected;
    let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    let is_ours = audiences.iter().any(|audience| audience == client)
        && (claims["azp"] == client || claims["azp"].is_null() && audiences.len() == 1);
    let is_future = |name: &str| claims[name].as_f64().is_some_and(|time| time > now as f64 + SKEW);
    let faults = [
        (claims["iss"] != issuer, "comes from another issuer"),
        (!is_ours, "is meant for another client"),
        (claims["exp"].as_f64().is_none_or(|end| end + SKEW <= now as f64), "has expired: check the gateway's clock"),
        (!claims["iat"].is_number(), "does not say when it was issued"),
        (is_future("iat") || is_future("nbf"), "is not valid yet: check the gateway's clock"),
        (claims["nonce"] != nonce, "belongs to another sign-in"),
        (claims["sub"].as_str().is_none_or(|subject| !is_subject(subject)), "names no subject"),
    ];
    faults.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, why)| Err(why))
}

fn is_subject(text: &str) -> bool {
    (1..=255).contains(&text.len()) && !text.contains(char::is_control)
}

/// The algorithms of RFC 7518 section 3.1 and RFC 8037 that `ring` has. `none` and those with a shared secret are left
/// out on purpose.
enum Algorithm {
    Rsa(&'static RsaParameters),
    /// With the name of its curve.
    Ecdsa(&'static algorithms::EcdsaVerificationAlgorithm, &'static str),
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
        let part = |name: &str| decoded(key[name].as_str()?);
        match *self {
            Self::Rsa(parameters) if key["kty"] == "RSA" => {
                // Some libraries write a leading zero (RFC 7518 section 6.3.1.1), which `ring` refuses.
                let number = |name| Some(part(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
                RsaPublicKeyComponents { n: number("n")?, e: number("e")? }.verify(parameters, message, signature).ok()
            }
            Self::Ecdsa(algorithm, curve) if key["kty"] == "EC" && key["crv"] == curve => {
                let uncompressed = [vec![4], part("x")?, part("y")?].concat();
                UnparsedPublicKey::new(algorithm, uncompressed).verify(message, signature).ok()
            }
            Self::Ed25519 if key["kty"] == "OKP" && key["crv"] == "Ed25519" => {
                UnparsedPublicKey::new(&algorithms::ED25519, part("x")?).verify(message, signature).ok()
            }
            _ => None,
        }
    }
}

fn decoded(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

fn object(text: &str) -> Option<Value> {
    serde_json::from_slice(&decoded(text)?).ok().filter(Value::is_object)
}
