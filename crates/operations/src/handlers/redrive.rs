//! Moves jobs from one handler to another, for example after the old handler was renamed or removed.
//!
//! Promise: the new handler gets at most one job per event, even if the command is repeated or that handler already
//! received the event. One transaction ends the old job and creates the new job.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use chrono::Utc;
use hookgate_api::ApiError;
use hookgate_base::condition::Filter;
use hookgate_base::interaction::is_interaction;
use hookgate_base::late_work::{
    Cause, Decision, EventKind, LateEvent, MAX_INTERACTION_AGE, decide,
};
use hookgate_base::sealing::DataKeys;
use hookgate_config_history::missed;
use hookgate_providers::{Provider, find};
use hookgate_receive::routing::{matching, stored_keys};
use hookgate_store::database::{begin, single};
use hookgate_store::sql::JobKey;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::admin::cancel::{self, CancelNote, MIN_JOB_KEY};
use hookgate_store::sql::admin::redrive::{self as store, JobCounts, Movable};
use hookgate_store::sql::admin::replays;
use hookgate_store::sql::config::registry::{self, SubscriptionRow};
use hookgate_store::sql::config::{former_names, handler_identity, processes};
use hookgate_store::sql::effects::derived_keys::for_job;
use hookgate_store::sql::effects::durable_steps;
use hookgate_store::sql::ordering::place::LaneProgress;
use hookgate_store::sql::queue::{lanes, pauses};
use hookgate_store::sql::record::NewJob;
use hookgate_store::sql::requests::deliveries::{self, Locked, Stored};
use hookgate_store::sql::system::session;
use hookgate_telemetry as telemetry;
use serde_json::json;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::api::Handover;
use crate::replay::{event_attributes, job, order_by_object, subscribes_to_type};
use crate::{MAX_BATCHES_PER_CALL, must_exist};

/// Jobs per transaction. The batch is smaller than for other commands, because moving a job also locks its delivery and
/// inserts a new job.
const REDRIVE_BATCH_SIZE: i64 = 100;

/// Moves the queued and dead jobs of one handler to another handler. Transaction: one per batch; the ended jobs, the
/// new jobs and the audit record commit together.
///
/// Fewer jobs are made than moved if the new handler had already received some of the events, or if it combines several
/// events into one job. Only the jobs of deliveries with an id less than `below` are moved.
pub(crate) async fn redrive(
    pool: &PgPool,
    keys: &DataKeys,
    from: &str,
    to: &str,
    below: Uuid,
    actor: &str,
    dry_run: bool,
) -> Result<Handover, ApiError> {
    let old = load_subscriptions(pool, from, to, below, dry_run).await?;
    let subscriptions: Vec<i32> = old.iter().map(|counted| counted.subscription).collect();
    let movable: i64 = old.iter().map(|counted| counted.movable).sum();
    let running: i64 = old.iter().map(|counted| counted.running).sum();
    let mut done = Handover {
        from: from.to_owned(),
        to: to.to_owned(),
        dry_run,
        running,
        ..Handover::default()
    };
    done.uncertain = old.iter().map(|counted| counted.uncertain).sum();
    done.attempted = old.iter().map(|counted| counted.attempted).sum();
    if dry_run {
        done.moved = movable - done.uncertain;
        return Ok(done);
    }

    // Record this even if there is no job to move, because replays rely on it.
    let mut conn = single(pool).await?;
    former_names::record(&mut conn, from, to).await?;
    conn.done().await?;

    let redrive = Redrive {
        keys,
        from,
        to,
        actor,
        is_automatic: false,
    };
    redrive
        .run(pool, &subscriptions, Uuid::nil()..below, &mut done)
        .await?;
    Ok(done)
}

/// Selects the next jobs to move, without locking them. The transaction is only needed to keep the planner settings
/// local to this query.
async fn pick(
    pool: &PgPool,
    subscriptions: &[i32],
    after: JobKey,
    limit: i64,
) -> sqlx::Result<Vec<Movable>> {
    let mut tx = begin(pool).await?;
    session::plan_by_index(&mut tx).await?;
    store::pick(&mut tx, subscriptions, after, limit).await
}

/// Returns the old handler's subscriptions that have jobs to move. Fails unless the new handler subscribes
/// to the sources of all those jobs.
///
/// If a source was removed, this subscribes the new handler to it as inactive, except in a dry run.
async fn load_subscriptions(
    pool: &PgPool,
    from: &str,
    to: &str,
    below: Uuid,
    dry_run: bool,
) -> Result<Vec<JobCounts>, ApiError> {
    if from == to {
        return Err(ApiError::Invalid(format!(
            "the jobs already belong to handler '{}': name another handler in \"to\", or replay the deliveries",
            to.escape_debug()
        )));
    }
    let mut conn = single(pool).await?;
    must_exist(&mut conn, Some(from), None).await?;
    must_exist(&mut conn, Some(to), None).await?;
    let mut old = registry::subscription_ids(&mut conn, Some(from), None).await?;
    let subscriptions: Vec<i32> = old.iter().map(|place| place.subscription).collect();
    let mut counted = store::count(&mut conn, &subscriptions, below).await?;
    counted.retain(|counted| counted.movable > 0);
    let with_jobs: HashSet<i32> = counted.iter().map(|counted| counted.subscription).collect();
    old.retain(|place| with_jobs.contains(&place.subscription));

    // No handler can subscribe to a source that was removed or renamed, so its jobs may go to any handler.
    let removed_sources = processes::unreceived(&mut conn, false).await?;
    let removed_sources: Vec<i32> = old
        .iter()
        .filter(|place| removed_sources.contains(&place.source_name))
        .map(|place| place.source)
        .collect();
    conn.done().await?;

    if !removed_sources.is_empty() && !dry_run {
        // Transaction: the subscriptions commit together with the registry's new generation number.
        let mut tx = begin(pool).await?;
        registry::lock(&mut tx).await?;
        registry::subscribe_inactive(&mut tx, &removed_sources, to).await?;
        pauses::resolve(&mut tx).await?;
        registry::increment_generation(&mut tx).await?;
        tx.commit().await?;
    }

    let snapshot = registry::snapshot(&mut *single(pool).await?).await?;
    let taken = snapshot
        .subscriptions
        .into_iter()
        .filter(|s| (s.active || removed_sources.contains(&s.source)) && s.handler == to);
    let new: HashSet<i32> = taken.map(|subscription| subscription.source).collect();
    let is_taken =
        |source: &i32| new.contains(source) || dry_run && removed_sources.contains(source);
    let missing: Vec<String> = old
        .iter()
        .filter(|place| !is_taken(&place.source))
        .map(|place| place.source_name.clone())
        .collect();
    if missing.is_empty() {
        return Ok(counted);
    }
    Err(ApiError::Invalid(format!(
        "handler '{}' is not subscribed to {}, where jobs wait to be handed over: let its `from` cover them first, \
         or name a handler that does",
        to.escape_debug(),
        missing.join(", ")
    )))
}

pub(super) struct Redrive<'a> {
    pub(super) keys: &'a DataKeys,
    pub(super) from: &'a str,
    pub(super) to: &'a str,
    pub(super) actor: &'a str,
    /// Whether no operator has asked for it.
    pub(super) is_automatic: bool,
}

/// A job to move.
struct Move<'a> {
    job: &'a Movable,
    /// The new handler's job for each of its events.
    new_jobs: Vec<NewJob>,
}

impl Redrive<'_> {
    /// Moves the jobs of these subscriptions for this range of delivery ids, and adds the counts to `done`.
    pub(super) async fn run(
        &self,
        pool: &PgPool,
        subscriptions: &[i32],
        ids: Range<Uuid>,
        done: &mut Handover,
    ) -> sqlx::Result<()> {
        let mut after = JobKey {
            delivery: ids.start,
            ..MIN_JOB_KEY
        };
        // Only batches that moved a job count. Every call starts again at the first job, so the same unmovable jobs could
        // otherwise use up the limit each time.
        let mut batches = 0;
        while batches < MAX_BATCHES_PER_CALL {
            let mut picked = pick(pool, subscriptions, after, REDRIVE_BATCH_SIZE).await?;
            picked.retain(|job| job.delivery < ids.end);
            let Some(last) = picked.last() else {
                return Ok(());
            };
            after = last.key();
            let mut tx = begin(pool).await?;
            registry::lock_shared(&mut tx).await?;
            let (moved, made) = self.move_all(&mut tx, &picked).await?;
            if moved > 0 {
                batches += 1;
                let detail = json!({ "to": self.to, "moved": moved, "made": made });
                audit(&mut tx, self.actor, "handler.redrive", self.from, &detail).await?;
            }
            tx.commit().await?;
            metrics::counter!(telemetry::REPLAYED, "how" => "redriven_to")
                .increment(made.unsigned_abs());

            done.moved += moved;
            done.made += made;
            done.left += picked.len() as i64 - moved;
            if (picked.len() as i64) < REDRIVE_BATCH_SIZE {
                return Ok(());
            }
        }
        done.more = true;
        Ok(())
    }

    /// Moves a batch of jobs. Returns how many old jobs were ended and how many new jobs were created. The lock order
    /// is the same as in a replay: deliveries, dead jobs, lanes, jobs. Both handlers' lanes are locked together.
    async fn move_all(
        &self,
        tx: &mut PgConnection,
        picked: &[Movable],
    ) -> sqlx::Result<(i64, i64)> {
        let ids: Vec<Uuid> = picked.iter().map(|job| job.delivery).collect();
        let mut locked = deliveries::lock(&mut *tx, &ids).await?;
        stored_keys::read_locked(&mut *tx, self.keys, &mut locked).await?;
        let deliveries: HashMap<Uuid, Locked> = locked
            .into_iter()
            .filter(|locked| locked.erased_at.is_none())
            .map(|locked| (locked.id, locked))
            .collect();

        let sources: Vec<i32> = deliveries.values().map(|locked| locked.source).collect();
        let new = registry::subscriptions_on(&mut *tx, &sources, &|s| s.handler == self.to).await?;
        let new: HashMap<i32, SubscriptionRow> = new
            .into_iter()
            .filter(|s| s.handler == self.to && (s.active || !self.is_automatic))
            .map(|s| (s.source, s))
            .collect();

        let bodies = self.bodies(&mut *tx, &new, deliveries.values()).await?;
        let mut moves: Vec<Move<'_>> = picked
            .iter()
            .filter_map(|job| Self::plan(job, &new, &deliveries, &bodies))
            .collect();
        if moves.is_empty() {
            return Ok((0, 0));
        }

        let new: Vec<SubscriptionRow> = new.into_values().collect();
        let new_jobs = moves.iter_mut().flat_map(|m| &mut m.new_jobs).collect();
        order_by_object(&mut *tx, self.keys, &new, new_jobs).await?;

        let events: Vec<(Uuid, i32)> = moves
            .iter()
            .map(|m| (m.job.delivery, m.job.event))
            .collect();
        let wanted: Vec<&NewJob> = moves.iter().flat_map(|m| &m.new_jobs).collect();
        lanes::lock(&mut *tx, &events, &wanted).await?;

        let mut moves = self.without_effects(&mut *tx, &ids, moves).await?;
        let subscriptions: Vec<i32> = new.iter().map(|subscription| subscription.id).collect();
        let covered = store::already_covered(&mut *tx, &ids, &subscriptions)
            .await?
            .into_iter()
            .collect();
        if self.is_automatic {
            moves = without_doubts(&mut *tx, self.keys, &deliveries, &covered, moves).await?;
        }
        let ended = self.end(&mut *tx, &moves).await?;

        let jobs = merged(
            moves.iter().filter(|m| ended.contains(&m.job.key())),
            &covered,
        );
        let queued: Vec<_> = jobs
            .iter()
            .map(|job| replays::Queued {
                place: deliveries
                    .get(&job.delivery)
                    .map(|delivery| missed::place(delivery.received_at)),
                ..replays::Queued::first(job)
            })
            .collect();
        let made = replays::queue(&mut *tx, &queued).await? as i64;

        for job in &jobs {
            let key = JobKey {
                delivery: job.delivery,
                event: job.event,
                subscription: job.subscription,
                run: 0,
            };
            if job.lane.is_some() {
                store::mark_overtaken(&mut *tx, key, self.from).await?;
            }
            store::restore_attempt_counts(&mut *tx, key).await?;
        }
        Ok((ended.len() as i64, made))
    }

    /// Removes from `moves` the jobs that have durable steps, and the jobs of commands (`provider = "api"`) that may
    /// already have been executed. Idempotency keys depend on the handler's name. The new handler would repeat these
    /// jobs' external calls with different keys, so the calls could take effect twice.
    async fn without_effects<'m>(
        &self,
        tx: &mut PgConnection,
        deliveries: &[Uuid],
        mut moves: Vec<Move<'m>>,
    ) -> sqlx::Result<Vec<Move<'m>>> {
        let jobs: Vec<JobKey> = moves.iter().map(|m| m.job.key()).collect();
        store::lock_jobs(&mut *tx, &jobs).await?;
        let tried = store::tried_commands(&mut *tx, deliveries, self.from).await?;
        let owners = durable_steps::owners(tx, deliveries).await?;
        let key_name = handler_identity::key_name(tx, self.from).await?;
        moves.retain(|Move { job, .. }| {
            !tried.contains(&job.delivery)
                && !owners.contains(&for_job(job.delivery, job.event, &key_name, 0))
        });
        Ok(moves)
    }

    /// Loads the stored requests from which the new handler must extract its own `ordering_key` or `version`, or
    /// that its `when` tests.
    async fn bodies(
        &self,
        tx: &mut PgConnection,
        new: &HashMap<i32, SubscriptionRow>,
        deliveries: impl Iterator<Item = &Locked>,
    ) -> sqlx::Result<HashMap<Uuid, Stored>> {
        let mut bodies = HashMap::new();
        for locked in deliveries {
            let subscription = new.get(&locked.source);
            if subscription.is_some_and(|SubscriptionRow { routing, .. }| {
                routing.ordering_locations().is_some() || routing.when.is_some()
            }) && let Some(stored) =
                deliveries::load(&mut *tx, self.keys, locked.id, None).await?
            {
                bodies.insert(locked.id, stored);
            }
        }
        Ok(bodies)
    }

    fn plan<'a>(
        old_job: &'a Movable,
        new: &HashMap<i32, SubscriptionRow>,
        deliveries: &HashMap<Uuid, Locked>,
        bodies: &HashMap<Uuid, Stored>,
    ) -> Option<Move<'a>> {
        if old_job.stays {
            return None;
        }
        let delivery = deliveries.get(&old_job.delivery)?;
        let subscription = new.get(&delivery.source)?;
        let condition = subscription.routing.when.as_ref().map(Filter::stored);
        let is_filtered = |event: i32| {
            condition
                .as_ref()
                .zip(bodies.get(&delivery.id))
                .is_some_and(|(condition, stored)| {
                    let provider = find(&stored.provider).copied().unwrap_or(Provider::DEFAULT);
                    matching::misses(&provider, stored, &[(event, condition)])
                        .iter()
                        .any(Option::is_some)
                })
        };
        let taken = |event: &i32| {
            let (event_type, ..) = event_attributes(delivery, *event);
            subscribes_to_type(&subscription.patterns, event_type.as_deref())
                && !is_filtered(*event)
        };
        let events = old_job.events();
        let new_job = |&event| job(bodies.get(&delivery.id), delivery, event, subscription);
        // Move the job only if the new handler accepts all of the job's events. Otherwise the events that it does not
        // accept would never be processed.
        events.iter().all(taken).then(|| Move {
            job: old_job,
            new_jobs: events.iter().map(new_job).collect(),
        })
    }

    /// Marks the old jobs as moved, and returns their keys. Skips queued jobs that have started since they were
    /// selected, and dead jobs that were requeued since then.
    async fn end(
        &self,
        tx: &mut PgConnection,
        moves: &[Move<'_>],
    ) -> sqlx::Result<HashSet<JobKey>> {
        let text = format!("handed over from {} to {}", self.from, self.to);
        let (dead, queued): (Vec<_>, Vec<_>) =
            moves.iter().map(|m| m.job).partition(|job| job.is_dead);
        let dead: Vec<JobKey> = dead.iter().map(|job| job.key()).collect();
        let keys: Vec<JobKey> = queued.iter().map(|job| job.key()).collect();
        let locked: Vec<&[u8]> = queued
            .iter()
            .filter_map(|job| job.lane.as_deref())
            .collect();
        let note = CancelNote {
            text: &text,
            redriven_to: Some(self.to),
        };
        let mut ended =
            HashSet::from_iter(store::mark_redriven(&mut *tx, &dead, self.to, &text).await?);
        ended.extend(
            cancel::cancel(tx, &keys, &locked, false, note)
                .await?
                .iter()
                .map(|job| job.key),
        );
        Ok(ended)
    }
}

/// Keeps the jobs that may move without an operator. The caller has locked them, and the lanes of their new jobs.
async fn without_doubts<'m>(
    tx: &mut PgConnection,
    keys: &DataKeys,
    deliveries: &HashMap<Uuid, Locked>,
    covered: &HashSet<(Uuid, i32, i32)>,
    moves: Vec<Move<'m>>,
) -> sqlx::Result<Vec<Move<'m>>> {
    let jobs: Vec<JobKey> = moves.iter().map(|m| m.job.key()).collect();
    let untried = store::untried(tx, &jobs).await?;
    let new_jobs: Vec<&NewJob> = moves.iter().flat_map(|m| &m.new_jobs).collect();
    let progress = LaneProgress::load(tx, &new_jobs).await?;

    let mut kept = Vec::new();
    for candidate in moves {
        let Some(&Locked {
            id, received_at, ..
        }) = deliveries.get(&candidate.job.delivery)
        else {
            continue;
        };
        let age = (Utc::now() - received_at).to_std().unwrap_or_default();
        let mut late = LateEvent {
            is_duplicate: candidate
                .new_jobs
                .iter()
                .all(|job| covered.contains(&(job.delivery, job.event, job.subscription))),
            was_attempted: !untried.contains(&candidate.job.key()),
            is_overtaken: candidate
                .new_jobs
                .iter()
                .any(|job| progress.has_overtaken(job, received_at)),
            ..LateEvent::new(Cause::Replacement, age)
        };
        if age > MAX_INTERACTION_AGE
            && let Some(stored) = deliveries::load(tx, keys, id, None).await?
            && is_interaction(&stored.provider, &stored.body)
        {
            late.kind = EventKind::Interaction;
        }

        // Moving a duplicate only ends the old job.
        if !matches!(decide(&late), Decision::Ask(_)) {
            kept.push(candidate);
        }
    }
    Ok(kept)
}

/// Builds a job for each event that the new handler has not received yet. If the handler processes whole requests, the
/// events of each delivery are merged into one job.
///
/// `covered` lists the events that it has already received, as (delivery, event, subscription).
fn merged<'a>(
    moves: impl Iterator<Item = &'a Move<'a>>,
    covered: &HashSet<(Uuid, i32, i32)>,
) -> Vec<NewJob> {
    let mut jobs: BTreeMap<(Uuid, i32), NewJob> = BTreeMap::new();
    let mut seen = covered.clone();
    for job in moves.flat_map(|m| m.new_jobs.clone()) {
        if !seen.insert((job.delivery, job.event, job.subscription)) {
            continue;
        }
        let is_whole = |made: &&mut NewJob| {
            made.elements.is_some()
                && (made.delivery, made.subscription) == (job.delivery, job.subscription)
        };
        // Jobs arrive here sorted by event index, so a merged job starts with its lowest event index.
        if let Some(elements) = &job.elements
            && let Some(whole) = jobs.values_mut().find(is_whole)
        {
            whole.elements.get_or_insert_default().extend(elements);
        } else {
            jobs.insert((job.delivery, job.event), job);
        }
    }
    jobs.into_values().collect()
}
