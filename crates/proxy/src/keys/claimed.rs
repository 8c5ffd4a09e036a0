//! A key that this process has claimed, and the three ways to end its attempt.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use chrono::{DateTime, Utc};
use hookgate_idempotency::Problem;
use hookgate_idempotency::contract::Kept;
use hookgate_store::database::{begin, polled, query};
use uuid::Uuid;

use super::writers::persist;
use super::{ProxyKeys, stored};
use crate::sql::proxy_holds;
use crate::sql::proxy_keys::{self as store, Attempt};

/// How long a caller waits for the end of its attempt to be stored. After that, it is stored in the background.
const PATIENCE: Duration = Duration::from_secs(5);

/// The right to send a request once. If it is dropped, or the process ends, the key is uncertain after its lease.
#[must_use = "finish, release or doubt it"]
pub struct Claimed {
    pub(super) keys: ProxyKeys,
    pub(super) attempt: Attempt,
    pub(super) downstream: Uuid,
    pub(super) before: Before,
    pub(super) credentials: Arc<[Vec<u8>]>,
}

/// The state of a key before it was claimed.
#[derive(Debug, Clone, Copy)]
pub(super) enum Before {
    Free,
    Approved { held: Uuid, until: DateTime<Utc> },
    Uncertain { earlier: Uuid, ended: DateTime<Utc> },
}

/// Leaves out the credentials.
impl fmt::Debug for Claimed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claimed").field("attempt", &self.attempt).finish_non_exhaustive()
    }
}

impl Claimed {
    /// The key to pass on. It is the same in each attempt at this request.
    pub(crate) fn downstream(&self) -> Uuid {
        self.downstream
    }

    /// Whether an earlier attempt may have taken effect.
    pub(crate) fn is_uncertain(&self) -> bool {
        matches!(self.before, Before::Uncertain { .. })
    }

    /// Stores the response for repeats, and returns it. Of a body whose size is unknown or above `longest`, nothing is
    /// read, and only the status and `Location` are kept. The caller gets the response even if it can't be stored yet.
    pub async fn finish(self, response: Response, longest: usize) -> Response {
        let Ok((kept, response)) = Kept::of(response, longest).await else {
            self.doubt("the response broke off").await;
            return Problem::Uncertain.into_response();
        };
        let shared = &self.keys.0;
        let attempt = self.attempt;
        let status = kept.status;
        let kept = stored::response(&shared.data_keys, attempt.key, kept, &self.credentials);
        let end = Arc::new((attempt, kept.unwrap_or(Kept { status, answer: None, location: None })));
        let keys = self.keys.clone();
        ended(persist(move || async move { keys.0.writers.finish(end).await })).await;
        response
    }

    /// Ends an attempt that certainly had no effect, and puts the key back as it was: free, also for another request;
    /// or approved; or uncertain since the earlier attempt's end.
    pub async fn release(self) {
        let pool = self.keys.0.writers.pool().clone();
        let attempt = self.attempt;
        let before = self.before;
        ended(persist(move || async move {
            let restored = query(&pool, async move |conn| match before {
                Before::Free => store::delete(conn, attempt).await,
                Before::Approved { held, until } => store::park(conn, attempt, held, until, false).await,
                Before::Uncertain { earlier, ended } => store::restore_doubt(conn, attempt, earlier, ended).await,
            });
            polled(restored).await
        }))
        .await;
    }

    /// Ends an attempt that may have taken effect. The key is uncertain, and `hookgate held` lists it with `why`, such
    /// as "the API answered 502". That is stored in the clear, so it must quote nothing of the request or the response.
    ///
    /// Transaction: the end of the lease and the hold commit together.
    pub(crate) async fn doubt(self, why: &str) {
        let pool = self.keys.0.writers.pool().clone();
        let attempt = self.attempt;
        let why = hookgate_store::sql::storable(why, 500);
        ended(persist(move || {
            polled(async move {
                let mut tx = begin(&pool).await?;
                store::give_back(&mut tx, attempt).await?;
                proxy_holds::open_uncertain(&mut tx, Some(attempt.key), &why).await?;
                tx.commit().await
            })
        }))
        .await;
    }
}

/// Waits for a write, but not through an outage.
async fn ended(stored: tokio::sync::oneshot::Receiver<()>) {
    let _ = tokio::time::timeout(PATIENCE, stored).await;
}
