//! Queries for the table `deliveries`, which stores each request as it was received.

use std::collections::HashMap;
use std::fmt;
use std::sync::OnceLock;

use chrono::{DateTime, SubsecRound, Utc};
use hookgate_base::redact;
use hookgate_base::sealing::{self, Cipher, DataKeys, SealedRequest};
use hookgate_base::sqlstate::ErrorClass;
use hookgate_providers::{Object, Provider, find};
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgRow;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection, Row as _};
use uuid::Uuid;

use super::data_keys;
use super::request_events::RequestEvents;
use crate::sql::config::registry::SourceLabels;
use crate::sql::queue::jobs::Job;
use crate::sql::record::{NewDelivery, NewReceipt};
use crate::sql::retention::partitions;
use crate::sql::retention::restored::UNGUARDED;
use crate::sql::sql;

/// A stored request, with extracted values such as its event type. The `Debug` output omits the payload.
#[derive(Clone, FromRow)]
pub struct Stored {
    pub id: Uuid,
    pub source: String,
    pub provider: String,
    pub received_at: DateTime<Utc>,
    pub target: String,
    pub headers: Vec<u8>,
    pub body: Vec<u8>,
    pub content_type: Option<String>,
    pub provider_id: Option<String>,
    pub event_type: Option<String>,
    pub ordering_key: Option<String>,
    // Renamed, because a row can contain both this column and a job's `version`.
    #[sqlx(rename = "event_version")]
    pub version: Option<i64>,
    pub batch: Option<RequestEvents>,
    pub method: String,
    pub tenant: Option<String>,
    /// The present metadata of the source, if that is an endpoint.
    pub metadata: Option<serde_json::Value>,
    pub sender: Option<Json<Sender>>,
    /// The events' origins, and the earlier uses of their ids. See `receipts/origins.rs`.
    pub origins: Option<Vec<u8>>,
    pub reused: Option<serde_json::Value>,
    /// The event's object, if this process read it when the request arrived. It is not stored.
    #[sqlx(skip)]
    pub object: OnceLock<Option<Object>>,
}

/// What the gateway that verified a request knew about its sender. It holds names from the configuration, and nothing
/// that the sender chose, so it is neither encrypted nor erased.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sender {
    /// The name of the token that a command was sent with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// The names of the query parameters that hold the provider's token or signature.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub credentials: Vec<String>,
    /// Whether repair fetched the event from its provider's API.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fetched: bool,
    /// Whether an operator released this interaction from the quarantine. `store/sql/queue/late_jobs.rs` reads it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub released: bool,
    /// Whether an operator made the request up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub test: bool,
    /// Whether the request is a sample from `hookgate send`. Unlike a test event, it runs as the provider's own would.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sample: bool,
    /// Whether each job for this command is held for approval, whatever its handler says. It is ignored if `test` is set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub asks_approval: bool,
    /// How long such a job waits at most. `store/sql/queue/holds.rs` reads it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold_for_ms: Option<u64>,
}

impl Stored {
    /// Whether this is a test event. No handler's own ordering key applies to it, so that it stays out of real lanes.
    pub fn is_test(&self) -> bool {
        self.sender.as_ref().is_some_and(|sender| sender.test)
    }

    /// Earlier releases stored requests with their secrets, which no reader may get.
    fn redacted(mut self) -> Self {
        let provider = find(&self.provider).unwrap_or(&Provider::DEFAULT);
        redact::request(
            provider,
            &mut self.target,
            &mut self.headers,
            &mut self.body,
        );
        self
    }
}

impl fmt::Debug for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stored")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl NewDelivery<'_> {
    /// The size of the body as it was received. An encrypted body may be stored compressed.
    pub fn body_size(&self) -> usize {
        match self.data_key {
            Some(_) => sealing::body_size(self.body),
            None => self.body.len(),
        }
    }
}

/// The payload that came with a claim. It is decoded only when its job runs, so that the tasks that claim jobs and store
/// results don't spend time on it.
pub struct PayloadRow(Carried);

enum Carried {
    /// Returned by the statement that started the job.
    Read(PgRow),
    /// Copied from a request that this process has just recorded.
    Written(Box<Row>),
}

impl PayloadRow {
    /// A row with the columns of the SQL function `hookgate.small_deliveries`. They are null if that function did not
    /// return the payload.
    pub(crate) fn read(row: PgRow) -> Self {
        Self(Carried::Read(row))
    }

    /// What that function would return for a delivery whose job was claimed eagerly (`record.sql`).
    pub fn from_new_delivery(new: &NewDelivery<'_>, source: &SourceLabels) -> Self {
        let stored = Stored {
            id: new.id,
            source: source.name.clone(),
            provider: source.provider.clone(),
            received_at: new.received_at.trunc_subsecs(6),
            target: new.target.to_owned(),
            headers: new.headers.to_vec(),
            body: new.body.to_vec(),
            content_type: new.content_type.map(str::to_owned),
            provider_id: new.provider_id.map(str::to_owned),
            event_type: new.event_type.map(str::to_owned),
            ordering_key: new.ordering_key.map(str::to_owned),
            version: new.version,
            batch: new.batch.cloned(),
            method: new.method.to_owned(),
            tenant: source.tenant.clone(),
            metadata: None,
            sender: new.sender.cloned().map(Json),
            origins: Some(new.origins.clone()),
            reused: None,
            object: new.object.clone(),
        };
        Self(Carried::Written(Box::new(Row {
            stored,
            data_key: new.data_key,
        })))
    }

    /// Decodes and decrypts the payload without a query. Returns `None` if the row has no valid payload, or the
    /// payload's data key is not cached.
    pub fn open(&self, keys: &DataKeys) -> Option<Stored> {
        match &self.0 {
            Carried::Read(row) => Row::from_row(row).ok()?.open_with_cached_key(keys),
            Carried::Written(row) => Row::clone(row).open_with_cached_key(keys),
        }
    }

    /// Like [`Self::open`], but does not copy a request that this process has just recorded.
    pub fn into_stored(self, keys: &DataKeys) -> Option<Stored> {
        match self.0 {
            Carried::Read(_) => self.open(keys),
            Carried::Written(row) => row.open_with_cached_key(keys),
        }
    }
}

impl fmt::Debug for PayloadRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PayloadRow").finish_non_exhaustive()
    }
}

/// A stored request as the database returns it. Its content is still encrypted if `data_key` is set.
#[derive(Clone, FromRow)]
struct Row {
    #[sqlx(flatten)]
    stored: Stored,
    data_key: Option<i32>,
}

impl Row {
    async fn open(self, conn: &mut PgConnection, keys: &DataKeys) -> sqlx::Result<Stored> {
        match self.data_key {
            Some(number) => self.decrypt(number, &data_keys::cipher(conn, keys, number).await?),
            None => Ok(self.stored.redacted()),
        }
    }

    fn open_with_cached_key(self, keys: &DataKeys) -> Option<Stored> {
        match self.data_key {
            Some(number) => self.decrypt(number, &keys.known(number)?).ok(),
            None => Some(self.stored.redacted()),
        }
    }

    fn decrypt(self, data_key: i32, cipher: &Cipher) -> sqlx::Result<Stored> {
        let mut stored = self.stored;
        let sealed = SealedRequest {
            data_key,
            head: stored.headers,
            body: stored.body,
        };
        (stored.target, stored.headers, stored.body) = cipher.open_request(stored.id, &sealed)?;
        Ok(stored.redacted())
    }
}

/// Builds the query that reads deliveries from the partition `table`, or from all partitions if `table` is `None`.
fn select_sql(table: Option<&str>) -> String {
    format!(
        "select d.id, s.name as source, s.provider, d.received_at, d.target, d.headers, d.body, d.content_type, d.provider_id,
                d.event_type, d.ordering_key, d.version as event_version, d.batch, d.data_key, d.method, d.sender,
                coalesce(s.tenant, hookgate.tenant_of(coalesce(d.handler_keys -> s.tenant_place::text, d.handler_keys -> 'tenant')))
                    as tenant, d.origins, d.reused,
                case when s.template is not null
                     then coalesce((select e.metadata from hookgate.endpoints e where e.source = s.id), '{{}}') end as metadata
           from hookgate.{} d join hookgate.sources s on s.id = d.source
          where d.id = any($1)",
        table.unwrap_or("deliveries")
    )
}

/// Loads a delivery and decrypts its payload. Returns `None` if the delivery was purged. If `retention` is given, only
/// the delivery's own partition is queried: planning for all partitions takes ten times as long as the read itself.
pub async fn load(
    conn: &mut PgConnection,
    keys: &DataKeys,
    id: Uuid,
    retention: Option<&str>,
) -> sqlx::Result<Option<Stored>> {
    let table = retention.and_then(|class| partitions::name_for_delivery("deliveries", class, id));
    let reading = AssertSqlSafe(select_sql(table.as_deref()));
    let row: Option<Row> = match sql!(reading, [id]).optional(conn).await {
        Err(error) if table.is_some_and(|table| is_missing_table(&table, &error)) => None,
        row => row?,
    };
    match row {
        Some(row) => row.open(conn, keys).await.map(Some),
        None => Ok(None),
    }
}

/// Reads the payloads of these jobs, by delivery id. Leaves out payloads that have more than `largest` bytes or can't
/// be read.
pub async fn small_payloads(
    conn: &mut PgConnection,
    jobs: &[&Job],
    largest: i32,
) -> sqlx::Result<HashMap<Uuid, PayloadRow>> {
    let (ids, retentions): (Vec<_>, Vec<_>) = jobs
        .iter()
        .map(|job| (job.delivery, job.retention.as_str()))
        .unzip();
    small_by_id(conn, &ids, &retentions, largest).await
}

/// Like [`small_payloads`], for deliveries that have any of these `retentions`.
pub async fn small_by_id(
    conn: &mut PgConnection,
    ids: &[Uuid],
    retentions: &[&str],
    largest: i32,
) -> sqlx::Result<HashMap<Uuid, PayloadRow>> {
    let rows = sql!(
        "select * from hookgate.small_deliveries($1, $2, $3)",
        ids,
        retentions,
        largest
    )
    .rows(conn)
    .await?;
    rows.into_iter()
        .map(|row| Ok((row.try_get("id")?, PayloadRow::read(row))))
        .collect()
}

/// Loads and decrypts the given deliveries, except those that were purged.
pub async fn load_many(
    conn: &mut PgConnection,
    keys: &DataKeys,
    ids: &[Uuid],
) -> sqlx::Result<Vec<Stored>> {
    let rows: Vec<Row> = sql!(AssertSqlSafe(select_sql(None)), ids).all(conn).await?;
    let mut loaded = Vec::with_capacity(rows.len());
    for row in rows {
        loaded.push(row.open(&mut *conn, keys).await?);
    }
    Ok(loaded)
}

/// Returns the original size of a delivery's body in bytes, or `None` if the delivery was purged.
pub async fn size(conn: &mut PgConnection, id: Uuid, retention: &str) -> sqlx::Result<Option<i32>> {
    let table = partitions::name_for_delivery("deliveries", retention, id);
    let measuring = format!(
        "select hookgate.body_size(body, data_key) from hookgate.{} where id = $1",
        table.as_deref().unwrap_or("deliveries")
    );
    match sql!(AssertSqlSafe(measuring), id)
        .optional_value(conn)
        .await
    {
        Err(error) if table.is_some_and(|table| is_missing_table(&table, &error)) => Ok(None),
        size => size,
    }
}

/// Whether the error says that the daily partition `table` does not exist, which means that it was purged. Returns
/// `false` if the missing table is a different one.
pub(crate) fn is_missing_table(table: &str, error: &sqlx::Error) -> bool {
    ErrorClass::from_error(error) == Some(ErrorClass::NoTable)
        && error
            .as_database_error()
            .is_some_and(|refusal| refusal.message().contains(table))
}

/// SQL that lists those rows of the CTE `delivery` in `late_deliveries` that are recorded late. Readers that follow
/// `deliveries` find the others by searching ten seconds back (`cli/feed.rs`), which also covers a slow commit.
pub(crate) const RECORD_LATE: &str = "insert into hookgate.late_deliveries (delivery)
    select id from delivery where received_at < now() - interval '3 seconds' on conflict do nothing";

/// Stores a conflicting delivery: `event` has the same id as an event in `original`, but a different
/// body. The conflicting event gets no jobs until an operator replays it.
pub async fn insert_conflict(
    conn: &mut PgConnection,
    d: &NewDelivery<'_>,
    event: &NewReceipt,
    original: Uuid,
) -> sqlx::Result<()> {
    let query = format!(
        "with delivery as (
         insert into hookgate.deliveries as kept
                (retention, id, source, received_at, method, target, headers, body, content_type, secret,
                 provider_id, event_type, ordering_key, version, events, batch, conflict_with, filtered, own, data_key,
                 sender, origins, reused, handler_keys)
         values ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $19,
                 case when $15 > 1 then array[$18::int] end, $20, $21, $22::bytea,
                 (select jsonb_build_object($18::int, earlier)
                    from concat((select delivery from hookgate.expired_receipts where source = $3 and key = $23),
                                encode($25::bytea, 'hex')) as earlier
                   where earlier <> ''),
                 $24)
             -- The row may already exist, because another event in the same request was new or also conflicted.
             on conflict (id, retention) do update
            set own = kept.own || excluded.own,
                conflict_with = coalesce(kept.conflict_with, nullif(excluded.conflict_with, kept.id)),
                reused = coalesce(excluded.reused || kept.reused, kept.reused, excluded.reused)
          where excluded.own is not null and not kept.own @> excluded.own
         returning id, received_at
         ) {RECORD_LATE}",
    );
    sql!(
        AssertSqlSafe(query),
        d.retention,
        d.id,
        d.source,
        d.received_at,
        d.method,
        d.target,
        d.headers,
        d.body,
        d.content_type,
        d.secret,
        d.provider_id,
        d.event_type,
        d.ordering_key,
        d.version,
        d.events,
        d.batch,
        original,
        event.event,
        &d.filtered,
        d.data_key,
        d.sender.map(Json),
        &d.origins,
        event.key,
        &d.handler_keys,
        event.turn
    )
    .run(conn)
    .await
}

/// Returns when an operator erased the delivery's content, or `None` if the delivery is not erased or does not exist.
pub async fn erased_at(conn: &mut PgConnection, id: Uuid) -> sqlx::Result<Option<DateTime<Utc>>> {
    let query = "select erased_at from hookgate.deliveries where id = $1";
    let found: Option<Option<DateTime<Utc>>> = sql!(query, id).optional_value(conn).await?;
    Ok(found.flatten())
}

/// Locks the deliveries, oldest first, so that two replays of a delivery can't run at once. Skips purged deliveries.
pub async fn lock(conn: &mut PgConnection, ids: &[Uuid]) -> sqlx::Result<Vec<Locked>> {
    let query = format!("{} for no key update", to_replay_sql());
    sql!(AssertSqlSafe(query), ids).all(conn).await
}

/// Returns the same as [`lock`], for a plan that changes nothing.
pub async fn without_lock(conn: &mut PgConnection, ids: &[Uuid]) -> sqlx::Result<Vec<Locked>> {
    sql!(AssertSqlSafe(to_replay_sql()), ids).all(conn).await
}

fn to_replay_sql() -> String {
    format!(
        "select id, source, retention, event_type, ordering_key, version, events, batch, own, erased_at, received_at,
                {UNGUARDED} as is_unguarded
           from hookgate.deliveries d where id = any($1) order by id"
    )
}

/// The parts of a delivery that a replay needs for planning.
#[derive(Debug, Clone, FromRow)]
pub struct Locked {
    pub id: Uuid,
    pub received_at: DateTime<Utc>,
    pub source: i32,
    pub retention: String,
    pub event_type: Option<String>,
    pub ordering_key: Option<String>,
    pub version: Option<i64>,
    pub events: i32,
    pub batch: Option<RequestEvents>,
    /// The indexes of the request's events that belong to this delivery, which excludes duplicates of earlier events.
    /// `None` means all of the request's events.
    pub own: Option<Vec<i32>>,
    /// When an operator erased the content. No job can run for an erased delivery.
    pub erased_at: Option<DateTime<Utc>>,
    /// Whether the delivery is restored, and its guards have expired.
    pub is_unguarded: bool,
    /// What its new jobs get. `stored_keys::read_locked` sets it.
    #[sqlx(skip)]
    pub tenant_key: Option<crate::tenant::TenantKey>,
}

/// Sorts the ids and removes duplicates, which occur because all events of one request share a delivery.
pub fn sorted_unique(deliveries: &[Uuid]) -> Vec<Uuid> {
    let mut each = deliveries.to_vec();
    each.sort_unstable();
    each.dedup();
    each
}
