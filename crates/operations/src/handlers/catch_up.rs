//! Finds the events that missed a handler while another file was in force, and runs or dismisses them.
//!
//! Promise: an event that the handler took before a change and takes again after a later one gets its first job, in the
//! place of its receipt, or stays on the list that `status` names.

use std::collections::HashMap;

use hookgate_base::sealing::DataKeys;
use hookgate_providers::{Provider, find};
use hookgate_receive::routing::matching;
use hookgate_receive::routing::stored_keys;
use hookgate_store::database::{begin, query, single};
use hookgate_store::registry::{RequestParts, RoutingTable, matches_source};
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::admin::replays::{self, Queued};
use hookgate_store::sql::config::history::extraction;
use hookgate_store::sql::config::history::gaps::{self, Candidate, Gap, HandlerFilter};
use hookgate_store::sql::config::registry::{self, Routing, Snapshot, SubscriptionRow};
use hookgate_store::sql::queue::lanes;
use hookgate_store::sql::record::NewJob;
use hookgate_store::sql::requests::deliveries::{self, Locked, Stored};
use hookgate_store::sql::requests::request_events;
use hookgate_store::wake::Wake;
use serde_json::json;
use sqlx::types::Json;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::api::{CatchUpRequest, CaughtUp};
use crate::replay::{facts, job};
use crate::{BATCHES, must_exist};
use hookgate_api::ApiError;
use hookgate_config_history::missed::{self, Found};

/// The most deliveries of one transaction. Their lanes stay locked until the commit.
pub(super) const AT_ONCE: i64 = 200;
/// The most deliveries that an answer names.
const NAMED: i64 = 20;

/// The types of events, by delivery and index, where they are not the stored ones.
pub(super) type NewTypes = HashMap<(Uuid, i32), String>;

/// Searches the next deliveries of a gap. Returns whether there was one.
///
/// Transaction: the gap's cursor, what was found, and its jobs commit together.
pub(super) async fn scan_batch(pool: &PgPool, keys: &DataKeys, wake: &Wake) -> sqlx::Result<bool> {
    let mut tx = begin(pool).await?;
    let Some(gap) = gaps::lock_next(&mut tx).await? else {
        return tx.rollback().await.map(|()| false);
    };

    let batch = gaps::next_batch(&mut tx, &gap, AT_ONCE).await?;
    let queued = if gap.is_for_skip_rule {
        missed::add_dropped(&mut tx, &gap, &batch.ids).await?;
        0
    } else {
        examine(&mut tx, keys, &gap, &batch.ids, &NewTypes::new()).await?
    };
    gaps::advance(&mut tx, &gap, &batch).await?;
    tx.commit().await?;
    if queued > 0 {
        tracing::info!(handler = gap.handler, events = queued, "handler.caught_up");
        wake.notify();
    }
    Ok(true)
}

/// Lists what a gap's handler has missed among these deliveries, and runs what needs no person. Returns how many events run.
pub(super) async fn examine(
    tx: &mut PgConnection,
    keys: &DataKeys,
    gap: &Gap,
    ids: &[Uuid],
    types: &NewTypes,
) -> sqlx::Result<i64> {
    let candidates = gaps::candidates(tx, gap, ids).await?;
    if candidates.is_empty() {
        return Ok(0);
    }
    registry::lock_shared(tx).await?;
    let found = missed_events(tx, keys, gap, &candidates, types).await?;
    missed::add(tx, gap, &found).await?;
    let sure = found
        .iter()
        .filter(|(delivery, ..)| gap.runs_automatically && !delivery.is_doubtful);
    let sure: Vec<Uuid> = sure.map(|(delivery, ..)| delivery.id).collect();
    Ok(queue(tx, keys, &gap.handler, &sure, "maintenance").await?.0)
}

/// The events of these deliveries that both filters of a gap take, and for which its handler has no job.
async fn missed_events<'a>(
    tx: &mut PgConnection,
    keys: &DataKeys,
    gap: &Gap,
    candidates: &'a [Candidate],
    new_types: &'a NewTypes,
) -> sqlx::Result<Vec<Found<'a>>> {
    let filters = [&gap.before.0, &gap.after.0];
    // A handler also keeps the old name of a renamed source, which its `from` does not match.
    let is_taken = |one: &&Candidate| {
        one.is_subscribed && gap.before.from == gap.after.from
            || filters
                .iter()
                .all(|filter| matches_source(&filter.from, &one.declared))
    };
    let candidates: HashMap<Uuid, &Candidate> = candidates
        .iter()
        .filter(is_taken)
        .map(|one| (one.id, one))
        .collect();
    let ids: Vec<Uuid> = candidates.keys().copied().collect();
    let locked = deliveries::lock(tx, &ids).await?;
    let sources: Vec<i32> = locked.iter().map(|locked| locked.source).collect();
    let subscriptions = registry::subscriptions_on(tx, &sources, &|_| false).await?;
    let mut jobs = replays::existing_jobs(tx, &ids).await?;
    jobs.retain(|job| {
        subscriptions
            .iter()
            .any(|one| one.id == job.subscription && one.handler == gap.handler)
    });
    let table = table_of(filters);
    let mut found = Vec::new();
    for locked in &locked {
        let Some(&candidate) = candidates.get(&locked.id) else {
            continue;
        };
        let mut events: Vec<i32> = locked
            .own
            .clone()
            .unwrap_or_else(|| (0..locked.events).collect());
        let new_type = |event: i32| new_types.get(&(locked.id, event)).map(String::as_str);
        let type_of = |event: i32| {
            new_type(event)
                .map(str::to_owned)
                .or_else(|| facts(locked, event).0)
        };
        events.retain(|event| {
            gap.ignores_stored_types == new_type(*event).is_some()
                && table
                    .on(0)
                    .iter()
                    .all(|filter| filter.wants(type_of(*event).as_deref()))
                && !jobs
                    .iter()
                    .any(|job| (job.delivery, job.event) == (locked.id, *event))
        });
        if !events.is_empty() && filters.iter().any(|filter| filter.when.is_some()) {
            let Some(stored) = deliveries::load(tx, keys, locked.id, None).await? else {
                continue;
            };
            let is_filtered = filtered(&table, locked, &stored, type_of);
            events.retain(|event| is_filtered.get(event.unsigned_abs() as usize) != Some(&true));
        }
        found.extend(
            events
                .into_iter()
                .map(|event| (candidate, event, new_type(event))),
        );
    }
    Ok(found)
}

/// A routing table in which the source 0 has a subscription for each filter.
fn table_of(filters: [&HandlerFilter; 2]) -> RoutingTable {
    let row = |(id, filter): (i32, &HandlerFilter)| SubscriptionRow {
        id,
        source: 0,
        handler: String::new(),
        patterns: filter.events.clone(),
        ordering: "none".to_owned(),
        routing: Json(Routing {
            when: filter.when.clone(),
            ..Routing::default()
        }),
        weight: 1,
        whole: false,
        active: true,
    };
    let subscriptions = (1..).zip(filters).map(row).collect();
    RoutingTable::from_snapshot(Snapshot {
        subscriptions,
        ..Snapshot::default()
    })
}

/// For each event of a delivery, whether a condition of [`table_of`] filters it out.
fn filtered(
    table: &RoutingTable,
    locked: &Locked,
    stored: &Stored,
    type_of: impl Fn(i32) -> Option<String>,
) -> Vec<bool> {
    let provider = find(&stored.provider).copied().unwrap_or(Provider::DEFAULT);
    let read = RequestParts {
        method: &stored.method,
        target: &stored.target,
        headers: &stored.headers,
        body: &stored.body,
    };
    let first = request_events::nth(locked.batch.as_ref(), 0);
    let array = first
        .and_then(|event| event.pointer.as_deref()?.rsplit_once('/'))
        .map(|(array, _)| array);
    let types: Vec<Option<String>> = (0..locked.events).map(type_of).collect();
    let types: Vec<Option<&str>> = types.iter().map(Option::as_deref).collect();
    matching::filtered(&provider, read, array, &types, table.on(0))
        .iter()
        .map(|by| !by.is_empty())
        .collect()
}

/// Gives a handler the first jobs for those events of these deliveries that are on its list. Returns the number of events
/// that got one, and of those whose content is gone. The caller holds the registry's shared lock.
async fn queue(
    tx: &mut PgConnection,
    keys: &DataKeys,
    handler: &str,
    ids: &[Uuid],
    actor: &str,
) -> sqlx::Result<(i64, i64)> {
    if ids.is_empty() || registry::is_retired(tx, handler).await? {
        return Ok((0, 0));
    }
    let mut locked = deliveries::lock(tx, ids).await?;
    locked.retain(|locked| locked.erased_at.is_none() && !locked.is_unguarded);
    stored_keys::read_locked(tx, keys, &mut locked).await?;
    let sources: Vec<i32> = locked.iter().map(|locked| locked.source).collect();
    let subscriptions =
        registry::subscriptions_on(tx, &sources, &|one| one.handler == handler).await?;
    let existing = replays::existing_jobs(tx, ids).await?;
    let mut jobs = Vec::<(NewJob, _)>::new();
    let mut events = Vec::new();
    let mut gone = 0;
    let mut stored: Option<Stored> = None;
    for (id, event, received_at, new_type) in missed::take(tx, handler, ids).await? {
        let locked = locked.iter().find(|locked| locked.id == id);
        let subscription = locked.and_then(|locked| {
            subscriptions
                .iter()
                .find(|s| s.source == locked.source && s.handler == handler)
        });
        let (Some(locked), Some(subscription)) = (locked, subscription) else {
            gone += 1;
            continue;
        };
        if existing
            .iter()
            .any(|job| (job.delivery, job.event, job.subscription) == (id, event, subscription.id))
        {
            continue;
        }
        if let Some(new_type) = new_type {
            extraction::set_event_type(tx, id, event, &new_type).await?;
        }
        events.push((id, event));
        if let Some((last, _)) = jobs.last_mut().filter(|(last, _)| last.delivery == id)
            && let Some(elements) = &mut last.elements
        {
            elements.push(event);
            continue;
        }
        if subscription.routing.placement().is_some()
            && stored.as_ref().is_none_or(|stored| stored.id != id)
        {
            stored = deliveries::load(tx, keys, id, None).await?;
        }
        let stored = stored.as_ref().filter(|stored| stored.id == id);
        jobs.push((
            job(stored, locked, event, subscription),
            missed::place(received_at),
        ));
    }
    lanes::lock(
        tx,
        &events,
        &jobs.iter().map(|(job, _)| job).collect::<Vec<_>>(),
    )
    .await?;
    let queued: Vec<_> = jobs
        .iter()
        .map(|(job, place)| Queued {
            place: Some(*place),
            ..Queued::first(job)
        })
        .collect();
    replays::queue(tx, &queued).await?;
    let queued = events.len() as i64;
    if queued + gone > 0 {
        audit(
            tx,
            actor,
            "handler.catch_up",
            handler,
            &json!({ "queued": queued, "gone": gone }),
        )
        .await?;
    }
    Ok((queued, gone))
}

/// Runs or dismisses the events on a handler's list. Transaction: each batch commits together with its audit record.
pub(super) async fn catch_up(
    pool: &PgPool,
    keys: &DataKeys,
    handler: &str,
    asked: &CatchUpRequest,
    actor: &str,
) -> Result<CaughtUp, ApiError> {
    must_exist(&mut *single(pool).await?, Some(handler), None).await?;
    let mut done = CaughtUp {
        handler: handler.to_owned(),
        ..CaughtUp::default()
    };
    if asked.dismiss && !asked.dry_run {
        let mut tx = begin(pool).await?;
        done.dismissed = missed::dismiss(&mut tx, handler).await? as i64;
        if done.dismissed > 0 {
            audit(
                &mut tx,
                actor,
                "handler.dismiss",
                handler,
                &json!({ "dismissed": done.dismissed }),
            )
            .await?;
        }
        tx.commit().await?;
    }
    for _ in (0..BATCHES).take_while(|_| !asked.dismiss && !asked.dry_run) {
        let mut tx = begin(pool).await?;
        registry::lock_shared(&mut tx).await?;
        if registry::is_retired(&mut tx, handler).await? {
            return Err(ApiError::Conflict(format!(
                "handler '{}' is retired",
                handler.escape_debug()
            )));
        }
        let ids = missed::oldest(&mut tx, handler, (asked.force, false), AT_ONCE).await?;
        let (queued, gone) = queue(&mut tx, keys, handler, &ids, actor).await?;
        tx.commit().await?;
        (done.queued, done.gone, done.more) = (
            done.queued + queued,
            done.gone + gone,
            ids.len() as i64 == AT_ONCE,
        );
        if !done.more {
            break;
        }
    }
    if !asked.dry_run {
        done.gone +=
            query(pool, async |conn| missed::close_gone(conn, handler).await).await? as i64;
    }
    let mut conn = single(pool).await?;
    if let Some(left) = missed::by_handler(&mut conn)
        .await?
        .into_iter()
        .find(|left| left.handler == handler)
    {
        (done.left, done.doubtful, done.dropped) = (left.events, left.doubtful, left.dropped);
        done.deliveries = missed::oldest(&mut conn, handler, (true, true), NAMED).await?;
    }
    Ok(done)
}
