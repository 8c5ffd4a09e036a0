//! Manages browser sessions. `POST /login` exchanges a token for a cookie that scripts can't read.
//!
//! Sessions are not stored. The cookie holds its expiry time and a MAC of that time, keyed with the token's secret. The
//! cookie is therefore valid on every gateway that has the token, until the token is removed or changed.
//!
//! A token may be configured by its hash alone. That hash is not a safe MAC key, because anyone who can read the
//! configuration could then forge a cookie. For such a token, the MAC's key comes from `secrets.sealing_key`. If that
//! setting is missing, each process uses a random key.

use std::sync::LazyLock;
use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse, Response};
use chrono::Utc;
use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use schemars::JsonSchema;
use secrecy::ExposeSecret;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use subtle::ConstantTimeEq;

use super::auth::{self, Caller, OperatorToken};
use super::body::{Body, RequestBody};
use super::error::ApiError;
use super::openapi::{Answers, Description};
use super::routes::{JsonResult, OperatorState};
use super::settings::Settings;
use crate::config::TokenHash;

/// How long a session lasts.
const LENGTH: Duration = Duration::from_secs(12 * 3600);
pub(crate) const COOKIE: &str = "hookgate_session";
/// The header in which a state-changing request sends the session's CSRF token. No other site can read or set it.
pub(crate) const CSRF: &str = "hookgate-csrf";

/// The caller's own name, role and CSRF token.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Session {
    name: String,
    role: &'static str,
    /// The CSRF token to send as `hookgate-csrf` with each state-changing request. Null if the caller uses no session
    /// cookie, and so needs no CSRF token.
    csrf: Option<String>,
}

impl From<Caller> for Session {
    fn from(caller: Caller) -> Self {
        Self { name: caller.name.to_string(), role: caller.role.as_str(), csrf: caller.csrf }
    }
}

pub(crate) async fn show(caller: Caller) -> JsonResult<Session> {
    Ok(Json(caller.into()))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LoginRequest {
    token: String,
}

impl RequestBody for LoginRequest {
    const EXAMPLE: &'static str = r#"{"token": "…"}"#;

    fn read(body: &[u8]) -> Result<Self, ApiError> {
        // Leave out the parser's error message, because it could quote the token.
        let wrong = |_| ApiError::Invalid(format!("the body must be JSON such as {}", Self::EXAMPLE));
        serde_json::from_slice(body).map_err(wrong)
    }
}

/// Checks the token in the request body. If it is valid, the response sets a session cookie.
pub(crate) async fn login(
    operator: OperatorState,
    headers: HeaderMap,
    Body(asked): Body<LoginRequest>,
) -> Result<([(HeaderName, HeaderValue); 1], Json<Session>), ApiError> {
    let settings = operator.settings();
    if settings.tokens.is_empty() {
        return Err(ApiError::invalid("this gateway has no [[operator.token]], so nobody needs to log in"));
    }
    // Require JSON, which a cross-site form can't send. Otherwise another site could log the browser in with an
    // attacker's token.
    if !auth::is_json(&headers) {
        return Err(ApiError::invalid("a login must be sent as application/json"));
    }
    let token = auth::holder(&settings.tokens, asked.token.trim().as_bytes()).ok_or(ApiError::Unauthorized)?;
    let end = Utc::now().timestamp() + LENGTH.as_secs() as i64;
    let value = format!("{end}.{}", mac(&settings, token, "session", end));
    let session = Session::from(Caller::in_session(&settings, token, end));
    Ok(([(header::SET_COOKIE, cookie(&value, LENGTH, &headers)?)], Json(session)))
}

/// Removes the cookie.
pub(crate) async fn logout(headers: HeaderMap) -> Result<LoggedOut, ApiError> {
    cookie("", Duration::ZERO, &headers).map(LoggedOut)
}

/// The response to a logout. It sets an expired cookie, which deletes the session cookie.
#[derive(Debug)]
pub(crate) struct LoggedOut(HeaderValue);

impl IntoResponse for LoggedOut {
    fn into_response(self) -> Response {
        (StatusCode::NO_CONTENT, [(header::SET_COOKIE, self.0)]).into_response()
    }
}

impl Answers for LoggedOut {
    fn describe(route: &mut Description<'_>) {
        route.answers(StatusCode::NO_CONTENT, "The cookie is removed", None);
    }
}

/// Builds the session cookie, marked `Secure` if the browser loaded the dashboard over HTTPS. The `Origin` header shows
/// whether it did. The connection does not, because behind a proxy hookgate sees only plain HTTP.
fn cookie(value: &str, age: Duration, headers: &HeaderMap) -> Result<HeaderValue, ApiError> {
    let over_tls = headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
    let secure = if over_tls { "; Secure" } else { "" };
    let text = format!("{COOKIE}={value}; Path=/; Max-Age={}; HttpOnly; SameSite=Strict{secure}", age.as_secs());
    HeaderValue::try_from(text).map_err(|_| ApiError::Unauthorized)
}

impl Caller {
    fn in_session(settings: &Settings, token: &OperatorToken, end: i64) -> Self {
        Self { csrf: Some(mac(settings, token, "csrf", end)), ..Self::of(token) }
    }
}

/// Identifies the caller by the session cookie. A state-changing request also needs the session's CSRF token. The
/// cookie alone is not enough, because browsers also attach it to requests from other applications on the same host,
/// even on another port.
pub(crate) fn caller(settings: &Settings, method: &Method, headers: &HeaderMap) -> Result<Caller, ApiError> {
    let now = Utc::now().timestamp();
    let caller = given(headers).and_then(|value| holder(settings, value, now)).ok_or(ApiError::Unauthorized)?;
    let sent = headers.get(CSRF).map_or(&b""[..], HeaderValue::as_bytes);
    let is_own = caller.csrf.as_ref().is_some_and(|csrf| bool::from(csrf.as_bytes().ct_eq(sent)));
    if method.is_safe() || is_own { Ok(caller) } else { Err(ApiError::NoCsrfToken) }
}

fn given(headers: &HeaderMap) -> Option<&str> {
    let lines = headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    let mut pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == COOKIE).map(|(_, value)| value)
}

fn holder(settings: &Settings, cookie: &str, now: i64) -> Option<Caller> {
    let (end, given) = cookie.split_once('.').filter(|(_, given)| !given.is_empty())?;
    let end: i64 = end.parse().ok().filter(|end| *end > now)?;
    let signed =
        |token: &&OperatorToken| bool::from(mac(settings, token, "session", end).as_bytes().ct_eq(given.as_bytes()));
    let mut usable = settings.tokens.iter().filter(|token| !token.secret.expose_secret().is_empty());
    usable.find(signed).map(|token| Caller::in_session(settings, token, end))
}

fn mac(settings: &Settings, token: &OperatorToken, purpose: &str, end: i64) -> String {
    /// A random MAC key for tokens that are configured as a hash, used if there is no sealing key. Sessions signed with
    /// this key are invalid after a restart.
    static OWN: LazyLock<[u8; 32]> = LazyLock::new(rand::random);

    let text = format!("hookgate {purpose} {end}");
    let secret = token.secret.expose_secret();
    match TokenHash::parse(secret) {
        None => signed(secret.as_bytes(), text.as_bytes()),
        Some(hash) => {
            let shared = settings.configured.sealing.of_sessions().unwrap_or(&OWN);
            signed(shared, &[&hash.0, text.as_bytes()].concat())
        }
    }
}

fn signed(key: &[u8], text: &[u8]) -> String {
    // HMAC accepts keys of any length, so `new_from_slice` can't fail. Even if it did, returning an empty MAC is safe:
    // `holder` rejects a cookie with an empty MAC.
    let Ok(mac) = Hmac::<Sha256>::new_from_slice(key) else {
        return String::new();
    };
    hex::encode(mac.chain_update(text).finalize().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::auth::Role;

    fn token(name: &str, secret: &str) -> OperatorToken {
        OperatorToken { name: name.to_owned(), role: Role::Operate, secret: secret.to_owned().into() }
    }

    #[test]
    fn a_session_ends_at_its_time_and_with_its_token() {
        let hash = TokenHash::of(b"three").to_string();
        let tokens = vec![token("a", "one"), token("b", "two"), token("blank", ""), token("c", &hash)];
        let all = Settings { tokens, ..Settings::default() };
        let one = Settings { tokens: all.tokens[..1].to_vec(), ..Settings::default() };
        let cookie = |token: &OperatorToken, end: i64| format!("{end}.{}", mac(&all, token, "session", end));
        for (place, name) in [(1, "b"), (3, "c")] {
            let valid = cookie(&all.tokens[place], 100);
            assert_eq!(holder(&all, &valid, 99).map(|caller| caller.name.to_string()).as_deref(), Some(name));
            assert!(holder(&all, &valid, 100).is_none(), "it has ended");
            assert!(holder(&one, &valid, 99).is_none(), "the token is gone");
            assert!(holder(&all, &valid.replace("100.", "200."), 99).is_none(), "its end was moved");
        }
        assert!(holder(&all, &cookie(&all.tokens[2], 100), 99).is_none(), "a token without a secret");
        let forged = format!("100.{}", signed(hash.as_bytes(), b"hookgate session 100"));
        for bad in ["", ".", "100.", "100", &format!("100.{}", mac(&all, &all.tokens[1], "csrf", 100)), &forged] {
            assert!(holder(&all, bad, 99).is_none(), "{bad}");
        }
    }
}
