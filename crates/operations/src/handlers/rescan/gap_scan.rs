//! Scans a *gap* for the events that its handler missed. A gap is a period in which the handler had settings
//! that were later rolled back.
//!
//! An event was missed if it matches the handler's filters from both before and after the gap, and has no
//! job. [`decide`] says whether it runs at once, or is listed in the table `missed_jobs` for an operator.

use std::collections::HashMap;

use chrono::Utc;
use hookgate_base::interaction::{has_interactions, is_interaction};
use hookgate_base::late_work::{Cause, Decision, EventKind, LateEvent, decide};
use hookgate_base::sealing::DataKeys;
use hookgate_providers::{Provider, find};
use hookgate_receive::routing::matching;
use hookgate_store::database::begin;
use hookgate_store::registry::{RequestParts, RoutingTable, matches_source};
use hookgate_store::sql::admin::replays;
use hookgate_store::sql::config::history::gaps::{self, Candidate, Gap, HandlerFilter};
use hookgate_store::sql::config::registry::{self, Routing, Snapshot, SubscriptionRow};
use hookgate_store::sql::requests::deliveries::{self, Locked, Stored};
use hookgate_store::sql::requests::request_events;
use hookgate_store::wake::Wake;
use sqlx::types::Json;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::handlers::catch_up::{BATCH_SIZE, Initiator, queue_missed};
use crate::replay::event_attributes;
use hookgate_config_history::missed::{self, MissedEvent};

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

    let batch = gaps::next_batch(&mut tx, &gap, BATCH_SIZE).await?;
    let queued = if gap.is_for_skip_rule {
        missed::add_dropped(&mut tx, &gap, &batch.ids).await?;
        0
    } else {
        scan_deliveries(&mut tx, keys, &gap, &batch.ids, &NewTypes::new()).await?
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
pub(super) async fn scan_deliveries(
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
    let (mut listed, mut may_run) = (Vec::new(), HashMap::new());
    for (mut missed, late) in missed_events(tx, keys, gap, &candidates, types).await? {
        match decide(&late) {
            Decision::Skip(_) => continue,
            Decision::Ask(reason) => missed.reason = Some(reason),
            Decision::Run => {
                may_run.insert(missed.delivery.id, late);
            }
        }
        listed.push(missed);
    }
    missed::add(tx, gap, &listed).await?;

    let ids: Vec<Uuid> = may_run.keys().copied().collect();
    let counts = queue_missed(tx, keys, &gap.handler, &ids, Initiator::Scan(&may_run)).await?;
    Ok(counts.queued)
}

/// What is known about all events of a delivery.
async fn late_event(
    tx: &mut PgConnection,
    keys: &DataKeys,
    gap: &Gap,
    candidate: &Candidate,
) -> sqlx::Result<LateEvent> {
    let provider = candidate.provider.as_str();
    let kind = if candidate.is_sample {
        EventKind::Sample
    } else if find(provider).is_some_and(Provider::takes_commands) {
        EventKind::Command
    } else if has_interactions(provider)
        && let Some(stored) = deliveries::load(tx, keys, candidate.id, None).await?
        && is_interaction(provider, &stored.body)
    {
        EventKind::Interaction
    } else {
        EventKind::Webhook
    };

    let age = (Utc::now() - candidate.received_at)
        .to_std()
        .unwrap_or_default();
    Ok(LateEvent {
        kind,
        was_attempted: candidate.is_partly_sent || !candidate.substitutes.is_empty(),
        went_elsewhere: candidate.went_elsewhere,
        is_conflict: candidate.is_conflict,
        has_removed_secret: candidate.has_removed_secret,
        ..LateEvent::new(gap.cause(), age)
    })
}

/// The events of these deliveries that both filters of a gap take, and for which its handler has no job.
async fn missed_events<'a>(
    tx: &mut PgConnection,
    keys: &DataKeys,
    gap: &Gap,
    candidates: &'a [Candidate],
    new_types: &'a NewTypes,
) -> sqlx::Result<Vec<(MissedEvent<'a>, LateEvent)>> {
    let filters = [&gap.before.0, &gap.after.0];
    // A handler also keeps the old name of a renamed source, which its `from` does not match.
    let is_from_wanted_source = |one: &&Candidate| {
        one.is_subscribed && gap.before.from == gap.after.from
            || filters
                .iter()
                .all(|filter| matches_source(&filter.from, &one.declared))
    };
    let candidates: HashMap<Uuid, &Candidate> = candidates
        .iter()
        .filter(is_from_wanted_source)
        .map(|one| (one.id, one))
        .collect();

    let ids: Vec<Uuid> = candidates.keys().copied().collect();
    let locked = deliveries::lock(tx, &ids).await?;
    let sources: Vec<i32> = locked.iter().map(|locked| locked.source).collect();
    let subscriptions = registry::subscriptions_on(tx, &sources, &|_| false).await?;
    let jobs = replays::existing_jobs(tx, &ids).await?;
    // A corrected filter gets only what no handler took.
    let counts_as_own = |subscription: i32| {
        gap.cause() == Cause::CorrectedFilter
            || subscriptions
                .iter()
                .any(|one| one.id == subscription && one.handler == gap.handler)
    };

    let table = routing_table_for(filters);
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
                .or_else(|| event_attributes(locked, event).0)
        };

        let subscriptions_with = |event: i32| {
            let found = jobs
                .iter()
                .filter(move |job| job.delivery == locked.id && job.event == event);
            found.map(|job| job.subscription)
        };

        events.retain(|event| {
            // A scan that extracts types again looks only at the events whose type has changed.
            let is_in_scope = gap.ignores_stored_types == new_type(*event).is_some();
            let event_type = type_of(*event);
            let is_wanted = table
                .on(0)
                .iter()
                .all(|filter| filter.wants(event_type.as_deref()));
            is_in_scope && is_wanted && !subscriptions_with(*event).any(counts_as_own)
        });

        // Only `when` needs the request's content.
        if !events.is_empty() && filters.iter().any(|filter| filter.when.is_some()) {
            let Some(stored) = deliveries::load(tx, keys, locked.id, None).await? else {
                continue;
            };
            let is_filtered = filtered(&table, locked, &stored, type_of);
            events.retain(|event| is_filtered.get(event.unsigned_abs() as usize) != Some(&true));
        }

        if events.is_empty() {
            continue;
        }
        let late = late_event(tx, keys, gap, candidate).await?;
        for event in events {
            let missed = MissedEvent {
                delivery: candidate,
                event,
                new_type: new_type(event),
                reason: None,
            };
            let is_duplicate =
                subscriptions_with(event).any(|one| candidate.substitutes.contains(&one));
            found.push((
                missed,
                LateEvent {
                    is_duplicate,
                    ..late
                },
            ));
        }
    }
    Ok(found)
}

/// A routing table in which the source 0 has a subscription for each filter.
fn routing_table_for(filters: [&HandlerFilter; 2]) -> RoutingTable {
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

/// For each event of a delivery, whether a condition of [`routing_table_for`] filters it out.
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
