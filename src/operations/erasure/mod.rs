//! Erases the content of deliveries on an operator's order, in small batches.
//!
//! Promise: every selected delivery is examined, even if gateways crash or work on the same erasure concurrently. One
//! transaction erases a batch and stores how far the erasure has got. Deliveries under a legal hold are never changed.

pub(crate) mod cli;
pub(crate) mod families;
pub(crate) mod plan;
pub(crate) mod routes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::{ActionError, Command, Feature, legal_hold};
use crate::config::OUTBOX;
use crate::database::{begin, polled, single, with_timeout};
use crate::operations::jobs::{Chosen, cancel};
use crate::receive::arrival::lane;
use crate::receive::stored_keys;
use crate::sealing::DataKeys;
use crate::store::audit::audit;
use crate::store::erasures::{self as store, Due, Erasure, NewErasure, Progress};
use crate::store::scope::Scope;
use crate::store::search::replayable::{self, Range};
use crate::store::{LaneKey, deliveries, erase as content, key_queries, refusals, registry_queries};
use crate::telemetry::outage;
use families::Families;
pub(crate) use plan::{Preview, preview};

pub(super) const FEATURE: Feature = Feature { routes: routes::table, commands: &[Command::of::<cli::Args>()] };

/// The background task pauses for `TICK` between rounds while an erasure is running, and for `IDLE` otherwise.
const TICK: Duration = Duration::from_millis(50);
const IDLE: Duration = Duration::from_secs(1);
/// The timeout for one round over all running erasures.
const TIME_LIMIT: Duration = Duration::from_secs(60);
/// The number of deliveries erased per transaction. Their rows stay locked for a few milliseconds.
const BATCH: i64 = 100;
/// The maximum number of deliveries that one query examines when looking for deliveries to erase.
const EXAMINED: i64 = 5_000;
/// How long one round reads the missing keys of deliveries for an erasure.
const READING: Duration = Duration::from_secs(10);

/// Starts an erasure. The audit record omits the ordering key, because the key may identify a person and audit records
/// are never deleted. Transaction: the erasure, its audit record and the cleared labels of idle lanes commit together.
pub(crate) async fn start(pool: &PgPool, scope: &Scope, new: &NewErasure<'_>) -> sqlx::Result<Erasure> {
    let mut request = new.request.clone();
    if let Some(key) = request.pointer_mut("/filter/ordering_key").filter(|key| !key.is_null()) {
        *key = Value::from("(not kept)");
    }
    let detail = json!({ "request": request, "reason": new.reason, "expected": new.expected });
    let mut tx = begin(pool).await?;
    let idle = idle_lanes(&mut tx, scope).await?;
    content::unname(&mut tx, &idle).await?;
    let started = store::insert(&mut tx, scope, new, idle.len()).await?;
    audit(&mut tx, new.asked_by, "erasure.start", &started.id.to_string(), &detail).await?;
    tx.commit().await?;
    Ok(started)
}

/// Stops an erasure. Erased content is not restored. Returns the erasure, and whether it is cancelled now. Transaction:
/// the change and its audit record commit together.
pub(crate) async fn stop(pool: &PgPool, id: i64, actor: &str) -> sqlx::Result<Option<(Erasure, bool)>> {
    let mut tx = begin(pool).await?;
    if store::cancel(&mut tx, id).await? {
        audit(&mut tx, actor, "erasure.cancel", &id.to_string(), &json!({})).await?;
    }
    let erasure = store::one(&mut tx, id).await?;
    tx.commit().await?;
    Ok(erasure.map(|erasure| {
        let is_cancelled = erasure.state == "cancelled";
        (erasure, is_cancelled)
    }))
}

/// Processes the running erasures until the future is dropped. Every gateway does this, so an erasure continues after a
/// crash.
pub(crate) async fn run(pool: PgPool, keys: Arc<DataKeys>) {
    loop {
        let turn = with_timeout(TIME_LIMIT, advance_all(&pool, &keys)).await;
        outage::noted("erasures", &turn);
        tokio::time::sleep(if matches!(turn, Ok(true)) { TICK } else { IDLE }).await;
    }
}

/// Advances each running erasure once, even if another erasure fails. Returns whether any erasure was running.
async fn advance_all(pool: &PgPool, keys: &DataKeys) -> sqlx::Result<bool> {
    let running = polled(async { store::running(&mut *single(pool).await?).await }).await?;
    let mut failed = None;
    for due in &running {
        if let Err(error) = advance_erasure(pool, keys, due).await {
            failed = Some(error);
        }
    }
    failed.map_or(Ok(!running.is_empty()), Err)
}

/// Erases the next batch of deliveries. If no deliveries remain, finishes the erasure.
async fn advance_erasure(pool: &PgPool, keys: &DataKeys, due: &Due) -> sqlx::Result<()> {
    let range = Range { after: due.cursor, last: due.scope.last };
    let Some(found) = search(pool, keys, &due.scope, (range, BATCH), Instant::now() + READING).await? else {
        return Ok(());
    };
    if found.ids.is_empty() && found.end.is_none() {
        return finish_erasure(pool, due).await;
    }
    if due.unfinished {
        cancel_jobs(pool, &found.families.judge(true).cancelled, &due.asked_by).await?;
    }
    // The keys of handlers are needed to find their lanes.
    stored_keys::read(pool, keys, &found.families.ids()).await?;
    step(pool, due, &found).await
}

/// The next deliveries that match an erasure's filter.
struct Found {
    ids: Vec<Uuid>,
    families: Families,
    /// The id of the last delivery examined, or `None` if the search reached the end of the range.
    end: Option<Uuid>,
}

/// Finds up to `limit` matching deliveries at the start of the range. Returns `None` if the deadline passed while
/// missing keys were read. Transaction: writes nothing but those keys.
async fn search(
    pool: &PgPool,
    keys: &DataKeys,
    scope: &Scope,
    (range, limit): (Range, i64),
    deadline: Instant,
) -> sqlx::Result<Option<Found>> {
    let end = replayable::nth(&mut *single(pool).await?, range, EXAMINED).await?;
    let range = Range { last: end.unwrap_or(range.last), ..range };
    if scope.ordering_key.is_some() && !stored_keys::read_range(pool, keys, (range, scope.source), deadline).await? {
        return Ok(None);
    }
    let mut has_read = false;
    loop {
        let mut tx = begin(pool).await?;
        key_queries::without_jit(&mut tx).await?;
        // Deliveries may have been recorded in the range since `end` was found, so the scan must not stop short of it.
        let ids = content::next(&mut tx, range, 2 * EXAMINED, scope, limit).await?;
        let families = Families::of(&mut tx, scope, &ids).await?;
        tx.commit().await?;
        // A delivery with unread keys counts as held. Read its keys, and look again.
        if has_read || !stored_keys::read(pool, keys, &families.held()).await? {
            let end = if ids.len() as i64 == limit { ids.last().copied() } else { end };
            return Ok(Some(Found { ids, families, end }));
        }
        has_read = true;
    }
}

/// Cancels unfinished jobs so that their deliveries can be erased.
///
/// Two kinds of job are not cancelled, so their deliveries are not erased. The first is a running job, which could
/// still store step results after the erasure. The second is a job whose durable steps may have to be undone. The
/// steps' effects would remain for ever: cancelling the job does not undo them, and an erased job can't be replayed to
/// finish or undo them.
async fn cancel_jobs(pool: &PgPool, ids: &[Uuid], actor: &str) -> sqlx::Result<()> {
    for &id in ids {
        let jobs = Chosen { delivery: Some(id), ..Chosen::default() };
        let cancelled = cancel(pool, &jobs, Some("the delivery is erased"), actor, false).await;
        // Only a database error is possible. The other errors of `cancel` report an unknown handler or source, and this
        // call names neither.
        if let Err(ActionError::Database(error)) = cancelled {
            return Err(error);
        }
    }
    Ok(())
}

/// Erases one batch of deliveries. The same transaction advances the erasure's cursor and updates its progress.
async fn step(pool: &PgPool, due: &Due, found: &Found) -> sqlx::Result<()> {
    let mut tx = begin(pool).await?;
    key_queries::without_jit(&mut tx).await?;
    legal_hold::sql::keep_out(&mut tx).await?;
    if !store::advance(&mut tx, due.id, due.cursor, found.end.unwrap_or(due.scope.last)).await? {
        return Ok(());
    }
    // While the deliveries are locked, no replay can queue jobs for them, and no redelivery can requeue their dead
    // jobs.
    let locked = found.families.ids();
    deliveries::lock(&mut tx, &locked).await?;
    content::lock_dead(&mut tx, &locked).await?;
    let mut families = Families::of(&mut tx, &due.scope, &found.ids).await?;
    families.trust_only(&locked);
    let verdict = families.judge(false);
    let free: Vec<Uuid> = verdict.erased.into_iter().collect();
    if !free.is_empty() {
        let mut keys: BTreeMap<i32, Vec<String>> = BTreeMap::new();
        for (source, key) in key_queries::of(&mut tx, &free).await? {
            keys.entry(source).or_default().push(key);
        }
        let lanes = lanes(&mut tx, |source| keys.get(&source).map_or(&[][..], Vec::as_slice)).await?;
        content::erase(&mut tx, &free, &lanes).await?;
    }
    let done = Progress { erased: free.len(), held: verdict.held, unfinished: verdict.unfinished };
    store::tally(&mut tx, due.id, done).await?;
    tx.commit().await
}

/// Returns the lanes that any handler may have for these keys, which `keys_of` gives for each source. A lane's label
/// shows the ordering key, so the label must be erased too.
async fn lanes<'k>(conn: &mut PgConnection, keys_of: impl Fn(i32) -> &'k [String]) -> sqlx::Result<Vec<LaneKey>> {
    let mut lanes = Vec::new();
    for subscription in registry_queries::subscriptions(conn, true).await? {
        lanes.extend(keys_of(subscription.source).iter().map(|key| lane(subscription.id, Some(key)).0));
    }
    Ok(lanes)
}

/// Finds the idle lanes that show the scope's key. A lane can outlive its deliveries, so it can't always be found
/// through them. A scope that is restricted by event type, id or start time does not ask for the lane's past, and finds none.
async fn idle_lanes(conn: &mut PgConnection, scope: &Scope) -> sqlx::Result<Vec<LaneKey>> {
    if scope.ordering_key.is_none() || scope.event.is_some() || scope.ids.is_some() || !scope.after.is_nil() {
        return Ok(Vec::new());
    }
    let key = scope.ordering_key.as_slice();
    let of = |source| if scope.source.is_none_or(|only| only == source) { key } else { &[][..] };
    let lanes = lanes(&mut *conn, of).await?;
    content::idle_lanes(conn, &lanes).await
}

/// Finishes an erasure. First deletes the refused requests that match the erasure's filter. If `due.unfinished` is set,
/// also deletes matching outbox messages that have not become deliveries yet. Transaction: each batch of refused
/// requests commits together with the progress counter.
async fn finish_erasure(pool: &PgPool, due: &Due) -> sqlx::Result<()> {
    let mut after = Uuid::nil();
    loop {
        let mut tx = begin(pool).await?;
        key_queries::without_jit(&mut tx).await?;
        legal_hold::sql::keep_out(&mut tx).await?;
        let covered = content::refusals(&mut tx, &due.scope, after, BATCH).await?;
        if let Some(last) = covered.last() {
            after = *last;
            let gone = refusals::delete(&mut tx, &covered).await?;
            store::tally_refusals(&mut tx, due.id, gone).await?;
            tx.commit().await?;
            continue;
        }
        let messages = if due.unfinished { content::messages(&mut tx, &due.scope, OUTBOX).await? } else { 0 };
        let (_, held) = content::count_refusals(&mut tx, &due.scope).await?;
        store::tally_rest(&mut tx, due.id, messages, held).await?;
        store::finish(&mut tx, due.id, due.cursor).await?;
        return tx.commit().await;
    }
}
