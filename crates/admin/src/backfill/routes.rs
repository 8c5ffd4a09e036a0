//! `/backfills`: starts, shows and cancels backfills.

use hookgate_api::openapi::Accepted;
use hookgate_api::{
    ApiError, Body, CURSOR, Caller, HANDLER, Json, JsonResult, LIMIT, Number, OperatorState, Page,
    Parameters, Path, Role, Routes, cursor,
};
use hookgate_operations::must_exist;
use hookgate_repair::backfill::report::Backfill;

use super::api::BackfillRequest;
use super::selection::Selection;
use super::sql;

#[rustfmt::skip]
pub(crate) fn table(routes: Routes) -> Routes {
    routes
        .get("/backfills", "Lists the last 20 backfills of each state table, newest first", &[HANDLER, LIMIT, CURSOR], list)
        .post(Role::Operate, "/backfills", "Loads Stripe's objects into a state table and fixes rows that differ; returns the running backfill if it is the same", start)
        .get("/backfills/{id}", "Shows a backfill with its progress", &[], show)
        .post(Role::Operate, "/backfills/{id}/cancel", "Cancels a running backfill, or dismisses a failed one", cancel)
}

const NOT_FOUND: ApiError =
    ApiError::NotFound("there is no backfill with this number; GET /api/v1/backfills lists them");

async fn list(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<Backfill>> {
    let below = parameters
        .get("cursor")
        .map_or(Ok(i64::MAX), str::parse)
        .map_err(|_| cursor::invalid())?;
    let limit = parameters.limit()?;

    let mut tx = operator.read().await?;
    let items = sql::list(&mut tx, parameters.get("handler"), below, limit + 1).await?;
    Ok(Json(Page::cut(items, limit, |last: &Backfill| {
        last.id.to_string()
    })))
}

async fn start(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<BackfillRequest>,
) -> Result<Accepted<Backfill>, ApiError> {
    let selection = Selection::new(request, &operator.settings().configured)?;
    must_exist(&mut *operator.read().await?, None, Some(&selection.source)).await?;

    let backfill = super::start(&operator.pool, &selection, &caller.name).await?;
    Ok(Accepted(backfill))
}

async fn show(operator: OperatorState, Path(Number(id)): Path<Number>) -> JsonResult<Backfill> {
    let backfill = sql::read(&mut *operator.read().await?, id).await?;
    backfill.map(Json).ok_or(NOT_FOUND)
}

async fn cancel(
    operator: OperatorState,
    caller: Caller,
    Path(Number(id)): Path<Number>,
) -> JsonResult<Backfill> {
    let backfill = super::cancel(&operator.pool, id, &caller.name).await?;
    backfill.map(Json).ok_or(NOT_FOUND)
}
