//! Pauses and resumes the processing of jobs. A paused handler starts no jobs, but its events are still recorded.
//!
//! A pause covers everything, a tenant, a source, a handler, or a handler on one source. The transaction that stores a pause also
//! recomputes `subscriptions.paused`. Workers check that column when they claim jobs, so no gateway claims a paused job
//! after the commit. Running jobs finish. A worker that has already claimed a lane stops starting its jobs once the
//! worker sees the pause.

pub mod api;
pub mod routes;

use hookgate_api::ApiError;
use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::endpoints;
use hookgate_store::sql::config::sources::has_sources;
use hookgate_store::sql::queue::pauses::{self, Scope};
use hookgate_store::sql::requests::tenants;
use serde_json::json;
use sqlx::PgPool;

use crate::must_exist;
use api::PauseChange;

/// Pauses a scope. Transaction: the pause, the updated subscriptions and the audit record commit together.
pub async fn pause(
    pool: &PgPool,
    scope: Scope<'_>,
    reason: Option<&str>,
    actor: &str,
) -> Result<PauseChange, ApiError> {
    let unknown_tenant = match scope.tenant() {
        Some(tenant) => !tenants::is_known(&mut *pool.acquire().await?, tenant).await?,
        None => false,
    };
    Ok(PauseChange {
        unknown_tenant,
        ..set_paused(pool, scope, Some(reason), actor).await?
    })
}

/// Removes the pause with exactly this scope. Other pauses still apply, even if their scopes overlap it. Transaction:
/// the same as in [`pause`].
pub async fn resume(pool: &PgPool, scope: Scope<'_>, actor: &str) -> Result<PauseChange, ApiError> {
    set_paused(pool, scope, None, actor).await
}

async fn set_paused(
    pool: &PgPool,
    scope: Scope<'_>,
    pausing: Option<Option<&str>>,
    actor: &str,
) -> Result<PauseChange, ApiError> {
    let mut tx = begin(pool).await?;
    if scope.source().or(scope.tenant()).is_some() {
        // An endpoint that is made meanwhile either sees this pause, or is seen by it.
        endpoints::lock(&mut tx).await?;
    }

    pauses::increment_counter(&mut tx).await?;
    if let Scope::Subscription { source, handler } = scope {
        pauses::subscribe(&mut tx, source, handler).await?;
    }

    crate::filter::refuse_renamed(&mut tx, scope.tenant()).await?;
    must_exist(&mut tx, scope.handler(), scope.source()).await?;
    if let Some(tenant) = scope.tenant().filter(|_| pausing.is_some())
        && !has_sources(&mut tx, tenant).await?
    {
        return Err(ApiError::NotFound(
            "no endpoint or source has this tenant; names are compared exactly",
        ));
    }

    let (changed, action) = match pausing {
        Some(reason) => (pauses::set(&mut tx, scope, actor, reason).await?, "pause"),
        None => (pauses::lift(&mut tx, scope).await?, "resume"),
    };
    pauses::resolve(&mut tx).await?;
    let pauses = pauses::list(&mut tx).await?;
    if changed {
        let object = match (scope.handler(), scope.source()) {
            (Some(handler), Some(source)) => format!("handler {handler} on source {source}"),
            (Some(handler), None) => format!("handler {handler}"),
            (None, Some(source)) => format!("source {source}"),
            (None, None) => scope
                .tenant()
                .map_or_else(|| "all".to_owned(), |tenant| format!("tenant {tenant}")),
        };
        let (before, after) = if pausing.is_some() {
            ("running", "paused")
        } else {
            ("paused", "running")
        };
        let detail = json!({ "reason": pausing.flatten(), "before": before, "after": after });
        audit(&mut tx, actor, action, &object, &detail).await?;
    }
    tx.commit().await?;

    Ok(PauseChange {
        changed,
        pauses,
        unknown_tenant: false,
    })
}
