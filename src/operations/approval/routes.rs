//! `/held`: jobs that wait for a person to approve or reject them.

use serde_json::{Value, json};

use super::api::{DecisionMade, DecisionRequest, HeldJob, HeldState};
use super::sql;
use super::{CONFIRMED, Decision, HeldError};
use crate::api::confirmation::reason;
use crate::api::parameters::{CURSOR, HANDLER, LIMIT, Parameter, Parameters, SOURCE, TENANT};
use crate::api::path::{ActionPath, Number, Segment};
use crate::api::{ApiError, Body, Caller, Json, JsonResult, OperatorState, Page, Role, Routes, cursor};
use crate::handler::pull;

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get_for_tenants("/held", "Lists jobs that wait for approval, newest first", SEARCH, list)
        .post(Role::Operate, "/held/{id}/{act}", "Approves or rejects a held job, or confirms that its call did happen", decide)
}

const SEARCH: &[Parameter] = &[
    Parameter::word("state", HeldState::NAMES, "Held jobs in this state; `waiting` by default"),
    HANDLER,
    SOURCE,
    TENANT,
    LIMIT,
    CURSOR,
];

async fn list(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<HeldJob>> {
    let limit = parameters.limit()?;
    let state = parameters.word("state")?.unwrap_or("waiting");
    let below = parameters.get("cursor").map(cursor::number).transpose()?.unwrap_or(i64::MAX);
    let mut reading = operator.read().await?;
    let whose = (parameters.get("handler"), parameters.get("source"), parameters.get("tenant"));
    let items = sql::list(&mut reading, &operator.data_keys, state, whose, below, limit + 1).await?;
    Ok(Json(Page::cut(items, limit, |last| cursor::of_number(last.id))))
}

/// What a person says about a held job.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Verb {
    Decide(Decision),
    /// The call that the job is held for did happen.
    Confirm,
}

impl Segment for Verb {
    fn schema() -> Value {
        json!({"type": "string", "enum": ["approve", "confirm", "reject"]})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        match text {
            "approve" => Ok(Self::Decide(Decision::Approve)),
            "confirm" => Ok(Self::Confirm),
            "reject" => Ok(Self::Decide(Decision::Reject)),
            _ => Err(ApiError::NotFound("the action on a held job must be approve, confirm or reject")),
        }
    }
}

async fn decide(
    operator: OperatorState,
    caller: Caller,
    ActionPath(Number(id), verb): ActionPath<Number, Verb>,
    Body(asked): Body<DecisionRequest>,
) -> JsonResult<DecisionMade> {
    let Some(reason) = reason(Some(&asked.reason))? else {
        return Err(ApiError::invalid("the reason is empty: explain the decision for other operators"));
    };
    let (pool, actor) = (&operator.pool, &caller.name);
    let state = match (verb, asked.result) {
        (Verb::Decide(_), Some(_)) => {
            return Err(ApiError::invalid("only confirm takes a result: use it if the call did happen"));
        }
        (Verb::Decide(decision), None) => {
            super::decide(pool, id, decision, actor, Some(reason)).await.map_err(explain)?;
            decision.as_str()
        }
        (Verb::Confirm, result) => {
            let result = result.map(|result| pull::result(&result)).transpose();
            let result = result.map_err(|_| ApiError::invalid("the result may have at most 256 kB"))?;
            let keys = &operator.data_keys;
            super::confirm(pool, keys, id, result.as_ref(), actor, reason).await.map_err(explain)?;
            CONFIRMED
        }
    };
    (operator.work_queued)();
    Ok(Json(DecisionMade { id, state: state.to_owned().into() }))
}

fn explain(error: HeldError) -> ApiError {
    match error {
        HeldError::NotFound => ApiError::NotFound("there is no held job with this id"),
        HeldError::Decided { .. } | HeldError::Gone | HeldError::NoCall => ApiError::Conflict(error.to_string()),
        HeldError::Database(error) => ApiError::Database(error),
    }
}
