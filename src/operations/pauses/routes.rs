//! `/pauses`, `/pause` and `/resume`: list, start and end pauses. A pause stops handlers from running, but webhooks are
//! still received. `crate::operations` applies the change and writes the audit entry.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Paused;
use crate::api::Operator;
use crate::api::auth::{MayOperate, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::confirmation::reason;
use crate::api::cursor::Page;
use crate::api::error::ApiError;
use crate::api::routes::Routes;
use crate::store::pauses::{self, PauseRow, Scope};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/pauses", "Lists the active pauses", &[], list)
        .post(Role::Operate, "/pause", "Stops handlers from starting jobs; webhooks are still received", pause)
        .post(Role::Operate, "/resume", "Ends the pause with the same scope", resume)
}

/// The scope to pause or resume. An empty body is refused, so that nobody pauses everything by accident.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PauseRequest {
    /// Selects every handler on every source. Can't be combined with `source` or `handler`.
    #[serde(default)]
    all: bool,
    source: Option<String>,
    handler: Option<String>,
    /// The reason for the pause, at most 500 characters. Omit it when resuming.
    reason: Option<String>,
}

impl RequestBody for PauseRequest {
    const EXAMPLE: &'static str = r#"{"source": "stripe", "handler": "billing"}"#;
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "PauseChange")]
pub(crate) struct Answer {
    /// Whether the request changed anything. False if the scope was already in the requested state.
    changed: bool,
    /// All pauses in force after the request.
    pauses: Vec<PauseRow>,
}

impl From<Paused> for Answer {
    fn from(done: Paused) -> Self {
        Self { changed: done.changed, pauses: done.pauses }
    }
}

pub(crate) async fn list(State(operator): State<Arc<Operator>>) -> Result<Json<Page<PauseRow>>, ApiError> {
    let items = pauses::list(&mut *operator.read().await?).await?;
    Ok(Json(Page { items, next: None }))
}

pub(crate) async fn pause(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Body(asked): Body<PauseRequest>,
) -> Result<Json<Answer>, ApiError> {
    let reason = reason(asked.reason.as_deref())?;
    let done = super::pause(&operator.pool, scope(&asked)?, reason, &caller.name).await?;
    // Wake the workers so that they see the pause at once. (`work_queued` does that, although no job was queued.) A
    // worker that is running a lane then stops before the lane's next job.
    (operator.work_queued)();
    Ok(Json(done.into()))
}

pub(crate) async fn resume(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Body(asked): Body<PauseRequest>,
) -> Result<Json<Answer>, ApiError> {
    if asked.reason.is_some() {
        return Err(ApiError::Invalid("a resume takes no reason: leave it out".to_owned()));
    }
    let done = super::resume(&operator.pool, scope(&asked)?, &caller.name).await?;
    (operator.work_queued)();
    Ok(Json(done.into()))
}

fn scope(asked: &PauseRequest) -> Result<Scope<'_>, ApiError> {
    match (asked.all, asked.source.as_deref(), asked.handler.as_deref()) {
        (true, None, None) => Ok(Scope::All),
        (false, Some(source), None) => Ok(Scope::Source(source)),
        (false, None, Some(handler)) => Ok(Scope::Handler(handler)),
        (false, Some(source), Some(handler)) => Ok(Scope::Subscription { source, handler }),
        (true, ..) => Err(ApiError::Invalid("\"all\" can't be combined with \"source\" or \"handler\"".to_owned())),
        (false, None, None) => Err(ApiError::Invalid(
            "specify a scope: {\"all\": true}, a \"source\", a \"handler\", or both names".to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_is_paused_only_when_it_is_asked_for_by_name() {
        let scoped = |body: &str| {
            PauseRequest::read(body.as_bytes()).and_then(|asked| scope(&asked).map(|scope| format!("{scope:?}")))
        };
        assert_eq!(scoped(r#"{"all": true}"#).ok().as_deref(), Some("All"));
        assert!(scoped(r#"{"source": "a", "handler": "b"}"#).is_ok_and(|scope| scope.starts_with("Subscription")));
        for bad in ["", "{}", r#"{"all": false}"#, r#"{"all": true, "source": "a"}"#, r#"{"sauce": "a"}"#] {
            assert!(scoped(bad).is_err(), "{bad}");
        }
    }
}
