//! Recognises tokens that are confined to a tenant: those of the file, and those that were made at run time.
//!
//! The database is asked about a stored token for each request, so a revocation holds at once on every gateway. Tokens
//! are looked up by their hashes, so the time that this takes tells nothing about a token.

pub mod configured;
pub mod sql;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hookgate_config::TokenHash;

use crate::{Caller, Operator, Role};
use configured::caller;
use sql as store;

/// How the tokens begin that are made at run time. No other text causes a query.
const PREFIX: &str = "hgc_";

/// Makes a token to store.
pub fn generate() -> String {
    format!(
        "{PREFIX}{}",
        BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
    )
}

/// Whether the text has the form of a token that was made at run time.
pub(super) fn is_generated(given: &[u8]) -> bool {
    given.starts_with(PREFIX.as_bytes())
}

/// Finds the holder of the token that a request gives.
pub(super) async fn holder(operator: &Operator, given: &[u8]) -> sqlx::Result<Option<Caller>> {
    let hash = TokenHash::from_token(given);
    match given {
        [] => Ok(None),
        _ if is_generated(given) => by_hash(operator, hash).await,
        _ => Ok(in_file(operator, hash)),
    }
}

/// Finds the holder of the token with this hash. A hash proves nothing, so it must come from a token or a signed cookie.
pub(super) async fn by_hash(operator: &Operator, hash: TokenHash) -> sqlx::Result<Option<Caller>> {
    if let Some(holder) = in_file(operator, hash) {
        return Ok(Some(holder));
    }
    // Strangers can cause this query, so it counts as a search and leaves the other connections free.
    let found = store::valid(&mut *operator.read().await?, &hash.0).await?;
    Ok(found.map(|token| {
        let role = if token.role == Role::Operate.as_str() {
            Role::Operate
        } else {
            Role::Read
        };
        caller(&token.tenant, &token.name, role)
    }))
}

fn in_file(operator: &Operator, hash: TokenHash) -> Option<Caller> {
    operator.settings().configured.tenant_tokens.holder(hash)
}
