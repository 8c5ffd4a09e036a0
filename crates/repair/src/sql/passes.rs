//! Queries for comparisons: the tables `repair_passes`, `repair_lists`, `repair_found` and `repair_cursors`.

use chrono::{DateTime, Utc};
use hookgate_store::sql::sql;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use super::missing::Found;
use crate::compare::ties::Ties;
use crate::compare::window::Window;
use crate::state::PassState;

const PASS: &str = "id, cause = 'command' as is_command, cause = 'schedule' as is_regular, is_plan, asked_since, \
                    asked_until, before_source, state = 'comparing' as has_lists";

/// A comparison that has yet to read its lists.
#[derive(Debug, Clone, Copy, FromRow)]
pub(crate) struct Pass {
    pub(crate) id: i64,
    pub(crate) is_command: bool,
    /// Neither a command nor a start has asked for it.
    pub(crate) is_regular: bool,
    /// Whether this is a dry run, which reports missing events but does not recover them or move a cursor.
    pub(crate) is_plan: bool,
    pub(crate) asked_since: Option<DateTime<Utc>>,
    pub(crate) asked_until: Option<DateTime<Utc>>,
    /// Whether the operator passed `--before-source`, to include events from before the source was created.
    pub(crate) before_source: bool,
    /// Whether the windows have already been chosen and stored.
    pub(crate) has_lists: bool,
}

/// The comparison to work on. Commands come first, because somebody waits for them.
pub(crate) async fn next(conn: &mut PgConnection, source: i32) -> sqlx::Result<Option<Pass>> {
    let query = format!(
        "select {PASS} from hookgate.repair_passes where source = $1 and state in ('waiting', 'comparing')
          order by is_command desc, id limit 1"
    );
    sql!(AssertSqlSafe(query), source).optional(conn).await
}

/// Adds a comparison that no operator has asked for, and deletes old ones.
pub(crate) async fn add(
    conn: &mut PgConnection,
    source: i32,
    is_start: bool,
) -> sqlx::Result<Pass> {
    let query = format!(
        "with old as (delete from hookgate.repair_passes where source = $1 and ended_at < now() - interval '7 days')
         insert into hookgate.repair_passes (source, cause) values ($1, $2) returning {PASS}"
    );
    sql!(
        AssertSqlSafe(query),
        source,
        if is_start { "start" } else { "schedule" }
    )
    .one(conn)
    .await
}

/// One list of a comparison, and how far it has been read.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct List {
    pub(crate) endpoint: String,
    pub(crate) list: String,
    #[sqlx(flatten)]
    pub(crate) window: Window,
    pub(crate) page: Option<String>,
    pub(crate) ties: Json<Ties>,
}

/// Stores what a comparison is to read.
pub(crate) async fn set_lists(
    conn: &mut PgConnection,
    pass: i64,
    lists: &[List],
    cut: Option<&str>,
) -> sqlx::Result<()> {
    let query = "\
         with added as (
             insert into hookgate.repair_lists (pass, endpoint, list, since, until, moves_cursor)
             select $1, * from unnest($3::text[], $4::text[], $5::timestamptz[], $6::timestamptz[], $7::bool[])
                 on conflict do nothing
             returning since, until
         )
         update hookgate.repair_passes
            set state = 'comparing', cut = $2, (since, until) = (select min(since), max(until) from added)
          where id = $1 and state = 'waiting'";
    sql!(query, pass, cut)
        .bind_column(lists, |list| list.endpoint.as_str())
        .bind_column(lists, |list| list.list.as_str())
        .bind_column(lists, |list| list.window.since)
        .bind_column(lists, |list| list.window.until)
        .bind_column(lists, |list| list.window.moves_cursor)
        .run(conn)
        .await
}

pub(crate) async fn lists(conn: &mut PgConnection, pass: i64) -> sqlx::Result<Vec<List>> {
    sql!(
        "select * from hookgate.repair_lists where pass = $1 order by endpoint, list",
        pass
    )
    .all(conn)
    .await
}

/// Counts a page's events. Returns `false` if the comparison was cancelled.
pub(crate) async fn count(conn: &mut PgConnection, pass: i64, listed: usize) -> sqlx::Result<bool> {
    let query = "update hookgate.repair_passes set listed = listed + $2 where id = $1 and state = 'comparing'";
    Ok(sql!(query, pass, listed as i64).affected(conn).await? == 1)
}

/// Stores how far a list has been read.
pub(crate) async fn save_position(
    conn: &mut PgConnection,
    pass: i64,
    list: &List,
) -> sqlx::Result<()> {
    let query = "update hookgate.repair_lists set page = $4, ties = $5 where (pass, endpoint, list) = ($1, $2, $3)";
    sql!(
        query,
        pass,
        &list.endpoint,
        &list.list,
        &list.page,
        &list.ties
    )
    .run(conn)
    .await
}

pub(crate) async fn end_list(conn: &mut PgConnection, pass: i64, list: &List) -> sqlx::Result<()> {
    let query = "delete from hookgate.repair_lists where (pass, endpoint, list) = ($1, $2, $3)";
    sql!(query, pass, &list.endpoint, &list.list)
        .run(conn)
        .await
}

/// Notes what a command has found missing, or in `doubt`. Leaves out the events in doubt that a person has dismissed.
pub(crate) async fn record_found(
    conn: &mut PgConnection,
    pass: i64,
    found: &[Found],
    doubt: Option<&str>,
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.repair_found as f (pass, doubt, key, event_id, event_type, happened_at)
         select $1, $2, e.* from unnest($3::bytea[], $4::text[], $5::text[], $6::timestamptz[]) as e(key, id, type, at)
          where $2::text is null
             or (select g.dismissed_at from hookgate.missing_events m join hookgate.repair_gaps g on g.id = m.gap
                  where m.source = (select source from hookgate.repair_passes where id = $1) and m.key = e.key) is null
             on conflict (pass, key) do update
            set happened_at = least(f.happened_at, excluded.happened_at),
                doubt = case when f.doubt is not null then excluded.doubt end";
    sql!(query, pass, doubt)
        .bind_column(found, |event| event.key)
        .bind_column(found, |event| event.event_id.as_str())
        .bind_column(found, |event| event.event_type.as_deref())
        .bind_column(found, |event| event.listed_at)
        .run(conn)
        .await
}

/// Moves a comparison to another state, without lists. A cancelled one stays as it is.
pub(crate) async fn set_state(
    conn: &mut PgConnection,
    pass: i64,
    state: PassState,
    failure: Option<&str>,
) -> sqlx::Result<()> {
    let query = "\
         with lists as (delete from hookgate.repair_lists where pass = $1)
         update hookgate.repair_passes
            set state = $2, failure = $3, ended_at = case when $2 in ('done', 'failed') then now() end
          where id = $1 and ended_at is null";
    sql!(query, pass, state.as_str(), failure).run(conn).await
}

/// What a comparison has read, and how many events the source lacks after it.
#[derive(Debug, FromRow)]
pub(crate) struct Summary {
    pub(crate) since: Option<DateTime<Utc>>,
    pub(crate) until: Option<DateTime<Utc>>,
    pub(crate) cut: Option<String>,
    pub(crate) listed: i64,
    pub(crate) missing: i64,
}

pub(crate) async fn delete(conn: &mut PgConnection, pass: i64) -> sqlx::Result<Summary> {
    let query = "\
         delete from hookgate.repair_passes p where id = $1
         returning since, until, cut, listed,
                   (select count(*) from hookgate.missing_events where source = p.source and gap is null) as missing";
    sql!(query, pass).one(conn).await
}

/// Ends the commands for which nothing is under way any more. With a `failure`, ends all that wait for events.
pub(crate) async fn end_recovering(
    conn: &mut PgConnection,
    source: i32,
    failure: Option<&str>,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.repair_passes p
            set state = case when $2::text is null then 'done' else 'failed' end, failure = $2, ended_at = now()
          where p.source = $1 and p.state = 'recovering'
            and ($2::text is not null or not exists (
                    select from hookgate.missing_events m join hookgate.repair_found f on f.pass = p.id and f.key = m.key
                     where m.source = $1 and m.gap is null and m.problem is null))";
    sql!(query, source, failure).run(conn).await
}

/// The lists of connected accounts that have been compared, as endpoint, list and cursor.
pub(crate) async fn account_cursors(
    conn: &mut PgConnection,
    source: i32,
) -> sqlx::Result<Vec<(String, String, DateTime<Utc>)>> {
    let query = "\
         select endpoint, list, compared_to from hookgate.repair_cursors
          where source = $1 and list <> '' and compared_to is not null";
    sql!(query, source).all(conn).await
}

/// Makes these the source's lists, as pairs of endpoint and list, and returns their cursors in the same order. A new list
/// begins at the source's oldest cursor.
pub(crate) async fn cursors(
    conn: &mut PgConnection,
    source: i32,
    lists: &[(String, String)],
) -> sqlx::Result<Vec<Option<DateTime<Utc>>>> {
    let query = "\
         with present as (
             select p.*, coalesce(c.compared_to, case when c.source is null then r.compared_to end) as compared_to
               from unnest($2::text[], $3::text[]) with ordinality as p(endpoint, list, n)
               join hookgate.repair_sources r on r.source = $1
               left join hookgate.repair_cursors c on (c.source, c.endpoint, c.list) = ($1, p.endpoint, p.list)
         ), gone as (
             delete from hookgate.repair_cursors
              where source = $1 and (endpoint, list) not in (select endpoint, list from present)
         ), added as (
             insert into hookgate.repair_cursors (source, endpoint, list, compared_to)
             select $1, endpoint, list, compared_to from present on conflict do nothing
         )
         select compared_to from present order by n";
    sql!(query, source)
        .bind_column(lists, |(endpoint, _)| endpoint.as_str())
        .bind_column(lists, |(_, list)| list.as_str())
        .values(conn)
        .await
}

/// Moves a list's cursor to the end of its window, and returns where it was. A cursor moves back only if the clock has,
/// and never into the future, where a window ends if the provider's clock is ahead.
pub(crate) async fn move_cursor(
    conn: &mut PgConnection,
    source: i32,
    list: &List,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    let query = "\
         update hookgate.repair_cursors c
            set compared_to = least(now(), case when c.compared_to > now() then $4 else greatest(c.compared_to, $4) end)
           from hookgate.repair_cursors was
          where (c.source, c.endpoint, c.list) = ($1, $2, $3) and (was.source, was.endpoint, was.list) = ($1, $2, $3)
         returning was.compared_to";
    Ok(
        sql!(query, source, &list.endpoint, &list.list, list.window.until)
            .optional_value(conn)
            .await?
            .flatten(),
    )
}

/// Copies the oldest cursor to the source, once each list has one. A source without lists has no events up to `until`.
pub(crate) async fn sum_cursors(
    conn: &mut PgConnection,
    source: i32,
    until: DateTime<Utc>,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.repair_sources
            set compared_to = (select case when count(*) = count(compared_to) then coalesce(min(compared_to), $2) end
                                 from hookgate.repair_cursors where source = $1)
          where source = $1";
    sql!(query, source, until).run(conn).await
}
