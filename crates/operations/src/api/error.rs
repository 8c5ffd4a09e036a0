//! Defines the API's errors, and what a client is told of each. Internal error texts are not shown to clients.

mod response;

use chrono::{DateTime, SecondsFormat, Utc};
use http::StatusCode;

use hookgate_base::sealing::missing_key;
use hookgate_base::sqlstate::ErrorClass;
use hookgate_store::database::Unreplicated;
pub(crate) use response::ProblemShown;
use response::ProblemType;

/// Why a request to the API failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("no known token was given")]
    Unauthorized,
    /// Like `Unauthorized`, but with the status 403.
    #[error("no known token or login was given")]
    NotLoggedIn,
    #[error("the logout is not stored yet")]
    LogoutNotStored(#[source] sqlx::Error),
    #[error("the token's role is too low: {0}")]
    RoleTooLow(&'static str),
    /// The caller is confined to a tenant. The text is a sentence that says what such a token can't do.
    #[error("the token is confined to a tenant")]
    Confined(&'static str),
    #[error("refused as cross-site: {0}")]
    OtherSite(&'static str),
    /// A proxy vouches for the request, but another site may have caused it.
    #[error("refused as cross-site: {0}")]
    OtherPage(&'static str),
    #[error("{0}")]
    NotSignedIn(String),
    /// A person has signed in, but is in no group that has a role.
    #[error("{0}")]
    NoRole(String),
    #[error("the session's CSRF token is missing or wrong")]
    NoCsrfToken,
    #[error("not found: {0}")]
    NotFound(&'static str),
    #[error("not found: {0}")]
    Unknown(String),
    /// A delivery is in the archive. The text says how to restore it.
    #[error("archived: {0}")]
    Archived(String),
    /// The content of a delivery was erased at this time.
    #[error("erased at {0}")]
    Erased(DateTime<Utc>),
    #[error("wrong method")]
    WrongMethod,
    #[error("bad request: {0}")]
    Invalid(String),
    #[error("the body is too large")]
    TooLarge,
    #[error("conflicts with the current state: {0}")]
    Conflict(String),
    /// A reload was refused. Holds the errors that `hookgate check` would print, one per line.
    #[error("the configuration was not reloaded: {0}")]
    NotReloaded(String),
    #[error("the start waits for the database")]
    Starting,
    /// Commits wait for a standby. If the change `has_begun`, its own may be one of them.
    #[error("{why}")]
    NoStandby { why: Unreplicated, has_begun: bool },
    #[error("the bucket failed: {0}")]
    Bucket(#[from] hookgate_receive::intake::bucket::Fault),
    #[error("the database failed")]
    Database(#[source] sqlx::Error),
}

/// A problem and the HTTP status of its response.
struct Problem {
    kind: ProblemType,
    title: &'static str,
    status: StatusCode,
    detail: String,
    action: &'static str,
}

impl Problem {
    fn not_found(what: &str) -> Self {
        Self {
            kind: ProblemType::NotFound,
            title: "Not found",
            status: StatusCode::NOT_FOUND,
            detail: sentence(what),
            action: "Check the path and the names in the request; GET / lists the paths.",
        }
    }
}

impl ApiError {
    pub(crate) fn invalid(detail: &str) -> Self {
        Self::Invalid(detail.to_owned())
    }

    fn problem(&self) -> Problem {
        match self {
            Self::Unauthorized => Problem {
                kind: ProblemType::Unauthorized,
                title: "A token is needed",
                status: StatusCode::UNAUTHORIZED,
                detail: "The request carries no token, or one that is unknown, expired or revoked.".to_owned(),
                action: "Send 'Authorization: Bearer <token>' with the secret of an [[operator.token]].",
            },
            Self::NotLoggedIn => Problem { status: StatusCode::FORBIDDEN, ..Self::Unauthorized.problem() },
            Self::LogoutNotStored(_) => Problem {
                kind: ProblemType::DatabaseUnavailable,
                title: "The database did not answer",
                status: StatusCode::SERVICE_UNAVAILABLE,
                detail: "You are logged out here. Other gateways learn of it when the database answers again."
                    .to_owned(),
                action: "If the cookie was copied and this gateway stops before then, change the token.",
            },
            Self::RoleTooLow(needed) => Problem {
                kind: ProblemType::RoleTooLow,
                title: "This token may not do that",
                status: StatusCode::FORBIDDEN,
                detail: format!("This needs the role '{needed}'."),
                action: "Use a token with at least that role, or raise this token's role in the configuration.",
            },
            Self::Confined(what) => Problem {
                kind: ProblemType::RoleTooLow,
                title: "This token may not do that",
                status: StatusCode::FORBIDDEN,
                detail: format!("The token is confined to one tenant. {what}"),
                action: "Use a token without a tenant.",
            },
            Self::OtherSite(what) => Problem {
                kind: ProblemType::OtherSite,
                title: "Refused as a request from another site",
                status: StatusCode::FORBIDDEN,
                detail: format!("Without tokens the API answers local clients only; {what}."),
                action: "Call it as http://127.0.0.1 or http://localhost, and send changes with \
                         'Content-Type: application/json'; or configure an [[operator.token]].",
            },
            Self::OtherPage(what) => Problem {
                detail: sentence(what),
                action: "Use the dashboard at its own address, or send a token.",
                ..Self::OtherSite(what).problem()
            },
            Self::NotSignedIn(why) => Problem {
                kind: ProblemType::SignInFailed,
                title: "The sign-in failed",
                status: StatusCode::FORBIDDEN,
                detail: sentence(why),
                action: "Sign in again. If that fails too, show this to whoever runs the gateway.",
            },
            Self::NoRole(why) => Problem {
                kind: ProblemType::NoRole,
                title: "You have no role here",
                status: StatusCode::FORBIDDEN,
                detail: sentence(why),
                action: "Ask whoever runs the gateway to add you to a group, or your group to [operator.groups].",
            },
            Self::NoCsrfToken => Problem {
                kind: ProblemType::CsrfTokenMissing,
                title: "Refused as a request from another page",
                status: StatusCode::FORBIDDEN,
                detail: "A change made with a session cookie needs the session's CSRF token.".to_owned(),
                action: "Send the 'csrf' of GET /api/v1/session as the header 'hookgate-csrf'.",
            },
            Self::NotFound(what) => Problem::not_found(what),
            Self::Unknown(what) => Problem::not_found(what),
            Self::Archived(what) => Problem {
                kind: ProblemType::Archived,
                title: "The delivery is in the archive",
                action: "Restore its day, and ask again.",
                ..Problem::not_found(what)
            },
            Self::Erased(at) => Problem {
                kind: ProblemType::Erased,
                title: "The content was erased",
                status: StatusCode::GONE,
                detail: format!(
                    "An operator erased the content of this delivery at {}. Without it, no handler can run.",
                    at.to_rfc3339_opts(SecondsFormat::Secs, true)
                ),
                action: "Have the provider send the event with a new id, if a handler must run again.",
            },
            Self::WrongMethod => Problem {
                kind: ProblemType::MethodNotAllowed,
                title: "This path does not take that method",
                status: StatusCode::METHOD_NOT_ALLOWED,
                detail: "The path exists but not for this method.".to_owned(),
                action: "Use a method that the Allow header names.",
            },
            Self::Invalid(detail) => Problem {
                kind: ProblemType::InvalidRequest,
                title: "The request can't be understood",
                status: StatusCode::BAD_REQUEST,
                detail: sentence(detail),
                action: "Fix the error in 'detail' and retry; GET /openapi.json lists every parameter.",
            },
            Self::TooLarge => Problem {
                kind: ProblemType::BodyTooLarge,
                title: "The body is too large",
                status: StatusCode::PAYLOAD_TOO_LARGE,
                detail: "The request's body is larger than 64 kB, or 8 MB for /endpoints/bulk.".to_owned(),
                action: "Send less at once, for example fewer ids.",
            },
            Self::Conflict(detail) => Problem {
                kind: ProblemType::Conflict,
                title: "Conflicts with the current state",
                status: StatusCode::CONFLICT,
                detail: sentence(detail),
                action: "Read the current state with GET, and resolve the conflict in 'detail' before you retry.",
            },
            Self::NotReloaded(sentences) => Problem {
                kind: ProblemType::ConfigurationRefused,
                title: "The configuration was not reloaded",
                status: StatusCode::CONFLICT,
                detail: sentences.clone(),
                action: "Nothing has changed. Correct the configuration on the gateway's machine, and reload again.",
            },
            Self::Starting => Problem {
                kind: ProblemType::DatabaseUnavailable,
                title: "The database did not answer",
                status: StatusCode::SERVICE_UNAVAILABLE,
                detail: "This gateway has been waiting for its database since it started, or since that was replaced."
                    .to_owned(),
                action: "Retry in a few seconds. The log line 'start.waiting' has the cause.",
            },
            Self::NoStandby { why, has_begun: false } => Problem {
                kind: ProblemType::DatabaseUnavailable,
                title: "No standby confirms commits",
                status: StatusCode::SERVICE_UNAVAILABLE,
                detail: format!("Nothing was changed. {why}."),
                action: "Retry when a standby is back.",
            },
            Self::NoStandby { why, has_begun: true } => Problem {
                kind: ProblemType::DatabaseUnavailable,
                title: "No standby confirms commits",
                status: StatusCode::SERVICE_UNAVAILABLE,
                detail: format!("The change is not confirmed, and may still take effect. {why}."),
                action: "When a standby is back, look whether the change was made before you repeat it.",
            },
            Self::Bucket(why) => Problem {
                kind: ProblemType::BucketUnavailable,
                title: "The bucket of the intake log can't be used",
                status: StatusCode::SERVICE_UNAVAILABLE,
                detail: sentence(&why.to_string()),
                action: "Retry when the bucket answers again.",
            },
            Self::Database(error) if let Some(why) = missing_key(error) => Problem {
                kind: ProblemType::Sealed,
                title: "This gateway lacks the decryption key",
                status: StatusCode::SERVICE_UNAVAILABLE,
                detail: sentence(&format!("the payload can't be read: {why}")),
                action: "Give this gateway the key that the detail names, and restart it.",
            },
            Self::Database(error) if ErrorClass::of(error) == Some(ErrorClass::Canceled) => Problem {
                kind: ProblemType::SearchTooLong,
                title: "The search took too long",
                status: StatusCode::SERVICE_UNAVAILABLE,
                detail: "The search was stopped after 5 s so that it does not slow down ingest.".to_owned(),
                action: "Narrow the search with after and before, or retry when the database is less busy.",
            },
            Self::Database(error) if is_our_mistake(error) => Problem {
                kind: ProblemType::InternalError,
                title: "Internal error in hookgate",
                status: StatusCode::INTERNAL_SERVER_ERROR,
                detail: "The request was understood but could not be answered.".to_owned(),
                action: "The log has the cause; please report it with the version and the request's path.",
            },
            Self::Database(_) => Problem {
                kind: ProblemType::DatabaseUnavailable,
                title: "The database did not answer",
                status: StatusCode::SERVICE_UNAVAILABLE,
                detail: "The database did not answer.".to_owned(),
                action: "Retry in a few seconds. GET /readyz shows which check fails, and the log has the cause.",
            },
        }
    }
}

impl From<sqlx::Error> for ApiError {
    fn from(error: sqlx::Error) -> Self {
        match ErrorClass::of(&error) {
            Some(ErrorClass::Character) => Self::Invalid(
                "the filter contains a NUL character, which hookgate stores as ␀: search for ␀ instead".to_owned(),
            ),
            _ => Self::Database(error),
        }
    }
}

/// Whether the error indicates a bug in hookgate: Postgres refused the SQL or returned an unexpected result. A retry
/// would fail in the same way.
fn is_our_mistake(error: &sqlx::Error) -> bool {
    use sqlx::Error::{ColumnDecode, ColumnNotFound, Decode, Encode, RowNotFound};
    matches!(error, ColumnDecode { .. } | ColumnNotFound(_) | Decode(_) | Encode(_) | RowNotFound)
        || ErrorClass::of(error).is_some_and(ErrorClass::is_final)
}

/// Capitalizes `text` and adds a full stop. A leading field name (`filter.source: …`, `rate must …`) stays lowercase.
fn sentence(text: &str) -> String {
    let (word, rest) = text.split_once(' ').unwrap_or_default();
    if word.contains(['.', '_', ':']) || rest.starts_with("must ") {
        return format!("{}.", text.trim_end_matches('.'));
    }
    let mut chars = text.chars();
    let first = chars.next().map(|c| c.to_uppercase().to_string()).unwrap_or_default();
    format!("{first}{}.", chars.as_str().trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_database_said_is_not_shown() {
        let inside = sqlx::Error::Protocol("password of role hookgate".to_owned());
        let problem = ApiError::from(inside).problem();
        assert_eq!(problem.status, StatusCode::SERVICE_UNAVAILABLE);
        let mistake = ApiError::from(sqlx::Error::RowNotFound).problem();
        assert_eq!(mistake.status, StatusCode::INTERNAL_SERVER_ERROR, "asking again would not help");
        assert!(!format!("{} {}", problem.detail, problem.action).contains("password"));
    }
}
