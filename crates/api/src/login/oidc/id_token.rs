//! Verifies an ID token: <https://openid.net/specs/openid-connect-core-1_0.html#IDTokenValidation>. This module does no
//! I/O. An error continues a sentence that begins with "the ID token".

use hookgate_base::jwt::{Token, Unverified};
use serde_json::Value;

/// By how many seconds the provider's clock may differ from ours.
const SKEW: f64 = 120.0;

/// What a token must say.
pub(super) struct ExpectedClaims<'a> {
    pub(super) issuer: &'a str,
    pub(super) client: &'a str,
    pub(super) nonce: &'a str,
    /// The time, in Unix seconds.
    pub(super) now: i64,
}

/// Returns the token's claims, which have a `sub`. `keys` is the provider's key set (RFC 7517 section 5).
pub(super) fn verify(
    token: &str,
    keys: &Value,
    expected: &ExpectedClaims<'_>,
) -> Result<Value, &'static str> {
    let token = Token::parse_padded(token)
        .ok_or("is not a signed JWT: turn off the encryption of ID tokens at the provider")?;
    token.verify(keys).map_err(|why| match why {
        Unverified::Extension => "needs an extension of JWT that hookgate does not have",
        Unverified::Algorithm => {
            "is not signed with a public key's algorithm that hookgate has: choose RS256 or ES256 at the provider"
        }
        Unverified::Signature => "is not signed by any of the provider's keys (an RSA key needs at least 2,048 bits)",
    })?;
    let claims = Value::Object(token.claims);
    check(&claims, expected)?;
    Ok(claims)
}

fn check(claims: &Value, expected: &ExpectedClaims<'_>) -> Result<(), &'static str> {
    let ExpectedClaims {
        issuer,
        client,
        nonce,
        now,
    } = *expected;
    let audiences = claims["aud"]
        .as_array()
        .map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    let is_ours = audiences.iter().any(|audience| audience == client)
        && (claims["azp"] == client || claims["azp"].is_null() && audiences.len() == 1);
    let is_future = |name: &str| {
        claims[name]
            .as_f64()
            .is_some_and(|time| time > now as f64 + SKEW)
    };
    let faults = [
        (claims["iss"] != issuer, "comes from another issuer"),
        (!is_ours, "is meant for another client"),
        (
            claims["exp"]
                .as_f64()
                .is_none_or(|end| end + SKEW <= now as f64),
            "has expired: check the gateway's clock",
        ),
        (
            !claims["iat"].is_number(),
            "does not say when it was issued",
        ),
        (
            is_future("iat") || is_future("nbf"),
            "is not valid yet: check the gateway's clock",
        ),
        (claims["nonce"] != nonce, "belongs to another sign-in"),
        (
            claims["sub"]
                .as_str()
                .is_none_or(|subject| !is_subject(subject)),
            "names no subject",
        ),
    ];
    faults
        .into_iter()
        .find(|(applies, _)| *applies)
        .map_or(Ok(()), |(_, why)| Err(why))
}

fn is_subject(text: &str) -> bool {
    (1..=255).contains(&text.len()) && !text.contains(char::is_control)
}
