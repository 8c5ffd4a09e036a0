//! Days past their retention with deliveries under a legal hold. Their other deliveries are deleted one by one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use sqlx::PgPool;
use uuid::Uuid;

use crate::database::{begin, single};
use crate::store::expired::Day;
use crate::store::legal_holds::{self, HoldCounts};

/// Deliveries that one statement examines, and that one transaction deletes.
const EXAMINED: i64 = 20_000;
const BATCH: i64 = 500;
/// How long deleting may take in one run. The next run continues.
const TIME: Duration = Duration::from_secs(10);

/// Remembers the days that have only held deliveries left. They are skipped until the legal holds change.
#[derive(Debug, Default)]
pub(super) struct Held {
    done: BTreeMap<Day, HoldCounts>,
}

impl Held {
    /// Whether a legal hold is on deliveries of this day. If so, deletes the others.
    pub(super) async fn keeps(&mut self, pool: &PgPool, day: &Day, standing: HoldCounts) -> sqlx::Result<bool> {
        if self.done.get(day) == Some(&standing) {
            return Ok(true);
        }
        self.done.remove(day);
        if !day.may_be_held(&mut *single(pool).await?).await? || !is_held(pool, day).await? {
            return Ok(false);
        }
        if delete_others(pool, day).await? {
            tracing::info!(class = day.class, day = %day.day, "retention.held: only deliveries under a legal hold are left");
            self.done.insert(day.clone(), standing);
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

/// Returns whether the whole day was examined. Transaction: one for each batch. Holds that are made meanwhile wait for it.
async fn delete_others(pool: &PgPool, day: &Day) -> sqlx::Result<bool> {
    let (started, mut after) = (Instant::now(), Uuid::nil());
    while started.elapsed() < TIME {
        let mut tx = begin(pool).await?;
        legal_holds::keep_out(&mut tx).await?;
        let next = day.next(&mut tx, after, BATCH).await?;
        let Some((last, _)) = next.last() else { return Ok(true) };
        after = *last;
        let others: Vec<Uuid> = next.iter().filter(|(_, held)| !held).map(|(id, _)| *id).collect();
        if !others.is_empty() {
            day.delete(&mut tx, &others).await?;
        }
        tx.commit().await?;
    }
    Ok(false)
}
