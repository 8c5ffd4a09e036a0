//! Brings a source's days back from the archive, one object at a time.
//!
//! Promise: an object is restored whole or not at all, and once, even if gateways crash or work on the same restore.
//! A restore creates no job and no receipt, so no handler runs, and no later request is treated differently. It never
//! overwrites a delivery that Postgres has, and never brings back what an erasure has removed.

use std::sync::Arc;
use std::time::Duration;

use hookgate_base::sealing::DataKeys;
use hookgate_config::OUTBOX;
use hookgate_store::database::{begin, query, single};
use hookgate_store::poller::{Poller, WorkFlag};
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::retention::expired::{Attachment, Day};
use hookgate_store::sql::retention::{erasures, partitions, restored};
use serde_json::json;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::api::{Restore, RestorePlan};
use super::rows::Rows;
use super::sql::{self, Progress, RunningRestore, Selection};
use super::{affects_one_object, read};
use crate::bulk::{self, BulkOperation, BulkState, Started};
use crate::numbered;
use hookgate_api::ApiError;
use hookgate_archive::{Archive, ArchiveError, Object};

/// The pause between two objects.
const STEP_INTERVAL: Duration = Duration::from_millis(50);
/// The time limit for one object.
const STEP_TIMEOUT: Duration = Duration::from_secs(45);
/// The most days that are restored at once. Each has its own partitions, and a query over all deliveries locks them all.
const MAX_RESTORED_DAYS: i64 = 366;

impl BulkOperation for Restore {
    const NOUN: &str = "restore";
    const PATH: &str = "archive/restores";
    const SAME: &str = "a restore of the same days that is already running";

    fn state(&self) -> &BulkState {
        &self.state
    }
}

/// Counts what a restore would bring back, and refuses one that has nothing to do, or too much.
pub(super) async fn plan(
    conn: &mut PgConnection,
    selection: &Selection,
) -> Result<RestorePlan, ApiError> {
    let plan = sql::plan(conn, selection).await?;
    if plan.days == 0 {
        return Err(ApiError::Unknown(format!(
            "the archive has nothing of the source '{}' from {} to {}: `hookgate archive list` shows its days, under \
             the names that their sources had then",
            selection.source.escape_debug(),
            selection.first_day,
            selection.last_day
        )));
    }

    let days = sql::days_with(conn, selection).await?;
    if days > MAX_RESTORED_DAYS {
        return Err(ApiError::Conflict(format!(
            "this would keep {days} restored days in Postgres, and more than {MAX_RESTORED_DAYS} slow it down: restore fewer, \
             or end another restore with `hookgate archive release`"
        )));
    }
    Ok(plan)
}

/// Starts a restore. Transaction: the restore, the days that it keeps and its audit record commit together.
pub(super) async fn start(
    pool: &PgPool,
    selection: &Selection,
    (actor, reason): (&str, Option<&str>),
) -> Result<Started<RestorePlan, Restore>, ApiError> {
    let mut tx = begin(pool).await?;
    restored::wait_for_expiry(&mut tx).await?;
    if let Some(there) = sql::find_identical(&mut tx, selection).await? {
        return Ok(Started::Same(there));
    }

    let expected = plan(&mut tx, selection).await?.deliveries;
    let started = sql::insert(&mut tx, selection, expected, (actor, reason)).await?;
    let Selection {
        source,
        first_day,
        last_day,
        keep_seconds,
    } = selection;
    let detail = json!({
        "source": source, "from": first_day, "to": last_day, "keep_seconds": keep_seconds, "reason": reason,
        "expected": expected,
    });
    audit(
        &mut tx,
        actor,
        "restore.start",
        &started.id.to_string(),
        &detail,
    )
    .await?;
    tx.commit().await?;
    Ok(Started::New(started))
}

/// Stops a restore, and lets its days expire again. Returns `None` if no restore has this id. Transaction: the change
/// and its audit record commit together.
pub(super) async fn release(pool: &PgPool, id: i64, actor: &str) -> sqlx::Result<Option<Restore>> {
    let mut tx = begin(pool).await?;
    if sql::release(&mut tx, id).await? {
        audit(
            &mut tx,
            actor,
            "restore.release",
            &id.to_string(),
            &json!({}),
        )
        .await?;
    }
    let restore = numbered::read(&mut tx, id).await?;
    tx.commit().await?;
    Ok(restore)
}

/// Works on the running restores until the future is dropped.
pub async fn run(pool: PgPool, keys: Arc<DataKeys>, archive: Archive, poller: Poller) {
    let restorer = &Restorer {
        pool: &pool,
        keys: &keys,
        archive: &archive,
        worker: Uuid::now_v7(),
    };
    bulk::run::<Restore, _, _>(
        &pool,
        sql::RUNNING,
        (&poller, &[WorkFlag::Restores]),
        STEP_INTERVAL,
        |running| restorer.advance(running),
    )
    .await;
}

struct Restorer<'a> {
    pool: &'a PgPool,
    keys: &'a DataKeys,
    archive: &'a Archive,
    worker: Uuid,
}

impl Restorer<'_> {
    /// Takes one step, or stores why it can't. Returns whether the next step can follow at once.
    async fn advance(&self, running: RunningRestore) -> sqlx::Result<bool> {
        let pool = self.pool;
        let id = running.id;
        let lease = bulk::lease::<Restore>(id, self.worker);
        if !lease.take(pool, "true").await? {
            return Ok(false);
        }

        let waits_for = match tokio::time::timeout(STEP_TIMEOUT, self.restore_next(&running)).await
        {
            Ok(Ok(None)) => return Ok(true),
            Ok(Ok(Some(erasure))) => format!("erasure {erasure} to finish"),
            Ok(Err(error @ ArchiveError::Database(_))) => format!("the database: {error}"),
            Ok(Err(error)) => format!("the archive: {error}"),
            Err(_) => format!(
                "the archive: an object could not be restored within {} s",
                STEP_TIMEOUT.as_secs()
            ),
        };
        query(pool, async |conn| {
            sql::set_wait_reason(conn, id, &waits_for).await
        })
        .await?;
        query(pool, async |conn| lease.release(conn).await).await?;
        Ok(false)
    }

    /// Restores the next object, or finishes the restore. Returns an erasure that must finish first.
    async fn restore_next(&self, running: &RunningRestore) -> Result<Option<i64>, ArchiveError> {
        let pool = self.pool;
        let next = sql::next(&mut *single(pool).await?, running).await?;
        let Some((listed, day)) = next else {
            query(pool, async |conn| sql::finish(conn, running.id).await).await?;
            return Ok(None);
        };
        if let Some(erasure) =
            query(pool, async |conn| erasure_in_the_way(conn, &listed).await).await?
        {
            return Ok(Some(erasure));
        }

        let (object, records) = match read(pool, self.archive, &listed).await {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(None),
            Err(error) if affects_one_object(&error) => {
                tracing::error!(restore = running.id, %error, "restore.unreadable");
                let unreadable = listed.contents.deliveries.into();
                let problem = Some(error.to_string());
                let progress = Progress {
                    unreadable,
                    problem,
                    ..Progress::default()
                };
                query(pool, async |conn| {
                    sql::advance_cursor(conn, running, listed.id, &progress).await
                })
                .await?;
                return Ok(None);
            }
            Err(error) => return Err(error),
        };

        let rows = Rows::new(pool, self.keys, records).await?;
        open_partitions(pool, &day).await?;
        Ok(commit(pool, running, &object, &rows).await?)
    }
}

/// Returns the id of a running erasure that may affect this object. An outbox message can descend from a delivery of
/// any source, so the erasures of all sources count for it.
async fn erasure_in_the_way(tx: &mut PgConnection, object: &Object) -> sqlx::Result<Option<i64>> {
    let source = Some(object.place.source.as_str()).filter(|source| *source != OUTBOX);
    restored::erasure_in_the_way(
        tx,
        source,
        (object.contents.first_id, object.contents.last_id),
    )
    .await
}

/// Makes the day's partitions. The restore may have interrupted the day's expiry, so some may exist, or be detached.
async fn open_partitions(pool: &PgPool, day: &Day) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    partitions::create_for_classes(&mut tx, &[day.class], day.day).await?;
    tx.commit().await?;
    reattach(pool, day).await
}

/// Reattaches the partitions that retention had detached when a restore of their day began. Transaction: attaching a
/// partition also moves the cursors of running erasures back, because they could not see its rows.
pub async fn reattach(pool: &PgPool, day: &Day) -> sqlx::Result<()> {
    for parent in partitions::PARENTS {
        let attachment = day.attachment(&mut *single(pool).await?, parent).await?;
        let Some(attachment) = attachment.filter(|it| *it != Attachment::Attached) else {
            continue;
        };
        day.detach(&mut *pool.acquire().await?, parent, attachment)
            .await?;
        let mut tx = begin(pool).await?;
        day.attach(&mut tx, parent).await?;
        let end = day.day.succ_opt().map_or(Uuid::max(), partitions::first_id);
        erasures::rescan(&mut tx, partitions::first_id(day.day), end).await?;
        tx.commit().await?;
    }
    Ok(())
}

/// Inserts an object's rows, unless an erasure has begun or has replaced the object since it was read. Returns the
/// erasure that is in the way. Transaction: the rows commit together with the cursor, and new erasures wait for that.
async fn commit(
    pool: &PgPool,
    running: &RunningRestore,
    object: &Object,
    rows: &Rows,
) -> sqlx::Result<Option<i64>> {
    let mut tx = begin(pool).await?;
    let restored = rows.insert(&mut tx).await?;

    // Asked last, so that a new erasure does not wait for the inserts.
    if let Some(erasure) = erasure_in_the_way(&mut tx, object).await? {
        return Ok(Some(erasure));
    }

    let is_current = sql::current(&mut tx, object.id)
        .await?
        .is_some_and(|listed| listed.name == object.name);
    let present = i64::from(object.contents.deliveries) - restored;
    if is_current
        && sql::advance_cursor(
            &mut tx,
            running,
            object.id,
            &Progress {
                restored,
                present,
                ..Progress::default()
            },
        )
        .await?
    {
        tx.commit().await?;
    }
    Ok(None)
}
