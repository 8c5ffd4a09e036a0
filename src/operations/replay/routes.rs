//! `POST /deliveries/{id}/replay`: runs one delivery's handlers again.

use super::ReplayError;
use super::api::{ReplayRequest, Replayed};
use crate::api::auth::{MayOperate, Role};
use crate::api::body::Body;
use crate::api::error::ApiError;
use crate::api::openapi::Accepted;
use crate::api::path::Path;
use crate::api::routes::{OperatorState, Routes};
use crate::operations::deliveries::{DeliveryId, NO_DELIVERY};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .post(Role::Operate, "/deliveries/{id}/replay", "Runs a delivery's handlers again", post_replay)
}

async fn post_replay(
    operator: OperatorState,
    caller: MayOperate,
    Path(DeliveryId(id)): Path<DeliveryId>,
    Body(request): Body<ReplayRequest>,
) -> Result<Accepted<Replayed>, ApiError> {
    let done = super::replay_delivery(&operator.pool, &operator.data_keys, id, &request, &caller.name)
        .await
        .map_err(to_api_error)?;
    (operator.work_queued)();
    Ok(Accepted(done))
}

fn to_api_error(error: ReplayError) -> ApiError {
    match error {
        ReplayError::NotFound => NO_DELIVERY,
        ReplayError::Erased(at) => ApiError::Erased(at),
        ReplayError::UnknownHandler(name) => ApiError::Invalid(format!(
            "no handler '{}' subscribes to this delivery's source; GET /api/v1/handlers lists them",
            name.escape_debug()
        )),
        ReplayError::Database(error) => error.into(),
    }
}
