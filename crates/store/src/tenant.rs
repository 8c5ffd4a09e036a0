//! Represents tenants that are read from a request with `tenant_from`. This module does no I/O.
//!
//! A request's tenants are stored with its ordering keys in the column `handler_keys`, each prefixed with
//! [`KEY_PREFIX`]. So search, legal holds, the archive and erasure handle a tenant like any key.
//!
//! If `tenant_from` changes, stored requests are read again, and the value at the current location counts. Until then,
//! handlers get the previous value, from the JSON field [`MEMBER`]. A legal hold matches the values of all locations.
//!
//! Jobs and lanes carry a [`TenantKey`], which gives each tenant its own queues. Deduplication ignores tenants.

use std::collections::BTreeSet;

use hookgate_config::check_tenant;
use hookgate_providers::Placed;
use sha2::{Digest, Sha256};

use crate::sql::LaneKey;

/// Keeps a tenant apart from an ordering key with the same text. In SQL it is `chr(1)`.
pub const KEY_PREFIX: char = '\u{1}';
/// Also the first entry of a list of locations that gives tenants, and not keys.
pub const MEMBER: &str = "tenant";

/// A hash of a tenant's name, which is negative, or [`NO_TENANT`]. Jobs of a source that never had `tenant_from` have none.
pub type TenantKey = i64;
pub const NO_TENANT: TenantKey = 0;

/// Equal to the SQL function `hookgate.tenant_key`.
pub fn key(tenant: &str) -> TenantKey {
    let hash = Sha256::digest(tenant);
    i64::from_be_bytes(std::array::from_fn(|n| hash[n])) | i64::MIN
}

/// The tenant's own form of a lane, because two tenants may use one ordering key. A second call undoes the first, and the
/// first half is that of the lane without a tenant.
pub fn lane(lane: LaneKey, tenant: Option<TenantKey>) -> LaneKey {
    (u128::from_be_bytes(lane) ^ u128::from(tenant.unwrap_or(NO_TENANT).cast_unsigned()))
        .to_be_bytes()
}

/// The tenants of a request's events. If only some have one, the others count as the empty name.
#[derive(Debug, Clone, Default)]
pub struct Tenants(BTreeSet<String>);

impl Tenants {
    pub fn from_events(events: &[Placed]) -> Self {
        let mut names: BTreeSet<_> = events
            .iter()
            .map(|it| name(it.ordering_key.as_deref().unwrap_or_default()))
            .collect();
        if names.len() == 1 {
            names.remove("");
        }
        Self(names)
    }

    /// A request with the events of several tenants is nobody's, so that none of them sees or stops another's.
    pub fn key(&self) -> TenantKey {
        self.0
            .first()
            .filter(|_| self.0.len() == 1)
            .map_or(NO_TENANT, |tenant| key(tenant))
    }

    pub fn marked(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|tenant| format!("{KEY_PREFIX}{tenant}"))
    }
}

/// A value that is no tenant's name gets one that stays readable and distinct.
pub fn name(value: &str) -> String {
    if value.is_empty() || check_tenant(value).is_ok() {
        return value.to_owned();
    }
    let readable: String = value
        .chars()
        .take(64)
        .map(|it| if it.is_ascii_alphanumeric() { it } else { '_' })
        .collect();
    format!("{readable}@{:x}", key(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_events(values: &[Option<&str>]) -> Tenants {
        let placed = |value: &Option<&str>| Placed {
            ordering_key: value.map(str::to_owned),
            version: None,
        };
        Tenants::from_events(&values.iter().map(placed).collect::<Vec<_>>())
    }

    #[tokio::test]
    async fn rust_and_sql_compute_the_same_tenant_key() {
        let pool = hookgate_testkit::postgres::database().await.pool().await;
        let [a, b, odd] = ["a", "b", "Café\0 & Co"].map(Some);
        for (values, has_one) in [
            ([a, a], true),
            ([odd, odd], true),
            ([a, b], false),
            ([a, None], false),
            ([None, Some("")], false),
        ] {
            let tenants = from_events(&values);
            let stored = serde_json::json!(tenants.marked().collect::<Vec<_>>());
            let query = sqlx::query_scalar(
                "select coalesce(hookgate.tenant_key(hookgate.tenant_of($1)), 0)",
            );
            let in_sql: i64 = query.bind(stored).fetch_one(&pool).await.unwrap();
            assert_eq!((in_sql, in_sql < 0), (tenants.key(), has_one), "{values:?}");
        }
    }

    #[test]
    fn arbitrary_values_map_to_distinct_valid_tenant_names() {
        let long = "x".repeat(200);
        let names = ["a b", "a/b", "a_b", "日本", &long, &long[1..]].map(name);
        assert!(names.iter().all(|name| check_tenant(name).is_ok()));
        assert_eq!(BTreeSet::from(names).len(), 6);
    }
}
