//! The extractor for handlers that write to the service's own database.

use std::ops::DerefMut;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use sqlx::PgConnection;

use crate::Problem;
use crate::call::{Call, Lent};

/// An extractor that claims the request's idempotency key in a transaction, and lets the handler write in that
/// transaction.
///
/// If the handler responds with 2xx or 3xx, its writes and its response commit together. If it responds with 4xx or
/// 5xx, panics, or its caller disconnects, nothing is committed and the key is released.
///
/// If the key is already taken, the handler does not run: the caller gets the stored response or a [`Problem`].
///
/// The claim holds one pooled connection. Don't acquire a second one in the handler. If claims hold all of the pool's
/// connections, their handlers would all wait for a free one: a deadlock.
#[derive(Debug)]
pub struct Claim(Lent);

impl Claim {
    /// Returns the transaction. Don't commit or roll it back yourself, because the layer does that.
    pub fn tx(&mut self) -> &mut PgConnection {
        self.0.deref_mut()
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Claim {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let call = Call::from_parts(parts).map_err(Problem::into_response)?;
        call.transaction(parts)
            .await
            .map(Self)
            .map_err(|response| *response)
    }
}
