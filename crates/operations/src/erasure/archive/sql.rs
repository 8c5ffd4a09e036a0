//! Stores an erasure's progress in the archive: its cursor over the catalog, and its *follow-ups*.
//!
//! A follow-up (table `erasure_debts`) is an archived delivery that must be erased although the scan would miss it. It
//! is either a message that an erased delivery published, or in an object that the cursor has already passed.
//!
//! Every change that the erasure makes clears the column `quiet_since`, and the next step sets it to the current time.
//! The erasure must wait for the uploads that began before that time, because they may contain erased data.

use chrono::{DateTime, Utc};
use hookgate_config::OUTBOX;
use hookgate_store::sql::retention::partitions::stamped_at;
use hookgate_store::sql::retention::scope::{Scope, from_parameters, may_cover, selects_object};
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use crate::erasure::archive_index::Roots;
use hookgate_archive::{Object, catalog};

/// SQL `from` and `where` clauses: the objects `o` that may have deliveries with content in the scope $1 to $7.
fn in_scope() -> String {
    format!(
        "from hookgate.archive_objects o
          where state in ('copied', 'stored') and erased < deliveries and exists (select from {} f where {})",
        from_parameters(1),
        may_cover("f")
    )
}

/// SQL condition: the object `o` may have the follow-up `e`.
const HAS_FOLLOW_UP: &str =
    "(o.source, o.day) = (e.source, e.day) and e.delivery between o.first_id and o.last_id
                        and o.state in ('copied', 'stored')";

/// Notes that deliveries were erased in Postgres. `messages` become follow-ups, and so do `matches` if the archive has been
/// searched before. Uploads that are under way may have any of them.
pub(crate) async fn add_follow_ups(
    conn: &mut PgConnection,
    id: i64,
    matches: &[Uuid],
    messages: &[Uuid],
) -> sqlx::Result<()> {
    let query = "update hookgate.erasures set quiet_since = null where id = $1 returning archive_cursor > 0";
    let has_searched: bool = sql!(query, id).value(conn).await?;
    let follow_ups = [messages, if has_searched { matches } else { &[] }].concat();
    if follow_ups.is_empty() {
        return Ok(());
    }

    let query = "\
         insert into hookgate.erasure_debts (erasure, delivery, source, day)
         select $1, n.id, coalesce((select s.name from hookgate.deliveries d join hookgate.sources s on s.id = d.source
                                     where d.id = n.id and d.id = any($2) limit 1), $4), n.day
           from unnest($2::uuid[], $3::date[]) as n(id, day) where n.day < (now() at time zone 'UTC')::date
             on conflict do nothing";
    let days: Vec<_> = follow_ups
        .iter()
        .map(|id| stamped_at(*id).map(|at| at.date_naive()))
        .collect();
    sql!(query, id, &follow_ups, days, OUTBOX).run(conn).await
}

/// Whether the erasure has anything to do in the archive, or to wait for. If not, forgets its follow-ups.
pub(super) async fn has_work(
    conn: &mut PgConnection,
    id: i64,
    scope: &Scope,
) -> sqlx::Result<bool> {
    let query = format!(
        "with work as (
             select exists (select {} and id > (select archive_cursor from hookgate.erasures where id = $8))
                    or exists (select from hookgate.erasure_debts e join hookgate.archive_objects o on {HAS_FOLLOW_UP}
                                where e.erasure = $8)
                    -- An upload has no ids yet. Former versions of messages' objects may have what was erased here.
                    or exists (select from hookgate.archive_objects o
                                where state in ('writing', 'discarded')
                                  and (o.source = $9 or {}))
                    as is_left
         ), paid as (
             delete from hookgate.erasure_debts where erasure = $8 and not (select is_left from work)
         )
         select is_left from work",
        in_scope(),
        selects_object("$1", "$7")
    );
    sql!(AssertSqlSafe(query), scope, id, OUTBOX)
        .value(conn)
        .await
}

/// Whether a wait reason is stored, which tells operators why the erasure has not finished.
pub(super) async fn has_wait_reason(conn: &mut PgConnection, id: i64) -> sqlx::Result<bool> {
    sql!(
        "select waits_for is not null from hookgate.erasures where id = $1",
        id
    )
    .value(conn)
    .await
}

/// Returns a time after the erasure's last change, its cursor, and [`has_wait_reason`].
pub(super) async fn begin_step(
    conn: &mut PgConnection,
    id: i64,
) -> sqlx::Result<(DateTime<Utc>, i64, bool)> {
    let query = "\
         update hookgate.erasures set quiet_since = coalesce(quiet_since, clock_timestamp())
          where id = $1 returning quiet_since, archive_cursor, waits_for is not null";
    sql!(query, id).one(conn).await
}

/// Whether the erasure has changed nothing since [`begin_step`] returned this time.
pub(super) async fn is_quiet_since(
    conn: &mut PgConnection,
    id: i64,
    since: DateTime<Utc>,
) -> sqlx::Result<bool> {
    sql!(
        "select quiet_since is not distinct from $2 from hookgate.erasures where id = $1",
        id,
        since
    )
    .value(conn)
    .await
}

/// The first object in the scope with an id above `after`.
pub(super) async fn next_object(
    conn: &mut PgConnection,
    scope: &Scope,
    after: i64,
) -> sqlx::Result<Option<Object>> {
    let query = format!(
        "select {} {} and id > $8 order by id limit 1",
        catalog::COLUMNS,
        in_scope()
    );
    sql!(AssertSqlSafe(query), scope, after)
        .optional(conn)
        .await
}

/// The number of deliveries with content in the scope's objects with ids above `after`.
pub(super) async fn deliveries_after(
    conn: &mut PgConnection,
    scope: &Scope,
    after: i64,
) -> sqlx::Result<i64> {
    let query = format!(
        "select coalesce(sum(deliveries - erased), 0) {} and id > $8",
        in_scope()
    );
    sql!(AssertSqlSafe(query), scope, after).value(conn).await
}

/// Returns the next group of follow-ups that fall within one object, as (source name, delivery ids).
pub(super) async fn next_follow_ups(
    conn: &mut PgConnection,
    id: i64,
) -> sqlx::Result<Option<(String, Vec<Uuid>)>> {
    let query = format!(
        "select o.source, array(select delivery from hookgate.erasure_debts e where e.erasure = $1 and {HAS_FOLLOW_UP})
           from (select o.* from hookgate.erasure_debts e join hookgate.archive_objects o on {HAS_FOLLOW_UP}
                  where e.erasure = $1 limit 1) o"
    );
    sql!(AssertSqlSafe(query), id).optional(conn).await
}

/// Locks the erasure's row, and returns `false` if it is no longer running.
pub(super) async fn lock_running(tx: &mut PgConnection, id: i64) -> sqlx::Result<bool> {
    let query = "select state = 'running' from hookgate.erasures where id = $1 for no key update";
    sql!(query, id).value(tx).await
}

/// Notes a change, which has erased this many deliveries. `archived` of them were only in the archive.
pub(super) async fn add_counts(
    tx: &mut PgConnection,
    id: i64,
    erased: usize,
    archived: usize,
) -> sqlx::Result<()> {
    let query = "update hookgate.erasures set erased = erased + $2, archived = archived + $3, quiet_since = null where id = $1";
    sql!(query, id, erased as i64, archived as i64)
        .run(tx)
        .await
}

/// Completes a step by moving the cursor past its object, or by deleting its follow-ups. Also adds the deliveries that
/// could not be erased to the counters, unless another gateway completed the step first. `cursor` is where the step
/// began.
pub(super) async fn advance_cursor(
    conn: &mut PgConnection,
    id: i64,
    (cursor, roots): (i64, &Roots),
    (held, unfinished): (i64, i64),
) -> sqlx::Result<()> {
    let (next, paid) = match roots {
        Roots::Matches(object) => (object.id, &[][..]),
        Roots::FollowUps(_, ids) => (cursor, ids.as_slice()),
    };
    let query = "\
         with paid as (delete from hookgate.erasure_debts where erasure = $1 and delivery = any($4) returning 1)
         update hookgate.erasures
            set archive_cursor = $3, archive_left_held = archive_left_held + $5,
                archive_left_unfinished = archive_left_unfinished + $6
          where id = $1 and archive_cursor = $2 and ($3 > $2 or exists (select from paid))";
    sql!(query, id, cursor, next, paid, held, unfinished)
        .run(conn)
        .await
}
