//! Derives a route's OpenAPI description from its handler's argument types and return type.

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::Serialize;

use super::Description;
use crate::{ApiError, Caller, Parameters};

/// An argument type of a route handler. The type documents which part of the request it reads.
pub trait DescribeRequest {
    fn describe(_: &mut Description<'_>) {}
}

/// A return type of a route handler. The type documents its possible responses.
pub trait DescribeResponse {
    fn describe(route: &mut Description<'_>);
}

/// A route handler whose argument and return types can all be documented. `T` is the tuple of argument types that axum
/// infers.
pub trait DescribeHandler<T> {
    fn describe(route: &mut Description<'_>);
}

impl<S> DescribeRequest for State<S> {}
impl<T> DescribeRequest for Option<axum::Extension<T>> {}
impl DescribeRequest for HeaderMap {}
impl DescribeRequest for Caller {}
/// Adds nothing: the route table already describes the query parameters.
impl DescribeRequest for Parameters {}

impl<T: JsonSchema> DescribeResponse for Json<T> {
    fn describe(route: &mut Description<'_>) {
        route.add_json_response::<T>(StatusCode::OK);
    }
}

impl<Headers, T: DescribeResponse> DescribeResponse for (Headers, T) {
    fn describe(route: &mut Description<'_>) {
        T::describe(route);
    }
}

impl<T: DescribeResponse> DescribeResponse for Result<T, ApiError> {
    fn describe(route: &mut Description<'_>) {
        T::describe(route);
        route.may_fail = true;
    }
}

/// A response with status 202: the work is queued.
#[derive(Debug)]
pub struct Accepted<T>(pub T);

impl<T: Serialize> IntoResponse for Accepted<T> {
    fn into_response(self) -> Response {
        (StatusCode::ACCEPTED, Json(self.0)).into_response()
    }
}

impl<T: JsonSchema> DescribeResponse for Accepted<T> {
    fn describe(route: &mut Description<'_>) {
        route.add_json_response::<T>(StatusCode::ACCEPTED);
    }
}

/// A response with status 201: the resource was created.
#[derive(Debug)]
pub struct Created<T>(pub T);

impl<T: Serialize> IntoResponse for Created<T> {
    fn into_response(self) -> Response {
        (StatusCode::CREATED, Json(self.0)).into_response()
    }
}

impl<T: JsonSchema> DescribeResponse for Created<T> {
    fn describe(route: &mut Description<'_>) {
        route.add_json_response::<T>(StatusCode::CREATED);
    }
}

macro_rules! typed {
    ($($argument:ident)*) => {
        impl<M, H, W, A, $($argument),*> DescribeHandler<(M, $($argument,)*)> for H
        where
            H: Fn($($argument),*) -> W,
            W: Future<Output = A>,
            A: DescribeResponse,
            $($argument: DescribeRequest,)*
        {
            fn describe(route: &mut Description<'_>) {
                $($argument::describe(route);)*
                A::describe(route);
            }
        }
    };
}

typed!();
typed!(A1);
typed!(A1 A2);
typed!(A1 A2 A3);
typed!(A1 A2 A3 A4);
typed!(A1 A2 A3 A4 A5);
