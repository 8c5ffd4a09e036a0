//! Counts the deliveries that a bulk replay would cover, without changing anything.

use std::collections::BTreeMap;
use std::time::Instant;

use sqlx::PgConnection;

use super::api::{ReplayPart, ReplayPlan};
use super::{ReplaySelection, sql};
use crate::operations::batch::EXAMINED;
use crate::operations::filter::COUNTING;
use crate::operations::replay::PartState;
use crate::store::registry;
use crate::store::search::scan::Range;

/// Counts the deliveries that a bulk replay would cover. Returns `None` if counting times out.
pub(super) async fn plan(
    conn: &mut PgConnection,
    selection: &ReplaySelection,
    mut range: Range,
    rate: i32,
) -> sqlx::Result<Option<ReplayPlan>> {
    let started = Instant::now();
    let names: BTreeMap<i32, String> =
        registry::snapshot(&mut *conn).await?.subscriptions.into_iter().map(|s| (s.id, s.handler)).collect();
    let criteria = selection.criteria(&mut *conn).await?;
    let mut plan = ReplayPlan::default();
    let mut parts = BTreeMap::new();
    loop {
        let window = criteria.window(&mut *conn, range, EXAMINED).await?;
        for count in sql::count(&mut *conn, &window, &criteria).await? {
            match (count.subscription.and_then(|id| names.get(&id)), count.state) {
                (Some(handler), Some(state)) => {
                    let unguarded = count.is_unguarded.unwrap_or_default();
                    let part = parts.entry((handler, state.to_string(), unguarded)).or_insert_with(|| ReplayPart {
                        handler: handler.clone(),
                        state,
                        deliveries: 0,
                        replayed: false,
                        unguarded,
                    });
                    part.deliveries += count.deliveries;
                    part.replayed |= count.replayed > 0;
                }
                _ => {
                    plan.deliveries += count.replayed;
                    plan.unguarded += count.unguarded;
                    plan.oldest = plan.oldest.or(count.oldest);
                    plan.newest = count.newest.or(plan.newest);
                }
            }
        }
        match window.end {
            Some(_) if started.elapsed() > COUNTING => return Ok(None),
            Some(end) => range.after = end,
            None => break,
        }
    }
    plan.seconds = plan.deliveries.div_euclid(i64::from(rate.max(1))) + 1;
    plan.handlers = parts.into_values().collect();
    plan.done = plan.handlers.iter().filter(|part| part.state == PartState::Done).map(|part| part.deliveries).sum();
    Ok(Some(plan))
}
