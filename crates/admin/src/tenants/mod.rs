//! Deletes a tenant, and makes and revokes the tokens that are confined to one.

pub mod api;
pub(crate) mod routes;
mod sql;

use std::time::Duration;

use hookgate_api::confirmation::{MAX_UNCONFIRMED_ITEMS, reason};
use hookgate_api::{ApiError, Operator, tenant_tokens};
use hookgate_config::TokenHash;
use hookgate_operations::bulk::Started;
use hookgate_operations::erasure::{self, ErasureRequest};
use hookgate_operations::filter::DeliveryFilter;
use hookgate_operations::numbered;
use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use serde_json::json;
use sqlx::PgPool;

use crate::endpoints::{self, Change};
use api::{NewTenantToken, TenantDeletion, TenantDeletionRequest, TenantToken};
use sql::Grant;

/// The number of endpoints that one transaction deletes.
const DELETE_BATCH_SIZE: i64 = 500;
/// Within this time, every gateway that reaches the database has stopped receiving for a deleted endpoint.
const PROPAGATION_DELAY: Duration = Duration::from_secs(1);

/// Makes a token. Transaction: its hash and its audit record commit together.
async fn add_token(pool: &PgPool, grant: &Grant<'_>, actor: &str) -> sqlx::Result<NewTenantToken> {
    let token = tenant_tokens::generate();
    let mut tx = begin(pool).await?;
    let stored = sql::insert(
        &mut tx,
        grant,
        TokenHash::from_token(token.as_bytes()),
        actor,
    )
    .await?;
    let detail = json!({"tenant": stored.tenant, "name": stored.name, "role": stored.role, "expires_at": stored.expires_at});
    audit(
        &mut tx,
        actor,
        "tenant_token.add",
        &stored.id.to_string(),
        &detail,
    )
    .await?;
    tx.commit().await?;
    Ok(NewTenantToken { stored, token })
}

/// Revokes a token, and so ends its logins. Revoking it again changes nothing. Returns `None` if no token has this id.
/// Transaction: the change and its audit record commit together.
async fn revoke_token(pool: &PgPool, id: i64, actor: &str) -> sqlx::Result<Option<TenantToken>> {
    let mut tx = begin(pool).await?;
    let is_revoked = sql::revoke(&mut tx, id).await?;
    let token = numbered::read::<TenantToken>(&mut tx, id).await?;
    if let Some(token) = token.as_ref().filter(|_| is_revoked) {
        let detail = json!({"tenant": token.tenant, "name": token.name});
        audit(
            &mut tx,
            actor,
            "tenant_token.revoke",
            &id.to_string(),
            &detail,
        )
        .await?;
    }
    tx.commit().await?;
    Ok(token)
}

/// Revokes a tenant's tokens, deletes its endpoints, and then starts the erasure of its content, or only counts all
/// that. Nothing changes unless the erasure's size is confirmed.
///
/// Transaction: each step commits together with its audit records. After a failure, the same request does the rest.
async fn delete(
    operator: &Operator,
    tenant: &str,
    request: &TenantDeletionRequest,
    actor: &str,
) -> Result<TenantDeletion, ApiError> {
    let reason = reason(request.reason.as_deref())?;
    let mut done = TenantDeletion {
        plan: request.plan,
        ..standing(operator, tenant).await?
    };
    let mut erasing = ErasureRequest {
        filter: DeliveryFilter {
            tenant: Some(tenant.to_owned()),
            ..DeliveryFilter::default()
        },
        unfinished: true,
        reason: request.reason.clone(),
        plan: true,
        count: None,
    };
    if request.erase
        && let Started::Planned(content) = erasure::ask(operator, &erasing, actor, false).await?
    {
        if !request.plan {
            // The erasure checks `count` again when it starts, and more webhooks may arrive before then. Raising `count`
            // lets a small erasure grow to `MAX_UNCONFIRMED_ITEMS` without being refused.
            erasing.count = Some(
                content
                    .confirmed(&erasing.filter, request.count)?
                    .max(MAX_UNCONFIRMED_ITEMS),
            );
        }
        done.content = Some(content);
    }
    if request.plan {
        done.endpoints = delete_endpoints(operator, tenant, None).await?;
        return Ok(done);
    }

    let mut tx = begin(&operator.pool).await?;
    done.tokens = sql::revoke_all(&mut tx, tenant).await?;
    let detail = json!({"reason": reason, "erase": request.erase, "tokens": done.tokens});
    audit(&mut tx, actor, "tenant.delete", tenant, &detail).await?;
    tx.commit().await?;

    done.endpoints = delete_endpoints(operator, tenant, Some(actor)).await?;
    if request.erase {
        // An erasure covers only what has arrived before it starts.
        if done.endpoints > 0 {
            tokio::time::sleep(PROPAGATION_DELAY).await;
        }
        erasing.plan = false;
        if let Started::New(erasure) = erasure::ask(operator, &erasing, actor, false).await? {
            done.erasure = Some(erasure);
        }
    }

    Ok(done)
}

/// Counts a tenant's tokens, and finds its sources and tokens in the configuration file, which the API can't delete.
/// An unknown tenant is refused.
async fn standing(operator: &Operator, tenant: &str) -> Result<TenantDeletion, ApiError> {
    let settings = operator.settings();
    let tokens_in_file = settings.configured.tenant_tokens.count(tenant);
    let mut tx = operator.read().await?;
    if tokens_in_file == 0 && !sql::is_known(&mut tx, tenant).await? {
        return Err(ApiError::NotFound(
            "no endpoint, source or token has this tenant; names are compared exactly",
        ));
    }
    let mut sources_in_file = sql::sources(&mut tx, tenant).await?;
    sources_in_file.retain(|name| settings.configured.sources.contains_key(name));
    let tokens = sql::count_valid(&mut tx, tenant).await?;
    let paused = sql::is_paused(&mut tx, tenant).await?;
    Ok(TenantDeletion {
        tokens,
        sources_in_file,
        tokens_in_file,
        paused,
        ..TenantDeletion::default()
    })
}

/// Deletes a tenant's endpoints and returns their number. Without an actor, it only counts them.
async fn delete_endpoints(
    operator: &Operator,
    tenant: &str,
    actor: Option<&str>,
) -> Result<usize, ApiError> {
    let settings = operator.settings();
    let (mut after, mut count) = (0, 0);
    loop {
        let batch = sql::endpoints(
            &mut *operator.read().await?,
            tenant,
            after,
            DELETE_BATCH_SIZE,
        )
        .await?;
        let Some((last, _)) = batch.last() else {
            return Ok(count);
        };
        (after, count) = (*last, count + batch.len());
        if let Some(actor) = actor {
            let asked: Vec<_> = batch
                .iter()
                .map(|(_, name)| endpoints::change_request(name, Change::Delete))
                .collect();
            for result in
                endpoints::apply(&operator.pool, &settings.configured, actor, &asked).await?
            {
                result?;
            }
        }
    }
}
