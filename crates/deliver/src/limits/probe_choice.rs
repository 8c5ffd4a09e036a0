//! Chooses the job for an open circuit breaker's trial request (its probe), and decides when to send it early.
//!
//! The oldest job is a poor test, because it usually has the event type or tenant that opened the breaker. The probe is
//! instead the due job whose type and tenant have gone longest without failing.

mod sql;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use hookgate_base::locked;
use hookgate_store::database::single;
use hookgate_store::registry::RoutingTable;
use hookgate_store::sql::claim::{Owner, Scan};
use sqlx::PgConnection;

use crate::active_handler::ActiveHandler;
use crate::limits::failing_types::{SEARCH_INTERVAL, TypeKey};
use crate::schedule::claim_request::ClaimRequest;
use crate::{Worker, sooner};
use sql::Candidate;

/// How many of a handler's subscriptions are searched for candidates.
const MAX_SUBSCRIPTIONS: usize = 250;

impl Worker {
    /// If this request claims a probe, makes it scan for the best candidate first.
    pub(crate) async fn choose_probe(
        &self,
        tx: &mut PgConnection,
        request: &mut ClaimRequest,
    ) -> sqlx::Result<()> {
        let active = &request.active;
        if request.probes.is_none()
            || request.group.slots == 0
            || locked(&active.failing_types).is_empty()
        {
            return Ok(());
        }

        let candidates = self
            .candidates(tx, active, request.sources.keys().copied().collect())
            .await?;
        let best = candidates.iter().min_by_key(|candidate| {
            let tenant = self
                .discovery
                .customer(&active.handler.name, candidate.queue().owner());
            let tenant_failed = tenant.and_then(|key| active.slots.failed_at(key));
            let type_failed = locked(&active.failing_types).last_tried(type_of(candidate));
            (rank(type_failed, tenant_failed), candidate.due)
        });
        let Some(best) = best else { return Ok(()) };

        // The claim may not get this job. Marking its type now keeps it from being chosen again and again.
        locked(&active.failing_types).mark_tried(type_of(best), Instant::now());

        if candidates.len() > 1
            && let Some(due) = sql::give_distinct_due_time(tx, best).await?
        {
            let queue = best.queue();
            request.sources.entry(queue.subscription).or_default();
            request.group.scans.insert(
                0,
                Scan {
                    queue,
                    at_most: 1,
                    from: Some(due),
                },
            );
        }
        Ok(())
    }

    /// Ends the wait of each open breaker that holds back a tenant or an event type which has not failed. Returns when to
    /// call again.
    pub(crate) async fn expedite_probes(
        &self,
        table: &RoutingTable,
    ) -> sqlx::Result<Option<Duration>> {
        let mut again_in = None;
        let handlers = self.handlers.load_full();
        for active in &handlers.all {
            let Some(name) = &active.handler.breaker else {
                continue;
            };
            if active.is_pulled() || !self.breakers.may_probe_early(name) {
                continue;
            }

            let suggests_bug = locked(&active.failing_types).suggests_bug();
            if has_untried_tenant(active)
                || (suggests_bug && self.has_untried_type(active, table).await?)
            {
                again_in = sooner(again_in, self.breakers.probe_early(name).await?);
            }
            again_in = sooner(again_in, suggests_bug.then_some(SEARCH_INTERVAL));
        }
        Ok(again_in)
    }

    async fn has_untried_type(
        &self,
        active: &ActiveHandler,
        table: &RoutingTable,
    ) -> sqlx::Result<bool> {
        if !locked(&active.failing_types).start_search(Instant::now()) {
            return Ok(false);
        }

        let subscriptions = table
            .of_handler(&active.handler.name)
            .map(|subscription| subscription.id)
            .collect();
        let candidates = self
            .candidates(&mut *single(&self.pool).await?, active, subscriptions)
            .await?;

        let failing = locked(&active.failing_types);
        Ok(candidates
            .iter()
            .any(|candidate| failing.last_tried(type_of(candidate)).is_none()))
    }

    /// Finds due jobs in these subscriptions and in those of the handler's busy endpoints. Leaves out tenants that are
    /// paused after a 429.
    async fn candidates(
        &self,
        conn: &mut PgConnection,
        active: &ActiveHandler,
        subscriptions: Vec<i32>,
    ) -> sqlx::Result<Vec<Candidate>> {
        let mut all: HashSet<i32> = subscriptions.into_iter().collect();
        all.extend(
            locked(&active.schedule)
                .scheduler
                .owners()
                .map(|(subscription, _)| subscription),
        );

        // Each set has its own random order, so repeated searches cover all subscriptions.
        let searched: Vec<i32> = all.into_iter().take(MAX_SUBSCRIPTIONS).collect();
        let mut candidates = sql::candidates(conn, &searched).await?;

        let handler = &active.handler;
        let paused = handler
            .breaker
            .as_ref()
            .map(|name| self.breakers.paused_endpoints(name))
            .unwrap_or_default();
        candidates.retain(|candidate| {
            let tenant = self
                .discovery
                .customer(&handler.name, candidate.queue().owner());
            tenant.is_none_or(|key| !paused.contains_key(&key))
        });
        Ok(candidates)
    }
}

/// Among thousands of tenants, a few always fail. So one that has not failed need not wait for the regular probe.
fn has_untried_tenant(active: &ActiveHandler) -> bool {
    let is_untried =
        |(_, tenant): Owner| tenant.is_some_and(|key| key < 0 && !active.slots.has_failed(key));
    locked(&active.schedule).scheduler.owners().any(is_untried)
}

fn type_of(candidate: &Candidate) -> TypeKey {
    TypeKey::new(candidate.event_type.as_deref())
}

/// Orders candidates, best first, by the more recent of the two failures and then by the other.
fn rank(type_failed: Option<Instant>, tenant_failed: Option<Instant>) -> [Option<Instant>; 2] {
    [
        type_failed.max(tenant_failed),
        type_failed.min(tenant_failed),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_and_the_tenant_of_the_last_failure_are_tried_last() {
        let start = Instant::now();
        let (earlier, last) = (Some(start), Some(start + Duration::from_secs(1)));

        assert!(rank(None, None) < rank(None, earlier));
        assert!(
            rank(earlier, earlier) < rank(last, None),
            "a broken type has many new tenants"
        );
        assert!(
            rank(earlier, earlier) < rank(None, last),
            "a broken tenant has many new types"
        );
        assert!(rank(None, last) < rank(last, last));
    }
}
