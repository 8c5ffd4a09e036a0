//! Keeps repair from bringing back what an erasure deletes from the quarantine. A refused request has no receipt, so
//! its events would look as if they had never arrived.

use hookgate_base::sealing::DataKeys;
use hookgate_providers::find;
use hookgate_store::hashes::receipt_key;
use hookgate_store::sql::requests::{missing, refusals};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::routing::stored_keys::claimed_events;

/// Notes the ids that these refused requests claim. The caller deletes the requests in the same transaction.
pub async fn record_event_ids(
    tx: &mut PgConnection,
    keys: &DataKeys,
    ids: &[Uuid],
) -> sqlx::Result<()> {
    for id in ids {
        let refusal = match refusals::load(&mut *tx, keys, *id).await {
            // A request that can't be unsealed must still be erased.
            Err(sqlx::Error::Decode(_) | sqlx::Error::Configuration(_)) => None,
            refusal => refusal?,
        };

        let Some(refusal) = refusal else { continue };
        // The providers that can be repaired are in the catalogue, and send one event in a request.
        let Some(provider) = find(&refusal.provider) else {
            continue;
        };

        let source = refusal.source.clone();
        let parsing = tokio::task::spawn_blocking(move || {
            claimed_events(&refusal, provider).0.into_iter().next()
        });
        let event = parsing
            .await
            .map_err(|error| sqlx::Error::Decode(error.into()))?;
        let key = event
            .and_then(|event| event.dedup_key)
            .map(|key| receipt_key(&key));
        missing::record_erased(&mut *tx, &source, key.as_slice()).await?;
    }
    Ok(())
}
