//! Turns an error into a response, and logs the errors of the database.

use axum::Json;
use axum::response::{IntoResponse, Response};
use hookgate_store::database::without_rows;
use http::{HeaderValue, StatusCode, header};

use super::ApiError;
use super::problem::ConfigurationProblem;

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut problem = self.problem();
        if let Self::Database(error) | Self::LogoutNotStored(error) = &self {
            tracing::error!(
                error = without_rows(error),
                problem = problem.r#type.name(),
                "api.query_failed"
            );
        }

        let reason = |sentence: &str| ConfigurationProblem {
            severity: "error",
            sentence: sentence.to_owned(),
        };
        if let Self::NotReloaded(sentences) = &self {
            problem.problems = Some(sentences.lines().map(reason).collect());
        }

        let status =
            StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, Json(problem)).into_response();
        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/problem+json"),
        );
        match status {
            StatusCode::UNAUTHORIZED => {
                headers.insert(
                    header::WWW_AUTHENTICATE,
                    HeaderValue::from_static("Bearer realm=\"hookgate\""),
                );
            }
            StatusCode::SERVICE_UNAVAILABLE => {
                headers.insert(header::RETRY_AFTER, HeaderValue::from_static("5"));
            }
            _ => {}
        }

        response
    }
}
