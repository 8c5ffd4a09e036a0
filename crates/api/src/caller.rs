//! Defines who can call the API: the roles, the configured tokens, and the authenticated caller.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use hookgate_config::{TokenHash, TokenRole};
use http::request::Parts;
use secrecy::{ExposeSecret, SecretString};
use subtle::{Choice, ConstantTimeEq};

use crate::error::ApiError;

/// The role of a token's holder. Each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Has read-only access.
    Read,
    /// Can read, and can run the jobs of pull handlers.
    Work,
    /// Has the rights of `Work`, and can make changes such as replaying, pausing, cancelling, retiring and pairing.
    Operate,
    /// Has the rights of `Operate`, and can erase content and release legal holds.
    Admin,
}

impl Role {
    pub fn of(role: TokenRole) -> Self {
        match role {
            TokenRole::Read => Self::Read,
            TokenRole::Work => Self::Work,
            TokenRole::Operate => Self::Operate,
            TokenRole::Admin => Self::Admin,
        }
    }

    /// The role's name in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Work => "work",
            Self::Operate => "operate",
            Self::Admin => "admin",
        }
    }
}

/// A bearer token of the operator listener.
#[derive(Debug, Clone)]
pub struct OperatorToken {
    /// The name that the audit trail shows.
    pub name: String,
    /// The holder's role.
    pub role: Role,
    /// The token that the holder sends, or its hash: `sha256:` and 64 hexadecimal digits.
    pub secret: SecretString,
}

/// The authenticated caller. A route handler declares this argument to get the caller's name and role. The role
/// that a route needs is declared in its table, and checked before the handler runs.
#[derive(Debug, Clone)]
pub struct Caller {
    pub name: Arc<str>,
    pub role: Role,
    /// The CSRF token of the caller's browser session. `None` if the caller used a bearer token or if authentication is
    /// disabled.
    pub(crate) csrf: Option<String>,
    /// The tenant that the caller is confined to. Such a caller reaches only the routes that are open to tenants.
    pub tenant: Option<Arc<str>>,
}

impl Caller {
    pub fn from_token(token: &OperatorToken) -> Self {
        Self::named(&token.name, token.role)
    }

    pub fn named(name: &str, role: Role) -> Self {
        Self {
            name: name.into(),
            role,
            csrf: None,
            tenant: None,
        }
    }

    /// The tenant that a request selects. For a confined caller that is their own, and naming another is refused,
    /// whether or not it exists.
    pub fn selects<'a>(&'a self, asked: Option<&'a str>) -> Result<Option<&'a str>, ApiError> {
        match (self.tenant.as_deref(), asked) {
            (Some(own), Some(asked)) if own != asked => {
                Err(ApiError::Confined("It can't name another tenant."))
            }
            (own, asked) => Ok(own.or(asked)),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts
            .extensions
            .get()
            .cloned()
            .ok_or(ApiError::Unauthorized)
    }
}

/// Finds the token whose secret is `given`. The time that this takes must reveal nothing about a secret's bytes or
/// length. So the function compares hashes, and it compares all tokens, even after a match.
pub(crate) fn holder<'t>(tokens: &'t [OperatorToken], given: &[u8]) -> Option<&'t OperatorToken> {
    let given = TokenHash::from_token(given);
    let mut found = None;
    for token in tokens {
        let secret = token.secret.expose_secret();
        let known = TokenHash::from_secret(secret);
        let same = known.0.ct_eq(&given.0);
        // Never match a token whose secret is empty. Otherwise a caller could authenticate with an empty string.
        let set = Choice::from(u8::from(!secret.is_empty()));
        if bool::from(same & set) {
            found = Some(token);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(name: &str, secret: &str) -> OperatorToken {
        OperatorToken {
            name: name.to_owned(),
            role: Role::Read,
            secret: secret.to_owned().into(),
        }
    }

    #[test]
    fn only_the_exact_token_secret_authenticates() {
        let tokens = [token("a", "one"), token("b", "two"), token("blank", "")];
        assert_eq!(
            holder(&tokens, b"two").map(|token| token.name.as_str()),
            Some("b")
        );
        for given in [&b"tw"[..], b"two ", b"TWO", b""] {
            assert!(holder(&tokens, given).is_none(), "{given:?}");
        }
    }

    #[test]
    fn hashed_token_accepts_the_token_but_not_the_hash() {
        let hash = TokenHash::from_token(b"one").to_string();
        let tokens = [token("a", &hash)];
        assert!(holder(&tokens, b"one").is_some());
        for given in [
            hash.as_bytes(),
            &hash.as_bytes()["sha256:".len()..],
            b"two",
            b"",
        ] {
            assert!(holder(&tokens, given).is_none());
        }
    }
}
