//! Extracts typed parameters, such as a delivery id, from the URL path.

use axum::extract::{FromRequestParts, RawPathParams};
use hookgate_store::endpoint::EndpointName;
use http::request::Parts;
use serde_json::{Value, json};

use crate::error::ApiError;
use crate::openapi::{DescribeRequest, Description};

/// A type that can be parsed from one segment of a URL path.
pub trait Segment: Sized {
    /// Returns the JSON schema that describes this path parameter in the OpenAPI document.
    fn schema() -> Value;
    /// Parses the segment. The error describes the expected format.
    fn read(text: &str) -> Result<Self, ApiError>;
}

/// A name, which may have any characters.
impl Segment for String {
    fn schema() -> Value {
        json!({"type": "string", "minLength": 1})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        Ok(text.to_owned())
    }
}

/// Extracts the first path parameter as `T`.
#[derive(Debug)]
pub struct Path<T>(pub T);

async fn texts<S: Send + Sync>(parts: &mut Parts, state: &S) -> Result<Vec<String>, ApiError> {
    let raw = RawPathParams::from_request_parts(parts, state).await;
    let raw = raw.map_err(|_| ApiError::invalid("the path has bytes that are not valid UTF-8"))?;
    Ok(raw.iter().map(|(_, text)| text.to_owned()).collect())
}

impl<S: Send + Sync, T: Segment> FromRequestParts<S> for Path<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let texts = texts(parts, state).await?;
        T::read(texts.first().map_or("", String::as_str)).map(Self)
    }
}

impl<T: Segment> DescribeRequest for Path<T> {
    fn describe(route: &mut Description<'_>) {
        route.segment(T::schema());
    }
}

/// Two path segments: a resource, and the action on it.
#[derive(Debug)]
pub struct ActionPath<T, A>(pub T, pub A);

impl<S: Send + Sync, T: Segment, A: Segment> FromRequestParts<S> for ActionPath<T, A> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let texts = texts(parts, state).await?;
        let text = |place: usize| texts.get(place).map_or("", String::as_str);
        Ok(Self(T::read(text(0))?, A::read(text(1))?))
    }
}

impl<T: Segment, A: Segment> DescribeRequest for ActionPath<T, A> {
    fn describe(route: &mut Description<'_>) {
        route.segment(T::schema());
        route.segment(A::schema());
    }
}

/// A path parameter that holds the numeric id of a replay, an erasure, a legal hold or a held job.
#[derive(Debug)]
pub struct Number(pub i64);

impl Segment for Number {
    fn schema() -> Value {
        json!({"type": "integer", "format": "int64"})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        let wrong = |_| ApiError::invalid("the path needs a number, such as 7");
        text.parse().map(Self).map_err(wrong)
    }
}

impl Segment for EndpointName {
    fn schema() -> Value {
        json!({"type": "string", "pattern": "^[a-z0-9_-]{1,64}\\.[A-Za-z0-9._-]{1,100}$"})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        text.parse::<EndpointName>()
            .map_err(|why| ApiError::Invalid(why.into()))
    }
}
