//! Counts the deliveries that a bulk replay would cover, without changing anything.

use std::collections::BTreeMap;
use std::time::Instant;

use hookgate_base::sealing::DataKeys;
use hookgate_store::sql::ordering::ordering_keys::without_jit;
use hookgate_store::sql::search::scan::Range;
use sqlx::PgConnection;

use super::api::{ReplayPart, ReplayPlan};
use super::sql::PlanSnapshot;
use super::{ReplaySelection, conditions, later_events, matching};
use crate::bulk::MAX_SCANNED_DELIVERIES;
use crate::deliveries::Matches;
use crate::filter::COUNT_TIMEOUT;
use crate::replay::PartState;

/// Counts the deliveries that a bulk replay would cover. Returns `None` if counting times out.
///
/// With a `snapshot`, it leaves out what has happened since an earlier plan.
///
/// Finding later events reads payloads, so they are counted only if `counts_later_events` is set.
pub(super) async fn plan(
    conn: &mut PgConnection,
    keys: &DataKeys,
    selection: &ReplaySelection,
    (mut range, snapshot): (Range, Option<PlanSnapshot>),
    rate: i32,
    counts_later_events: bool,
) -> sqlx::Result<Option<ReplayPlan>> {
    let started = Instant::now();
    without_jit(&mut *conn).await?;
    let mut criteria = selection.criteria(&mut *conn, snapshot).await?;
    let runs_dead = criteria
        .replayed
        .iter()
        .any(|state| state == PartState::Dead.as_str());
    let mut plan = ReplayPlan::default();
    let mut parts = BTreeMap::new();
    let mut selected = Matches::new();
    loop {
        let mut window = criteria
            .window(&mut *conn, keys, range, MAX_SCANNED_DELIVERIES)
            .await?;
        criteria.conditions = conditions::check(
            &mut *conn,
            keys,
            selection,
            &criteria,
            &mut window,
            MAX_SCANNED_DELIVERIES,
        )
        .await?;
        for count in matching::count(&mut *conn, &window, &criteria).await? {
            match (count.handler, count.state) {
                (Some(handler), Some(state)) => {
                    let ids = count.replayed_ids.filter(|_| counts_later_events);
                    selected.extend(ids.into_iter().flatten().map(|id| (id, handler.clone())));

                    let unguarded = count.is_unguarded.unwrap_or_default();
                    let excluded = count.is_excluded.unwrap_or_default();
                    let part = parts
                        .entry((handler.clone(), state.to_string(), unguarded, excluded))
                        .or_insert_with(|| ReplayPart {
                            handler,
                            state,
                            deliveries: 0,
                            replayed: false,
                            unguarded,
                            excluded,
                            needs_force: false,
                        });
                    part.deliveries += count.deliveries;
                    part.replayed |= count.replayed > 0;
                }

                // The row without a handler holds the window's totals.
                _ => {
                    plan.deliveries += count.replayed;
                    plan.cancelled =
                        Some(plan.cancelled.unwrap_or(0) + count.cancelled).filter(|all| *all > 0);
                    plan.overtaken += count.overtaken;
                    plan.unguarded += count.unguarded;
                    if runs_dead {
                        plan.uncertain += count.uncertain;
                        plan.uncertain_ids
                            .extend(count.uncertain_ids.into_iter().flatten());
                        plan.uncertain_ids.truncate(matching::MAX_LISTED_UNCERTAIN);
                    }
                    plan.oldest = plan.oldest.or(count.oldest);
                    plan.newest = count.newest.or(plan.newest);
                }
            }
        }
        match window.end {
            Some(_) if started.elapsed() > COUNT_TIMEOUT => return Ok(None),
            Some(end) => range.after = end,
            None => break,
        }
    }

    // Estimate the duration from the rate limit. The extra second covers the remainder of the division.
    plan.seconds = plan.deliveries.div_euclid(i64::from(rate.max(1))) + 1;
    plan.handlers = parts.into_values().collect();
    for part in plan.handlers.iter_mut().filter(|part| !part.replayed) {
        part.needs_force = selection.runs_if_forced(&part.state);
    }
    plan.done = plan
        .handlers
        .iter()
        .filter(|part| part.state == PartState::Done)
        .map(|part| part.deliveries)
        .sum();
    plan.later_events = later_events::count(conn, keys, selection, &selected).await?;
    Ok(Some(plan))
}
