//! Queries for the table `restores`, and those for the catalog that only operators need.

use std::collections::BTreeSet;

use chrono::NaiveDate;
use hookgate_base::sealing::DataKey;
use hookgate_store::sql::retention::expired::Day;
use hookgate_store::sql::retention::partitions::{CLASSES, stamped_at};
use hookgate_store::sql::retention::restored::KEEPS;
use hookgate_store::sql::retention::scope::may_be_held;
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::api::{ArchivedDay, Date, Restore, RestorePlan};
use crate::numbered::Numbered;
use hookgate_api::ApiError;
use hookgate_archive::{Object, catalog};

const COLUMNS: &str = r#"id, state, asked_at, asked_by, reason, source, first_day as "from", last_day as "to", expected,
    restored, present, unreadable, problems, case when state = 'running' then waits_for end as waits_for, ended_at,
    kept_until"#;

impl Numbered for Restore {
    const TABLE: &str = "hookgate.restores";
    const COLUMNS: &str = COLUMNS;
    const NOT_FOUND: ApiError = ApiError::NotFound(
        "there is no restore with this number; GET /api/v1/archive/restores lists them",
    );

    fn id(&self) -> i64 {
        self.id
    }
}

/// SQL condition: the object `o` is of the source or template $1 and the days from $2 to $3, which have left Postgres.
const SELECTED_OBJECTS: &str = "$1 in (o.source, split_part(o.source, '.', 1)) and o.day between $2 and $3 and o.state = 'stored'";

/// SQL: until when finished restores keep the day of the objects `o`.
const RESTORED_UNTIL: &str = "(select max(r.kept_until) from hookgate.restored_days d
    join hookgate.restores r on r.id = d.restore
   where d.day = o.day and r.source in (o.source, split_part(o.source, '.', 1)) and r.kept_until > now())";

/// Selects the days to list.
#[derive(Debug)]
pub(super) struct Listing<'a> {
    pub(super) source: Option<&'a str>,
    pub(super) days: (NaiveDate, NaiveDate),
    /// Only the days of these objects.
    pub(super) objects: Option<Vec<i64>>,
    /// The last day and source of the previous page.
    pub(super) after: Option<(Date, String)>,
}

/// Lists what has left Postgres, the newest day first.
pub(super) async fn days(
    conn: &mut PgConnection,
    listing: &Listing<'_>,
    limit: i64,
) -> sqlx::Result<Vec<ArchivedDay>> {
    let query = format!(
        "select o.*, {RESTORED_UNTIL} as restored_until
           from (select day, source, sum(deliveries) as deliveries, sum(erased) as erased, sum(attempts) as attempts,
                        count(*) as objects, sum(bytes)::bigint as bytes
                   from hookgate.archive_objects
                  where state = 'stored' and ($1::text is null or $1 in (source, split_part(source, '.', 1))) and day between $2 and $3
                    and ($4::date is null or day < $4 or day = $4 and source > $5)
                  group by day, source having $6::bigint[] is null or bool_or(id = any($6))
                  order by day desc, source limit $7) o
          order by day desc, source"
    );
    let Listing {
        source,
        days: (from, to),
        objects,
        after,
    } = listing;
    let (day, name) = after.clone().unzip();
    sql!(
        AssertSqlSafe(query),
        source,
        from,
        to,
        day,
        name,
        objects,
        limit
    )
    .all(conn)
    .await
}

/// The object with this name, unless it is being written or deleted.
pub(super) async fn find_by_name(
    conn: &mut PgConnection,
    name: &str,
) -> sqlx::Result<Option<Object>> {
    let columns = catalog::COLUMNS;
    let query = format!(
        "select {columns} from hookgate.archive_objects where name = $1 and state in ('copied', 'stored')"
    );
    sql!(AssertSqlSafe(query), name).optional(conn).await
}

/// What a restore brings back, and for how long.
#[derive(Debug, Clone, FromRow)]
pub(super) struct Selection {
    pub(super) source: String,
    pub(super) first_day: Date,
    pub(super) last_day: Date,
    pub(super) keep_seconds: i64,
}

pub(super) async fn plan(
    conn: &mut PgConnection,
    selection: &Selection,
) -> sqlx::Result<RestorePlan> {
    let query = format!(
        "select count(distinct day) as days, coalesce(sum(deliveries), 0) as deliveries, coalesce(sum(erased), 0) as erased,
                coalesce(sum(attempts), 0) as attempts, count(*) as objects, coalesce(sum(bytes), 0)::bigint as bytes,
                count(distinct day) filter (where {RESTORED_UNTIL} is not null) as restored_days,
                coalesce(bool_or(first_id < (select kept_from from hookgate.guard_horizon)), false) as unguarded,
                $4 as keep_seconds
           from hookgate.archive_objects o where {SELECTED_OBJECTS}"
    );
    sql!(
        AssertSqlSafe(query),
        &selection.source,
        selection.first_day,
        selection.last_day,
        selection.keep_seconds
    )
    .one(conn)
    .await
}

/// Counts the days that would be restored at once, with those of the other restores.
pub(super) async fn days_with(conn: &mut PgConnection, selection: &Selection) -> sqlx::Result<i64> {
    let query = format!(
        "select count(*) from (select day, retention from hookgate.archive_objects o where {SELECTED_OBJECTS}
                                union
                               select day, retention from hookgate.restored_days d
                                 join hookgate.restores r on r.id = d.restore where {KEEPS}) d"
    );
    sql!(
        AssertSqlSafe(query),
        &selection.source,
        selection.first_day,
        selection.last_day
    )
    .value(conn)
    .await
}

/// Returns the running restore of the same days, if there is one.
pub(super) async fn find_identical(
    conn: &mut PgConnection,
    selection: &Selection,
) -> sqlx::Result<Option<Restore>> {
    let query = format!(
        "select {COLUMNS} from hookgate.restores where (source, first_day, last_day) = ($1, $2, $3) and state = 'running'"
    );
    sql!(
        AssertSqlSafe(query),
        &selection.source,
        selection.first_day,
        selection.last_day
    )
    .optional(conn)
    .await
}

/// Stores a restore with the days that it keeps. Also forgets the days that other restores keep no longer.
pub(super) async fn insert(
    conn: &mut PgConnection,
    selection: &Selection,
    expected: i64,
    (asked_by, reason): (&str, Option<&str>),
) -> sqlx::Result<Restore> {
    let query = format!(
        "with new as (
             insert into hookgate.restores (source, first_day, last_day, keep_seconds, expected, asked_by, reason)
             values ($1, $2, $3, $4, $5, $6, $7) returning *
         ), kept as (
             insert into hookgate.restored_days (day, retention, restore)
             select distinct o.day, o.retention, new.id from hookgate.archive_objects o, new where {SELECTED_OBJECTS}
         ), over as (
             delete from hookgate.restored_days d using hookgate.restores r where r.id = d.restore and {KEEPS} is not true
         )
         select {COLUMNS} from new"
    );
    let Selection {
        source,
        first_day,
        last_day,
        keep_seconds,
    } = selection;
    sql!(
        AssertSqlSafe(query),
        source,
        first_day,
        last_day,
        keep_seconds,
        expected,
        asked_by,
        reason
    )
    .one(conn)
    .await
}

/// Cancels a running restore, or ends the stay of a finished one. Returns `false` if it kept nothing.
pub(super) async fn release(conn: &mut PgConnection, id: i64) -> sqlx::Result<bool> {
    let query = format!(
        "update hookgate.restores r
            set state = case state when 'running' then 'cancelled' else state end,
                ended_at = coalesce(ended_at, clock_timestamp()), kept_until = clock_timestamp()
          where id = $1 and {KEEPS}"
    );
    Ok(sql!(AssertSqlSafe(query), id).affected(conn).await? == 1)
}

/// A running restore.
#[derive(Debug, Clone, FromRow)]
pub(super) struct RunningRestore {
    pub(super) id: i64,
    pub(super) cursor: i64,
    #[sqlx(flatten)]
    pub(super) selection: Selection,
}

/// Selects each [`RunningRestore`].
pub(super) const RUNNING: &str = "
    select id, cursor, source, first_day, last_day, keep_seconds from hookgate.restores where state = 'running' order by id";

/// The next object to restore. Days that were archived after the restore started are left out: it does not keep them.
pub(super) async fn next(
    conn: &mut PgConnection,
    running: &RunningRestore,
) -> sqlx::Result<Option<(Object, Day)>> {
    let query = format!(
        "select {} from hookgate.archive_objects o
          where {SELECTED_OBJECTS} and id > $4 and (day, retention) in (select day, retention from hookgate.restored_days where restore = $5)
          order by id limit 1",
        catalog::COLUMNS
    );
    let RunningRestore {
        id,
        cursor,
        selection,
    } = running;
    let object: Option<Object> = sql!(
        AssertSqlSafe(query),
        &selection.source,
        selection.first_day,
        selection.last_day,
        cursor,
        id
    )
    .optional(conn)
    .await?;
    Ok(object.and_then(|object| {
        let class = CLASSES
            .into_iter()
            .find(|class| *class == object.place.retention)?;
        let day = Day {
            class,
            day: object.place.day,
        };
        Some((object, day))
    }))
}

/// What became of an object's deliveries.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) restored: i64,
    pub(super) present: i64,
    pub(super) unreadable: i64,
    pub(super) problem: Option<String>,
}

/// Moves the cursor to this object. Returns `false` if another gateway has moved it, or the restore was released.
pub(super) async fn advance_cursor(
    conn: &mut PgConnection,
    running: &RunningRestore,
    object: i64,
    progress: &Progress,
) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.restores
            set cursor = $3, restored = restored + $4, present = present + $5, unreadable = unreadable + $6,
                problems = (problems || array_remove(array[$7::text], null))[:100], waits_for = null
          where id = $1 and cursor = $2 and state = 'running'";
    let Progress {
        restored,
        present,
        unreadable,
        problem,
    } = progress;
    Ok(sql!(
        query,
        running.id,
        running.cursor,
        object,
        restored,
        present,
        unreadable,
        problem
    )
    .affected(conn)
    .await?
        == 1)
}

/// Ends a restore. The days' stay begins now.
pub(super) async fn finish(conn: &mut PgConnection, id: i64) -> sqlx::Result<()> {
    let query = "\
         update hookgate.restores
            set state = 'done', ended_at = clock_timestamp(), kept_until = clock_timestamp() + make_interval(secs => keep_seconds)
          where id = $1 and state = 'running'";
    sql!(query, id).run(conn).await
}

/// Stores what the restore waits for.
pub(super) async fn set_wait_reason(
    conn: &mut PgConnection,
    id: i64,
    what: &str,
) -> sqlx::Result<()> {
    let query = "update hookgate.restores set waits_for = $2 where id = $1 and waits_for is distinct from $2";
    sql!(query, id, what).run(conn).await
}

/// The object with this id in its present version, unless it is being deleted.
pub(super) async fn current(conn: &mut PgConnection, id: i64) -> sqlx::Result<Option<Object>> {
    let columns = catalog::COLUMNS;
    let query = format!(
        "select {columns} from hookgate.archive_objects where id = $1 and state in ('copied', 'stored')"
    );
    sql!(AssertSqlSafe(query), id).optional(conn).await
}

/// The objects whose range of ids has any of `ids`, of one source or of all.
pub(crate) async fn covering(
    conn: &mut PgConnection,
    source: Option<&str>,
    ids: &[Uuid],
) -> sqlx::Result<Vec<Object>> {
    let days: BTreeSet<NaiveDate> = ids
        .iter()
        .filter_map(|id| Some(stamped_at(*id)?.date_naive()))
        .collect();
    if days.is_empty() {
        return Ok(Vec::new());
    }

    let query = format!(
        "select {} from hookgate.archive_objects
          where day = any($1) and ($2::text is null or $2 in (source, split_part(source, '.', 1)))
            and state in ('copied', 'stored')
            and exists (select from unnest($3::uuid[]) as n(delivery) where delivery between first_id and last_id)
          order by id",
        catalog::COLUMNS
    );
    sql!(AssertSqlSafe(query), Vec::from_iter(days), source, ids)
        .all(conn)
        .await
}

/// Has an object deleted. With `unless_held`, it stays if a legal hold may cover it. Returns whether it goes.
pub(super) async fn discard(
    tx: &mut PgConnection,
    object: &Object,
    unless_held: bool,
) -> sqlx::Result<bool> {
    let query = format!(
        "update hookgate.archive_objects o set state = 'discarded'
          where name = $1 and state in ('copied', 'stored')
            and not ($2 and {})",
        may_be_held()
    );
    Ok(sql!(AssertSqlSafe(query), &object.name, unless_held)
        .affected(tx)
        .await?
        == 1)
}

/// Whether the catalog has this name, in any state.
pub(super) async fn is_listed(conn: &mut PgConnection, name: &str) -> sqlx::Result<bool> {
    sql!(
        "select exists (select from hookgate.archive_objects where name = $1)",
        name
    )
    .value(conn)
    .await
}

/// Of the objects with the same deliveries as this one, keeps the one with the most erased, and then with the longest
/// history.
pub(super) async fn discard_superseded_versions(
    tx: &mut PgConnection,
    id: i64,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.archive_objects set state = 'discarded'
          where id in (select v.id from hookgate.archive_objects o
                         join hookgate.archive_objects v using (source, day, first_id, last_id, retention, deliveries)
                        where o.id = $1 and v.state = 'stored'
                        order by v.erased desc, v.attempts desc, v.name desc offset 1)";
    sql!(query, id).run(tx).await
}

/// Stores a data key under a new number, unless the database has it. It counts as made on the day of its payloads, so
/// that it seals no new ones.
pub(super) async fn import_key(
    tx: &mut PgConnection,
    key: &DataKey,
    day: NaiveDate,
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.data_keys (number, key_id, sealed, made_at) overriding system value
         select $4, $1, $2, least($3::date::timestamptz, now() - interval '2 days')
          where not exists (select from hookgate.data_keys where sealed = $2)";
    sql!(
        query,
        &key.key_id,
        &key.sealed,
        day,
        hookgate_store::sql::requests::data_keys::new_number()
    )
    .run(tx)
    .await
}
