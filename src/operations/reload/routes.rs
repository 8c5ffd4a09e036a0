//! `/reload`: reads the configuration of this process again and applies it.

use std::sync::Arc;

use axum::extract::State;
use axum::{Extension, Json};
use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::api::Operator;
use crate::api::auth::{MayOperate, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::error::ApiError;
use crate::api::openapi::Reads;
use crate::api::routes::Routes;

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .post(Role::Operate, "/reload", "Reads the configuration of this process again, and applies it", reload)
}

/// Reloads as the caller asked, and gives the whole answer. A gateway adds this to its router as an extension. A router
/// without it calls [`Operator::reload`].
#[derive(Clone)]
pub(crate) struct Reloader(pub(crate) Arc<dyn Fn(String, ReloadRequest) -> Reloading + Send + Sync>);

type Reloading = BoxFuture<'static, Result<Reloaded, Error>>;

impl Reads for Option<Extension<Reloader>> {}

#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ReloadRequest {
    /// Puts this process's file in force, even if it has not changed or a higher release is in force.
    pub(crate) force: bool,
    /// Applies changes that turn senders away or open the operator API.
    pub(crate) yes: bool,
}

impl RequestBody for ReloadRequest {
    const EXAMPLE: &'static str = "{}";
    const IS_OPTIONAL: bool = true;
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Reloaded {
    /// A line for each change, such as `+ forward mail`. Empty if nothing had changed.
    pub(crate) changes: Vec<String>,
    /// Whether all of this process's file is in force. If not, `warnings` says why, and what to do.
    pub(crate) in_force: bool,
    /// Whether events are routed otherwise than the file says.
    pub(crate) routed_otherwise: bool,
    /// What the operator must know about the result.
    pub(crate) warnings: Vec<String>,
}

pub(crate) async fn reload(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    reloader: Option<Extension<Reloader>>,
    Body(asked): Body<ReloadRequest>,
) -> Result<Json<Reloaded>, ApiError> {
    let plain = |changes| Reloaded { changes, in_force: true, routed_otherwise: false, warnings: Vec::new() };
    let reloaded = match reloader {
        Some(Extension(Reloader(reload))) => reload(caller.name.to_string(), asked).await,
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
