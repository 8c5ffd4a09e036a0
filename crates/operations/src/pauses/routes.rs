//! `/pauses`, `/pause` and `/resume`: list, start and end pauses. A pause stops handlers from running, but webhooks are
//! still received. `crate::features` applies the change and writes the audit entry.

use std::time::Duration;

use hookgate_api::confirmation::reason;
use hookgate_api::{ApiError, Body, Caller, Json, JsonResult, OperatorState, Page, Role, Routes};
use hookgate_config::parse_duration;
use hookgate_store::sql::queue::pauses::{self, PauseRow, Scope};

use super::api::{PauseChange, PauseRequest};

const MIN_DURATION: Duration = Duration::from_secs(1);
const MAX_DURATION: Duration = Duration::from_secs(30 * 86_400);

#[rustfmt::skip]
pub fn table(routes: Routes) -> Routes {
    routes
        .get("/pauses", "Lists the active pauses", &[], list)
        .post(Role::Operate, "/pause", "Stops handlers from starting jobs; webhooks are still received", pause)
        .post(Role::Operate, "/resume", "Lifts the pause that has exactly this scope; other pauses stay active", resume)
}

async fn list(operator: OperatorState) -> JsonResult<Page<PauseRow>> {
    let items = pauses::list(&mut *operator.read().await?).await?;
    Ok(Json(Page { items, next: None }))
}

async fn pause(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<PauseRequest>,
) -> JsonResult<PauseChange> {
    let reason = reason(request.reason.as_deref())?;
    let duration = request.r#for.as_deref().map(duration).transpose()?;
    let done = super::pause(
        &operator.pool,
        scope(&request)?,
        reason,
        duration,
        &caller.name,
    )
    .await?;
    // Wake the workers so that they see the pause at once. (`work_queued` does that, although no job was queued.) A
    // worker that is running a lane then stops before the lane's next job.
    (operator.work_queued)();
    Ok(Json(done))
}

async fn resume(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<PauseRequest>,
) -> JsonResult<PauseChange> {
    if request.reason.is_some() {
        return Err(ApiError::invalid("a resume takes no reason: leave it out"));
    }
    if request.r#for.is_some() {
        return Err(ApiError::invalid("a resume takes no \"for\": leave it out"));
    }
    let done = super::resume(&operator.pool, scope(&request)?, &caller.name).await?;
    (operator.work_queued)();
    Ok(Json(done))
}

fn duration(text: &str) -> Result<Duration, ApiError> {
    let duration = parse_duration(text).map_err(ApiError::Invalid)?;
    if !(MIN_DURATION..=MAX_DURATION).contains(&duration) {
        return Err(ApiError::invalid(
            "a pause can be given a duration of 1s to 30d; without one, it lasts until you resume it",
        ));
    }
    Ok(duration)
}

fn scope(request: &PauseRequest) -> Result<Scope<'_>, ApiError> {
    if let Some(tenant) = &request.tenant {
        if request.all || request.source.is_some() || request.handler.is_some() {
            return Err(ApiError::invalid(
                "\"tenant\" can't be combined with \"all\", \"source\" or \"handler\"",
            ));
        }
        return Ok(Scope::Tenant(tenant));
    }

    match (
        request.all,
        request.source.as_deref(),
        request.handler.as_deref(),
    ) {
        (true, None, None) => Ok(Scope::All),
        (false, Some(source), None) => Ok(Scope::Source(source)),
        (false, None, Some(handler)) => Ok(Scope::Handler(handler)),
        (false, Some(source), Some(handler)) => Ok(Scope::Subscription { source, handler }),
        (true, ..) => Err(ApiError::invalid(
            "\"all\" can't be combined with \"source\" or \"handler\"",
        )),
        (false, None, None) => Err(ApiError::invalid(
            "specify a scope: {\"all\": true}, a \"tenant\", a \"source\", a \"handler\", or the last two",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_api::RequestBody;

    #[test]
    fn pausing_everything_requires_an_explicit_all() {
        let scoped = |body: &str| {
            PauseRequest::read(body.as_bytes())
                .and_then(|asked| scope(&asked).map(|scope| format!("{scope:?}")))
        };
        assert_eq!(scoped(r#"{"all": true}"#).ok().as_deref(), Some("All"));
        assert!(
            scoped(r#"{"source": "a", "handler": "b"}"#)
                .is_ok_and(|scope| scope.starts_with("Subscription"))
        );
        for bad in [
            "",
            "{}",
            r#"{"all": false}"#,
            r#"{"all": true, "source": "a"}"#,
            r#"{"sauce": "a"}"#,
        ] {
            assert!(scoped(bad).is_err(), "{bad}");
        }
    }
}
