//! Parses the JSON bodies of requests. Errors name the member that is wrong.

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest, Request};
use axum::response::IntoResponse;
use http::{HeaderMap, StatusCode, header};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::error::ApiError;
use crate::openapi::{DescribeRequest, Description};

/// A type that can be parsed from the JSON body of an API request.
pub trait RequestBody: DeserializeOwned + JsonSchema {
    /// An example of a valid body, shown in errors and in `/openapi.json`.
    const EXAMPLE: &'static str;
    /// Whether an empty body means `{}`.
    const IS_OPTIONAL: bool = false;
    /// The maximum size of the body, in bytes.
    const MAX_BYTES: usize = crate::MAX_BODY_BYTES;

    fn read(body: &[u8]) -> Result<Self, ApiError> {
        let refuse = |why: String| {
            ApiError::Invalid(format!(
                "the body must be JSON such as {}: {why}",
                Self::EXAMPLE
            ))
        };
        let body = match body.trim_ascii() {
            [] if Self::IS_OPTIONAL => b"{}",
            // Serde would take a list for the members in their order. `[]` is how PHP writes an empty object.
            [b'[', rest @ ..] if rest.trim_ascii() != b"]" => {
                return Err(refuse("it is a list".to_owned()));
            }
            body => body,
        };
        let mut json = serde_json::Deserializer::from_slice(body);
        let read = serde_path_to_error::deserialize(&mut json).map_err(|error| {
            match error.path().to_string().as_str() {
                "." => error.inner().to_string(),
                path => format!("{path}: {}", error.inner()),
            }
        });
        let read =
            read.and_then(|read| json.end().map(|()| read).map_err(|error| error.to_string()));
        read.map_err(refuse)
    }
}

/// Extracts the request body as `T`. This extractor must be the route handler's last argument.
#[derive(Debug)]
pub struct Body<T>(pub T);

impl<S: Send + Sync, T: RequestBody> FromRequest<S> for Body<T> {
    type Rejection = ApiError;

    async fn from_request(mut request: Request, state: &S) -> Result<Self, ApiError> {
        DefaultBodyLimit::max(T::MAX_BYTES).apply(&mut request);
        let body = Bytes::from_request(request, state)
            .await
            .map_err(|refused| match refused.into_response().status() {
                StatusCode::PAYLOAD_TOO_LARGE => ApiError::TooLarge,
                _ => ApiError::invalid("the request body is incomplete"),
            })?;
        T::read(&body).map(Self)
    }
}

impl<T: RequestBody> DescribeRequest for Body<T> {
    fn describe(route: &mut Description<'_>) {
        debug_assert!(
            T::read(T::EXAMPLE.as_bytes()).is_ok(),
            "the example is refused: {}",
            T::EXAMPLE
        );
        route.reads::<T>(T::EXAMPLE, T::IS_OPTIONAL);
    }
}

pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    let value = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    value
        .and_then(|value| value.split(';').next())
        .is_some_and(|media| media.trim() == "application/json")
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize, JsonSchema)]
    #[serde(deny_unknown_fields)]
    struct Search {
        filter: Filter,
    }

    #[derive(Debug, Deserialize, JsonSchema)]
    struct Filter {
        ids: Vec<u8>,
    }

    impl RequestBody for Search {
        const EXAMPLE: &'static str = r#"{"filter": {"ids": [1]}}"#;
    }

    #[test]
    fn invalid_body_error_names_the_field_and_shows_an_example() {
        assert_eq!(
            Search::read(Search::EXAMPLE.as_bytes()).unwrap().filter.ids,
            [1]
        );
        for (body, part) in [
            (
                r#"{"filter": {"ids": [1, "x"]}}"#,
                "filter.ids[1]: invalid type",
            ),
            (r#"{"filter": {}}"#, "filter: missing field `ids`"),
            (r#"{"fitler": {}}"#, "unknown field `fitler`"),
            ("", "EOF"),
            (r#"[{"ids": [1]}]"#, "it is a list"),
            (r#"{"filter": {"ids": []}} x"#, "trailing"),
        ] {
            let error = Search::read(body.as_bytes()).unwrap_err().to_string();
            assert!(
                error.contains(part) && error.contains(Search::EXAMPLE),
                "{body}: {error}"
            );
        }
    }
}
