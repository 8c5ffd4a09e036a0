//! `/attention`: lists what needs an operator.

use hookgate_api::{Json, JsonResult, OperatorState, Routes};

use super::Snapshot;
use super::api::Attention;

pub(crate) fn table(routes: Routes) -> Routes {
    routes.get(
        "/attention",
        "Lists the current incidents and notices",
        &[],
        show,
    )
}

pub(crate) async fn show(operator: OperatorState) -> JsonResult<Attention> {
    operator.receiving.logs.refresh().await;
    Ok(Json(Snapshot::read(&operator).await?.into_response()))
}
