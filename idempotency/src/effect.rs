//! The extractor for handlers that call other systems.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use sqlx::PgPool;
use uuid::Uuid;

use crate::answer::Kept;
use crate::call::Call;
use crate::running::RunningGuard;
use crate::store;
use crate::{Idempotency, Problem};

/// The request's key, claimed for a handler that calls another system. No transaction can undo such a call.
///
/// Call [`Effect::begin`] right before the first external call. `begin` returns the *downstream key*, which is the
/// idempotency key to send to the other system.
///
/// | the handler | the key |
/// | --- | --- |
/// | answers 4xx or 5xx, or crashes, before it calls `begin` | is free again |
/// | answers below 500 after `begin` | is finished, and its answer is stored |
/// | answers 5xx or crashes after `begin`, or runs longer than the lease | is *uncertain* |
///
/// If the caller disconnects, the handler keeps running for at most the length of the lease. The handler's response is
/// stored for the caller's retry.
///
/// A retry of an uncertain key gets 409, unless [`Idempotency::downstream_memory`] lets the handler run again under the
/// same downstream key. Otherwise an operator must resolve the key with [`Idempotency::free`] or
/// [`Idempotency::settle`].
#[derive(Debug)]
pub struct Effect {
    pool: PgPool,
    id: Uuid,
    downstream: Uuid,
    owner: Uuid,
    uncertain: bool,
    begun: Arc<AtomicBool>,
}

impl Effect {
    /// Records that the handler is about to call the other system, and returns the downstream key.
    ///
    /// Pass the key to the system that you call, as its `Idempotency-Key` or as the id of the resource to create. The
    /// key is the same in each attempt. If you make several calls, append a different suffix for each.
    ///
    /// A request that reuses an `Idempotency-Key` after its record has expired is new work, and gets a new key.
    ///
    /// # Errors
    ///
    /// Fails if the lease has expired or the database is unreachable. In that case, return the error without calling
    /// the other system.
    pub async fn begin(&self) -> Result<Uuid, Problem> {
        if !store::effect::begin(&self.pool, self.id, self.owner).await? {
            return Err(Problem::Running);
        }
        self.begun.store(true, Ordering::Release);
        Ok(self.downstream)
    }

    /// Returns whether an earlier attempt began its external call, and the outcome of that call is unknown. If the
    /// other system does not support idempotency keys, first ask it whether the earlier call took effect.
    /// To find that call, search the other system for the key that [`Effect::begin`] returns.
    pub fn uncertain(&self) -> bool {
        self.uncertain
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Effect {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let call = Call::from_parts(parts).map_err(Problem::into_response)?;
        call.effect(parts).await.map_err(|response| *response)
    }
}

/// The layer's record of a claimed idempotency key, kept while a handler that uses `Effect` is running.
#[derive(Debug)]
pub(crate) struct Running {
    id: Uuid,
    downstream: Uuid,
    owner: Uuid,
    _guard: RunningGuard,
}

/// Creates the `Effect` for the handler and the matching `Running` state for the layer.
pub(crate) fn claimed(
    settings: &Idempotency,
    id: Uuid,
    downstream: Uuid,
    owner: Uuid,
    uncertain: bool,
    begun: &Arc<AtomicBool>,
) -> (Effect, Running) {
    let effect = Effect {
        pool: settings.pool.clone(),
        id,
        downstream,
        owner,
        uncertain,
        begun: begun.clone(),
    };
    (
        effect,
        Running {
            id,
            downstream,
            owner,
            _guard: settings.running.register(id),
        },
    )
}

impl Running {
    /// Stores the response or, if the handler failed, ends the lease.
    pub(crate) async fn end(
        self,
        settings: &Idempotency,
        begun: bool,
        response: Response,
    ) -> Response {
        let Self {
            id,
            downstream,
            owner,
            _guard,
        } = self;
        let status = response.status();
        if status.is_server_error() || (status.is_client_error() && !begun) {
            give_back(settings, id, downstream, owner).await;
            return response;
        }
        let (kept, response) = match Kept::of(response, settings.longest_answer).await {
            Ok(kept) => kept,
            Err(_) => {
                give_back(settings, id, downstream, owner).await;
                return Problem::Misused("the handler's answer can't be read: it is not stored")
                    .into_response();
            }
        };
        let stored = async {
            store::finish(
                &mut *settings.pool.acquire().await?,
                id,
                Some(owner),
                &kept,
                settings.lifetimes,
            )
            .await
        };
        match stored.await {
            Ok(true) => response,
            // The lease expired, and another attempt or an operator took over the key. Discard this response.
            Ok(false) => Problem::Running.into_response(),
            // The response could not be stored. Send it anyway, because the external call was made. A retry will see
            // the outcome as unknown.
            Err(error) => {
                tracing::error!(%error, downstream_key = %downstream, "idempotency.not_stored: the key will be uncertain");
                response
            }
        }
    }
}

/// Ends the lease early. A failure is only logged, because the lease will expire anyway.
async fn give_back(settings: &Idempotency, id: Uuid, downstream: Uuid, owner: Uuid) {
    if let Err(error) = store::effect::give_back(&settings.pool, id, owner).await {
        tracing::warn!(%error, downstream_key = %downstream, "idempotency.not_given_back: the key is blocked until its lease ends");
    }
}
