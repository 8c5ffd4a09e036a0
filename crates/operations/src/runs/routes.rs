//! `/runs/{task}`: lists the calls that services and agents made for one task. A caller names its task in the header
//! `Hookgate-Task`.

use hookgate_api::{
    CURSOR, Json, JsonResult, LIMIT, OperatorState, Page, Parameters, Path, Routes, cursor,
};
use uuid::Uuid;

use super::api::Call;
use super::sql;

pub fn table(routes: Routes) -> Routes {
    routes
        .get(
            "/runs",
            "Lists the tool calls and other calls of all tasks, newest first",
            &[LIMIT, CURSOR],
            list,
        )
        .get(
            "/runs/{task}",
            "Lists the calls that your services made for one task, oldest first",
            &[LIMIT, CURSOR],
            show,
        )
}

async fn list(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<Call>> {
    let limit = parameters.limit()?;
    let before = parameters
        .get("cursor")
        .map(cursor::decode_delivery)
        .transpose()?
        .unwrap_or(Uuid::max());
    let mut tx = operator.read().await?;
    let items = sql::latest(&mut tx, before, limit + 1).await?;
    Ok(Json(Page::cut(items, limit, |last| {
        cursor::encode_delivery(last.id)
    })))
}

async fn show(
    operator: OperatorState,
    Path(task): Path<String>,
    parameters: Parameters,
) -> JsonResult<Page<Call>> {
    let limit = parameters.limit()?;
    let after = parameters
        .get("cursor")
        .map(cursor::decode_delivery)
        .transpose()?
        .unwrap_or(Uuid::nil());
    let mut tx = operator.read().await?;
    let items = sql::calls(&mut tx, &task, after, limit + 1).await?;
    Ok(Json(Page::cut(items, limit, |last| {
        cursor::encode_delivery(last.id)
    })))
}
