//! Checks whether an erasure or a legal hold covers a request that is not in Postgres.
//!
//! The intake log in a bucket sets aside requests that it can't record, and erasures must reach those too. The
//! request's fields are passed as a stand-in row of `deliveries`, so that the same SQL filter applies as for stored
//! requests.

use chrono::{DateTime, Utc};
use serde_json::Value;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::partitions::first_id_at;
use super::scope::{RequestKind, Scope, covers, from_parameters};
use crate::sql::requests::request_events::RequestEvents;
use crate::sql::sql;

/// The columns that a request's row in `deliveries` would have, as far as filters read them.
#[derive(Debug, Default)]
pub struct Unrecorded {
    /// `None` if the request can't be read. Only its source and time are known then.
    pub id: Option<Uuid>,
    pub source: String,
    pub received_at: DateTime<Utc>,
    pub event_type: Option<String>,
    pub ordering_key: Option<String>,
    pub batch: Option<RequestEvents>,
    pub handler_keys: Option<Value>,
    /// The keys that its events' receipts would have.
    pub receipt_keys: Vec<[u8; 16]>,
}

impl Unrecorded {
    pub fn opaque(source: &str, received_at: DateTime<Utc>) -> Self {
        Self {
            source: source.to_owned(),
            received_at,
            ..Self::default()
        }
    }
}

/// How a request stands to a filter and to the legal holds.
#[derive(Debug, Clone, Copy, FromRow)]
pub struct ErasureMatch {
    pub matches: bool,
    pub held: bool,
}

pub async fn match_request(
    conn: &mut PgConnection,
    request: &Unrecorded,
    scope: &Scope,
) -> sqlx::Result<ErasureMatch> {
    let kind = if request.id.is_some() {
        RequestKind::Delivery
    } else {
        RequestKind::Opaque
    };
    let query = format!(
        "select coalesce({}, false) as matches, {} as held
           from (select $1::uuid as id, (select id from hookgate.sources where name = $2) as source,
                        $3::timestamptz as received_at, $4::text as event_type, $5::text as ordering_key,
                        $6::jsonb as batch, $7::jsonb as handler_keys, null::timestamptz as erased_at) d, {} f",
        covers("f"),
        kind.is_held(),
        from_parameters(8)
    );
    let Unrecorded {
        id,
        source,
        received_at,
        event_type,
        ordering_key,
        batch,
        handler_keys,
        ..
    } = request;
    let id = id.unwrap_or_else(|| first_id_at(*received_at));
    sql!(
        AssertSqlSafe(query),
        id,
        source,
        received_at,
        event_type,
        ordering_key,
        batch,
        handler_keys,
        scope
    )
    .one(conn)
    .await
}

/// Whether a legal hold may cover any request that was received until `time`.
pub async fn any_held_until(conn: &mut PgConnection, time: DateTime<Utc>) -> sqlx::Result<bool> {
    let query = "select exists (select from hookgate.legal_holds where released_at is null and after <= $1)";
    sql!(query, first_id_at(time)).value(conn).await
}
