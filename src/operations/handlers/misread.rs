//! Reads the deliveries of a release that was rolled back again, if it looked for types, keys or versions elsewhere.
//!
//! Promise: such a delivery gets the values that the restored file reads. If it has missed a handler by its type, or was
//! replaced by a newer event under its key or version, it is treated like any event that missed a handler.

use std::sync::Arc;
use std::time::Duration;

use hookgate_providers::{Provider, Request};
use sqlx::{PgConnection, PgPool};

use super::catch_up::{AT_ONCE, examine, repeat};
use crate::database::begin;
use crate::headers;
use crate::in_force::own_process::OwnProcess;
use crate::lookout::Sign;
use crate::operations::replay::facts;
use crate::receive::arrival::described;
use crate::sealing::DataKeys;
use crate::store::batch_events::{self, BatchEvent};
use crate::store::deliveries::{self, Locked, Stored};
use crate::store::readings::{self, GivenUp};
use crate::store::{missed, registry};
use crate::wake::Wake;

const IDLE: Duration = Duration::from_secs(1);

/// Searches the readings that were given up, until the future is dropped.
pub(crate) async fn search(pool: PgPool, keys: Arc<DataKeys>, wake: Arc<Wake>, own: Arc<OwnProcess>) {
    loop {
        wake.lookout.wait(&[Sign::Readings], IDLE).await;
        repeat(|| search_some(&pool, &keys, &wake, &own)).await;
    }
}

/// Reads the next deliveries again. Returns whether there was anything to do.
///
/// Transaction: the cursor, the corrected values, what was missed, and its jobs commit together.
async fn search_some(pool: &PgPool, keys: &DataKeys, wake: &Wake, own: &OwnProcess) -> sqlx::Result<bool> {
    let Some((providers, unsettled)) = own.readings().await else { return Ok(false) };
    let mut tx = begin(pool).await?;
    let reading = readings::lock_given_up(&mut tx, own.id, &unsettled).await?;
    let Some((provider, reading)) = reading.and_then(|one| Some((*providers.get(&one.source)?, one))) else {
        return tx.rollback().await.map(|()| false);
    };
    if reading.is_searched() {
        // A process with that reading may only be cut off. It notes it again when it sees a new generation.
        registry::lock(&mut tx).await?;
        readings::forget(&mut tx, &reading).await?;
        registry::raise(&mut tx).await?;
        return tx.commit().await.map(|()| true);
    }
    let queued = correct_some(&mut tx, keys, &reading, &provider).await?;
    tx.commit().await?;
    if queued > 0 {
        tracing::info!(source = reading.source, events = queued, "handler.caught_up");
        wake.notify();
    }
    Ok(true)
}

/// Returns the number of events that have got a job.
async fn correct_some(
    tx: &mut PgConnection,
    keys: &DataKeys,
    reading: &GivenUp,
    provider: &Provider,
) -> sqlx::Result<i64> {
    let ids = readings::advance(tx, reading, AT_ONCE).await?;
    if ids.is_empty() {
        return Ok(0);
    }
    registry::lock_shared(tx).await?;
    let (mut retyped, mut moved) = (Vec::new(), Vec::new());
    for locked in deliveries::lock(tx, &ids).await?.iter().filter(|locked| locked.erased_at.is_none()) {
        let Some(stored) = deliveries::load(tx, keys, locked.id, Some(&locked.retention)).await? else { continue };
        let Some(events) = read_again(provider, locked, &stored) else { continue };
        let (mut has_other_type, mut has_other_place) = (false, false);
        for (index, event) in (0..).zip(&events) {
            let (event_type, key, version) = facts(locked, index);
            has_other_type |= event_type != event.event_type;
            has_other_place |= key != event.key || version != event.version;
        }
        if has_other_type || has_other_place {
            readings::correct(tx, locked, &events).await?;
        }
        retyped.extend(has_other_type.then_some(locked.id));
        moved.extend(has_other_place.then_some(locked.id));
    }
    missed::add_replaced(tx, &moved).await?;
    let mut queued = 0;
    if !retyped.is_empty() {
        for gap in missed::gaps_at(tx, &reading.source, reading.period, reading.has_outlived).await? {
            queued += examine(tx, keys, &gap, &retyped).await?;
        }
    }
    Ok(queued)
}

/// A stored delivery's events as this provider reads them. `None` if they are other events than those that are stored, or
/// if the signed body contradicts one's type.
fn read_again(provider: &Provider, locked: &Locked, stored: &Stored) -> Option<Vec<BatchEvent>> {
    let headers = headers::decode(&stored.headers);
    let request = Request { method: &stored.method, url: &stored.target, headers: &headers, body: &stored.body };
    let events = provider.claimed_events(&request);
    if events.len() != locked.events.unsigned_abs() as usize || events.iter().any(|event| event.type_contradicted) {
        return None;
    }
    let corrected = |(index, event)| {
        let BatchEvent { event_type, key, version, .. } = described(event, provider);
        let former = batch_events::nth(locked.batch.as_ref(), index).cloned().unwrap_or_default();
        BatchEvent { event_type, key, version, ..former }
    };
    Some((0..).zip(&events).map(corrected).collect())
}
