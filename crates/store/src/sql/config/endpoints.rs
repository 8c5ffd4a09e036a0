//! Queries for endpoints. Each is a row of `sources` and one of `endpoints`, with a row of `subscriptions` for each
//! subscription of its template.
//!
//! Every change locks the row of `endpoint_changes` first, and gives each endpoint that it writes a new version. So a
//! reader that has seen a version has seen all lower ones.

use chrono::{DateTime, Utc};
use hookgate_base::sealing::{Sealed, SealingKeys, UnsealError};
use serde_json::Value;
use sqlx::{FromRow, PgConnection};

use crate::endpoint::{Credentials, EndpointState};
use crate::sql::sql;

/// How many endpoints one transaction changes. Sign-ups wait for it, and its session is idle while they are sealed.
pub const MAX_BATCH_SIZE: usize = 200;

/// An endpoint as a gateway needs it to receive requests.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct EndpointRow {
    /// The id of its row in `sources`.
    pub source: i32,
    /// `TEMPLATE.ID`.
    pub name: String,
    pub tenant: String,
    pub version: i64,
    pub state: EndpointState,
    pub key_id: Option<Vec<u8>>,
    pub sealed: Option<Vec<u8>>,
    /// The ids of its subscriptions.
    pub subscriptions: Vec<i32>,
    /// For each of `subscriptions`, the template's subscription whose settings it has.
    pub parents: Vec<i32>,
}

impl EndpointRow {
    /// Returns `None` for a deleted endpoint.
    pub fn credentials(&self, keys: &SealingKeys) -> Option<Result<Credentials, UnsealError>> {
        Some(Credentials::open(
            keys,
            &self.name,
            self.key_id.as_ref()?,
            self.sealed.as_ref()?,
        ))
    }
}

macro_rules! select_rows {
    ($endpoints:literal, $rest:literal) => {
        concat!(
            "select e.source, s.name, s.tenant, e.version, e.state, e.key_id, e.sealed,
                    coalesce(u.ids, '{}') as subscriptions, coalesce(u.parents, '{}') as parents
               from ",
            $endpoints,
            " cross join lateral (select array_agg(id) filter (where parent is not null) as ids,
                                         array_agg(parent) filter (where parent is not null) as parents
                                    from hookgate.subscriptions where source = e.source) u ",
            $rest
        )
    };
}

/// How far the changes of endpoints have come.
#[derive(Debug, FromRow)]
pub struct LastChange {
    /// After a restored backup, or a failover that lost commits, versions are given out a second time. Either comes with
    /// a new server process or new tables, and so with another value here.
    pub history: String,
    pub version: i64,
    /// A reader that has not come this far may have missed a deletion, whose row is gone.
    pub forgotten: i64,
}

/// SQL expression for [`LastChange::history`], on the table `endpoint_changes`.
pub(crate) const HISTORY: &str = "\
     concat_ws(' ', extract(epoch from pg_postmaster_start_time()), tableoid,
               (select oid from pg_database where datname = current_database()))";

pub async fn last_change(conn: &mut PgConnection) -> sqlx::Result<LastChange> {
    let query =
        format!("select {HISTORY} as history, version, forgotten from hookgate.endpoint_changes");
    sql!(sqlx::AssertSqlSafe(query)).one(conn).await
}

/// Up to `limit` endpoints that changed after the version `after`, deleted ones too, in the order of their versions.
pub async fn changes(
    conn: &mut PgConnection,
    after: i64,
    limit: i64,
) -> sqlx::Result<Vec<EndpointRow>> {
    let query = select_rows!(
        "(select * from hookgate.endpoints where version > $1 order by version limit $2) e
          cross join lateral (select name, tenant from hookgate.sources where id = e.source offset 0) s",
        "order by e.version"
    );
    sql!(query, after, limit).all(conn).await
}

/// The endpoint with this name, also if it is deleted.
pub async fn by_name(conn: &mut PgConnection, name: &str) -> sqlx::Result<Option<EndpointRow>> {
    sql!(
        select_rows!(
            "hookgate.endpoints e join hookgate.sources s on s.id = e.source",
            "where s.name = $1"
        ),
        name
    )
    .optional(conn)
    .await
}

/// Makes other changes of endpoints wait until this transaction ends. Returns the database's time.
///
/// Take it before any lock on the registry.
pub async fn lock(conn: &mut PgConnection) -> sqlx::Result<DateTime<Utc>> {
    let query = "select clock_timestamp() from (select from hookgate.endpoint_changes for no key update) locked";
    sql!(query).value(conn).await
}

/// Takes the [`lock`] and gives an endpoint a new version, so that gateways read its paired secrets again.
pub async fn mark_changed(conn: &mut PgConnection, name: &str) -> sqlx::Result<()> {
    let query = "\
         with raised as (update hookgate.endpoint_changes set version = version + 1 returning version)
         update hookgate.endpoints set version = (select version from raised)
          where source = (select id from hookgate.sources where name = $1)";
    sql!(query, name).run(conn).await
}

/// The state in which [`write()`] leaves an endpoint.
#[derive(Debug)]
pub struct EndpointUpdate {
    pub name: String,
    /// The id of the template's row in `sources`.
    pub template: i32,
    /// Used only for a new endpoint.
    pub tenant: String,
    pub state: EndpointState,
    pub metadata: Value,
    /// `None` for a deleted endpoint.
    pub sealed: Option<Sealed>,
    /// What may be shown of the secrets.
    pub secrets: Value,
    pub has_repair: bool,
}

/// Creates or replaces endpoints, whose names must differ. The caller holds the [`lock`].
///
/// Rows are inserted only where they are missing, because a conflict would use up an id. `offset 0` keeps the lookups by
/// the right index while the tables grow faster than their statistics.
pub async fn write(conn: &mut PgConnection, endpoints: &[EndpointUpdate]) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.sources (name, template, tenant, provider, retention, on_conflict, weight, release,
                                       tenant_paused)
         select w.name, t.id, w.tenant, t.provider, t.retention, t.on_conflict, t.weight, t.release,
                exists (select from hookgate.tenant_pauses p where p.tenant = w.tenant)
           from unnest($1::text[], $2::int[], $3::text[]) as w(name, template, tenant)
          cross join lateral (select * from hookgate.sources where id = w.template offset 0) t
          where (select id from hookgate.sources where name = w.name) is null";
    sql!(query)
        .bind_column(endpoints, |one| one.name.as_str())
        .bind_column(endpoints, |one| one.template)
        .bind_column(endpoints, |one| one.tenant.as_str())
        .run(&mut *conn)
        .await?;
    let query = "\
         with w as materialized (
             select w.*, (select id from hookgate.sources where name = w.name) as source
               from unnest($1::text[], $2::int[], $3::text[], $4::jsonb[], $5::bytea[], $6::bytea[], $7::jsonb[],
                           $8::bool[])
                    with ordinality as w(name, template, state, metadata, key_id, sealed, secrets, has_repair, n)
         ), revived as (
             update hookgate.sources set created_at = now()
              where id = any(array(select source from w where w.state <> 'deleted'
                                      and (select state from hookgate.endpoints e where e.source = w.source) = 'deleted'))
         ), raised as (
             update hookgate.endpoint_changes set version = version + cardinality($1)
             returning version - cardinality($1) as before
         ), subscribed as (
             insert into hookgate.subscriptions (source, handler, parent, patterns, ordering, active, paused)
             select w.source, p.handler, p.id, '{}', 'none', false,
                    (select paused_at is not null or tenant_paused from hookgate.sources where id = w.source)
               from w cross join lateral (select * from hookgate.subscriptions where source = w.template offset 0) p
               join hookgate.handlers h on h.id = p.handler and h.retired_at is null
              where w.state <> 'deleted' and p.active
                and (select id from hookgate.subscriptions where source = w.source and handler = p.handler) is null
              order by w.source, p.handler
                 on conflict (source, handler) do nothing
         )
         insert into hookgate.endpoints as e (source, version, state, metadata, key_id, sealed, secrets, has_repair)
         select source, before + n, state, metadata, key_id, sealed, secrets, has_repair from w, raised
             on conflict (source) do update
            set version = excluded.version, state = excluded.state, metadata = excluded.metadata,
                key_id = excluded.key_id, sealed = excluded.sealed, secrets = excluded.secrets,
                has_repair = excluded.has_repair, changed_at = excluded.changed_at,
                created_at = case when e.state = 'deleted' then excluded.created_at else e.created_at end";
    sql!(query)
        .bind_column(endpoints, |one| one.name.as_str())
        .bind_column(endpoints, |one| one.template)
        .bind_column(endpoints, |one| one.state.as_str())
        .bind_column(endpoints, |one| &one.metadata)
        .bind_column(endpoints, |one| {
            one.sealed.as_ref().map(|sealed| sealed.key.as_slice())
        })
        .bind_column(endpoints, |one| {
            one.sealed.as_ref().map(|sealed| sealed.bytes.as_slice())
        })
        .bind_column(endpoints, |one| &one.secrets)
        .bind_column(endpoints, |one| one.has_repair)
        .run(conn)
        .await
}

/// An endpoint's sealed credentials.
#[derive(Debug, FromRow)]
pub struct SealedRow {
    pub source: i32,
    pub name: String,
    pub key_id: Vec<u8>,
    pub sealed: Vec<u8>,
}

/// The credentials of up to `limit` endpoints whose id is above `after`, in the order of their ids.
pub async fn sealed_after(
    conn: &mut PgConnection,
    after: i32,
    limit: i64,
) -> sqlx::Result<Vec<SealedRow>> {
    let query = "\
         select source, (select name from hookgate.sources where id = e.source), key_id, sealed
           from hookgate.endpoints e where source > $1 and sealed is not null order by source limit $2";
    sql!(query, after, limit).all(conn).await
}

/// Stores credentials that were sealed with another key, by their endpoints' ids. The caller holds the [`lock`].
pub async fn replace_sealed(conn: &mut PgConnection, rows: &[(i32, Sealed)]) -> sqlx::Result<()> {
    let query = "\
         with raised as (
             update hookgate.endpoint_changes set version = version + cardinality($1::int[])
             returning version - cardinality($1) as before
         )
         update hookgate.endpoints e set key_id = w.key_id, sealed = w.sealed, version = before + n
           from unnest($1, $2::bytea[], $3::bytea[]) with ordinality as w(source, key_id, sealed, n), raised
          where e.source = any($1) and e.source = w.source";
    sql!(query)
        .bind_column(rows, |row| row.0)
        .bind_column(rows, |row| row.1.key.as_slice())
        .bind_column(rows, |row| row.1.bytes.as_slice())
        .run(conn)
        .await
}

/// The names and tenants of those of these endpoints that exist, deleted or not.
pub async fn tenants_of(
    conn: &mut PgConnection,
    names: &[String],
) -> sqlx::Result<Vec<(String, String)>> {
    let query = "\
         select w.name, coalesce(s.tenant, '')
           from unnest($1::text[]) as w(name)
          cross join lateral (select tenant from hookgate.sources where name = w.name offset 0) s";
    sql!(query, names).all(conn).await
}
