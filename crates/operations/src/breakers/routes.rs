//! `/breakers`: lists the circuit breakers of destinations and dependencies, and lets an operator open or close them.

use std::time::Duration;

use hookgate_api::settings::Settings;
use hookgate_api::{ApiError, Body, Caller, Json, JsonResult, OperatorState, Page, Role, Routes};
use hookgate_config::parse_duration;
use hookgate_store::breaker::names::{self, BreakerTarget};

use super::api::{Breaker, BreakerChange, BreakerRequest, BreakerState};
use super::{Selection, sql};

#[rustfmt::skip]
pub fn table(routes: Routes) -> Routes {
    routes
        .get("/breakers", "Lists the circuit breakers of all destinations and dependencies that have ever failed", &[], list)
        .post(Role::Operate, "/breakers/open", "Opens a circuit breaker to suspend calls, even if the destination has never failed", open)
        .post(Role::Operate, "/breakers/close", "Closes a circuit breaker, so that calls to its destination resume", close)
}

/// How long a breaker stays open if the request specifies no duration.
const DEFAULT_OPEN_DURATION: Duration = Duration::from_secs(600);
const MIN_OPEN_DURATION: Duration = Duration::from_secs(1);
const MAX_OPEN_DURATION: Duration = Duration::from_secs(30 * 86_400);

async fn list(operator: OperatorState) -> JsonResult<Page<Breaker>> {
    let items = sql::all(&mut *operator.read().await?).await?;
    Ok(Json(Page { items, next: None }))
}

impl BreakerRequest {
    /// Returns the breakers that the request selects, and the unparsed duration from its `for` field.
    fn into_target(self) -> Result<(BreakerTarget, Option<String>), ApiError> {
        let target = BreakerTarget::by(self.name);
        if target.name().is_empty()
            || target.name().len() > names::MAX_NAME_BYTES
            || target.name().contains('\0')
        {
            return Err(ApiError::invalid(
                "a breaker's `name` must be 1 to 255 bytes, without NUL",
            ));
        }
        Ok((target, self.r#for))
    }
}

fn selection<'a>(
    settings: &'a Settings,
    target: &'a BreakerTarget,
    caller: &'a Caller,
) -> Selection<'a> {
    Selection {
        target,
        forwards: &settings.configured.breakers,
        actor: &caller.name,
    }
}

/// Opens a circuit breaker, which stops calls to its destination for the requested duration.
async fn open(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<BreakerRequest>,
) -> JsonResult<BreakerChange> {
    let (target, duration) = request.into_target()?;
    let length = length(duration.as_deref())?;
    Ok(Json(
        super::open(
            &operator.pool,
            selection(&operator.settings(), &target, &caller),
            length,
        )
        .await?,
    ))
}

/// Closes a breaker: its destination is called again.
async fn close(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<BreakerRequest>,
) -> JsonResult<BreakerChange> {
    let (target, duration) = request.into_target()?;
    if duration.is_some() {
        return Err(ApiError::invalid(
            "a closed breaker stays closed until something fails: leave `for` out",
        ));
    }
    let breakers = super::close(
        &operator.pool,
        selection(&operator.settings(), &target, &caller),
    )
    .await?;
    if breakers.is_empty() {
        return Err(ApiError::NotFound(
            "there is no such breaker; GET /api/v1/breakers lists them",
        ));
    }
    (operator.work_queued)();
    Ok(Json(BreakerChange {
        name: target.name().to_owned(),
        state: BreakerState::Closed,
        open_until: None,
        breakers,
    }))
}

fn length(text: Option<&str>) -> Result<Duration, ApiError> {
    let length = text
        .map_or(Ok(DEFAULT_OPEN_DURATION), parse_duration)
        .map_err(ApiError::Invalid)?;
    if (MIN_OPEN_DURATION..=MAX_OPEN_DURATION).contains(&length) {
        return Ok(length);
    }
    let given = text.unwrap_or_default();
    Err(ApiError::Invalid(format!(
        "a breaker can be opened for 1s to 30d; `{given}` is outside this range"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_api::RequestBody;

    #[test]
    fn open_breaker_request_validates_its_duration_and_normalizes_its_name() {
        let parse = |body: &[u8]| BreakerRequest::read(body).and_then(BreakerRequest::into_target);
        assert_eq!(length(None).ok(), Some(DEFAULT_OPEN_DURATION));
        assert_eq!(length(Some("90s")).ok(), Some(Duration::from_secs(90)));
        for bad in ["0s", "31d", "soon"] {
            assert!(length(Some(bad)).is_err(), "{bad}");
        }
        assert!(parse(br#"{"name": "ledger", "for": "5m"}"#).is_ok());
        for written in ["http://app:80", "http://app", "HTTP://App/hooks?a=b"] {
            let (target, _) =
                parse(format!(r#"{{"name": "{written}"}}"#).as_bytes()).expect("a name");
            assert_eq!(target.name(), "http://app:80");
        }
        assert_eq!(
            parse(br#"{"name": "redis://cache"}"#)
                .expect("a name")
                .0
                .name(),
            "redis://cache"
        );
        for bad in [
            r#"{}"#,
            r#"{"name": ""}"#,
            r#"{"name": "a", "until": "1h"}"#,
            "ledger",
            r#"{"name": "a\u0000b"}"#,
        ] {
            assert!(parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
