//! `/jobs`: lists and cancels unfinished jobs of all handlers. `/dead`: lists and dismisses dead jobs.

use std::collections::BTreeSet;

use hookgate_api::confirmation::{Confirmation, confirm_jobs, planned_at, reason};
use hookgate_api::{
    AFTER, ApiError, BEFORE, Body, CURSOR, Caller, HANDLER, Json, JsonResult, LIMIT, OperatorState,
    Page, Parameter, Parameters, Path, Role, Routes, SOURCE, TENANT, cursor,
};
use hookgate_config::check_tenant;
use hookgate_store::hashes::storable_key;
use hookgate_store::sql::JobKey;
use hookgate_store::sql::config::registry;
use sqlx::PgConnection;

use super::api::{
    CancelListRequest, CancelRequest, CancelResult, DeadJob, DismissJobsRequest, DismissResult,
    ForgetTypeRequest, ForgottenTypes, MAX_TAIL_JOBS, QueuedJob, QueuedState,
};
use super::sql::{self, Dismissible, Filter};
use super::{JobFilter, dismiss};
use crate::deliveries::JobRef;
use crate::deliveries::api::DeliveryState;
use crate::deliveries::{ByDelivery, delivery_id, must_exist};
use crate::filter::{DeliveryFilter, EQUALS, ERROR, EVENT, KEY, POINTER, STATUS};
use crate::tenant_view::TenantView as _;

#[rustfmt::skip]
pub fn table(routes: Routes) -> Routes {
    routes
        .get_for_tenants("/dead", "Lists dead jobs (the dead-letter queue), newest delivery first", &[HANDLER, SOURCE, TENANT, LIMIT, CURSOR], dead)
        .post(Role::Operate, "/dead/dismiss", "Dismisses dead jobs, so that they no longer need attention; supports a dry run", dismiss_dead)
        .get_for_tenants("/jobs", "Lists unfinished jobs, newest delivery first", SEARCH, list)
        .post(Role::Operate, "/jobs/cancel", "Cancels unfinished jobs; supports a dry run", cancel)
        .post(Role::Operate, "/jobs/cancel/bulk", "Cancels the listed jobs in one request", cancel_list)
        .post(Role::Operate, "/handlers/{name}/forget-type", "Stops retrying the events of a type whose function was removed on purpose", forget_type)
}

/// How many jobs a filtered search examines for one page.
const MAX_SCANNED_JOBS: i64 = 5_000;

const LAST: JobKey = JobKey {
    delivery: uuid::Uuid::max(),
    event: i32::MAX,
    subscription: i32::MAX,
    run: i32::MAX,
};

const SEARCH: &[Parameter] = &[
    Parameter::word("state", QueuedState::NAMES, "Jobs in this state"),
    HANDLER,
    SOURCE,
    TENANT,
    Parameter::text("lane", "An ordering key"),
    Parameter::word("due", &["now", "later"], "Jobs that are due now, or later"),
    EVENT,
    KEY,
    STATUS,
    ERROR,
    POINTER,
    EQUALS,
    AFTER,
    BEFORE,
    LIMIT,
    CURSOR,
];

async fn list(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<QueuedJob>> {
    let limit = parameters.limit()?;
    let below = parameters
        .get("cursor")
        .map(cursor::decode_job)
        .transpose()?
        .unwrap_or(LAST);
    let by_delivery = ByDelivery::from_parameters(&parameters)?;
    let rows = by_delivery.rows_to_examine(limit);
    let deliveries = by_delivery.candidates(&operator).await?;

    let mut tx = operator.read().await?;
    let filter = Filter {
        deliveries,
        ..filter(&mut tx, &parameters).await?
    };
    // A filtered search scans at most `MAX_SCANNED_JOBS` rows. If the page is not full, the next page starts where the scan
    // ended.
    let (end, examined) = match filter.is_open() {
        true => (None, rows + 1),
        false => (
            sql::nth_newest(&mut tx, below, MAX_SCANNED_JOBS, &filter).await?,
            MAX_SCANNED_JOBS,
        ),
    };
    let items = sql::list(&mut tx, below, examined, &filter, rows + 1).await?;
    drop(tx);

    let cursor_at = |job: &QueuedJob| cursor::encode_job(job.key());
    let matching = by_delivery
        .keep(&operator, Page::cut(items, rows, cursor_at), |job| JobRef {
            delivery: job.delivery,
            handler: &job.handler,
            event: job.event,
        })
        .await?;
    let Page { items, next } = Page::cut(matching.items, limit, cursor_at);
    let next = next.or(matching.next).or(end.map(cursor::encode_job));
    Ok(Json(Page { items, next }))
}

async fn dead(
    operator: OperatorState,
    caller: Caller,
    parameters: Parameters,
) -> JsonResult<Page<DeadJob>> {
    crate::filter::read_tenants(&operator, parameters.get("tenant")).await?;
    let limit = parameters.limit()?;
    let below = parameters
        .get("cursor")
        .map(cursor::decode_job)
        .transpose()?
        .unwrap_or(LAST);
    let mut tx = operator.read().await?;
    let whose = (
        parameters.get("handler"),
        parameters.get("source"),
        parameters.get("tenant"),
    );
    let items = sql::dead(&mut tx, &operator.data_keys, below, whose, limit + 1).await?;
    let page = Page::cut(items, limit, |last| cursor::encode_job(last.key()));
    Ok(Json(page.shown_to(&caller)))
}

async fn filter(conn: &mut PgConnection, parameters: &Parameters) -> Result<Filter, ApiError> {
    let (handler, source, key) = (
        parameters.get("handler"),
        parameters.get("source"),
        parameters.get("lane"),
    );
    let mut filter = Filter {
        state: parameters.word("state")?,
        due: parameters.word("due")?.map(|due| due == "now"),
        lane: key.map(storable_key),
        tenant: parameters.get("tenant").map(str::to_owned),
        ..Filter::default()
    };
    if handler.is_some() || source.is_some() {
        let places = registry::subscription_ids(conn, handler, source).await?;
        filter.subscriptions = Some(places.iter().map(|place| place.subscription).collect());
    }
    Ok(filter)
}

async fn cancel(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<CancelRequest>,
) -> JsonResult<CancelResult> {
    let reason = reason(request.reason.as_deref())?;
    let filter = job_filter(&request)?;
    if let Some(delivery) = filter.delivery {
        must_exist(&mut *operator.read().await?, delivery).await?;
    }
    let shown = request.confirmation.as_ref();
    let planned_at = planned_at(&mut *operator.read().await?, shown).await?;
    let failed = dismiss::select_for_cancel(&operator, &filter).await?;

    // Counting scans all selected jobs, so a request that confirms nothing skips it.
    if request.dry_run || request.count.is_some() || shown.is_some() {
        let plan = super::count_cancellable(&operator.pool, &filter).await?;
        if let Some(count) = request.count {
            confirm_jobs(plan.cancelled, count)?;
        }
        let dead = failed.len() as i64;
        let current =
            Confirmation::for_plan(planned_at, plan.cancelled + plan.running + dead, &filter);
        current.check(shown, "the selection of jobs")?;
        if request.dry_run {
            return Ok(Json(CancelResult {
                dismissed: (dead > 0).then_some(dead),
                confirmation: Some(current),
                ..plan
            }));
        }
    }

    let mut done = super::cancel(&operator.pool, &filter, reason, &caller.name).await?;
    // Wake the workers. If a cancelled job was the first in its lane, the lane's next job may be able to run now.
    (operator.work_queued)();

    let dismissed = dismiss::apply(&operator.pool, failed, reason, &caller.name).await?;
    done.dismissed = (dismissed > 0).then_some(dismissed);
    Ok(Json(done))
}

async fn dismiss_dead(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<DismissJobsRequest>,
) -> JsonResult<DismissResult> {
    check_dismissal(&request)?;
    let reason = reason(request.reason.as_deref())?;

    let shown = request.confirmation.as_ref();
    let planned_at = planned_at(&mut *operator.read().await?, shown).await?;
    let mut jobs = dismiss::select(&operator, &request.filter, request.event).await?;
    jobs.retain(|job| job.died_at <= planned_at);

    let keys: BTreeSet<_> = jobs.iter().map(Dismissible::sort_key).collect();
    let current = Confirmation::for_plan(planned_at, jobs.len() as i64, &keys);
    current.check(shown, "the selection of dead jobs")?;
    if let Some(count) = request.count {
        confirm_jobs(jobs.len() as i64, count)?;
    }
    let dismissed = if request.dry_run {
        jobs.len() as i64
    } else {
        dismiss::apply(&operator.pool, jobs, reason, &caller.name).await?
    };
    Ok(Json(DismissResult {
        dry_run: request.dry_run,
        dismissed,
        confirmation: request.dry_run.then_some(current),
    }))
}

fn check_dismissal(
    DismissJobsRequest { filter, event, .. }: &DismissJobsRequest,
) -> Result<(), ApiError> {
    if *filter == DeliveryFilter::default() {
        return Err(ApiError::invalid(
            r#"filter is empty: to dismiss all dead jobs, use {"state": "dead"}"#,
        ));
    }
    if !matches!(filter.state, None | Some(DeliveryState::Dead)) {
        return Err(ApiError::invalid(
            "filter.state: only dead jobs can be dismissed",
        ));
    }
    if event.is_some() && filter.ids.as_ref().is_none_or(|ids| ids.len() != 1) {
        return Err(ApiError::invalid(
            "event needs exactly one delivery in filter.ids",
        ));
    }
    filter.check_ids()?;
    filter.check_not_empty()
}

async fn cancel_list(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<CancelListRequest>,
) -> JsonResult<CancelResult> {
    if request.jobs.len() > MAX_TAIL_JOBS
        || request.jobs.iter().any(|job| job.handler.contains('\0'))
    {
        return Err(ApiError::Invalid(format!(
            "jobs: give at most {MAX_TAIL_JOBS}, as GET /api/v1/jobs names them"
        )));
    }
    let done = super::cancel_list(
        &operator.pool,
        &request,
        reason(request.reason.as_deref())?,
        &caller.name,
    )
    .await?;
    (operator.work_queued)();
    Ok(Json(done))
}

async fn forget_type(
    operator: OperatorState,
    caller: Caller,
    Path(handler): Path<String>,
    Body(ForgetTypeRequest { event }): Body<ForgetTypeRequest>,
) -> JsonResult<ForgottenTypes> {
    let pattern = event
        .parse()
        .map_err(|why| ApiError::Invalid(format!("event: {why}")))?;
    let done = super::forget_type::forget_type(&operator, &handler, &pattern, &caller.name).await?;
    Ok(Json(done))
}

fn job_filter(request: &CancelRequest) -> Result<JobFilter, ApiError> {
    let delivery = request.delivery.as_deref().map(delivery_id).transpose()?;
    if delivery.is_none() && (request.event.is_some() || request.run.is_some()) {
        return Err(ApiError::invalid(
            "\"event\" and \"run\" can only be used with \"delivery\"",
        ));
    }
    if delivery.is_none()
        && request.handler.is_none()
        && request.source.is_none()
        && request.tenant.is_none()
    {
        return Err(ApiError::invalid(
            "select jobs by \"delivery\", \"handler\", \"source\" or \"tenant\"",
        ));
    }
    if let Some(tenant) = &request.tenant {
        check_tenant(tenant).map_err(|why| ApiError::Invalid(format!("tenant: {why}")))?;
    }

    Ok(JobFilter {
        delivery,
        below: request
            .confirmation
            .as_ref()
            .map(Confirmation::first_later_id),
        event: request.event,
        run: request.run,
        handler: request.handler.clone(),
        source: request.source.clone(),
        tenant: request.tenant.clone(),
        running: request.running,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_api::RequestBody;

    #[test]
    fn a_dismissal_needs_a_filter_for_dead_jobs() {
        let check = |body: &str| check_dismissal(&DismissJobsRequest::read(body.as_bytes())?);
        assert!(check(r#"{"filter": {"state": "dead"}}"#).is_ok());
        for invalid in [
            r#"{"filter": {}}"#,
            r#"{"filter": {"error": ""}}"#,
            r#"{"filter": {"ids": []}}"#,
            r#"{"filter": {"state": "pending"}}"#,
            r#"{"filter": {"handler": "billing"}, "event": 1}"#,
        ] {
            assert!(check(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn cancel_request_requires_a_handler_or_delivery_filter() {
        let job_filter = |body: &str| job_filter(&CancelRequest::read(body.as_bytes())?);
        assert!(job_filter(r#"{"handler": "billing"}"#).is_ok());
        assert!(
            job_filter(
                r#"{"delivery": "01998f6e-7a11-7c3e-9d0b-2f4c1a7be502", "event": 1, "run": 0}"#
            )
            .is_ok()
        );
        for bad in [
            "{}",
            r#"{"event": 1}"#,
            r#"{"handler": "a", "run": 1}"#,
            r#"{"delivery": "x"}"#,
            r#"{"all": true}"#,
        ] {
            assert!(job_filter(bad).is_err(), "{bad}");
        }
    }
}
