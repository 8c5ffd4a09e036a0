//! `/tenants` and `/tenant-tokens`: delete a tenant, and make, list and revoke confined tokens.

use std::time::Duration;

use hookgate_api::openapi::Created;
use hookgate_api::{
    ApiError, Body, CURSOR, Caller, Json, JsonResult, LIMIT, Number, OperatorState, Page,
    Parameters, Path, Role, Routes, TENANT, cursor,
};
use hookgate_config::{check_tenant, parse_duration};
use hookgate_operations::numbered::Numbered;

use super::api::{
    NewTenantToken, TenantDeletion, TenantDeletionRequest, TenantRole, TenantToken,
    TenantTokenRequest,
};
use super::sql::{self, Grant};

#[rustfmt::skip]
pub(crate) fn table(routes: Routes) -> Routes {
    routes
        .post(Role::Admin, "/tenants/{tenant}/delete", "Deletes a tenant's endpoints and tokens, and optionally erases its content; supports a dry run", delete)
        .get("/tenant-tokens", "Lists the tenant tokens that were created through the API, newest first", &[TENANT, LIMIT, CURSOR], tokens)
        .post(Role::Operate, "/tenant-tokens", "Creates a token that can access only one tenant", add_token)
        .post(Role::Operate, "/tenant-tokens/{id}/revoke", "Revokes a tenant token, and ends its sessions", revoke_token)
}

const MIN_TOKEN_LIFETIME: Duration = Duration::from_secs(1);
const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(366 * 86_400);

async fn delete(
    operator: OperatorState,
    caller: Caller,
    Path(tenant): Path<String>,
    Body(request): Body<TenantDeletionRequest>,
) -> JsonResult<TenantDeletion> {
    check_tenant(&tenant).map_err(|why| ApiError::Invalid(why.into()))?;
    super::delete(&operator, &tenant, &request, &caller.name)
        .await
        .map(Json)
}

async fn tokens(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<TenantToken>> {
    let below = parameters
        .get("cursor")
        .map_or(Ok(i64::MAX), str::parse)
        .map_err(|_| cursor::invalid())?;
    let limit = parameters.limit()?;
    let items = sql::tokens(
        &mut *operator.read().await?,
        parameters.get("tenant"),
        below,
        limit + 1,
    )
    .await?;
    Ok(Json(Page::cut(items, limit, |last| last.id.to_string())))
}

async fn add_token(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<TenantTokenRequest>,
) -> Result<Created<NewTenantToken>, ApiError> {
    check_tenant(&request.tenant).map_err(|why| ApiError::Invalid(format!("tenant: {why}")))?;
    let name = request.name.as_deref().unwrap_or("token");
    check_tenant(name)
        .map_err(|why| ApiError::Invalid(format!("name: write it like a tenant: {why}")))?;
    let lasts = parse_duration(request.expires_in.as_deref().unwrap_or("24h"))
        .map_err(|why| ApiError::Invalid(format!("expires_in: {why}")))?;
    if !(MIN_TOKEN_LIFETIME..=MAX_TOKEN_LIFETIME).contains(&lasts) {
        return Err(ApiError::invalid(
            "expires_in: a token lasts from 1s to 366d",
        ));
    }

    let role = match request.role.unwrap_or_default() {
        TenantRole::Read => Role::Read,
        TenantRole::Operate => Role::Operate,
    };
    let grant = Grant {
        tenant: &request.tenant,
        name,
        role,
        lasts,
    };
    Ok(Created(
        super::add_token(&operator.pool, &grant, &caller.name).await?,
    ))
}

async fn revoke_token(
    operator: OperatorState,
    caller: Caller,
    Path(Number(id)): Path<Number>,
) -> JsonResult<TenantToken> {
    super::revoke_token(&operator.pool, id, &caller.name)
        .await?
        .map(Json)
        .ok_or(TenantToken::NOT_FOUND)
}
