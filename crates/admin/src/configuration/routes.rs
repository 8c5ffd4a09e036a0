//! `/configuration`: shows which configuration is active, confirms a shorter retention, and makes a restored database
//! production.

use hookgate_api::{ApiError, Body, Caller, Json, JsonResult, OperatorState, Role, Routes};
use hookgate_config_history::announcement::{self, Announcement};
use hookgate_config_history::report::{self, Notice};
use hookgate_receive::ownership::OwnershipError;
use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::{configuration as store, processes};
use hookgate_store::sql::system::database_copy;

use super::api::{Configuration, ConfirmRequest, KeptLimits, TakeOverRequest, TakenOver};

#[rustfmt::skip]
pub(crate) fn table(routes: Routes) -> Routes {
    routes
        .get("/configuration", "Shows the active configuration, and whether each process's configuration file matches it", &[], show)
        .post(Role::Admin, "/configuration/confirm", "Confirms a pending reduction of the retention period", confirm)
        .post(Role::Admin, "/configuration/take-over", "Makes a restored or moved database production: runs its jobs, and gives it the intake log and archive", take_over)
}

/// A store has no transactions, so each audit record follows its change.
async fn take_over(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<TakeOverRequest>,
) -> JsonResult<TakenOver> {
    let foreign: Vec<_> = operator.receiving.stores.foreign().collect();
    for (store, sentence) in foreign.iter().filter(|_| !request.plan) {
        store.take_over().await.map_err(|why| match why {
            OwnershipError::Database(error) => error.into(),
            OwnershipError::Store(error) => {
                ApiError::Conflict(format!("`{}` was not taken over: {error}", store.option))
            }
        })?;
        let mut tx = begin(&operator.pool).await?;
        audit(
            &mut tx,
            &caller.name,
            "config.take_over",
            store.option,
            &serde_json::json!({ "was": **sentence }),
        )
        .await?;
        tx.commit().await?;
    }

    let mut tx = begin(&operator.pool).await?;
    let copy = database_copy::find(&mut tx).await?;
    let database = copy.map(|copy| copy.summary());
    if database.is_some() && !request.plan {
        database_copy::take_over(&mut tx).await?;
        let detail = serde_json::json!({ "was": database });
        audit(
            &mut tx,
            &caller.name,
            "config.take_over",
            "database",
            &detail,
        )
        .await?;
    }
    tx.commit().await?;
    (operator.work_queued)();

    Ok(Json(TakenOver {
        database,
        stores: foreign
            .iter()
            .map(|(_, sentence)| sentence.to_string())
            .collect(),
    }))
}

async fn show(operator: OperatorState) -> JsonResult<Configuration> {
    let mut tx = operator.read().await?;
    let (leading, limits) = (
        store::leading(&mut tx).await?,
        store::limits(&mut tx).await?,
    );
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
        announced: announcement::current(&mut tx).await?,
        processes: processes::running(&mut tx).await?,
        warnings: report::notices(&mut tx)
            .await?
            .iter()
            .map(Notice::line)
            .collect(),
    }))
}

async fn confirm(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<ConfirmRequest>,
) -> JsonResult<Announcement> {
    let confirmed = announcement::confirm(&operator.pool, &request.code, &caller.name).await?;
    confirmed.map(Json).map_err(|instead| {
        ApiError::Conflict(match instead {
            Some(other) => format!(
                "code: it is not that of the announcement, so nothing was changed: {}. {}",
                other.sentence(),
                other.step()
            ),
            None => {
                "no running process asks for a shorter retention, so nothing was changed".to_owned()
            }
        })
    })
}
