//! Handles expired daily partitions that can't be dropped because of a legal hold. Deliveries that no hold protects are
//! deleted row by row instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sqlx::PgPool;
use uuid::Uuid;

use crate::database::{begin, single};
use crate::operations::legal_hold::{self, HoldCounts};
use crate::receive::stored_keys;
use crate::sealing::DataKeys;
use crate::store::expired::Day;

/// `EXAMINED` is the maximum number of deliveries that one query checks for legal holds. `BATCH` is the maximum number
/// that one transaction deletes.
const EXAMINED: i64 = 20_000;
const BATCH: i64 = 500;
/// The time limit for deleting one day's deliveries. The next maintenance run deletes more.
const TIME: Duration = Duration::from_secs(10);

/// Remembers the days whose remaining deliveries are all under a legal hold. Nothing more can be deleted from these
/// days, so they are skipped until a hold is created or released.
#[derive(Debug, Default)]
pub(super) struct HeldDays {
    done: BTreeMap<Day, HoldCounts>,
    /// Where to resume each day whose cleanup ran out of time: the id of the last delivery examined.
    unfinished: BTreeMap<Day, (HoldCounts, Uuid)>,
    /// Opens encrypted deliveries whose ordering keys must be read.
    data_keys: Arc<DataKeys>,
}

impl HeldDays {
    pub(super) fn new(data_keys: &Arc<DataKeys>) -> Self {
        Self { data_keys: Arc::clone(data_keys), ..Self::default() }
    }

    /// Returns whether a legal hold protects any delivery of this day. If so, deletes the day's unprotected deliveries.
    /// `counts` shows whether the holds changed since the last call.
    pub(super) async fn keeps(&mut self, pool: &PgPool, day: &Day, counts: HoldCounts) -> sqlx::Result<bool> {
        if self.done.get(day) == Some(&counts) {
            return Ok(true);
        }
        self.done.remove(day);
        let unfinished = self.unfinished.remove(day).filter(|(holds, _)| *holds == counts);
        if !day.may_be_held(&mut *single(pool).await?).await? {
            return Ok(false);
        }
        let by_key = day.held_by_key(&mut *single(pool).await?).await?;
        if let Some(range) = by_key
            && !stored_keys::read_range(pool, &self.data_keys, (range, None), Instant::now() + TIME).await?
        {
            return Ok(true);
        }
        if !is_held(pool, day).await? {
            return Ok(false);
        }
        let after = unfinished.map_or(Uuid::nil(), |(_, last)| last);
        if let Some(last) = delete_others(pool, day, after).await? {
            self.unfinished.insert(day.clone(), (counts, last));
        } else {
            tracing::info!(class = day.class, day = %day.day, "retention.held: only deliveries under a legal hold are left");
            self.done.insert(day.clone(), counts);
        }
        Ok(true)
    }
}

async fn is_held(pool: &PgPool, day: &Day) -> sqlx::Result<bool> {
    let mut after = Uuid::nil();
    loop {
        let next = day.next(&mut *single(pool).await?, after, EXAMINED).await?;
        if next.iter().any(|(_, held)| *held) {
            return Ok(true);
        }
        let Some((last, _)) = next.last() else { return Ok(false) };
        after = *last;
    }
}

/// Deletes the day's deliveries that no legal hold protects, starting after the id `after`. If time runs out, returns
/// the id from which to resume.
///
/// Transaction: one per batch. A new legal hold waits until the current batch has committed.
async fn delete_others(pool: &PgPool, day: &Day, mut after: Uuid) -> sqlx::Result<Option<Uuid>> {
    let started = Instant::now();
    while started.elapsed() < TIME {
        let mut tx = begin(pool).await?;
        legal_hold::keep_out(&mut tx).await?;
        let next = day.next(&mut tx, after, BATCH).await?;
        let Some((last, _)) = next.last() else { return Ok(None) };
        after = *last;
        let others: Vec<Uuid> = next.iter().filter(|(_, held)| !held).map(|(id, _)| *id).collect();
        if !others.is_empty() {
            day.delete(&mut tx, &others).await?;
        }
        tx.commit().await?;
    }
    Ok(Some(after))
}
