//! Tracks which handlers are waiting for a limit: `rate`, `per_tenant`, or the pause after a tenant's 429.
//!
//! A worker with free slots starts every due job that no limit holds back. So while a limit applies and slots are free,
//! the handler's backlog is expected, and is neither a stall nor an old queue.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_base::locked;
use hookgate_store::database::{single, with_poll_timeout};
use hookgate_store::sql::admin::notices;
use hookgate_store::sql::queue::unserved;
use sqlx::PgPool;

use super::Stage;
use crate::Worker;
use crate::active_handler::ActiveHandler;
use crate::internal::*;

/// After how many times `worker.lease` a handler's wait is written to the database again, where `status` reads it.
const REPORT_LEASES: u32 = 2;
const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Limited {
    tenant_limited_at: HashMap<Arc<str>, Instant>,
    reported_at: HashMap<Arc<str>, Instant>,
}

impl Limited {
    /// Whether one of the handler's tenants has recently waited for a limit.
    pub(super) fn was_limited_within(&self, handler: &str, period: Duration) -> bool {
        self.tenant_limited_at
            .get(handler)
            .is_some_and(|at| at.elapsed() < period)
    }

    pub(super) async fn sample(&mut self, worker: &Worker, pool: &PgPool) {
        let interval = (worker.settings.lease * REPORT_LEASES).min(MAX_REPORT_INTERVAL);
        let handlers = worker.handlers.load_full();
        for active in &handlers.all {
            let name = &active.handler.name;
            if active.stages.count(Stage::Running) >= active.handler.concurrency {
                continue;
            }

            let has_limited_tenant = has_limited_tenant(worker, active);
            if has_limited_tenant {
                self.tenant_limited_at
                    .insert(Arc::clone(name), Instant::now());
            }

            let is_due = self
                .reported_at
                .get(name)
                .is_none_or(|at| at.elapsed() >= interval);
            if is_due && (has_limited_tenant || active.handler.limit().is_some()) {
                // Database errors are reported elsewhere, and the next sample tries again.
                if with_poll_timeout(report(pool, name, has_limited_tenant))
                    .await
                    .is_err()
                {
                    return;
                }
                self.reported_at.insert(Arc::clone(name), Instant::now());
            }
        }
    }
}

fn has_limited_tenant(worker: &Worker, active: &ActiveHandler) -> bool {
    let is_at_limit = locked(&active.schedule)
        .waits
        .next()
        .is_some_and(|wait| !wait.is_zero());
    let breaker = active.handler.breaker.as_ref();
    is_at_limit || breaker.is_some_and(|name| !worker.breakers.paused_endpoints(name).is_empty())
}

/// The handler's own rate limit counts only if there are jobs that could otherwise start.
async fn report(pool: &PgPool, handler: &str, has_limited_tenant: bool) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    if has_limited_tenant
        || !unserved::overdue(&mut conn, &[handler], Duration::ZERO)
            .await?
            .is_empty()
    {
        notices::record(&mut conn, notices::LIMITED, handler, "").await?;
    }
    conn.done().await
}
