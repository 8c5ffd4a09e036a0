//! `/incidents`: acknowledges and mutes the incidents that `/attention` lists.

use std::time::Duration;

use hookgate_api::{ApiError, Body, Caller, Json, JsonResult, OperatorState, Role, Routes};
use hookgate_config::parse_duration;

use super::api::{IncidentChange, IncidentRequest, MuteRequest};
use super::{Action, apply};

const MIN_MUTE: Duration = Duration::from_secs(1);
const MAX_MUTE: Duration = Duration::from_secs(30 * 86_400);

pub(crate) fn table(routes: Routes) -> Routes {
    routes
        .post(
            Role::Operate,
            "/incidents/acknowledge",
            "Records that someone is working on an incident",
            acknowledge,
        )
        .post(
            Role::Operate,
            "/incidents/mute",
            "Silences an incident's alerts for a given duration",
            mute,
        )
        .post(
            Role::Operate,
            "/incidents/unmute",
            "Lets a muted incident alert again",
            unmute,
        )
}

async fn acknowledge(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<IncidentRequest>,
) -> JsonResult<IncidentChange> {
    Ok(Json(
        apply(&operator, &request.id, Action::Acknowledge, &caller.name).await?,
    ))
}

async fn mute(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<MuteRequest>,
) -> JsonResult<IncidentChange> {
    let duration = parse_duration(&request.r#for).map_err(ApiError::Invalid)?;
    if !(MIN_MUTE..=MAX_MUTE).contains(&duration) {
        return Err(ApiError::invalid("an incident can be muted for 1s to 30d"));
    }
    Ok(Json(
        apply(&operator, &request.id, Action::Mute(duration), &caller.name).await?,
    ))
}

async fn unmute(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<IncidentRequest>,
) -> JsonResult<IncidentChange> {
    Ok(Json(
        apply(&operator, &request.id, Action::Unmute, &caller.name).await?,
    ))
}
