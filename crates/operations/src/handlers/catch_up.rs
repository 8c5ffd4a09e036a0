//! Runs or dismisses the events that a handler missed because of a setting that was later rolled back. This
//! is the command `hookgate handlers catch-up`.
//!
//! [`super::rescan`] finds these events and lists them in the table `missed_jobs`. Each one either gets its
//! first job, ordered by when it was received, or stays on the list, which `status` reports.

use std::collections::HashMap;

use hookgate_base::late_work::{Decision, LateEvent, decide};
use hookgate_base::sealing::DataKeys;
use hookgate_receive::routing::stored_keys;
use hookgate_store::database::{begin, query, single};
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::admin::replays::{self, Queued};
use hookgate_store::sql::config::history::extraction;
use hookgate_store::sql::config::registry;
use hookgate_store::sql::ordering::place::{LaneProgress, Place};
use hookgate_store::sql::queue::lanes;
use hookgate_store::sql::record::NewJob;
use hookgate_store::sql::requests::deliveries::{self, Stored};
use serde_json::json;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::api::{CatchUpRequest, CaughtUp, MissedDelivery};
use crate::replay::{job, order_by_object};
use crate::{MAX_BATCHES_PER_CALL, must_exist};
use hookgate_api::ApiError;
use hookgate_api::confirmation::{Confirmation, planned_at};
use hookgate_config_history::missed;

/// The most deliveries of one transaction. Their lanes stay locked until the commit.
pub(super) const BATCH_SIZE: i64 = 200;
/// The most deliveries that an answer names.
const MAX_LISTED: i64 = 20;

/// What became of the events that [`queue_missed`] took off the list.
#[derive(Debug, Default)]
pub(super) struct QueueCounts {
    pub(super) queued: i64,
    /// Those that can no longer run, for example because they were erased.
    gone: i64,
}

/// Who runs missed events.
#[derive(Debug, Clone, Copy)]
pub(super) enum Initiator<'a> {
    Operator(&'a str),
    /// The scan, with what it knows about each delivery.
    Scan(&'a HashMap<Uuid, LateEvent>),
}

/// Creates a handler's jobs for the listed events of these deliveries. The caller holds the registry's
/// shared lock.
pub(super) async fn queue_missed(
    tx: &mut PgConnection,
    keys: &DataKeys,
    handler: &str,
    ids: &[Uuid],
    initiator: Initiator<'_>,
) -> sqlx::Result<QueueCounts> {
    if ids.is_empty() || registry::is_retired(tx, handler).await? {
        return Ok(QueueCounts::default());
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

        // A handler that takes whole requests gets one job for all their events.
        if let Some((last, _)) = jobs.last_mut().filter(|(last, _)| last.delivery == id)
            && let Some(elements) = &mut last.elements
        {
            elements.push(event);
            continue;
        }

        // A handler's own ordering key or version is read from the request.
        if subscription.routing.ordering_locations().is_some()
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

    let new_jobs = jobs.iter_mut().map(|(job, _)| job).collect();
    order_by_object(tx, keys, &subscriptions, new_jobs).await?;

    lanes::lock(
        tx,
        &events,
        &jobs.iter().map(|(job, _)| job).collect::<Vec<_>>(),
    )
    .await?;
    let actor = match initiator {
        Initiator::Operator(name) => name,
        Initiator::Scan(known) => {
            jobs = without_overtaken(tx, handler, known, jobs).await?;
            "maintenance"
        }
    };
    let queued: Vec<_> = jobs
        .iter()
        .map(|(job, place)| Queued {
            place: Some(*place),
            ..Queued::first(job)
        })
        .collect();
    replays::queue(tx, &queued).await?;

    let queued = jobs
        .iter()
        .map(|(job, _)| events_of(job).len() as i64)
        .sum::<i64>();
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
    Ok(QueueCounts { queued, gone })
}

fn events_of(job: &NewJob) -> &[i32] {
    job.elements
        .as_deref()
        .unwrap_or(std::slice::from_ref(&job.event))
}

/// Decides again about the jobs whose lanes have run a later event, and puts those that must wait back on the list. The
/// caller has locked the lanes.
async fn without_overtaken(
    tx: &mut PgConnection,
    handler: &str,
    known: &HashMap<Uuid, LateEvent>,
    jobs: Vec<(NewJob, Place)>,
) -> sqlx::Result<Vec<(NewJob, Place)>> {
    let new_jobs: Vec<&NewJob> = jobs.iter().map(|(job, _)| job).collect();
    let progress = LaneProgress::load(tx, &new_jobs).await?;

    let mut remaining = Vec::new();
    for (job, place) in jobs {
        let is_overtaken = progress.has_overtaken(&job, place.received_at);
        match known.get(&job.delivery).map(|late| {
            decide(&LateEvent {
                is_overtaken,
                ..*late
            })
        }) {
            Some(Decision::Ask(reason)) => {
                missed::put_back(tx, handler, (job.delivery, events_of(&job)), &reason).await?;
            }
            _ => remaining.push((job, place)),
        }
    }
    Ok(remaining)
}

/// Runs or dismisses the events on a handler's list. Transaction: each batch commits together with its audit record.
pub(super) async fn catch_up(
    pool: &PgPool,
    keys: &DataKeys,
    handler: &str,
    request: &CatchUpRequest,
    actor: &str,
) -> Result<CaughtUp, ApiError> {
    let mut conn = single(pool).await?;
    must_exist(&mut conn, Some(handler), None).await?;
    let shown = request.confirmation.as_ref();
    let planned_at = planned_at(&mut conn, shown).await?;
    let lists = missed::by_handler(&mut conn).await?;
    conn.done().await?;

    let list = lists.iter().find(|list| list.handler == handler);
    let current = Confirmation::for_plan(planned_at, list.map_or(0, |list| list.events), &handler);
    current.check(shown, "the list of missed events")?;
    let mut done = CaughtUp {
        handler: handler.to_owned(),
        confirmation: request.dry_run.then_some(current),
        ..CaughtUp::default()
    };

    if request.dismiss && !request.dry_run {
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

    for _ in (0..MAX_BATCHES_PER_CALL).take_while(|_| !request.dismiss && !request.dry_run) {
        let mut tx = begin(pool).await?;
        registry::lock_shared(&mut tx).await?;
        if registry::is_retired(&mut tx, handler).await? {
            return Err(ApiError::Conflict(format!(
                "handler '{}' is retired",
                handler.escape_debug()
            )));
        }

        let ids = missed::oldest(&mut tx, handler, (request.force, false), BATCH_SIZE).await?;
        let counts = queue_missed(&mut tx, keys, handler, &ids, Initiator::Operator(actor)).await?;
        tx.commit().await?;

        done.queued += counts.queued;
        done.gone += counts.gone;
        done.more = ids.len() as i64 == BATCH_SIZE;
        if !done.more {
            break;
        }
    }

    if !request.dry_run {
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
        done.deliveries = missed::oldest(&mut conn, handler, (true, true), MAX_LISTED).await?;
        for (id, reason, is_doubtful) in
            missed::reasons(&mut conn, handler, &done.deliveries).await?
        {
            done.doubtful_deliveries.extend(is_doubtful.then_some(id));
            done.reasons
                .extend(reason.map(|reason| MissedDelivery { id, reason }));
        }
    }
    Ok(done)
}
