//! Reads which of the newest deliveries the handlers' conditions have excluded.

use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use super::MAX_EXAMINED_ROWS;
use crate::sql::sql;

/// A delivery. If it came to an endpoint, the ids are those of the template and its subscriptions.
#[derive(Debug, FromRow)]
pub struct Recent {
    pub id: Uuid,
    pub source: i32,
    pub event_type: Option<String>,
    /// The subscriptions whose conditions excluded an event of it.
    pub filtered: Vec<i32>,
}

/// Those of the newest deliveries that have their content, and at most `largest` bytes of it. The newest is first. The
/// list is empty if no handler has a condition.
pub async fn recent(conn: &mut PgConnection, largest: i32) -> sqlx::Result<Vec<Recent>> {
    let query = "\
         select d.id, (select coalesce(template, id) from hookgate.sources where id = d.source) as source, d.event_type,
                array(select (select coalesce(parent, id) from hookgate.subscriptions where id = f.id)
                        from unnest(d.filtered) as f(id)
                       where exists (select from hookgate.subscriptions where id = f.id offset 0)) as filtered
           from (select id, source, event_type, filtered, erased_at, hookgate.body_size(body, data_key) as bytes
                   from hookgate.deliveries order by id desc limit $1) d
          where d.erased_at is null and d.bytes <= $2
            and exists (select from hookgate.subscriptions where parent is null and active and routing ? 'when')
          order by d.id desc";
    sql!(query, MAX_EXAMINED_ROWS, largest).all(conn).await
}
