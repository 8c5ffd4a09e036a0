//! Queries for the table `refusals` (the quarantine), which keeps refused requests for operators to inspect.

use std::fmt;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use hookgate_base::redact;
use hookgate_base::sealing::{DataKeys, SealedRequest};
use hookgate_config::Retention;
use hookgate_providers::Provider;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::data_keys;
use crate::sql::retention::scope::RequestKind;
use crate::sql::sql;

/// The reason of an authentic request that was sent to a path that no source has.
pub const WRONG_PATH: &str = "wrong_path";
/// The reason of a request that a corrected secret verifies, but that is too old to be released without an operator.
pub const SECRET_CORRECTED: &str = "secret_corrected";
/// Like [`SECRET_CORRECTED`], for a request to an `api` source.
pub const COMMAND: &str = "command";
/// Like [`SECRET_CORRECTED`], for a slash command, click or form submission.
pub const INTERACTION: &str = "interaction";
/// The reason of a request without an id that did not run, because an identical one did.
pub const DUPLICATE: &str = "duplicate";
/// The reasons of authentic requests that are reported until an operator releases or dismisses them, in the order in
/// which they are reported.
pub const AWAITING_OPERATOR: [&str; 4] = [SECRET_CORRECTED, COMMAND, INTERACTION, DUPLICATE];
/// The reasons that another secret may end.
const SECRET_REASONS: [&str; 2] = ["no_secret", "signature_mismatch"];

/// A refused request to store for operators. The payload is encrypted if `data_key` is set.
pub struct NewRefusal {
    pub id: Uuid,
    pub received_at: DateTime<Utc>,
    pub reason: &'static str,
    /// Who seems to have sent it: `provider`, `unknown` or `visitor`.
    pub sender: &'static str,
    pub peer: String,
    pub method: String,
    pub base: Option<String>,
    pub target: String,
    pub headers: Vec<u8>,
    pub body: Bytes,
    pub data_key: Option<i32>,
    /// With [`WRONG_PATH`]: that path, without the parts that may be secrets.
    pub wrong_path: Option<String>,
}

/// Takes a lock that lets only one transaction at a time add refused requests. Without the lock, two gateways could
/// together exceed the storage limits.
pub async fn lock(conn: &mut PgConnection) -> sqlx::Result<()> {
    sql!("select pg_advisory_xact_lock(hashtext('hookgate.refusals'))")
        .run(conn)
        .await
}

/// Stores a source's refused requests in order, and returns how many were stored. `most` limits how many stored
/// requests with the id `since` or later the source may have. Requests beyond this limit are dropped.
pub async fn insert(
    conn: &mut PgConnection,
    source: &str,
    (most, since): (i64, Uuid),
    new: &[NewRefusal],
) -> sqlx::Result<u64> {
    let query = "\
         insert into hookgate.refusals
                (id, source, received_at, reason, peer, method, base, target, headers, body, data_key, bytes, sender,
                 wrong_path)
         select n.id, s.id, n.received_at, n.reason, n.peer, n.method, n.base, n.target, n.headers, n.body, n.data_key,
                octet_length(n.headers) + octet_length(n.body), n.sender, n.wrong_path
           from hookgate.sources s,
                unnest($4::uuid[], $5::timestamptz[], $6::text[], $7::text[], $8::text[], $9::text[], $10::text[],
                       $11::bytea[], $12::bytea[], $13::integer[], $14::text[], $15::text[])
                  with ordinality as n (id, received_at, reason, peer, method, base, target, headers, body, data_key,
                                        sender, wrong_path, place)
          where s.name = $1
            and n.place <= $2 - (select count(*) from hookgate.refusals r where r.source = s.id and r.id >= $3)";
    sql!(query, source, most, since)
        .bind_column(new, |one| one.id)
        .bind_column(new, |one| one.received_at)
        .bind_column(new, |one| one.reason)
        .bind_column(new, |one| &one.peer)
        .bind_column(new, |one| &one.method)
        .bind_column(new, |one| one.base.as_deref())
        .bind_column(new, |one| &one.target)
        .bind_column(new, |one| one.headers.as_slice())
        .bind_column(new, |one| &*one.body)
        .bind_column(new, |one| one.data_key)
        .bind_column(new, |one| one.sender)
        .bind_column(new, |one| one.wrong_path.as_deref())
        .affected(conn)
        .await
}

/// A subquery that gives refused requests the columns that legal holds and erasures filter on. The event types and
/// ordering keys are those that a request claims.
pub(crate) const AS_DELIVERIES: &str =
    "(select id, source, received_at, null::text as event_type, null::text as ordering_key, claims as batch, handler_keys,
             null::timestamptz as erased_at, bytes from hookgate.refusals)";

/// Deletes a source's oldest refused requests, until the rest fit within the limits `requests` and `bytes`. Requests
/// under a legal hold go last.
pub async fn trim(
    conn: &mut PgConnection,
    source: &str,
    requests: i64,
    bytes: i64,
) -> sqlx::Result<()> {
    let query = format!(
        "delete from hookgate.refusals r
          using (select id, row_number() over newest as requests, sum(bytes) over newest as bytes
                   from {AS_DELIVERIES} d where source = (select id from hookgate.sources where name = $1)
                 window newest as (order by {} desc, id desc)) k
          where k.id = r.id and (k.requests > $2 or k.bytes > $3)",
        RequestKind::Refusal.is_known_held()
    );
    sql!(AssertSqlSafe(query), source, requests, bytes)
        .run(conn)
        .await
}

/// Deletes up to `limit` requests that are past their source's retention, and returns how many. Requests under a legal
/// hold stay, and so do those that are known to be webhooks.
pub async fn purge(
    conn: &mut PgConnection,
    retention: &Retention,
    limit: i64,
) -> sqlx::Result<u64> {
    let query = format!(
        "delete from hookgate.refusals
          where id in (select d.id from {AS_DELIVERIES} d join hookgate.sources s
                           on s.id = (select coalesce(template, id) from hookgate.sources where id = d.source)
                        where d.received_at < clock_timestamp() - make_interval(secs =>
                                case s.retention when 'short' then $1 when 'long' then $3 else $2 end)
                          and not {}
                          and (select reason from hookgate.refusals where id = d.id) <> all($5::text[] || '{WRONG_PATH}'::text)
                        limit $4)",
        RequestKind::Refusal.is_held()
    );
    let [short, standard, long] =
        [retention.short, retention.standard, retention.long].map(|age| age.as_secs_f64());
    sql!(AssertSqlSafe(query), short, standard, long, limit)
        .bind(AWAITING_OPERATOR.as_slice())
        .affected(conn)
        .await
}

/// A stored refused request, with its payload. The `Debug` output omits the payload.
#[derive(Clone, FromRow)]
pub struct StoredRefusal {
    pub id: Uuid,
    pub source: String,
    pub provider: String,
    pub received_at: DateTime<Utc>,
    pub reason: String,
    pub peer: String,
    pub method: String,
    pub base: Option<String>,
    pub target: String,
    pub headers: Vec<u8>,
    pub body: Vec<u8>,
}

impl StoredRefusal {
    /// The request as operators may see it. It can no longer be verified.
    #[must_use]
    pub fn redacted(mut self, provider: Option<&Provider>) -> Self {
        let provider = provider.unwrap_or(&Provider::DEFAULT);
        redact::request(
            provider,
            &mut self.target,
            &mut self.headers,
            &mut self.body,
        );
        self
    }
}

impl fmt::Debug for StoredRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredRefusal")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

#[derive(FromRow)]
struct SealedRefusal {
    #[sqlx(flatten)]
    refusal: StoredRefusal,
    data_key: Option<i32>,
}

/// Loads a refused request and decrypts its payload.
pub async fn load(
    conn: &mut PgConnection,
    keys: &DataKeys,
    id: Uuid,
) -> sqlx::Result<Option<StoredRefusal>> {
    let query = "\
         select r.id, s.name as source, s.provider, r.received_at, r.reason, r.peer, r.method, r.base, r.target, r.headers,
                r.body, r.data_key
           from hookgate.refusals r join hookgate.sources s on s.id = r.source
          where r.id = $1";
    let row: Option<SealedRefusal> = sql!(query, id).optional(conn).await?;
    let Some(SealedRefusal {
        mut refusal,
        data_key,
    }) = row
    else {
        return Ok(None);
    };
    if let Some(data_key) = data_key {
        let sealed = SealedRequest {
            data_key,
            head: refusal.headers,
            body: refusal.body,
        };
        let cipher = data_keys::cipher(conn, keys, data_key).await?;
        (refusal.target, refusal.headers, refusal.body) = cipher.open_request(id, &sealed)?;
    }
    Ok(Some(refusal))
}

/// Deletes these refused requests from the quarantine, and returns how many were still there.
pub async fn delete(conn: &mut PgConnection, ids: &[Uuid]) -> sqlx::Result<u64> {
    sql!("delete from hookgate.refusals where id = any($1)", ids)
        .affected(conn)
        .await
}

/// Updates the stored reason of quarantined requests that were checked again and are still refused.
pub async fn refuse_again(conn: &mut PgConnection, refused: &[(Uuid, &str)]) -> sqlx::Result<()> {
    let query = "\
         update hookgate.refusals r set reason = n.reason
           from unnest($1::uuid[], $2::text[]) as n (id, reason) where r.id = n.id and r.reason <> n.reason";
    sql!(query)
        .bind_column(refused, |(id, _)| id)
        .bind_column(refused, |(_, reason)| reason)
        .run(conn)
        .await
}

/// The requests that another secret may verify, oldest first for each source.
pub async fn with_wrong_secret(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, Vec<Uuid>)>> {
    let query = "\
         select (select name from hookgate.sources where id = r.source), array_agg(r.id order by r.id)
           from hookgate.refusals r where r.reason = any($1) group by r.source";
    sql!(query, SECRET_REASONS.as_slice()).all(conn).await
}

/// A source's quarantined requests that are known to be its provider's webhooks.
#[derive(Debug, FromRow)]
pub struct AuthenticRequests {
    pub source: String,
    pub reason: String,
    pub requests: i64,
    /// The path of the newest, if it was wrong.
    pub wrong_path: Option<String>,
}

/// Counts each source's requests with the reason [`WRONG_PATH`], and those with the first of [`AWAITING_OPERATOR`] that
/// it has.
pub async fn authentic(conn: &mut PgConnection) -> sqlx::Result<Vec<AuthenticRequests>> {
    let query = "\
         select distinct on (s.name, r.reason = $1) s.name as source, r.reason, count(*) as requests,
                (array_agg(r.wrong_path order by r.id desc))[1] as wrong_path
           from hookgate.refusals r join hookgate.sources s on s.id = r.source
          where r.reason = $1 or r.reason = any($2)
          group by s.name, r.reason order by s.name, r.reason = $1, array_position($2, r.reason)";
    sql!(query, WRONG_PATH, AWAITING_OPERATOR.as_slice())
        .all(conn)
        .await
}
