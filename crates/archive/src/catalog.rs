//! Queries for the archive's *catalog*, the table `archive_objects`. An object is `writing` during its upload, `copied`
//! while Postgres still has its deliveries, `stored` once it is the only copy, and `discarded` until it is deleted.
//!
//! An object is listed before its upload begins, and until it has been deleted. So nothing is left in a bucket
//! unlisted, and nothing unlisted is ever deleted.

use std::time::Duration;

use chrono::{DateTime, NaiveDate, Utc};
use hookgate_base::sealing::DataKey;
use hookgate_store::sql::retention::scope::may_be_held;
use hookgate_store::sql::{Statement, sql};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::{Contents, Manifest, Provenance, Replacement};

/// The columns of an [`Object`].
pub const COLUMNS: &str = "id, url, name, source, retention, day, first_id, last_id, deliveries, attempts, erased, bytes, sha256";

/// A row of the catalog. A newer version of an object has the same id, and another name.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub struct Object {
    pub id: i64,
    pub url: String,
    pub name: String,
    #[sqlx(flatten)]
    pub place: Provenance,
    #[sqlx(flatten)]
    pub contents: Contents,
}

/// Binds seven parameters.
fn with_contents(statement: Statement, contents: &Contents) -> Statement {
    let Contents {
        first_id,
        last_id,
        deliveries,
        attempts,
        erased,
        bytes,
        sha256,
    } = contents;
    statement
        .bind(first_id)
        .bind(last_id)
        .bind(deliveries)
        .bind(attempts)
        .bind(erased)
        .bind(bytes)
        .bind(sha256)
}

/// Lists an object, unless its name is listed already.
async fn insert(
    conn: &mut PgConnection,
    (url, name): (&str, &str),
    place: &Provenance,
    contents: &Contents,
    (state, pass): (&str, Option<Uuid>),
) -> sqlx::Result<Option<i64>> {
    let query = "\
         insert into hookgate.archive_objects
                (url, name, source, retention, day, state, pass,
                 first_id, last_id, deliveries, attempts, erased, bytes, sha256)
         values ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)
             on conflict (name) do nothing returning id";
    let statement = sql!(
        query,
        url,
        name,
        &place.source,
        &place.retention,
        place.day,
        state,
        pass
    );
    with_contents(statement, contents)
        .optional_value(conn)
        .await
}

/// Lists a new object as `writing`. Commit this before its upload begins.
pub(super) async fn begin(
    conn: &mut PgConnection,
    url: String,
    place: Provenance,
    pass: Option<Uuid>,
) -> sqlx::Result<Object> {
    let name = place.new_name();
    let contents = Contents::default();
    let id = insert(conn, (&url, &name), &place, &contents, ("writing", pass))
        .await?
        .ok_or(sqlx::Error::RowNotFound)?;
    Ok(Object {
        id,
        url,
        name,
        place,
        contents,
    })
}

/// Lists an object that was found at `url` as `stored`. Returns `false` if it was listed already.
pub async fn adopt(conn: &mut PgConnection, url: &str, manifest: &Manifest) -> sqlx::Result<bool> {
    Ok(insert(
        conn,
        (url, &manifest.object),
        &manifest.place,
        &manifest.contents,
        ("stored", None),
    )
    .await?
    .is_some())
}

/// Returns those of these names that are not listed in any state.
pub async fn unlisted(conn: &mut PgConnection, names: &[String]) -> sqlx::Result<Vec<String>> {
    let query = "\
         select n from unnest($1::text[]) as n where not exists (select from hookgate.archive_objects where name = n)";
    sql!(query, names).values(conn).await
}

/// Marks an uploaded object as `copied`. Returns `false` if it was given up meanwhile.
pub async fn mark_copied(conn: &mut PgConnection, object: &Object) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.archive_objects
            set (first_id, last_id, deliveries, attempts, erased, bytes, sha256) = ($2, $3, $4, $5, $6, $7, $8),
                state = 'copied'
          where id = $1 and state = 'writing'";
    Ok(with_contents(sql!(query, object.id), &object.contents)
        .affected(conn)
        .await?
        == 1)
}

/// Marks a day's `copied` objects as `stored`. This must commit no later than the deletion of any of its deliveries.
pub async fn mark_stored(
    conn: &mut PgConnection,
    (class, day): (&str, NaiveDate),
) -> sqlx::Result<()> {
    let query = "update hookgate.archive_objects set state = 'stored' where state = 'copied' and retention = $1 and day = $2";
    sql!(query, class, day).run(conn).await
}

/// Returns up to `limit` of a day's `copied` objects with ids above `after`, except those that this pass wrote.
pub async fn copied_before(
    conn: &mut PgConnection,
    (class, day): (&str, NaiveDate),
    pass: Uuid,
    (after, limit): (i64, i64),
) -> sqlx::Result<Vec<Object>> {
    let query = format!(
        "select {COLUMNS} from hookgate.archive_objects
          where state = 'copied' and retention = $1 and day = $2 and pass is distinct from $3 and id > $4
          order by id limit $5"
    );
    sql!(AssertSqlSafe(query), class, day, pass, after, limit)
        .all(conn)
        .await
}

/// Discards a `copied` object, unless it has been replaced meanwhile.
pub async fn discard_copy(conn: &mut PgConnection, object: &Object) -> sqlx::Result<()> {
    let query = "update hookgate.archive_objects set state = 'discarded' where name = $1 and state = 'copied'";
    sql!(query, &object.name).run(conn).await
}

/// Puts the new version in the old one's place, and discards the old one. If that was replaced or discarded meanwhile,
/// discards the new one instead and returns `false`. Call it in a transaction.
pub async fn replace(
    tx: &mut PgConnection,
    Replacement { old, new }: &Replacement,
) -> sqlx::Result<bool> {
    let query = "delete from hookgate.archive_objects where id = $1 and state = 'writing'";
    let is_awaited = sql!(query, new.id).affected(tx).await? == 1;
    let query = "\
         update hookgate.archive_objects
            set (url, name, first_id, last_id, deliveries, attempts, erased, bytes, sha256)
                = ($3, $4, $5, $6, $7, $8, $9, $10, $11)
          where id = $1 and name = $2 and state in ('copied', 'stored')";
    let swap = with_contents(
        sql!(query, old.id, &old.name, &new.url, &new.name),
        &new.contents,
    );
    let is_replaced = is_awaited && swap.affected(tx).await? == 1;
    abandon_upload(tx, if is_replaced { old } else { new }).await?;
    Ok(is_replaced)
}

/// Has an object deleted whose upload failed or came too late. It is listed again if its row is gone already.
pub async fn abandon_upload(conn: &mut PgConnection, object: &Object) -> sqlx::Result<()> {
    let query = "update hookgate.archive_objects set state = 'discarded' where name = $1 and state = 'writing'";
    sql!(query, &object.name).run(conn).await?;
    insert(
        conn,
        (&object.url, &object.name),
        &object.place,
        &object.contents,
        ("discarded", None),
    )
    .await
    .map(drop)
}

pub(super) async fn heartbeat(conn: &mut PgConnection, ids: &[i64]) -> sqlx::Result<()> {
    let query = "\
         update hookgate.archive_objects set alive_at = clock_timestamp()
          where id = any(array(select id from hookgate.archive_objects
                                where id = any($1) and state = 'writing' for update skip locked))";
    sql!(query, ids).run(conn).await
}

/// Gives up the uploads that have shown no life for `age`, and with `pass` those of all other passes. Whoever still works on one learns it when that ends.
pub(super) async fn abandon_stale_uploads(
    conn: &mut PgConnection,
    age: Duration,
    pass: Option<Uuid>,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.archive_objects set state = 'discarded'
          where state = 'writing' and (alive_at < clock_timestamp() - make_interval(secs => $1) or pass <> $2)";
    sql!(query, age.as_secs_f64(), pass).run(conn).await
}

/// Whether an upload that began before `since` has not ended.
pub(super) async fn has_uploads(
    conn: &mut PgConnection,
    since: DateTime<Utc>,
) -> sqlx::Result<bool> {
    let query = "select exists (select from hookgate.archive_objects where state = 'writing' and begun_at < $1)";
    sql!(query, since).value(conn).await
}

/// Returns up to `limit` discarded objects with ids above `after`.
pub(super) async fn discarded(
    conn: &mut PgConnection,
    after: i64,
    limit: i64,
) -> sqlx::Result<Vec<Object>> {
    let query = format!(
        "select {COLUMNS} from hookgate.archive_objects where state = 'discarded' and id > $1 order by id limit $2"
    );
    sql!(AssertSqlSafe(query), after, limit).all(conn).await
}

/// Removes the rows of objects that are not in the bucket.
pub(super) async fn forget(conn: &mut PgConnection, ids: &[i64]) -> sqlx::Result<()> {
    let query = "delete from hookgate.archive_objects where id = any($1) and state in ('writing', 'discarded')";
    sql!(query, ids).run(conn).await
}

/// The objects that may have deliveries with ids from `first` to `last`.
pub async fn between(
    conn: &mut PgConnection,
    place: &Provenance,
    (first, last): (Uuid, Uuid),
) -> sqlx::Result<Vec<Object>> {
    let query = format!(
        "select {COLUMNS} from hookgate.archive_objects
          where source = $1 and day = $2 and first_id <= $4 and last_id >= $3 and state in ('copied', 'stored')
          order by id"
    );
    sql!(AssertSqlSafe(query), &place.source, place.day, first, last)
        .all(conn)
        .await
}

/// Discards up to `limit` objects of days before `end`, and returns how many. An object stays while a legal hold
/// overlaps its source and its ids, whatever type or key the hold asks for. The caller must keep new holds out.
pub async fn expire(conn: &mut PgConnection, end: NaiveDate, limit: i64) -> sqlx::Result<u64> {
    let query = format!(
        "update hookgate.archive_objects set state = 'discarded'
          where id = any(array(
                select id from hookgate.archive_objects o
                 where day < $1 and state = 'stored'
                   and not {}
                 limit $2))",
        may_be_held()
    );
    sql!(AssertSqlSafe(query), end, limit).affected(conn).await
}

/// The id that names this database in manifests. It is made at the first call.
pub async fn deployment(conn: &mut PgConnection) -> sqlx::Result<Uuid> {
    let read = "select deployment from hookgate.archive_writer";
    if let Some(known) = sql!(read).optional_value(conn).await? {
        return Ok(known);
    }
    sql!("insert into hookgate.archive_writer default values on conflict do nothing")
        .run(conn)
        .await?;
    sql!(read).value(conn).await
}

/// Those of these data keys that the database has.
pub(super) async fn data_keys(
    conn: &mut PgConnection,
    numbers: &[i32],
) -> sqlx::Result<Vec<DataKey>> {
    let query = "select number, key_id, sealed from hookgate.data_keys where number = any($1) order by number";
    sql!(query, numbers).all(conn).await
}
