//! Creates day partitions, from yesterday to three days ahead.

use chrono::{Days, NaiveDate};
use sqlx::PgPool;

use super::{begin, single};
use crate::sql::retention::partitions as store;

/// How many days in advance partitions are created. A webhook can't be stored without its day's partition. With three
/// days, ingest continues even if maintenance is down for a weekend.
const DAYS_AHEAD: u64 = 3;

/// Creates the missing partitions from yesterday to three days ahead, by the database's clock. Cheap if none is
/// missing. Each day gets its own transaction, so that a lock timeout does not roll back the earlier days.
pub async fn ensure(pool: &PgPool) -> sqlx::Result<()> {
    for day in missing(pool).await? {
        make(pool, day).await?;
    }
    Ok(())
}

/// Creates the partitions of a past day if they are missing. Deliveries from an intake log need this after a long
/// database outage, during which no partitions were created.
pub async fn ensure_day(pool: &PgPool, day: NaiveDate) -> sqlx::Result<()> {
    let missing = store::missing(&mut *single(pool).await?, day, day).await?;
    if missing.is_empty() {
        Ok(())
    } else {
        make(pool, day).await
    }
}

async fn make(pool: &PgPool, day: NaiveDate) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    store::create(&mut tx, day).await?;
    tx.commit().await
}

/// Returns the days that lack a partition, from yesterday to three days ahead.
pub(crate) async fn missing(pool: &PgPool) -> sqlx::Result<Vec<NaiveDate>> {
    let mut conn = single(pool).await?;
    let today = store::now(&mut conn).await?.date_naive();
    let from = today.checked_sub_days(Days::new(1)).unwrap_or(today);
    let to = today
        .checked_add_days(Days::new(DAYS_AHEAD))
        .unwrap_or(today);
    store::missing(&mut conn, from, to).await
}
