//! `/held`: jobs that wait for a person to approve or reject them.

use hookgate_deliver::handler::pull;
use hookgate_proxy::sql::proxy_holds;
use hookgate_store::database::single;
use serde_json::{Value, json};

use super::api::{DecisionMade, DecisionRequest, HeldJob, HeldState};
use super::sql::{self, Search};
use super::{CONFIRMED, Decision, HeldError, proxied};
use crate::api::confirmation::reason;
use crate::api::{
    ActionPath, ApiError, Body, CURSOR, Caller, HANDLER, Json, JsonResult, LIMIT, Number, OperatorState, Page,
    Parameter, Parameters, Role, Routes, SOURCE, Segment, TENANT, cursor,
};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get_for_tenants("/held", "Lists jobs and proxied requests that wait for approval, newest first", SEARCH, list)
        .post(Role::Operate, "/held/{id}/{act}", "Approves or rejects a held job or request, or confirms that its call did happen", decide)
}

const SEARCH: &[Parameter] = &[
    Parameter::word("state", HeldState::NAMES, "Held jobs in this state; `waiting` by default"),
    Parameter::index("id", "Only the one with this number, in any state"),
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
    let id = parameters.index("id")?.map(i64::from);
    let (handler, source, tenant) = (parameters.get("handler"), parameters.get("source"), parameters.get("tenant"));
    let search = Search { id, state, handler, source, tenant, below, limit: limit + 1 };
    let mut reading = operator.read().await?;
    let mut items = sql::list(&mut reading, &operator.data_keys, search).await?;
    items.extend(sql::proxied(&mut reading, &operator.data_keys, search).await?);
    items.sort_by_key(|hold| std::cmp::Reverse(hold.id));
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
    let pool = &operator.pool;
    let actor = &caller.name;
    let proxied = proxy_holds::find(&mut *single(pool).await?, id).await?.is_some();
    let state = match (verb, asked.result) {
        (Verb::Decide(_), Some(_)) => {
            return Err(ApiError::invalid("only confirm takes a result: use it if the call did happen"));
        }
        (Verb::Decide(decision), None) => {
            let decided = match proxied {
                true => proxied::decide(pool, id, decision, actor, reason).await,
                false => super::decide(pool, id, decision, actor, Some(reason)).await,
            };
            decided.map_err(explain)?;
            decision.as_str()
        }
        (Verb::Confirm, result) => {
            let result = result.map(|result| pull::result(&result)).transpose();
            let result = result.map_err(|_| ApiError::invalid("the result may have at most 256 kB"))?;
            let keys = &operator.data_keys;
            let confirmed = match proxied {
                true => proxied::confirm(pool, keys, id, result.as_ref(), actor, reason).await,
                false => super::confirm(pool, keys, id, result.as_ref(), actor, reason).await,
            };
            confirmed.map_err(explain)?;
            CONFIRMED
        }
    };
    (operator.work_queued)();
    Ok(Json(DecisionMade { id, state: state.to_owned().into(), proxied }))
}

fn explain(error: HeldError) -> ApiError {
    match error {
        HeldError::NotFound => ApiError::NotFound("there is no held job with this id"),
        HeldError::Database(error) => ApiError::Database(error),
        conflict => ApiError::Conflict(conflict.to_string()),
    }
}
