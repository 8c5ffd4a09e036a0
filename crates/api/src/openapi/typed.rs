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
pub trait Reads {
    fn describe(_: &mut Description<'_>) {}
}

/// A return type of a route handler. The type documents its possible responses.
pub trait Answers {
    fn describe(route: &mut Description<'_>);
}

/// A route handler whose argument and return types can all be documented. `T` is the tuple of argument types that axum
/// infers.
pub trait Typed<T> {
    fn describe(route: &mut Description<'_>);
}

impl<S> Reads for State<S> {}
impl<T> Reads for Option<axum::Extension<T>> {}
impl Reads for HeaderMap {}
impl Reads for Caller {}
/// Adds nothing: the route table already describes the query parameters.
impl Reads for Parameters {}

impl<T: JsonSchema> Answers for Json<T> {
    fn describe(route: &mut Description<'_>) {
        route.answers_json::<T>(StatusCode::OK);
    }
}

impl<Headers, T: Answers> Answers for (Headers, T) {
    fn describe(route: &mut Description<'_>) {
        T::describe(route);
    }
}

impl<T: Answers> Answers for Result<T, ApiError> {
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

impl<T: JsonSchema> Answers for Accepted<T> {
    fn describe(route: &mut Description<'_>) {
        route.answers_json::<T>(StatusCode::ACCEPTED);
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

impl<T: JsonSchema> Answers for Created<T> {
    fn describe(route: &mut Description<'_>) {
        route.answers_json::<T>(StatusCode::CREATED);
    }
}

macro_rules! typed {
    ($($argument:ident)*) => {
        impl<M, H, W, A, $($argument),*> Typed<(M, $($argument,)*)> for H
        where
            H: Fn($($argument),*) -> W,
            W: Future<Output = A>,
            A: Answers,
            $($argument: Reads,)*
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
