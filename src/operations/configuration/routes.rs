//! `/configuration`: shows which configuration is in force, and confirms a shorter retention.

use super::api::{Configuration, ConfirmRequest, KeptLimits};
use crate::api::{ApiError, Body, Caller, Json, JsonResult, OperatorState, Role, Routes};
use crate::in_force::announcement::{self, Announcement};
use crate::in_force::report::{self, Notice};
use crate::store::configuration as store;
use crate::store::processes;

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/configuration", "Shows the configuration in force, and whether each process's file agrees", &[], show)
        .post(Role::Admin, "/configuration/confirm", "Puts an announced shorter retention in force", confirm)
}

async fn show(operator: OperatorState) -> JsonResult<Configuration> {
    let mut reading = operator.read().await?;
    let (leading, limits) = (store::leading(&mut reading).await?, store::limits(&mut reading).await?);
    let (kept, (quarantine_requests, quarantine_bytes)) = (limits.retention(), limits.quarantine());
    Ok(Json(Configuration {
        release: leading.release,
        fingerprint: leading.fingerprint,
        since: leading.since,
        retention: limits.are_set().then_some(KeptLimits {
            receipts_seconds: kept.receipts.as_secs(),
            short_seconds: kept.short.as_secs(),
            standard_seconds: kept.standard.as_secs(),
            long_seconds: kept.long.as_secs(),
            quarantine_requests,
            quarantine_bytes,
        }),
        announced: announcement::current(&mut reading).await?,
        processes: processes::running(&mut reading).await?,
        warnings: report::notices(&mut reading).await?.iter().map(Notice::line).collect(),
    }))
}

async fn confirm(
    operator: OperatorState,
    caller: Caller,
    Body(asked): Body<ConfirmRequest>,
) -> JsonResult<Announcement> {
    let confirmed = announcement::confirm(&operator.pool, &asked.code, &caller.name).await?;
    confirmed.map(Json).map_err(|instead| {
        ApiError::Conflict(match instead {
            Some(other) => format!(
                "code: it is not that of the announcement, so nothing was changed: {}. {}",
                other.sentence(),
                other.step()
            ),
            None => "no running process asks for a shorter retention, so nothing was changed".to_owned(),
        })
    })
}
