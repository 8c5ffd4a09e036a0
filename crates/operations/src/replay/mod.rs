//! Replays one delivery: runs its unfinished, dead and unhandled jobs again, and its finished jobs only with `force`.
//!
//! Promise: without `force`, no job that succeeded runs again. An unfinished or dead job is requeued as the same job. A
//! handler that never received the event gets a new job. A finished job runs again only with `force`, and that run is
//! recorded as a replay. A job that its script skipped runs again if the replay names its handler.
//!
//! A dead job that may have had its effect runs only for an operator who names its delivery, or asks for such jobs.
//!
//! If a handler has already received a command (`provider = "api"`), other handlers get that command only if the replay
//! request names them. A delivery that was restored after its guards had expired runs only with `force`.
//!
//! An event that succeeded under a handler's former name runs under the new name only with `force`.
//!
//! A handler gets a new job only if the event matches its current condition. A bulk replay also applies that condition to
//! existing jobs. To override it, a single replay names the handler or is forced, and a bulk replay sets `run_filtered`.
//!
//! Bulk replays use this code too, for a batch of deliveries at a time. This file selects the handlers and events, and
//! `apply.rs` changes their jobs. A bulk replay may also run the `later_events` of the same objects again, and the replay
//! of one delivery reports them.

pub mod api;
mod apply;
pub(super) mod conditions;
mod discard;
pub(super) mod later_events;
mod plan;
pub mod routes;

use std::collections::HashMap;

use chrono::{DateTime, Utc};
use hookgate_api::ApiError;
use hookgate_base::condition::Pattern;
use hookgate_base::sealing::DataKeys;
use hookgate_receive::routing::stored_keys;
use hookgate_receive::sql::commands;
use hookgate_store::database::begin;
use hookgate_store::hashes::storable_key;
use hookgate_store::new_job::JobOptions;
use hookgate_store::registry::RequestParts;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::admin::replays::{self, ExistingJob};
use hookgate_store::sql::config::former_names::{self, CompletedEvent};
use hookgate_store::sql::config::registry::{self, SubscriptionRow};
use hookgate_store::sql::queue::waiting::Delays;
use hookgate_store::sql::record::NewJob;
use hookgate_store::sql::requests::deliveries::{self, Locked, Stored};
use hookgate_store::sql::requests::request_events;
use hookgate_store::sql::system::session;
use hookgate_store::stored_objects;
use hookgate_telemetry as telemetry;
use serde_json::json;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::deliveries::Matches;
pub(super) use api::PartState;
use api::{Only, PlannedJob, ReplayRequest, Replayed};
pub(super) use apply::{runs_job, states_to_run};

/// Why a delivery could not be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error("there is no such delivery; its payload may be past its retention")]
    NotFound,
    #[error("the content of this delivery was erased at {0}")]
    Erased(DateTime<Utc>),
    #[error("no handler named {0:?} is subscribed to this delivery's source")]
    UnknownHandler(String),
    #[error("{0}")]
    CannotDiscard(String),
    #[error(transparent)]
    Changed(ApiError),
    #[error("the search for later events ran out of time")]
    Timeout,
    #[error("the database is unavailable")]
    Database(#[from] sqlx::Error),
}

pub const OTHER_TYPE: &str = "does not take this event type";

/// The reasons for skipping a finished job, and one that is queued or running. Clients compare these values.
pub const DONE: &str = "done";
pub const QUEUED: &str = "queued already";

/// The reason shown when the event does not match the handler's current condition. Clients compare this value.
pub const FILTERED: &str =
    "filtered: the event does not match the handler's condition; use --handler to run it anyway";

/// The reason shown when a replay skips a handler because another handler already received the command. The skipped
/// handler may be that same handler under a new name, so running it could execute the command twice.
const TAKEN: &str =
    "another handler received this command; if it had no effect there, run this one with --handler";

/// The reason shown when a replay skips a handler that may be the new name of a handler with an undecided call.
const UNDECIDED: &str = "a handler that no longer runs made a call that may have taken effect (see `hookgate held list` \
                         and the dead jobs); use --handler only if this handler can't repeat that effect";

/// The reason shown when the event succeeded under what may be the handler's former name.
const RENAMED: &str = "it succeeded in a removed handler that may be this one's former name; use --force to run it again, \
                       with a new idempotency key";

/// The reason shown when a replay skips a restored delivery whose guards have expired.
const UNGUARDED: &str = "the delivery was restored after its idempotency guards (receipt, cx.step, cx.once) expired, so \
                         running it may repeat side effects; use --force to run it anyway";

/// A handler's work on one event, or on several events of a delivery if they share a job.
struct Part<'a> {
    subscription: &'a SubscriptionRow,
    existing: Option<&'a ExistingJob>,
    job: NewJob,
    received_at: DateTime<Utc>,
    /// Whether other dead jobs of this handler and delivery may have to stay dead.
    is_requeued_alone: bool,
}

/// For each subscription, the events of one delivery that must not run, each with the state that explains why.
type Excluded = HashMap<i32, HashMap<i32, PartState>>;

impl Part<'_> {
    fn is_latest(&self) -> bool {
        self.subscription.ordering == "latest"
    }

    /// A job for several events runs if any of them matches the condition.
    fn is_excluded(&self, excluded: &Excluded) -> bool {
        let events = self
            .job
            .elements
            .as_deref()
            .unwrap_or(std::slice::from_ref(&self.job.event));
        excluded
            .get(&self.subscription.id)
            .is_some_and(|excluded| events.iter().all(|event| excluded.contains_key(event)))
    }
}

/// The additional restrictions that apply when the deliveries are part of a bulk replay.
pub(super) struct Bulk<'a> {
    /// The replay's number, or `None` while it is planned.
    pub(super) id: Option<i64>,
    pub(super) only: Only,
    pub(super) delays: Delays,
    pub(super) run_filtered: bool,
    pub(super) runs_dismissed: bool,
    pub(super) run_later_events: bool,
    /// The handlers that run, for each delivery.
    pub(super) among: &'a Matches,
    /// A job that has ended since this time was not in the plan.
    pub(super) counted_at: DateTime<Utc>,
}

/// Replays a delivery. Transaction: jobs, the replay's record and the audit record commit together. A plan is the same
/// transaction, rolled back, so that it can't differ from the replay.
pub async fn replay_delivery(
    pool: &PgPool,
    keys: &DataKeys,
    delivery: Uuid,
    request: &ReplayRequest,
    actor: &str,
) -> Result<Replayed, ReplayError> {
    let mut tx = begin(pool).await?;
    let done = replay_in_transaction(&mut tx, keys, &[delivery], request, None, actor).await?;
    if request.plan {
        tx.rollback().await?;
        return Ok(done);
    }
    done.confirmation(request)
        .check(request.confirmation.as_ref(), "the delivery")
        .map_err(ReplayError::Changed)?;

    let Replayed {
        run,
        queued,
        redriven,
        hastened,
        skipped,
        ..
    } = &done;
    let skipped: Vec<_> = skipped.iter().map(|one| [&one.handler, &one.why]).collect();
    let result = json!({"run": run, "queued": queued, "redriven": redriven, "hastened": hastened, "skipped": skipped});
    let mut detail = json!({ "force": request.force, "result": result });
    if !request.discard_steps.is_empty() {
        // A step's name may identify a person, and audit records are never erased.
        detail["discard_steps"] = json!(vec!["(not kept)"; request.discard_steps.len()]);
    }
    audit(
        &mut tx,
        actor,
        "delivery.replay",
        &delivery.to_string(),
        &detail,
    )
    .await?;
    tx.commit().await?;
    done.count();
    Ok(done)
}

/// Replays deliveries within the caller's transaction, oldest first. In a bulk replay (`bulk` is set), requeued dead
/// jobs run in the share of the handler's concurrency that is set aside for replays. A bulk replay also skips missing
/// deliveries and handlers, instead of returning an error.
pub(super) async fn replay_in_transaction(
    tx: &mut PgConnection,
    keys: &DataKeys,
    ids: &[Uuid],
    request: &ReplayRequest,
    bulk: Option<&Bulk<'_>>,
    actor: &str,
) -> Result<Replayed, ReplayError> {
    // This lock makes a concurrent handler retirement wait, so that the retirement also cancels the jobs queued here.
    registry::lock_shared(&mut *tx).await?;
    session::plan_by_index(&mut *tx).await?;

    // This lock serializes concurrent replays of a delivery, so the second replay sees the jobs that the first created.
    let mut locked = deliveries::lock(&mut *tx, ids).await?;
    if bulk.is_none()
        && let Some(at) = locked.first().ok_or(ReplayError::NotFound)?.erased_at
    {
        return Err(ReplayError::Erased(at));
    }
    stored_keys::read_locked(&mut *tx, keys, &mut locked).await?;

    // A handler that has left the source, as after a rename of the source, still has the deliveries that it got. It gets
    // another one only if the replay of that one delivery names it.
    let is_named = bulk.is_none() && request.handlers.is_some();
    let sources: Vec<i32> = locked.iter().map(|locked| locked.source).collect();
    let subscriptions =
        registry::subscriptions_on(&mut *tx, &sources, &|s| s.active || is_named).await?;
    let jobs = replays::existing_jobs(&mut *tx, ids).await?;

    let mut done = Replayed::default();
    let candidates = Candidates {
        locked: &locked,
        subscriptions: &subscriptions,
        jobs: &jobs,
    };
    let mut parts = select(tx, keys, candidates, request, bulk, &mut done).await?;
    let mut later = Vec::new();
    if let Some(bulk) = bulk {
        later = later_events::to_run(tx, keys, &subscriptions, &parts, request, bulk).await?;
    } else {
        done.later_events = later_events::count(tx, keys, &subscriptions, &parts, request).await?;
    }

    let new_jobs = parts.iter_mut().map(|part| &mut part.job);
    let new_jobs = new_jobs.chain(later.iter_mut().map(|later| &mut later.job));
    order_by_object(tx, keys, &subscriptions, new_jobs.collect()).await?;

    let run = apply::apply(tx, (&parts, &later), request, bulk, actor, &mut done).await?;
    discard::record(tx, &parts, request, run, actor).await?;

    // Later events are counted before the lanes are locked. Only now is it known whether a job was queued already.
    if !done.jobs.iter().any(|job| job.replayed) {
        done.later_events = None;
    }
    Ok(done)
}

/// Some deliveries, with the subscriptions to their sources and their existing jobs.
struct Candidates<'a> {
    locked: &'a [Locked],
    subscriptions: &'a [SubscriptionRow],
    jobs: &'a [ExistingJob],
}

/// Selects the handlers and events that a replay covers, without changing anything.
async fn select<'a>(
    tx: &mut PgConnection,
    keys: &DataKeys,
    candidates: Candidates<'a>,
    request: &ReplayRequest,
    bulk: Option<&Bulk<'_>>,
    done: &mut Replayed,
) -> Result<Vec<Part<'a>>, ReplayError> {
    let Candidates {
        locked,
        subscriptions,
        jobs,
    } = candidates;
    let completed = if request.force {
        Vec::new()
    } else {
        let ids: Vec<Uuid> = locked.iter().map(|locked| locked.id).collect();
        former_names::completed_events(&mut *tx, &ids).await?
    };

    let is_named = bulk.is_none() && request.handlers.is_some();
    let ignores_conditions = bulk.map_or(is_named || request.force, |bulk| bulk.run_filtered);
    let mut all = Vec::new();
    for locked in locked.iter().filter(|locked| locked.erased_at.is_none()) {
        let jobs: Vec<_> = jobs
            .iter()
            .filter(|existing| existing.delivery == locked.id)
            .collect();
        let takes_part = |s: &&SubscriptionRow| {
            s.active || is_named || jobs.iter().any(|existing| existing.subscription == s.id)
        };
        let on_source: Vec<_> = subscriptions
            .iter()
            .filter(|s| s.source == locked.source)
            .filter(takes_part)
            .collect();
        let mut chosen = select_handlers(&on_source, request, bulk.is_some())?;
        chosen.retain(|s| {
            bulk.is_none_or(|bulk| bulk.among.contains(&(locked.id, s.handler.clone())))
        });

        // If a handler sets its own `ordering_key` or `version`, the values must be read from the stored request.
        let has_own_ordering = chosen
            .iter()
            .any(|subscription| subscription.routing.ordering_locations().is_some());
        let has_conditions = !ignores_conditions
            && chosen
                .iter()
                .any(|subscription| subscription.routing.when.is_some());
        let stored = if has_own_ordering || has_conditions {
            deliveries::load(&mut *tx, keys, locked.id, Some(&locked.retention)).await?
        } else {
            None
        };

        let checked_request = stored.as_ref().filter(|_| has_conditions);
        let excluded = find_excluded(locked, checked_request, &chosen, &jobs, &completed, bulk);

        let mut parts = select_parts(
            locked,
            stored.as_ref(),
            &chosen,
            &jobs,
            &excluded,
            request,
            done,
        );
        if bulk.is_some() {
            parts.retain(|part| !part.is_excluded(&excluded));
        }

        if !request.runs_taken() && !jobs.is_empty() {
            skip_unsafe_first_runs(tx, locked, &mut parts, done).await?;
        }
        done.is_unguarded |= locked.is_unguarded;
        if locked.is_unguarded && !request.force {
            for part in parts.drain(..) {
                done.skip_job(part.planned(), UNGUARDED);
            }
        }
        all.extend(parts);
    }
    Ok(all)
}

/// Finds the events that must not run for each handler. Conditions are checked only if `stored` is given.
/// `completed` has the events that succeeded under former names.
fn find_excluded(
    locked: &Locked,
    stored: Option<&Stored>,
    chosen: &[&SubscriptionRow],
    jobs: &[&ExistingJob],
    completed: &[CompletedEvent],
    bulk: Option<&Bulk<'_>>,
) -> Excluded {
    let mut excluded = Excluded::new();
    if let Some(stored) = stored {
        for subscription in chosen {
            let events = conditions::excluded_events(
                stored,
                locked.events,
                subscription.routing.when.as_ref(),
            );
            let events = events.into_iter().map(|event| (event, PartState::Filtered));
            excluded.insert(subscription.id, events.collect());
        }
    }

    for completed in completed.iter().filter(|one| one.delivery == locked.id) {
        let Some(subscription) = chosen.iter().find(|s| s.handler == completed.handler) else {
            continue;
        };
        let has_own_job = jobs
            .iter()
            .any(|job| job.subscription == subscription.id && job.event == completed.event);
        if !has_own_job {
            excluded
                .entry(subscription.id)
                .or_default()
                .insert(completed.event, PartState::Renamed);
        }
    }

    if bulk.is_some_and(|bulk| !bulk.runs_dismissed) {
        for dismissed in jobs.iter().filter(|existing| existing.is_dismissed) {
            excluded
                .entry(dismissed.subscription)
                .or_default()
                .insert(dismissed.event, PartState::Dismissed);
        }
    }

    excluded
}

/// Removes the parts that would give a handler its first job, if another handler may already have had the same effect.
/// The two could be one handler before and after a rename, with different idempotency keys.
async fn skip_unsafe_first_runs(
    tx: &mut PgConnection,
    locked: &Locked,
    parts: &mut Vec<Part<'_>>,
    done: &mut Replayed,
) -> sqlx::Result<()> {
    if parts.iter().all(|part| part.existing.is_some()) {
        return Ok(());
    }

    let reason = if commands::is_command_source(&mut *tx, locked.source).await? {
        TAKEN
    } else if replays::has_orphaned_call(&mut *tx, locked.id).await? {
        UNDECIDED
    } else {
        return Ok(());
    };

    for part in parts.extract_if(.., |part| part.existing.is_none()) {
        done.skip_job(part.planned_as(PartState::Taken), reason);
    }
    Ok(())
}

impl Replayed {
    /// Updates the metrics. Called after the commit.
    pub fn count(&self) {
        for (how, handlers) in [
            ("queued", &self.queued),
            ("redriven", &self.redriven),
            ("hastened", &self.hastened),
        ] {
            metrics::counter!(telemetry::REPLAYED, "how" => how).increment(handlers.len() as u64);
        }
    }
}

/// Builds a `Part` for each handler and each event of this delivery. Some handlers process a whole request in one job.
/// Such a handler gets one `Part` for each of its existing jobs, and one more for all events that it never received.
fn select_parts<'a>(
    locked: &Locked,
    stored: Option<&Stored>,
    chosen: &[&'a SubscriptionRow],
    jobs: &[&'a ExistingJob],
    excluded: &Excluded,
    request: &ReplayRequest,
    done: &mut Replayed,
) -> Vec<Part<'a>> {
    let existing_jobs: HashMap<_, _> = jobs
        .iter()
        .map(|s| ((s.event, s.subscription), *s))
        .collect();
    let mut parts: Vec<Part<'a>> = Vec::new();
    for event in 0..locked.events {
        let is_own = locked.own.as_ref().is_none_or(|own| own.contains(&event));
        let (event_type, ..) = event_attributes(locked, event);
        for &subscription in chosen {
            if !is_own {
                done.skip(
                    &subscription.handler,
                    "this event is a duplicate from an earlier delivery",
                );
                continue;
            }
            let is_forced = event_type.is_none() && request.runs_untyped();
            if !is_forced && !subscribes_to_type(&subscription.patterns, event_type.as_deref()) {
                done.skip(&subscription.handler, OTHER_TYPE);
                continue;
            }

            let existing = existing_jobs.get(&(event, subscription.id)).copied();
            let excluded = excluded
                .get(&subscription.id)
                .filter(|events| !events.is_empty());
            if existing.is_none()
                && let Some(state) = excluded.and_then(|events| events.get(&event))
            {
                let reason = if *state == PartState::Renamed {
                    RENAMED
                } else {
                    FILTERED
                };
                let job = PlannedJob {
                    delivery: locked.id,
                    handler: subscription.handler.clone(),
                    events: vec![event],
                    state: state.clone(),
                    replayed: false,
                    ended_at: None,
                };
                done.skip_job(job, reason);
                continue;
            }

            // `whole` means that the delivery's events share one job. An existing job keeps its grouping even if the
            // handler's setting has changed, so that its downstream key stays the same.
            let whole = existing.map_or(subscription.whole && locked.events > 1, |existing| {
                existing.is_whole
            });
            let named = existing.map(|existing| existing.job);
            let is_same_job = |part: &&mut Part<'_>| {
                part.subscription.id == subscription.id
                    && part.existing.map(|existing| existing.job) == named
            };
            if whole && let Some(part) = parts.iter_mut().find(is_same_job) {
                part.job.elements.get_or_insert_default().push(event);
                continue;
            }

            let elements = whole.then(|| vec![event]);
            let job = NewJob {
                event: named.unwrap_or(event),
                elements,
                ..job(stored, locked, event, subscription)
            };
            parts.push(Part {
                subscription,
                existing,
                job,
                received_at: locked.received_at,
                is_requeued_alone: excluded.is_some() || request.confirmation.is_some(),
            });
        }
    }
    parts
}

fn select_handlers<'a>(
    on_source: &[&'a SubscriptionRow],
    request: &ReplayRequest,
    is_bulk: bool,
) -> Result<Vec<&'a SubscriptionRow>, ReplayError> {
    let Some(names) = &request.handlers else {
        return Ok(on_source.to_vec());
    };
    if !is_bulk
        && let Some(unknown) = names
            .iter()
            .find(|name| !on_source.iter().any(|s| s.handler == **name))
    {
        return Err(ReplayError::UnknownHandler(unknown.clone()));
    }
    Ok(on_source
        .iter()
        .copied()
        .filter(|s| names.contains(&s.handler))
        .collect())
}

/// Returns the type, ordering key and version of one event in a delivery.
pub(super) fn event_attributes(
    locked: &Locked,
    event: i32,
) -> (Option<String>, Option<String>, Option<i64>) {
    let Some(element) = request_events::nth(locked.batch.as_ref(), event) else {
        return (
            locked.event_type.clone(),
            locked.ordering_key.clone(),
            locked.version,
        );
    };
    (
        element.event_type.clone(),
        element.key.clone(),
        element.version,
    )
}

/// Builds the job that runs a subscription's handler on an event of a stored delivery. The ordering key and version are
/// extracted in the same way as when the event first arrived.
pub(super) fn job(
    stored: Option<&Stored>,
    locked: &Locked,
    event: i32,
    subscription: &SubscriptionRow,
) -> NewJob {
    let (_, key, version) = event_attributes(locked, event);
    let stored = stored.filter(|stored| !stored.is_test());
    let placed =
        stored
            .zip(subscription.routing.ordering_locations())
            .map(|(stored, placement)| {
                let element = request_events::nth(locked.batch.as_ref(), event)
                    .and_then(|event| event.pointer.as_deref());
                let received = RequestParts {
                    method: &stored.method,
                    target: &stored.target,
                    headers: &stored.headers,
                    body: &stored.body,
                };
                received.extract_one(&stored.provider, element, &placement)
            });
    let placed = placed.unwrap_or_default();
    let key = placed.ordering_key.map(|key| storable_key(&key)).or(key);
    let place = (key.as_deref(), placed.version.or(version));
    JobOptions::from(subscription)
        .of_tenant(locked.tenant_key)
        .job(
            (locked.id, event),
            locked.events > 1,
            &locked.retention,
            place,
        )
}

/// Moves those of these jobs whose handler has `order = "object"` to their records' lanes.
pub(super) async fn order_by_object(
    tx: &mut PgConnection,
    keys: &DataKeys,
    subscriptions: &[SubscriptionRow],
    jobs: Vec<&mut NewJob>,
) -> sqlx::Result<()> {
    let mut by_object = Vec::new();
    for job in jobs {
        let subscription = subscriptions.iter().find(|it| it.id == job.subscription);
        if let Some(subscription) = subscription.filter(|it| it.ordering == "object") {
            by_object.push((job, &subscription.routing.0));
        }
    }
    stored_objects::order_jobs(tx, keys, by_object).await
}

pub(super) fn subscribes_to_type(patterns: &[String], event_type: Option<&str>) -> bool {
    patterns
        .iter()
        .filter_map(|pattern| pattern.parse::<Pattern>().ok())
        .any(|pattern| pattern.matches(event_type.unwrap_or_default()))
}
