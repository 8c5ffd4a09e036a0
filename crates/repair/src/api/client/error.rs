//! Says why a provider's API did not do what was asked. This module does no I/O.

use std::fmt;
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_base::retry_after;
use hookgate_config::show_duration;
use hookgate_net::http::service::Echoes;
use http::{HeaderMap, StatusCode, header};
use serde_json::Value;

use super::Response;

/// A longer wait is taken for a mistake, which must not stop repair for good.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Where providers put the sentences of an error.
const MESSAGES: [&str; 8] = [
    "/message",
    "/error/message",
    "/error/detail",
    "/error_description",
    "/errors/0/message",
    "/errors/0/detail",
    "/errors/0",
    "/error",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The credentials are wrong or have expired (401).
    Credentials,
    /// They lack a permission (403).
    Forbidden,
    /// A rate limit was reached. [`ApiError::retry_after`] has the wait, if the provider named one.
    Limited,
    /// No answer came, or a 5xx.
    Unavailable,
    NotFound,
    /// Any other refusal.
    Refused,
    /// The answer is not what the provider documents.
    Unreadable,
}

/// Its text names the cause and the next step, and holds no credential.
#[derive(Clone)]
pub struct ApiError {
    kind: ErrorKind,
    cause: String,
    advice: String,
    wait: Option<Duration>,
    response: Option<Box<Response>>,
}

impl ApiError {
    /// An error that a provider's file finds itself. `text` must hold no credential and no payload.
    pub fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        Self {
            kind,
            cause: text.into(),
            advice: String::new(),
            wait: None,
            response: None,
        }
    }

    pub(crate) fn unreadable(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unreadable, text)
    }

    pub fn refused(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::Refused, text)
    }

    /// Replaces the next step with one that is particular to the provider.
    pub fn advise(self, advice: impl Into<String>) -> Self {
        Self {
            advice: advice.into(),
            ..self
        }
    }

    /// Makes it a rate limit with this wait.
    pub(crate) fn limited_for(self, wait: Duration) -> Self {
        let wait = wait.min(MAX_RETRY_AFTER);
        let shown = Duration::from_secs(wait.as_secs() + u64::from(wait.subsec_nanos() > 0));
        let advice = format!("it can be asked again in {}", show_duration(shown));
        Self {
            kind: ErrorKind::Limited,
            wait: Some(wait),
            advice,
            ..self
        }
    }

    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub fn status(&self) -> Option<u16> {
        self.response
            .as_ref()
            .map(|response| response.status.as_u16())
    }

    /// How long the provider wants to be left alone.
    pub fn retry_after(&self) -> Option<Duration> {
        self.wait
    }

    /// The refusal itself, for its error code. It may repeat credentials, so never show it.
    pub(crate) fn response(&self) -> Option<&Response> {
        self.response.as_deref()
    }

    /// The request, its status and `advice`, without the provider's message. `None` if there was no response.
    pub(crate) fn without_quote(&self, advice: &str) -> Option<String> {
        let response = self.response()?;
        let status = shown(response.status);
        let separator = if advice.is_empty() { "" } else { "; " };
        Some(format!(
            "{} was answered with {status}{separator}{advice}",
            response.asked
        ))
    }

    /// Judges a response whose status is not 2xx.
    pub(super) fn from_response(response: Response, echoes: &Echoes) -> Self {
        let status = response.status;
        let provider_message = provider_message(&response.body, echoes);
        let asked = retry_after(&response.headers, response.date());
        let wait = asked
            .max(used_up(&response.headers, response.date()))
            .map(|wait| wait.min(MAX_RETRY_AFTER));
        // GitHub also answers 403 at a limit, and not always with a header:
        // <https://docs.github.com/rest/using-the-rest-api/rate-limits-for-the-rest-api#exceeding-the-rate-limit>.
        let is_limit =
            wait.is_some() || provider_message.to_ascii_lowercase().contains("rate limit");
        let (kind, advice) = match status.as_u16() {
            401 => (
                ErrorKind::Credentials,
                "the credentials of `repair` are wrong or have expired: renew them",
            ),
            429 => (
                ErrorKind::Limited,
                "if this goes on, set a lower `repair.rate`",
            ),
            403 if is_limit => (
                ErrorKind::Limited,
                "if this goes on, set a lower `repair.rate`",
            ),
            403 => (
                ErrorKind::Forbidden,
                "give the credentials of `repair` the permission",
            ),
            404 | 410 => (
                ErrorKind::NotFound,
                "check the options of `repair`, and what its credentials may see",
            ),
            408 | 500.. => (
                ErrorKind::Unavailable,
                "if this goes on, see the provider's status page",
            ),
            300..=399 => (
                ErrorKind::Refused,
                "the redirect is not followed: correct `repair.api_url`",
            ),
            _ => (ErrorKind::Refused, ""),
        };
        let colon = if provider_message.is_empty() {
            ""
        } else {
            ": "
        };
        let cause = format!(
            "{} was answered with {}{colon}{provider_message}",
            response.asked,
            shown(status)
        );
        let error = Self {
            kind,
            cause,
            advice: advice.to_owned(),
            wait,
            response: Some(Box::new(response)),
        };
        match wait {
            Some(wait) if kind == ErrorKind::Limited => error.limited_for(wait),
            _ => error,
        }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.advice.as_str() {
            "" => f.write_str(&self.cause),
            advice => write!(f, "{}; {advice}", self.cause.trim_end_matches('.')),
        }
    }
}

impl fmt::Debug for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind)
    }
}

impl std::error::Error for ApiError {}

fn shown(status: StatusCode) -> String {
    format!(
        "{} {}",
        status.as_u16(),
        status.canonical_reason().unwrap_or_default()
    )
    .trim_end()
    .to_owned()
}

/// The provider's own words. An error page in HTML has none worth quoting.
fn provider_message(body: &[u8], echoes: &Echoes) -> String {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let sentences: Vec<_> = MESSAGES
        .iter()
        .filter_map(|place| json.pointer(place)?.as_str())
        .collect();
    if !sentences.is_empty() {
        echoes.quote(sentences.join(": ").as_bytes())
    } else if body.trim_ascii_start().starts_with(b"<") {
        String::new()
    } else {
        echoes.quote(body)
    }
}

/// How long it takes until there are requests again, if the headers say that none is left. GitHub and GitLab give the
/// time in Unix seconds: <https://docs.gitlab.com/administration/settings/user_and_ip_rate_limits/#response-headers>.
pub(super) fn used_up(headers: &HeaderMap, now: DateTime<Utc>) -> Option<Duration> {
    let number = |name: &str| headers.get(name)?.to_str().ok()?.trim().parse::<i64>().ok();
    let names = [
        ("x-ratelimit-remaining", "x-ratelimit-reset"),
        ("ratelimit-remaining", "ratelimit-reset"),
    ];
    let reset = names
        .iter()
        .find_map(|(left, reset)| number(reset).filter(|_| number(left) == Some(0)))?;
    let seconds = u64::try_from(reset.checked_sub(now.timestamp())?).ok()?;
    Some(Duration::from_secs(seconds.max(1)).min(MAX_RETRY_AFTER))
}

/// The time of a response by the provider's clock.
pub(super) fn date(headers: &HeaderMap) -> Option<DateTime<Utc>> {
    httpdate::parse_http_date(headers.get(header::DATE)?.to_str().ok()?)
        .ok()
        .map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(
        status: u16,
        headers: &[(&'static str, &'static str)],
        body: &'static str,
    ) -> ApiError {
        let date = [("date", "Thu, 01 Jan 1970 00:16:40 GMT")];
        let headers = headers
            .iter()
            .chain(&date)
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let response = Response {
            status: StatusCode::from_u16(status).unwrap(),
            headers: headers.collect(),
            body: body.into(),
            asked: "GET api.test/events".to_owned(),
            elapsed: Duration::ZERO,
        };
        let mut echoes = Echoes::default();
        echoes.add("s3cret/token");
        ApiError::from_response(response, &echoes)
    }

    #[test]
    fn rate_limit_403_is_distinguished_from_forbidden_and_uses_the_providers_clock() {
        let judged = |status, headers, body| {
            let error = error(status, headers, body);
            (error.kind(), error.retry_after().map(|wait| wait.as_secs()))
        };
        let reset = ("x-ratelimit-reset", "1090");
        let (none_left, some_left) = (
            [("x-ratelimit-remaining", "0"), reset],
            [("x-ratelimit-remaining", "7"), reset],
        );
        assert_eq!(judged(403, &none_left, ""), (ErrorKind::Limited, Some(90)));
        assert_eq!(judged(403, &some_left, ""), (ErrorKind::Forbidden, None));
        assert_eq!(
            judged(403, &some_left, r#"{"message":"a secondary rate limit"}"#),
            (ErrorKind::Limited, None)
        );
        assert_eq!(
            judged(403, &[("retry-after", "30")], ""),
            (ErrorKind::Limited, Some(30))
        );
        assert_eq!(
            judged(429, &[("retry-after", "99999999999999999999")], ""),
            (ErrorKind::Limited, Some(86_400))
        );
        assert_eq!(
            judged(503, &[("retry-after", "30")], ""),
            (ErrorKind::Unavailable, Some(30))
        );
    }

    #[test]
    fn provider_error_message_is_quoted_with_credentials_masked() {
        assert_eq!(
            error(
                401,
                &[],
                r#"{"error":{"message":"Invalid key:\n s3cret\/token."}}"#
            )
            .to_string(),
            "GET api.test/events was answered with 401 Unauthorized: Invalid key: ***; the credentials of `repair` are \
             wrong or have expired: renew them"
        );
        assert!(
            format!("{:?}", error(400, &[], "no ?key=s3cret%2Ftoken"))
                .ends_with("400 Bad Request: no ?key=***")
        );
        assert!(
            !error(502, &[], "<html>Unicorn</html>")
                .to_string()
                .contains("html")
        );
    }
}
