//! The two routes of a sign-in. They are beside `/login`, because a cookie's path is the folder of the route that sets it.

use std::sync::Arc;
use std::time::Duration;

use axum::response::AppendHeaders;
use axum::{Extension, Json};
use chrono::Utc;
use hookgate_store::database::{query, with_timeout};
use hookgate_store::sql::admin::audit::audit;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use subtle::ConstantTimeEq;

use super::{Oidc, PendingSignIn, SIGN_IN_TIMEOUT, refused};
use crate::body::is_json;
use crate::login::cookie::{self, COOKIE};
use crate::login::sign_in::SignIn;
use crate::login::{Logouts, Session};
use crate::{ApiError, Body, OperatorState, RequestBody};

/// The cookie of the sign-ins that have begun, the newest first, with dots between them.
const PENDING_COOKIE: &str = "hookgate_sign_in";
/// How many tabs of a browser can sign in at a time.
const MAX_PENDING_SIGN_INS: usize = 5;
/// How long a sign-in waits for the database.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The sign-in page to which the browser should go.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SignInPage {
    url: String,
}

/// The parameters with which the provider sent the browser back.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SignInReturn {
    code: String,
    state: String,
    iss: Option<String>,
}

impl RequestBody for SignInReturn {
    const EXAMPLE: &'static str = r#"{"code": "…", "state": "…"}"#;
}

/// Requires JSON, which another site's form can't send.
fn oidc<'s>(sign_in: &'s SignIn, headers: &HeaderMap) -> Result<&'s Oidc, ApiError> {
    let oidc = sign_in
        .oidc
        .as_ref()
        .ok_or(ApiError::NotFound("this gateway has no [operator.oidc]"))?;
    is_json(headers)
        .then_some(oidc)
        .ok_or_else(|| ApiError::invalid("a sign-in must be sent as application/json"))
}

/// The sign-ins that this browser has begun and may still finish, each with its sealed text.
fn pending<'h>(oidc: &Oidc, headers: &'h HeaderMap) -> Vec<(&'h str, PendingSignIn)> {
    let now = Utc::now().timestamp();
    let sealed = cookie::values(headers, PENDING_COOKIE)
        .flat_map(|value| value.split('.').take(MAX_PENDING_SIGN_INS));
    let opened =
        sealed.filter_map(|text| Some((text, oidc.open::<PendingSignIn>("sign-in", text)?)));
    opened.filter(|(_, begun)| begun.end > now).collect()
}

fn pending_cookie(sealed: &[&str], headers: &HeaderMap) -> Result<HeaderValue, ApiError> {
    let age = if sealed.is_empty() {
        Duration::ZERO
    } else {
        SIGN_IN_TIMEOUT
    };
    cookie::set(
        PENDING_COOKIE,
        &sealed[..sealed.len().min(MAX_PENDING_SIGN_INS)].join("."),
        age,
        headers,
    )
}

pub async fn start(
    operator: OperatorState,
    headers: HeaderMap,
) -> Result<([(HeaderName, HeaderValue); 1], Json<SignInPage>), ApiError> {
    let settings = operator.settings();
    let oidc = oidc(&settings.configured.sign_in, &headers)?;
    let (url, begun) = oidc.begin().await?;
    let mut sealed = vec![begun.as_str()];
    sealed.extend(pending(oidc, &headers).into_iter().map(|(text, _)| text));
    Ok((
        [(header::SET_COOKIE, pending_cookie(&sealed, &headers)?)],
        Json(SignInPage { url: url.into() }),
    ))
}

/// No session begins without its line in the audit trail, which ties the name to the provider's lasting `sub`.
pub async fn finish(
    operator: OperatorState,
    Extension(logouts): Extension<Arc<Logouts>>,
    headers: HeaderMap,
    Body(back): Body<SignInReturn>,
) -> Result<(AppendHeaders<[(HeaderName, HeaderValue); 2]>, Json<Session>), ApiError> {
    let settings = operator.settings();
    let sign_in = &settings.configured.sign_in;
    let oidc = oidc(sign_in, &headers)?;
    let mut open = pending(oidc, &headers);
    let meant = open
        .iter()
        .position(|(_, begun)| bool::from(begun.state.as_bytes().ct_eq(back.state.as_bytes())));
    let (_, begun) = meant.map(|position| open.remove(position)).ok_or_else(|| {
        refused(
            "this browser did not begin this sign-in in the last 15 minutes, or the gateways differ in \
             `secrets.sealing_key` or `operator.oidc`",
        )
    })?;
    let (session, logout_url) = oidc
        .finish(&sign_in.roles, &begun, &back.code, back.iss.as_deref())
        .await
        .inspect_err(|error| {
            tracing::warn!(%error, "sign_in.refused");
        })?;
    let value = oidc.seal("session", &session)?;
    let signed = oidc
        .session(&sign_in.roles, &value, session.start)
        .ok_or_else(|| refused("your name and group do not fit a cookie"))?;

    let detail = json!({ "issuer": oidc.settings().issuer, "role": signed.caller.role.as_str() });
    let (name, subject) = (session.name.as_str(), session.subject.as_str());
    let noted = query(&operator.pool, async |conn| {
        audit(conn, name, "session.start", subject, &detail).await
    });
    with_timeout(DATABASE_TIMEOUT, noted).await?;
    logouts.opened(&signed.login);
    let others: Vec<&str> = open.into_iter().map(|(text, _)| text).collect();
    let cookies = [
        cookie::set(COOKIE, &value, oidc.settings().session, &headers)?,
        pending_cookie(&others, &headers)?,
    ];
    let cookies = AppendHeaders(cookies.map(|cookie| (header::SET_COOKIE, cookie)));
    Ok((cookies, Json(Session::new(signed.caller, logout_url))))
}
