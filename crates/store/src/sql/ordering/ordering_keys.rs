//! Defines in SQL what it means for a request to have an ordering key. Also finds stored requests whose keys have not
//! been read yet, and stores these keys.
//!
//! A request has a key if any of its events has it, at the source's location or at a handler's own. Keys are compared
//! whole, in their stored form.

use serde_json::Value;
use sha2::{Digest, Sha256};
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::sql::search::scan::{Range, Window};
use crate::sql::sql;

/// SQL condition: the request `d` has the ordering key that the SQL expression `key` gives.
pub fn has_key(key: &str) -> String {
    format!(
        "(d.ordering_key = {key} or d.batch @> jsonb_build_array(jsonb_build_object('key', {key}))
          or jsonb_path_exists(d.handler_keys, '$.*[*] ? (@ == $key)', jsonb_build_object('key', {key})))"
    )
}

/// The form in which a refused request's key is stored. The key is only ever compared, so it need not be readable
/// beside an encrypted body.
pub fn hash(key: &str) -> String {
    hex::encode(&Sha256::digest(key)[..16])
}

/// The SQL expression for the [`hash`] of the SQL expression `key`.
pub(crate) fn hashed(key: &str) -> String {
    format!("left(encode(sha256(convert_to({key}, 'UTF8')), 'hex'), 32)")
}

/// The SQL `from` clause for the places `w.place` at which handlers look for a key of their own in the request `d`, and its
/// source for the tenant. Each is a list of locations, as JSON text: the present one, or a former one that was replaced after
/// the request arrived (see `registry::subscribe`). That of tenants outlasts the option, as their holds do.
const FROM_PLACES: &str = "from (
    select p.place from hookgate.subscriptions u join hookgate.handlers n on n.id = u.handler
     cross join lateral (select u.routing ->> 'ordering_key' as place where u.routing ? 'ordering_key'
                          union all
                         select f.key from jsonb_each_text(u.routing -> 'former_keys') f
                          where d.received_at <= f.value::timestamptz) p
     where u.source = coalesce((select e.template from hookgate.sources e where e.id = d.source), d.source)
       and u.routing ?| array['ordering_key', 'former_keys']
       and (n.retired_at is null or d.received_at <= n.retired_at)
     union all
    select e.tenant_place::text from hookgate.sources e where e.id = d.source and e.tenant_place is not null) w";

/// SQL condition: the request `d` may have a handler's key that is not stored yet.
pub fn is_unread() -> String {
    format!(
        "(d.erased_at is null
          and exists (select {FROM_PLACES} where not coalesce(d.handler_keys ? w.place, false)))"
    )
}

/// The SQL column `places`: the lists of locations at which handlers look in the request `d`.
pub fn places() -> String {
    format!("to_jsonb(array(select distinct w.place::jsonb {FROM_PLACES})) as places")
}

/// A delivery whose keys must be read.
#[derive(Debug, FromRow)]
pub struct Unread {
    pub id: Uuid,
    pub retention: String,
    pub places: Json<Vec<Vec<String>>>,
}

const COLUMNS: &str = "id, retention, source, received_at, handler_keys, erased_at";

/// Returns the deliveries of the window that have unread keys, oldest first.
pub async fn unread_in(
    conn: &mut PgConnection,
    window: &Window,
    source: Option<i32>,
) -> sqlx::Result<Vec<Unread>> {
    let query = format!(
        "select d.id, d.retention, {} from ({}) d where {} and {} order by d.id",
        places(),
        window.rows(COLUMNS),
        crate::sql::retention::scope::selects("d.source", "$4::int", "null::text"),
        is_unread()
    );
    sql!(AssertSqlSafe(query), window, source).all(conn).await
}

/// Whether a delivery of the range has unread keys. Deliveries that have read the same places are alike in this, and a
/// place applies until some time. So only the oldest of them is examined.
pub async fn any_unread(conn: &mut PgConnection, range: Range) -> sqlx::Result<bool> {
    if !are_defined(conn).await? {
        return Ok(false);
    }
    let query = format!(
        "select exists (
             select from (select source, min(received_at) as received_at, null::timestamptz as erased_at,
                                 (select jsonb_object_agg(p #>> '{{}}', 0) from jsonb_array_elements(places) p) as handler_keys
                            from (select source, received_at,
                                         jsonb_path_query_array(handler_keys, '$.keyvalue().key', silent => true) as places
                                    from hookgate.deliveries where id > $1 and id <= $2 and erased_at is null) r
                           group by source, places offset 0) d
              where {})",
        is_unread()
    );
    sql!(AssertSqlSafe(query), range.after, range.last)
        .value(conn)
        .await
}

/// SQL: a hash of all that [`is_unread`] reads apart from the request.
pub(crate) const PLACES_HASH: &str = "(select md5(coalesce(string_agg(
            concat_ws(' ', u.id, u.routing -> 'ordering_key', u.routing -> 'former_keys', extract(epoch from n.retired_at)),
            ',' order by u.id), '')
            || (select coalesce(string_agg(concat(id, tenant_place), ',' order by id), '')
                  from hookgate.sources where tenant_place is not null))
       from hookgate.subscriptions u join hookgate.handlers n on n.id = u.handler
      where u.parent is null and u.routing ?| array['ordering_key', 'former_keys'])";

/// Returns those of these deliveries that have unread keys, oldest first.
pub async fn unread_among(conn: &mut PgConnection, ids: &[Uuid]) -> sqlx::Result<Vec<Unread>> {
    let query = format!(
        "select d.id, d.retention, {} from hookgate.deliveries d where d.id = any($1) and {} order by d.id",
        places(),
        is_unread()
    );
    sql!(AssertSqlSafe(query), ids).all(conn).await
}

/// Whether any handler, retired or not, has or had an ordering key of its own, or any source `tenant_from`.
pub async fn are_defined(conn: &mut PgConnection) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.subscriptions
                         where parent is null and routing ?| array['ordering_key', 'former_keys'])
             or exists (select from hookgate.sources where tenant_place is not null)";
    sql!(query).value(conn).await
}

/// Adds `keys[i]` to the handlers' keys of the delivery `ids[i]`, unless it is erased. The caller must have locked the
/// deliveries.
pub async fn add(conn: &mut PgConnection, ids: &[Uuid], keys: &[Value]) -> sqlx::Result<()> {
    let query = "\
         update hookgate.deliveries d
            set handler_keys = coalesce(d.handler_keys, '{}') || ($2::jsonb[])[array_position($1::uuid[], d.id)]
          where d.id = any($1) and d.erased_at is null";
    sql!(query, ids, keys).run(conn).await
}

/// SQL: a table `k` with each `key` of the delivery `d`. Some may be null.
pub const KEYS: &str = "(select d.ordering_key
     union all select e ->> 'key' from jsonb_array_elements(d.batch) e
     union all select v #>> '{}' from jsonb_path_query(d.handler_keys, '$.*[*]') v) as k(key)";

/// Returns every key of these deliveries, each with the id of its source.
pub async fn for_deliveries(
    conn: &mut PgConnection,
    ids: &[Uuid],
) -> sqlx::Result<Vec<(i32, String)>> {
    let query = format!(
        "select distinct d.source, k.key from hookgate.deliveries d, lateral {KEYS} where d.id = any($1) and k.key is not null"
    );
    sql!(AssertSqlSafe(query), ids).all(conn).await
}

/// What has been read of a refused request.
#[derive(Debug, FromRow)]
pub struct RefusalKeys {
    pub id: Uuid,
    pub source: String,
    pub provider: String,
    /// A hash of the source's settings at the last reading, or `None` if the request was never read.
    pub read_as: Option<Vec<u8>>,
    /// Whether a handler's key is missing.
    pub is_unread: bool,
    pub places: Json<Vec<Vec<String>>>,
}

/// Returns up to `limit` refused requests with ids above `after`, oldest first. `only` restricts them to these ids.
pub async fn refusals(
    conn: &mut PgConnection,
    after: Uuid,
    only: Option<&[Uuid]>,
    limit: i64,
) -> sqlx::Result<Vec<RefusalKeys>> {
    let among = if only.is_some() {
        "id = any($2)"
    } else {
        "$2::uuid[] is null"
    };
    let query = format!(
        "select d.id, s.name as source, s.provider, d.read_as, {} as is_unread, {}
           from (select id, source, received_at, handler_keys, read_as, null::timestamptz as erased_at
                   from hookgate.refusals where id > $1 and {among} order by id limit $3) d
           join hookgate.sources s on s.id = d.source
          order by d.id",
        is_unread(),
        places()
    );
    sql!(AssertSqlSafe(query), after, only, limit)
        .all(conn)
        .await
}

/// Stores what was read from a refused request. `claims` has the columns `claims` and `read_as`, if they change.
pub async fn describe_refusal(
    conn: &mut PgConnection,
    id: Uuid,
    claims: Option<(&Value, &[u8])>,
    handler_keys: &Value,
) -> sqlx::Result<()> {
    let (claims, read_as) = claims.unzip();
    let query = "\
         update hookgate.refusals
            set claims = coalesce($2, claims), read_as = coalesce($3, read_as), handler_keys = coalesce(handler_keys, '{}') || $4
          where id = $1";
    sql!(query, id, claims, read_as, handler_keys)
        .run(conn)
        .await
}

/// Turns JIT compilation off for the rest of this transaction. The planner overestimates the subqueries that compare
/// requests with filters, and would spend more time on compiling them for every partition than on running them.
/// <https://www.postgresql.org/docs/current/jit-decision.html>
pub async fn without_jit(conn: &mut PgConnection) -> sqlx::Result<()> {
    sql!("select set_config('jit', 'off', true)")
        .run(conn)
        .await
}
