//! Tracks the state of a request. The layer creates the state, and the extractor claims the idempotency key. When the
//! handler responds, the layer stores the response or releases the key.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use sqlx::{Postgres, Transaction};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use uuid::Uuid;

use crate::answer::Kept;
use crate::effect::{self, Effect};
use crate::key::Scope;
use crate::running::RunningGuard;
use crate::store::{self, Found, Lease};
use crate::taken::Taken;
use crate::wait::{Patience, preferred};
use crate::{Idempotency, Problem};

/// Starts a transaction with `READ COMMITTED`. Claiming a key needs this level, because each statement must see rows
/// that other requests have just committed. The database's default level may differ.
const BEGIN: &str = "begin isolation level read committed";

pub(crate) type Lent = OwnedMutexGuard<Transaction<'static, Postgres>>;

/// The idempotency state of a request in progress. The layer shares it with the extractor through the request's
/// extensions.
#[derive(Debug, Clone)]
pub(crate) struct Call(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    settings: Arc<Idempotency>,
    /// A hash that distinguishes a retry from a different request. Its value is irrelevant if the request has no key.
    fingerprint: [u8; 16],
    /// The fingerprint that an earlier release stored for this request, if it differs.
    former: Option<[u8; 16]>,
    held: Mutex<Option<Held>>,
    /// Whether the handler claimed the key with the `Effect` extractor, for work outside the database.
    effect: AtomicBool,
    /// Whether the handler has begun its external side effect.
    begun: Arc<AtomicBool>,
}

/// The state that the layer holds while the handler runs.
#[derive(Debug)]
enum Held {
    Transaction(Open),
    Effect(effect::Running),
}

/// An open transaction that has claimed an idempotency key. Field order matters: `transaction` must be dropped before
/// `_guard`, because dropping `_guard` removes the key from this process's list of keys in use.
#[derive(Debug)]
struct Open {
    transaction: Arc<AsyncMutex<Transaction<'static, Postgres>>>,
    id: Uuid,
    _guard: RunningGuard,
}

/// A successful claim of an idempotency key. `uncertain` is set if an earlier attempt with this key may have taken
/// effect.
struct Claimed {
    transaction: Transaction<'static, Postgres>,
    id: Uuid,
    downstream: Uuid,
    uncertain: bool,
}

impl Call {
    pub(crate) fn new(
        settings: Arc<Idempotency>,
        fingerprint: [u8; 16],
        former: Option<[u8; 16]>,
    ) -> Self {
        let effect = AtomicBool::new(false);
        Self(Arc::new(Inner {
            settings,
            fingerprint,
            former,
            held: Mutex::new(None),
            effect,
            begun: Arc::default(),
        }))
    }

    /// Returns whether the handler claimed the key with the `Effect` extractor, for work outside the database.
    pub(crate) fn is_effect(&self) -> bool {
        self.0.effect.load(Ordering::Acquire)
    }

    /// Returns the `Call` from the request's extensions. Fails if the route has no `Idempotency` layer.
    pub(crate) fn from_parts(parts: &Parts) -> Result<Self, Problem> {
        parts
            .extensions
            .get()
            .cloned()
            .ok_or(Problem::Misused("the route has no Idempotency layer"))
    }

    /// Claims the idempotency key in a new transaction, and returns the transaction for the handler to use.
    ///
    /// If the key can't be claimed, the error is the response to send: either the stored response or a `Problem`.
    pub(crate) async fn transaction(&self, parts: &Parts) -> Result<Lent, Box<Response>> {
        let Claimed {
            transaction, id, ..
        } = self.claim(parts, None).await?;
        let transaction = Arc::new(AsyncMutex::new(transaction));
        let lent = transaction.clone().lock_owned().await;
        let guard = self.0.settings.running.register(id);
        *self.held() = Some(Held::Transaction(Open {
            transaction,
            id,
            _guard: guard,
        }));
        Ok(lent)
    }

    /// Claims the idempotency key for an external side effect. The claim is committed at once and lasts until its lease
    /// expires. Errors are the same as for `transaction`.
    pub(crate) async fn effect(&self, parts: &Parts) -> Result<Effect, Box<Response>> {
        let settings = &self.0.settings;
        let lease = Lease {
            owner: Uuid::new_v4(),
            length: settings.lease,
            memory: settings.downstream_memory,
        };
        let Claimed {
            transaction,
            id,
            downstream,
            uncertain,
        } = self.claim(parts, Some(lease)).await?;
        self.0.effect.store(true, Ordering::Release);
        transaction.commit().await.map_err(refused)?;
        let (effect, running) = effect::claimed(
            settings,
            id,
            downstream,
            lease.owner,
            uncertain,
            &self.0.begun,
        );
        *self.held() = Some(Held::Effect(running));
        Ok(effect)
    }

    async fn claim(&self, parts: &Parts, lease: Option<Lease>) -> Result<Claimed, Box<Response>> {
        let scope = Scope::from_parts(parts, self.0.settings.optional).map_err(refused)?;
        if self.held().is_some() {
            return Err(refused(Problem::Misused(
                "the handler claims its key twice: use only one extractor",
            )));
        }
        let settings = &self.0.settings;
        let mut patience = Patience::new(
            preferred(&parts.headers).min(settings.longest_wait),
            &settings.waiters,
        );
        loop {
            if let Some(claimed) = self.try_claim(&scope, lease).await? {
                return Ok(claimed);
            }
            if !patience.pause().await {
                return Err(refused(Problem::Running));
            }
        }
    }

    /// Tries once to claim the key. Returns `None` if another request with the key is running.
    async fn try_claim(
        &self,
        scope: &Scope,
        lease: Option<Lease>,
    ) -> Result<Option<Claimed>, Box<Response>> {
        let id = scope.id();
        let settings = &self.0.settings;
        if settings.running.has(id) {
            return Ok(None);
        }
        let mut transaction = settings.pool.begin_with(BEGIN).await.map_err(refused)?;
        let mut found = store::claim(&mut transaction, scope, &self.0.fingerprint, lease)
            .await
            .map_err(refused)?;
        if let Some(former) = &self.0.former
            && matches!(found, Found::Taken(Taken::Reused))
        {
            found = store::claim(&mut transaction, scope, former, lease)
                .await
                .map_err(refused)?;
        }
        let (downstream, uncertain) = match found {
            Found::Claimed { downstream } => (downstream, false),
            Found::ClaimedAgain { downstream } => (downstream, true),
            Found::Taken(taken) => {
                transaction.rollback().await.map_err(refused)?;
                return if matches!(taken, Taken::Running) {
                    Ok(None)
                } else {
                    Err(Box::new(taken.into_response()))
                };
            }
        };
        Ok(Some(Claimed {
            transaction,
            id,
            downstream,
            uncertain,
        }))
    }

    /// Completes or releases the claim, depending on the response. Does nothing if the handler claimed no key.
    pub(crate) async fn end(&self, response: Response) -> Response {
        let held = self.held().take();
        match held {
            None => response,
            Some(Held::Effect(running)) => {
                running
                    .end(
                        &self.0.settings,
                        self.0.begun.load(Ordering::Acquire),
                        response,
                    )
                    .await
            }
            Some(Held::Transaction(open)) => self.end_transaction(open, response).await,
        }
    }

    /// Commits the handler's writes together with its response. On a 4xx or 5xx response, rolls back instead, which
    /// releases the idempotency key.
    async fn end_transaction(&self, open: Open, response: Response) -> Response {
        let Open {
            transaction,
            id,
            _guard,
        } = open;
        let Ok(transaction) = Arc::try_unwrap(transaction).map(AsyncMutex::into_inner) else {
            return Problem::Misused(
                "the handler's claim is still in use after its answer: nothing was committed",
            )
            .into_response();
        };
        let status = response.status();
        if status.is_client_error() || status.is_server_error() {
            // Release the key before responding, because the client may retry at once. A failed rollback means a broken
            // connection, in which case Postgres rolls back anyway.
            let _ = transaction.rollback().await;
            return response;
        }
        self.commit(transaction, id, response)
            .await
            .unwrap_or_else(Problem::into_response)
    }

    async fn commit(
        &self,
        mut transaction: Transaction<'static, Postgres>,
        id: Uuid,
        response: Response,
    ) -> Result<Response, Problem> {
        let settings = &self.0.settings;
        let (kept, response) = Kept::of(response, settings.longest_answer)
            .await
            .map_err(|_| {
                Problem::Misused("the handler's answer can't be read: nothing was committed")
            })?;
        if !store::finish(&mut transaction, id, None, &kept, settings.lifetimes)
            .await
            .map_err(not_committed)?
        {
            return Err(Problem::Misused(
                "the handler ended the claim's transaction: its answer is not stored",
            ));
        }
        // If the connection breaks here, the commit may or may not have succeeded. A retry is safe in both cases: it
        // either gets the stored response, or finds the key free and nothing written.
        transaction.commit().await.map_err(not_committed)?;
        Ok(response)
    }

    fn held(&self) -> std::sync::MutexGuard<'_, Option<Held>> {
        self.0.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The prefixes of SQLSTATEs after which a retry can succeed: a lost connection, a read-only server after a failover, an
/// idle timeout, a deadlock or serialization failure, exhausted resources, a lock timeout, a shutdown or cancellation,
/// and an I/O error. <https://www.postgresql.org/docs/current/errcodes-appendix.html>
const TRANSIENT: [&str; 8] = ["08", "25006", "25P03", "40", "53", "55P03", "57", "58"];

/// Converts a commit error to a `Problem`. If one of the handler's statements or a deferred constraint failed, a retry
/// would fail too, so the request gets 500. After a transient error, the request gets 503.
fn not_committed(error: sqlx::Error) -> Problem {
    let is_transient = |code: &str| TRANSIENT.iter().any(|prefix| code.starts_with(prefix));
    match &error {
        sqlx::Error::Database(refusal)
            if !refusal.code().is_some_and(|code| is_transient(&code)) =>
        {
            tracing::error!(%error, "idempotency.not_committed: the request gets 500");
            Problem::Misused("the handler answered with success, but its transaction can't commit")
        }
        _ => error.into(),
    }
}

fn refused(problem: impl Into<Problem>) -> Box<Response> {
    Box::new(problem.into().into_response())
}
