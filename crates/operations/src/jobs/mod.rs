//! Cancels unfinished jobs. Cancelled jobs are kept as dead jobs, so an operator can requeue them.

pub mod api;
mod dismiss;
mod forget_type;
pub mod routes;
mod sql;

use std::collections::BTreeSet;

use hookgate_api::ApiError;
use hookgate_store::database::{begin, single};
use hookgate_store::sql::JobKey;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::admin::cancel::{
    self as store, CancelNote, JobSelection, MIN_JOB_KEY, Picked,
};
use hookgate_store::sql::config::registry;
use hookgate_store::sql::system::session;
use hookgate_telemetry as telemetry;
use serde::Serialize;
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

use crate::{MAX_BATCHES_PER_CALL, MAX_JOBS_PER_BATCH, must_exist};
use api::{CancelListRequest, CancelResult, MAX_TAIL_JOBS, NamedJob};

/// Selects the jobs to cancel: those of a delivery, or all queued jobs of a handler, a source, a tenant, or a
/// combination of these.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct JobFilter {
    pub(crate) delivery: Option<Uuid>,
    /// Without `delivery`: the lowest delivery id that is left out, because it came after the plan.
    #[serde(skip)]
    pub(crate) below: Option<Uuid>,
    pub(crate) event: Option<i32>,
    pub(crate) run: Option<i32>,
    pub(crate) handler: Option<String>,
    pub(crate) source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tenant: Option<String>,
    /// Whether to cancel running jobs too. Any result that they later report is discarded.
    pub(crate) running: bool,
}

/// The actor and the reason of a cancellation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cancellation<'a> {
    /// The explanation that is stored with each cancelled job.
    pub(crate) text: &'a str,
    pub(crate) actor: &'a str,
    /// The operator's request, for the audit trail.
    pub(crate) request: &'a Value,
    /// The retired handler whose jobs are being cancelled, if any. If that handler is reactivated, cancellation stops
    /// and its remaining jobs are kept.
    pub(crate) retired: Option<&'a str>,
}

/// Cancels the chosen jobs. Transaction: each batch commits together with its audit record.
///
/// By default, running jobs are counted but not cancelled. If `filter.running` is set, their claims are revoked and
/// their writes through `cx.tx()` are rolled back. Other side effects are not undone.
pub(crate) async fn cancel(
    pool: &PgPool,
    filter: &JobFilter,
    reason: Option<&str>,
    actor: &str,
) -> Result<CancelResult, ApiError> {
    let selection = select(pool, filter).await?;
    let text = cancellation_text(reason, actor);
    let cancellation = Cancellation {
        text: &text,
        actor,
        request: &json!(filter),
        retired: None,
    };
    let mut done = cancel_in_batches(pool, &selection, cancellation).await?;
    if !filter.running {
        done.running = store::count(&mut *single(pool).await?, &selection).await?.1;
    }
    Ok(done)
}

fn cancellation_text(reason: Option<&str>, actor: &str) -> String {
    reason.map_or_else(
        || format!("cancelled by {actor}"),
        |reason| format!("cancelled by {actor}: {reason}"),
    )
}

/// Cancels the jobs that a request lists. Transaction: all jobs commit together with the audit record.
async fn cancel_list(
    pool: &PgPool,
    request: &CancelListRequest,
    reason: Option<&str>,
    actor: &str,
) -> sqlx::Result<CancelResult> {
    let picked = sql::named(&mut *single(pool).await?, &request.jobs).await?;

    let delivery = common_value(&request.jobs, |job| json!(job.delivery));
    let handler = common_value(&request.jobs, |job| json!(job.handler));
    let summary = json!({"jobs": request.jobs.len(), "delivery": delivery, "handler": handler, "running": request.running});
    let cancellation = Cancellation {
        text: &cancellation_text(reason, actor),
        actor,
        request: &summary,
        retired: None,
    };

    let cancelled = cancel_batch(pool, &picked, request.running, cancellation)
        .await?
        .unwrap_or_default();
    Ok(CancelResult {
        cancelled,
        running: picked.len() as i64 - cancelled,
        ..CancelResult::default()
    })
}

/// The value of a field, if it is the same for all jobs.
fn common_value(jobs: &[NamedJob], field: fn(&NamedJob) -> Value) -> Option<Value> {
    let first = field(jobs.first()?);
    jobs.iter().all(|job| field(job) == first).then_some(first)
}

/// Counts the jobs that [`cancel`] would cancel, and the running ones that it would leave alone.
pub(crate) async fn count_cancellable(
    pool: &PgPool,
    filter: &JobFilter,
) -> Result<CancelResult, ApiError> {
    let selection = select(pool, filter).await?;
    let (cancelled, running) = store::count(&mut *single(pool).await?, &selection).await?;
    Ok(CancelResult {
        dry_run: true,
        cancelled,
        running: if filter.running { 0 } else { running },
        ..CancelResult::default()
    })
}

async fn select(pool: &PgPool, filter: &JobFilter) -> Result<JobSelection, ApiError> {
    let (handler, source) = (filter.handler.as_deref(), filter.source.as_deref());
    let mut conn = single(pool).await?;
    must_exist(&mut conn, handler, source).await?;
    let subscriptions = match (handler, source) {
        (None, None) => None,
        _ => Some(
            registry::subscription_ids(&mut conn, handler, source)
                .await?
                .iter()
                .map(|place| place.subscription)
                .collect(),
        ),
    };
    let JobFilter {
        delivery,
        event,
        run,
        running,
        ..
    } = *filter;
    Ok(JobSelection {
        subscriptions,
        tenant: filter.tenant.clone(),
        below: filter.below,
        delivery,
        event,
        run,
        running,
    })
}

/// The jobs that one transaction cancels.
struct Batch {
    jobs: Vec<Picked>,
    /// The cursor for the next batch, or `None` if this is the last one.
    next: Option<JobKey>,
}

/// Selects the next jobs to cancel, without locking them: a page of jobs, and the later jobs of their lanes (the
/// *tails*). A transaction is needed only to keep the planner settings local to these queries.
async fn next_batch(
    pool: &PgPool,
    selection: &JobSelection,
    cursor: JobKey,
) -> sqlx::Result<Batch> {
    let mut tx = begin(pool).await?;
    session::plan_by_index(&mut tx).await?;

    let mut page = store::pick(&mut tx, selection, cursor, MAX_JOBS_PER_BATCH).await?;
    let last_key = match page.last() {
        Some(job) if page.len() == MAX_JOBS_PER_BATCH as usize => job.key,
        _ => {
            return Ok(Batch {
                jobs: page,
                next: None,
            });
        }
    };

    let lanes = lanes(&page);
    let tails =
        store::pick_in(&mut tx, selection, (&lanes, last_key), MAX_TAIL_JOBS as i64).await?;

    // Cancelling a lane's head starts its next job. If the tails don't fit into this batch, cancel them first and read
    // the page again.
    if tails.len() == MAX_TAIL_JOBS {
        return Ok(Batch {
            jobs: tails,
            next: Some(cursor),
        });
    }

    page.extend(tails);
    Ok(Batch {
        jobs: page,
        next: Some(last_key),
    })
}

fn lanes(jobs: &[Picked]) -> Vec<&[u8]> {
    jobs.iter()
        .filter_map(|job| job.lane.as_deref())
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// Cancels the selected jobs in batches. Transaction: each batch commits together with its audit record.
pub(crate) async fn cancel_in_batches(
    pool: &PgPool,
    selection: &JobSelection,
    cancellation: Cancellation<'_>,
) -> sqlx::Result<CancelResult> {
    let mut result = CancelResult::default();
    let mut cursor = MIN_JOB_KEY;
    let mut examined = 0;

    while examined < MAX_BATCHES_PER_CALL * MAX_JOBS_PER_BATCH as usize {
        let batch = next_batch(pool, selection, cursor).await?;
        let Some(cancelled) =
            cancel_batch(pool, &batch.jobs, selection.running, cancellation).await?
        else {
            return Ok(result);
        };
        result.cancelled += cancelled;
        examined += batch.jobs.len();

        match batch.next {
            Some(next) => cursor = next,
            None => return Ok(result),
        }
    }

    result.more = true;
    Ok(result)
}

/// Cancels jobs in one transaction, and returns their number. Returns `None` if the caller should stop, because the
/// batch is empty or the retired handler is active again.
async fn cancel_batch(
    pool: &PgPool,
    picked: &[Picked],
    running: bool,
    Cancellation {
        text,
        actor,
        request,
        retired,
    }: Cancellation<'_>,
) -> sqlx::Result<Option<i64>> {
    if picked.is_empty() {
        return Ok(None);
    }
    let mut tx = begin(pool).await?;
    if let Some(handler) = retired {
        registry::lock_shared(&mut tx).await?;
        if !registry::is_retired(&mut tx, handler).await? {
            return Ok(None);
        }
    }

    let mut keys: Vec<_> = picked.iter().map(|job| job.key).collect();
    keys.sort_unstable_by_key(|key| (key.delivery, key.event, key.subscription, key.run));
    let lanes = lanes(picked);
    store::lock(&mut tx, &lanes).await?;
    let ended = store::cancel(
        &mut tx,
        &keys,
        &lanes,
        running,
        CancelNote {
            text,
            redriven_to: None,
        },
    )
    .await?
    .len() as i64;

    if ended > 0 {
        let detail = json!({ "asked": request, "cancelled": ended, "text": text });
        audit(&mut tx, actor, "jobs.cancel", "jobs", &detail).await?;
    }
    tx.commit().await?;

    metrics::counter!(telemetry::CANCELLED).increment(ended.unsigned_abs());
    Ok(Some(ended))
}
