//! Manages browser sessions. `POST /login` exchanges a token for a cookie that scripts can't read.
//!
//! A login is not stored: its cookie is signed (`cookie.rs`). Only its end by a logout is (`logouts.rs`).

mod cookie;
mod logouts;

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use chrono::Utc;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::Operator;
use super::auth::{self, Caller};
use super::body::{Body, RequestBody};
use super::error::ApiError;
use super::openapi::{Answers, Description, Reads};
use super::routes::{JsonResult, OperatorState};
use cookie::Signed;
pub(crate) use logouts::Logouts;

/// How long a session lasts.
const LENGTH: Duration = Duration::from_secs(12 * 3600);
pub(crate) const COOKIE: &str = "hookgate_session";
/// The header in which a state-changing request sends the session's CSRF token. No other site can read or set it.
pub(crate) const CSRF: &str = "hookgate-csrf";

/// The routes that answer without the database, and show no payload. While the database can't say whether a login
/// has ended, the login may still read these if it was open when this process last saw it.
const DURING_OUTAGES: [&str; 5] =
    ["/api/v1/session", "/api/v1/intake", "/api/v1/intake/set-aside", "/api/v1/refusals", "/metrics"];

impl Reads for Extension<Arc<Logouts>> {}

/// The caller's own name, role and CSRF token.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Session {
    name: String,
    role: &'static str,
    /// The CSRF token to send as `hookgate-csrf` with each state-changing request. Null if the caller uses no session
    /// cookie, and so needs no CSRF token.
    csrf: Option<String>,
    /// The tenant that the caller is confined to, if any.
    tenant: Option<String>,
}

impl From<Caller> for Session {
    fn from(caller: Caller) -> Self {
        let tenant = caller.tenant.as_deref().map(str::to_owned);
        Self { name: caller.name.to_string(), role: caller.role.as_str(), csrf: caller.csrf, tenant }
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
    Extension(logouts): Extension<Arc<Logouts>>,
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
    let token = auth::holder(&settings.tokens, asked.token.trim().as_bytes()).ok_or_else(|| auth::unknown(&headers))?;
    let (signed, value) = cookie::issue(&settings, token, Utc::now().timestamp() + LENGTH.as_secs() as i64);
    logouts.opened(&signed.login);
    Ok(([(header::SET_COOKIE, cookie::set(&value, LENGTH, &headers)?)], Json(signed.caller.into())))
}

/// Ends the logins of the request's cookies, and removes the cookie. It is removed even if the database does not
/// answer, so that nobody is left logged in at a shared computer.
pub(crate) async fn logout(
    operator: OperatorState,
    Extension(logouts): Extension<Arc<Logouts>>,
    headers: HeaderMap,
) -> Result<([(HeaderName, HeaderValue); 1], Result<LoggedOut, ApiError>), ApiError> {
    let given = cookie::given(&operator.settings(), &headers, Utc::now().timestamp());
    let ending = given.into_iter().map(|signed| logouts.add(&operator.pool, signed.login));
    let stored: sqlx::Result<()> = futures_util::future::join_all(ending).await.into_iter().collect();
    let removed = [(header::SET_COOKIE, cookie::set("", Duration::ZERO, &headers)?)];
    Ok((removed, stored.map(|()| LoggedOut).map_err(ApiError::LogoutNotStored)))
}

/// The response to a logout that every gateway knows of.
#[derive(Debug)]
pub(crate) struct LoggedOut;

impl IntoResponse for LoggedOut {
    fn into_response(self) -> Response {
        StatusCode::NO_CONTENT.into_response()
    }
}

impl Answers for LoggedOut {
    fn describe(route: &mut Description<'_>) {
        route.answers(StatusCode::NO_CONTENT, "The login has ended, and the cookie is removed", None);
    }
}

/// Identifies the caller by the session cookie. A state-changing request also needs the session's CSRF token. The
/// cookie alone is not enough, because browsers also attach it to requests from other applications on the same host,
/// even on another port.
pub(crate) async fn caller(operator: &Operator, logouts: &Logouts, request: &Parts) -> Result<Caller, ApiError> {
    let sent = request.headers.get(CSRF).map_or(&b""[..], HeaderValue::as_bytes);
    let is_own = |caller: &Caller| caller.csrf.as_ref().is_some_and(|csrf| bool::from(csrf.as_bytes().ct_eq(sent)));
    let mut given = cookie::given(&operator.settings(), &request.headers, Utc::now().timestamp());
    // Of several logins, the page uses the one whose CSRF token it has.
    given.sort_by_key(|signed| !is_own(&signed.caller));
    for Signed { login, caller } in given {
        match logouts.has(operator, &login).await {
            Ok(true) => continue,
            Ok(false) => {}
            Err(_) if DURING_OUTAGES.contains(&request.uri.path()) && logouts.was_open(&login) => {}
            Err(error) => return Err(error.into()),
        }
        return if request.method.is_safe() || is_own(&caller) { Ok(caller) } else { Err(ApiError::NoCsrfToken) };
    }
    Err(auth::unknown(&request.headers))
}
