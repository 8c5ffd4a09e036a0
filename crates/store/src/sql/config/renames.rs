//! Tracks renamed sources. A rename creates a new row in `sources`, and the column `aliases` links it to the rows of
//! the source's other names, so that legal holds follow it.

use sqlx::PgConnection;
use uuid::Uuid;

use crate::sql::sql;

/// Notes that `new` is a new name of `old`, and so of all its other names. Returns both names. The caller has locked the
/// registry.
pub(crate) async fn add_alias(
    conn: &mut PgConnection,
    old: i32,
    new: i32,
) -> sqlx::Result<(String, String)> {
    let query = "\
         with family as (
             select array_agg(distinct n) as ids from hookgate.sources s, unnest(s.aliases || s.id) n where s.id in ($1, $2)
         ), connected as (
             update hookgate.sources s set aliases = array_remove(f.ids, s.id) from family f where s.id = any(f.ids)
         )
         select (select name from hookgate.sources where id = $1), (select name from hookgate.sources where id = $2)";
    sql!(query, old, new).one(conn).await
}

/// The other names of a source.
pub async fn other_names(
    conn: &mut PgConnection,
    source: Option<i32>,
) -> sqlx::Result<Vec<String>> {
    let query = "\
         select a.name from hookgate.sources s join hookgate.sources a on a.id = any(s.aliases) where s.id = $1 order by 1";
    sql!(query, source).values(conn).await
}

/// Whether a legal hold names a source, and is meant for deliveries after the id `now` too.
pub async fn any_hold_is_open(conn: &mut PgConnection, now: Uuid) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.legal_holds
                         where released_at is null and coalesce(source, template) is not null and last > $1)";
    sql!(query, now).value(conn).await
}

/// The numbers and sources of such holds whose source is `gone` under all its names, while a younger one is not. That may
/// be its new name. A hold is listed for a week, or until a like one is made for a source that may be that name: the
/// youngest, one that came after the hold, or any that a person chose once the source was gone.
pub async fn holds_left_behind(
    conn: &mut PgConnection,
    now: Uuid,
    gone: &[String],
) -> sqlx::Result<Vec<(i64, String)>> {
    let query = "\
         with received as materialized (
             select id, created_at from hookgate.sources
              where template is null and name not in ('@outbox', 'hookgate') and name not in (select unnest($2::text[]))
         )
         select h.id, s.name from hookgate.legal_holds h join hookgate.sources s on s.id = coalesce(h.source, h.template)
          where h.released_at is null and h.last > $1 and s.name = any($2)
            and coalesce(s.removed_at, now()) > greatest(h.made_at, now() - interval '7 days')
            and not exists (select from received r where r.id = any(s.aliases))
            and exists (select from received r where r.id > s.id)
            and not exists (select from hookgate.legal_holds l join received r on r.id = coalesce(l.source, l.template)
                             where l.id > h.id and l.released_at is null
                               and (l.event, l.ordering_key) is not distinct from (h.event, h.ordering_key)
                               and (r.id = (select max(id) from received) or r.created_at > h.made_at
                                    or l.made_at > s.removed_at))
          order by h.id";
    sql!(query, now, gone).all(conn).await
}
