//! Lets an operator list and resolve keys whose outcome is unknown.

use std::time::Duration;

use axum::response::Response;
use uuid::Uuid;

use crate::answer::Kept;
use crate::{Idempotency, store};

/// A key whose handler began an external call with an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uncertain {
    /// The idempotency key that the handler sent to the external system. Search that system for this key to see whether
    /// the call took effect.
    pub downstream_key: Uuid,
    /// The tenant that sent the request.
    pub tenant: String,
    /// The route's template.
    pub operation: String,
    /// The `Idempotency-Key` that the client sent.
    pub key: String,
    /// The time since the handler first called `Effect::begin`.
    pub age: Duration,
}

impl Idempotency {
    /// The oldest uncertain keys of all operations, at most `limit`.
    ///
    /// # Errors
    ///
    /// When the database can't be reached.
    pub async fn uncertain(&self, limit: u32) -> sqlx::Result<Vec<Uncertain>> {
        let rows = store::effect::uncertain(&self.pool, limit.into()).await?;
        let read = |(downstream_key, tenant, operation, key, age): store::effect::Row| Uncertain {
            downstream_key,
            tenant,
            operation,
            key,
            age: Duration::try_from_secs_f64(age).unwrap_or_default(),
        };
        Ok(rows.into_iter().map(read).collect())
    }

    /// Resolves an uncertain key whose effect did *not* happen: the next request with the key runs. Returns false if
    /// the key is not uncertain.
    ///
    /// # Errors
    ///
    /// When the database can't be reached.
    pub async fn free(&self, downstream_key: Uuid) -> sqlx::Result<bool> {
        store::effect::free(
            &self.pool,
            downstream_key,
            self.lifetimes.record.max(self.lifetimes.answer),
        )
        .await
    }

    /// Resolves an uncertain key whose effect *did* happen: retries get `answer` as their response. Returns false if
    /// the key is not uncertain.
    ///
    /// # Errors
    ///
    /// When the database can't be reached or the answer's body can't be read.
    pub async fn settle(&self, downstream_key: Uuid, answer: Response) -> sqlx::Result<bool> {
        let (kept, _) = Kept::of(answer, self.longest_answer)
            .await
            .map_err(|error| sqlx::Error::Encode(error.into()))?;
        let mut transaction = self.pool.begin().await?;
        let owner = Uuid::new_v4();
        let Some(id) = store::effect::take(&mut transaction, downstream_key, owner).await? else {
            return Ok(false);
        };
        let settled =
            store::finish(&mut transaction, id, Some(owner), &kept, self.lifetimes).await?;
        transaction.commit().await?;
        Ok(settled)
    }
}
