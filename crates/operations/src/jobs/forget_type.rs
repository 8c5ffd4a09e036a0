//! Makes a handler forget an event type whose function was removed on purpose. Events of that type then end as
//! `unhandled`, instead of failing (`deliver/attempt/no_longer_handled.rs`).

use hookgate_api::{ApiError, Operator};
use hookgate_base::condition::Pattern;
use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::queue::dead::Requester;
use hookgate_store::sql::queue::waiting::{self, Delays};
use hookgate_store::sql::queue::{lanes, streaks};
use serde_json::json;
use sqlx::PgPool;

use super::api::ForgottenTypes;
use super::{dismiss, sql};
use crate::filter::DeliveryFilter;
use crate::{MAX_JOBS_PER_BATCH, must_exist};

/// Each step commits by itself, so a request that fails midway can be repeated.
pub(super) async fn forget_type(
    operator: &Operator,
    handler: &str,
    pattern: &Pattern,
    actor: &str,
) -> Result<ForgottenTypes, ApiError> {
    let types = forget(&operator.pool, handler, pattern, actor).await?;
    let retried = retry_failed_jobs(operator, handler, pattern).await?;
    (operator.work_queued)();

    let filter = DeliveryFilter {
        handler: Some(handler.to_owned()),
        event: Some(pattern.to_string()),
        ..DeliveryFilter::default()
    };
    let dead = dismiss::select(operator, &filter, None).await?;
    let reason = Some("the handler no longer handles this type");
    let dismissed = dismiss::apply(&operator.pool, dead, reason, actor).await?;
    Ok(ForgottenTypes {
        types,
        retried,
        dismissed,
    })
}

/// Returns the forgotten types. Transaction: the change commits together with its audit record.
async fn forget(
    pool: &PgPool,
    handler: &str,
    pattern: &Pattern,
    actor: &str,
) -> Result<Vec<String>, ApiError> {
    let mut tx = begin(pool).await?;
    must_exist(&mut tx, Some(handler), None).await?;

    let mut types = streaks::accepted_types(&mut tx, handler).await?;
    types.retain(|event_type| pattern.matches(event_type));
    if !types.is_empty() {
        streaks::forget_types(&mut tx, handler, &types).await?;
        let detail = json!({ "types": types });
        audit(&mut tx, actor, "handler.forget_type", handler, &detail).await?;
    }
    tx.commit().await?;
    Ok(types)
}

/// Makes the failed jobs due, and returns their number. Unlike a cancellation, their next attempt ends them as
/// `unhandled`, which also brings back the events that they have superseded.
async fn retry_failed_jobs(
    operator: &Operator,
    handler: &str,
    pattern: &Pattern,
) -> Result<i64, ApiError> {
    let mut jobs = sql::no_longer_handled(&mut *operator.read().await?, handler).await?;
    jobs.retain(|job| pattern.matches(&job.event_type));

    let requester = Requester::Operator {
        bulk: None,
        runs_uncertain: false,
    };
    for batch in jobs.chunks(MAX_JOBS_PER_BATCH as usize) {
        let events: Vec<_> = batch.iter().map(|job| (job.delivery, job.event)).collect();
        let subscriptions: Vec<_> = batch.iter().map(|job| job.subscription).collect();

        let mut tx = begin(&operator.pool).await?;
        lanes::lock(&mut tx, &events, &[]).await?;
        waiting::run_now(
            &mut tx,
            &events,
            Some(&subscriptions),
            requester,
            Delays::Keep,
        )
        .await?;
        tx.commit().await?;
    }
    Ok(jobs.len() as i64)
}
