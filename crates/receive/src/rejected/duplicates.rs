//! Finds out whether handlers have got a quarantined request's events from another request.
//!
//! If an event has no id, identical requests count as its sender's retries. They could also be separate events, so
//! those that don't run stay in the quarantine, and are reported.

use std::collections::HashMap;
use std::sync::Arc;

use hookgate_base::sealing::DataKeys;
use hookgate_store::sql::requests::deliveries;
use sqlx::PgConnection;
use uuid::Uuid;

use crate::arrival::{Arrival, key_without_id};
use crate::sql::released::{self, StoredReceipt};

/// How many of a source's later deliveries are searched for a retry.
const MAX_SEARCHED_DELIVERIES: i64 = 10_000;

/// Checks requests from the oldest to the newest. Use a new one every few seconds, because it reads each source's
/// deliveries only once.
#[derive(Default)]
pub(super) struct DuplicateFinder {
    /// For each source, the receipt of the first event of each delivery without an id.
    accepted: HashMap<Arc<str>, Vec<StoredReceipt>>,
}

impl DuplicateFinder {
    pub(super) async fn is_duplicate(
        &mut self,
        conn: &mut PgConnection,
        keys: &DataKeys,
        arrival: &Arrival,
    ) -> sqlx::Result<bool> {
        if has_receipts(conn, arrival).await? {
            return Ok(true);
        }
        if arrival.retry_content().is_none() {
            return Ok(false);
        }

        for delivery in self.possible_retries(conn, arrival).await? {
            let mut retry = arrival.clone();
            retry.use_keys_of(delivery);
            if has_receipts(conn, &retry).await?
                && let Some(stored) = deliveries::load(conn, keys, delivery, None).await?
                && arrival.has_target_and_labels_of(&stored)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The later deliveries whose first event has the same content as that of `arrival`.
    async fn possible_retries(
        &mut self,
        conn: &mut PgConnection,
        arrival: &Arrival,
    ) -> sqlx::Result<Vec<Uuid>> {
        let source = &arrival.source;
        if !self.accepted.contains_key(source) {
            let later =
                released::deliveries_without_id(conn, source, arrival.id, MAX_SEARCHED_DELIVERIES)
                    .await?;
            let keys: Vec<_> = later.iter().map(|id| key_without_id(*id, 0)).collect();
            let receipts = released::receipts(conn, source, &keys).await?;
            self.accepted.insert(Arc::clone(source), receipts);
        }

        let first = arrival.keys_and_fingerprints().next();
        let first = first.map(|(_, fingerprint)| fingerprint);
        Ok(self.accepted[source]
            .iter()
            .filter(|receipt| receipt.delivery > arrival.id && Some(receipt.fingerprint) == first)
            .map(|receipt| receipt.delivery)
            .collect())
    }
}

/// Whether other deliveries have all of the request's events, with the same content.
async fn has_receipts(conn: &mut PgConnection, arrival: &Arrival) -> sqlx::Result<bool> {
    let wanted: HashMap<_, _> = arrival.keys_and_fingerprints().collect();
    let keys: Vec<_> = wanted.keys().copied().collect();
    let found = released::receipts(conn, &arrival.source, &keys).await?;
    let is_duplicated = |receipt: &StoredReceipt| {
        receipt.delivery != arrival.id && wanted.get(&receipt.key) == Some(&receipt.fingerprint)
    };
    Ok(!found.is_empty() && found.len() == wanted.len() && found.iter().all(is_duplicated))
}
