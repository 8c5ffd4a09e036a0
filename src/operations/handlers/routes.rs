//! `/handlers` and `/workers`. The lists are not paginated, because the configuration limits their size.

use axum::Json;

use super::api::{DeclaredHandler, Handler, Handover, RedriveRequest, RetireRequest, Retirement, Worker};
use super::redrive::Redriven;
use super::retire::Retired;
use super::sql;
use crate::api::auth::{MayOperate, Role};
use crate::api::body::Body;
use crate::api::confirmation::confirm_jobs;
use crate::api::cursor::Page;
use crate::api::path::Path;
use crate::api::routes::{JsonResult, OperatorState, Routes};
use crate::operations::jobs::{JobFilter, count_cancellable};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/handlers", "Lists the handlers", &[], handlers)
        .post(Role::Operate, "/handlers/{name}/retire", "Ends a handler's subscriptions, and cancels its queued jobs", retire)
        .post(Role::Operate, "/handlers/{name}/redrive", "Moves a handler's queued and dead jobs to another one", redrive)
        .get("/workers", "Lists the workers, the longest running first", &[], workers)
}

async fn retire(
    operator: OperatorState,
    caller: MayOperate,
    Path(name): Path<String>,
    Body(RetireRequest { force, count }): Body<RetireRequest>,
) -> JsonResult<Retirement> {
    if let Some(count) = count {
        let queued = JobFilter { handler: Some(name.clone()), ..JobFilter::default() };
        confirm_jobs(count_cancellable(&operator.pool, &queued).await?.cancelled, count)?;
    }
    let Retired { changed, jobs } = super::retire::retire(&operator.pool, &name, &caller.name, force).await?;
    Ok(Json(Retirement { handler: name, changed, cancelled: jobs.cancelled, running: jobs.running, more: jobs.more }))
}

async fn redrive(
    operator: OperatorState,
    caller: MayOperate,
    Path(name): Path<String>,
    Body(asked): Body<RedriveRequest>,
) -> JsonResult<Handover> {
    let RedriveRequest { to, dry_run, count } = asked;
    let redrive =
        |dry_run| super::redrive::redrive(&operator.pool, &operator.data_keys, &name, &to, &caller.name, dry_run);
    if let Some(count) = count {
        confirm_jobs(redrive(true).await?.moved, count)?;
    }
    let Redriven { moved, made, left, running, more } = redrive(dry_run).await?;
    if made > 0 {
        (operator.work_queued)();
    }
    Ok(Json(Handover { from: name, to, dry_run, moved, made, left, running, more }))
}

async fn handlers(operator: OperatorState) -> JsonResult<Page<Handler>> {
    let rows = sql::handlers(&mut *operator.read().await?, operator.lease).await?;
    let settings = operator.settings();
    let to = |row: &DeclaredHandler| settings.configured.destinations.get(&row.name).cloned();
    let items = rows.into_iter().map(|row| Handler { to: to(&row), row }).collect();
    Ok(Json(Page { items, next: None }))
}

async fn workers(operator: OperatorState) -> JsonResult<Page<Worker>> {
    let items = sql::workers(&mut *operator.read().await?, operator.lease).await?;
    Ok(Json(Page { items, next: None }))
}
