//! `/reload`: reads the configuration of this process again and applies it.

use std::sync::Arc;

use axum::{Extension, Json};
use futures_util::future::BoxFuture;
use hookgate_api::{ApiError, Body, Caller, JsonResult, OperatorState, Role, Routes};
use hookgate_base::Error;

use super::api::{ReloadRequest, Reloaded};

pub(crate) fn table(routes: Routes) -> Routes {
    routes.post(
        Role::Operate,
        "/reload",
        "Reloads this process's configuration",
        reload,
    )
}

/// Reloads as the caller asked, and gives the whole answer. A gateway adds this to its router as an extension. A router
/// without it calls `Operator::reload`.
#[derive(Clone)]
pub struct Reloader(pub Arc<dyn Fn(String, ReloadRequest) -> Reloading + Send + Sync>);

type Reloading = BoxFuture<'static, Result<Reloaded, Error>>;

pub(crate) async fn reload(
    operator: OperatorState,
    caller: Caller,
    reloader: Option<Extension<Reloader>>,
    Body(request): Body<ReloadRequest>,
) -> JsonResult<Reloaded> {
    let plain = |changes| Reloaded {
        changes,
        in_force: true,
        routed_otherwise: false,
        warnings: Vec::new(),
    };
    let reloaded = match reloader {
        Some(Extension(Reloader(reload))) => reload(caller.name.to_string(), request).await,
        None => (operator.reload)(caller.name.to_string()).await.map(plain),
    };
    let reloaded = reloaded.map_err(|error| match error.is_configuration() {
        true => ApiError::NotReloaded(error.to_string()),
        // The configuration is valid, but the change could not be stored in the database. The cause is already logged.
        // `PoolTimedOut` is only a stand-in that makes the API respond with 503.
        false => ApiError::Database(sqlx::Error::PoolTimedOut),
    })?;
    Ok(Json(reloaded))
}
