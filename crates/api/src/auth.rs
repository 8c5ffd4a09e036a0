//! Identifies the caller, checks the caller's role, and refuses requests that a browser was tricked into sending.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{FromRequestParts, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use hookgate_config::{TokenHash, TokenRole};
use http::request::Parts;
use http::{HeaderMap, Method, Uri, header};
use secrecy::{ExposeSecret, SecretString};
use subtle::{Choice, ConstantTimeEq};

use crate::error::ApiError;
use crate::login::{self, Logouts};
use crate::{Operator, tenant_tokens};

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

/// Middleware that identifies the caller by bearer token, by a proxy's headers or by session cookie, and refuses unknown
/// callers. Without tokens and sign-in, every caller is an admin named `local`. Roles are checked later, for each route.
///
/// An `Authorization` header without a known token does not rule out the cookie, because it may be meant for a proxy.
pub async fn identify(
    State(operator): State<Arc<Operator>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let settings = operator.settings();
    let given = bearer(&parts.headers).unwrap_or_default();
    let caller = if let Some(token) = holder(&settings.tokens, given).filter(|_| !given.is_empty())
    {
        Caller::from_token(token)
    } else if let Some(confined) = tenant_tokens::holder(&operator, given).await? {
        confined
    } else if tenant_tokens::is_generated(given) {
        // It has expired or is revoked. Its holder must not get more that way, as on a gateway without tokens.
        return Err(ApiError::Unauthorized);
    } else if settings.tokens.is_empty() {
        Caller::named("local", Role::Admin)
    } else if let Some(person) = settings.configured.sign_in.by_proxy(&parts)? {
        person
    } else {
        // A layer around the router has no memory of logins, and so relies on the database alone.
        let logouts = parts
            .extensions
            .get::<Arc<Logouts>>()
            .cloned()
            .unwrap_or_default();
        login::caller(&operator, &logouts, &parts).await?
    };
    parts.extensions.insert(caller);
    Ok(next.run(Request::from_parts(parts, body)).await)
}

/// The refusal of a caller who is not known. A browser takes a 401 to mean that the password it sent for a proxy is
/// wrong (RFC 9110 section 15.5.2), and forgets it. So the dashboard, which marks its requests, gets a 403 instead.
pub(crate) fn unknown(headers: &HeaderMap) -> ApiError {
    let is_behind_a_login =
        headers.contains_key("hookgate-dashboard") && headers.contains_key(header::AUTHORIZATION);
    if is_behind_a_login {
        ApiError::NotLoggedIn
    } else {
        ApiError::Unauthorized
    }
}

fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let value = headers.get(header::AUTHORIZATION)?.as_bytes();
    let (scheme, token) = value.split_at_checked("Bearer ".len())?;
    scheme
        .eq_ignore_ascii_case(b"Bearer ")
        .then(|| token.trim_ascii())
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

/// If no tokens are configured, blocks requests that another website makes a browser send. There are three checks:
///
/// - `Host` must be a loopback name. This stops DNS rebinding, where an attacker's domain resolves to loopback.
/// - On a POST, `Origin` and `Sec-Fetch-Site` must not indicate another site.
/// - A POST must be `application/json`, which another site's HTML form can't send.
///
/// With tokens, these checks are not needed: another site has no token, and a session cookie allows changes only
/// together with the CSRF token.
pub async fn refuse_other_sites(
    State(operator): State<Arc<Operator>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    if operator.settings().tokens.is_empty() {
        check_local(request.method(), request.uri(), request.headers())?;
    }
    Ok(next.run(request).await)
}

fn check_local(method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    // An HTTP/2 request may have no `Host` header. Its host name is in the URI instead.
    let host = match headers.get(header::HOST) {
        Some(host) => host.to_str().ok().and_then(|host| host.parse().ok()),
        None => uri.authority().cloned(),
    };
    if !host.is_some_and(|host| is_loopback(host.host())) {
        return Err(ApiError::OtherSite(
            "the Host header does not name this machine's loopback",
        ));
    }
    if method.is_safe() {
        return Ok(());
    }
    if headers
        .get("sec-fetch-site")
        .is_some_and(|site| site != "same-origin" && site != "none")
    {
        return Err(ApiError::OtherSite("the request comes from another site"));
    }
    if let Some(origin) = headers.get(header::ORIGIN) {
        let origin = origin
            .to_str()
            .ok()
            .and_then(|origin| origin.parse::<Uri>().ok());
        if !origin.is_some_and(|origin| origin.host().is_some_and(is_loopback)) {
            return Err(ApiError::OtherSite("the Origin is another site"));
        }
    }
    if !is_json(headers) {
        return Err(ApiError::OtherSite(
            "a change must be sent as application/json",
        ));
    }

    Ok(())
}

pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    let value = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    value
        .and_then(|value| value.split(';').next())
        .is_some_and(|media| media.trim() == "application/json")
}

fn is_loopback(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost")
        || bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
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
    fn only_the_exact_secret_opens() {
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
    fn a_hash_opens_for_its_token_and_not_for_itself() {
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

    #[test]
    fn a_name_that_only_looks_like_loopback_is_not() {
        for host in ["localhost", "127.0.0.1", "127.8.8.8", "[::1]"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in [
            "localhost.evil.example",
            "127.0.0.1.nip.io",
            "10.0.0.1",
            "",
            "[::2]",
        ] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
