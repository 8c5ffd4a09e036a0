//! Records when each secret last verified a request, so that operators know when an old secret can be removed.
//!
//! A request only updates a timestamp in memory. A background task writes the changes at most once a
//! minute. After a minute without writes, the next change is written immediately.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_base::locked;
use hookgate_providers::Secret;
use hookgate_store::database::query;
use hookgate_store::outage;
use sha2::{Digest, Sha256};
use sqlx::PgPool;
use tokio::sync::Notify;

use crate::database::timeouts::with_ingest_timeout;
use crate::sql::secret_uses::{self, Use};

/// The minimum interval between two writes. The last-use time that operators see can lag by this much.
const WRITE_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of rows that one statement writes. With many endpoints, there may be many more to write.
const MAX_BATCH_SIZE: usize = 1000;

/// The id for requests that are accepted without a secret, as with a provider's public key. With it, the last uses also
/// tell when each source last accepted a webhook.
pub(crate) const WITHOUT_SECRET: i32 = -1;

/// Computes the id under which a configured secret's last use is stored. The id does not depend on the order of secrets
/// in the configuration. It contains only 24 bits of the secret's hash. That is enough to tell a source's secrets
/// apart. But 24 bits can't reveal a secret by brute force, because many wrong guesses have the same id.
pub fn usage_id_for(secret: &Secret) -> i32 {
    let mut hash = Sha256::new_with_prefix("hookgate: use of a secret\0");
    hash.update(secret.expose());
    let hash = hash.finalize();
    i32::from_be_bytes([1, hash[0], hash[1], hash[2]])
}

/// The time of each secret's last use, keyed by the source's name and the secret's id (see `usage_id_for`).
type LastUsed = HashMap<(Arc<str>, i32), DateTime<Utc>>;

/// Buffers the secrets' last-use times until they are written to the database.
#[derive(Debug, Default)]
pub struct SecretUsage {
    unwritten: Mutex<LastUsed>,
    /// Notified when there is something to store.
    changed: Notify,
}

impl SecretUsage {
    /// Records in memory that a secret has verified a request.
    pub(crate) fn record(&self, source: &Arc<str>, usage_id: i32, at: DateTime<Utc>) {
        let mut unwritten = locked(&self.unwritten);
        if unwritten.is_empty() {
            self.changed.notify_one();
        }
        let last = unwritten
            .entry((Arc::clone(source), usage_id))
            .or_insert(at);
        *last = at.max(*last);
    }

    /// Writes the buffered last-use times to the database. If the write fails, the next call retries them.
    pub async fn store(&self, pool: &PgPool) -> sqlx::Result<()> {
        let taken = std::mem::take(&mut *locked(&self.unwritten));
        if taken.is_empty() {
            return Ok(());
        }

        let uses = taken.iter().map(|((source, usage_id), at)| Use {
            source: source.to_string(),
            usage_id: *usage_id,
            at: *at,
        });
        let uses: Vec<Use> = uses.collect();
        for page in uses.chunks(MAX_BATCH_SIZE) {
            let stored = with_ingest_timeout(query(pool, async |conn| {
                secret_uses::record(conn, page).await
            }))
            .await;
            if stored.is_err() {
                taken
                    .into_iter()
                    .for_each(|((source, usage_id), at)| self.record(&source, usage_id, at));
                return stored;
            }
        }
        Ok(())
    }
}

/// Writes the secrets' last-use times to the database in a loop, until the future is dropped.
pub async fn store_forever(uses: Arc<SecretUsage>, pool: PgPool) {
    loop {
        uses.changed.notified().await;
        outage::record_result("secret_uses", &uses.store(&pool).await);
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_usage_id_differs_from_the_number_of_any_paired_secret() {
        let [one, other] = ["one", "other"].map(|text| usage_id_for(&Secret::new(text).unwrap()));
        assert!(one != other && one >= 1 << 24 && other >= 1 << 24);
        assert_eq!(one, usage_id_for(&Secret::new("one").unwrap()));
    }
}
