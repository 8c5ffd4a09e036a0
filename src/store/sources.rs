//! Finds sources by name, and selects a template together with its endpoints. Nothing here reads a row for each
//! endpoint of a template.

use sqlx::{FromRow, PgConnection};

use super::statement::sql;

/// A source of the file, a template or an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, FromRow)]
pub(crate) struct NamedSource {
    pub(crate) id: i32,
    /// The id of the source whose settings and subscriptions apply: an endpoint's template, or else `id`.
    pub(crate) declared: i32,
}

/// The source with this name, even if it is no longer in the file or was deleted.
pub(crate) async fn named(conn: &mut PgConnection, name: &str) -> sqlx::Result<Option<NamedSource>> {
    let query = "select id, coalesce(template, id) as declared from hookgate.sources where name = $1";
    sql!(query, name).optional(conn).await
}

/// SQL condition: the source whose id is `column` is the source `id`, or an endpoint of it. It costs one lookup for each
/// row, and none if `id` has no endpoints. If the row is joined to its source `s`, write `id in (s.id, s.template)`.
pub(crate) fn is_of(column: &str, id: &str) -> String {
    format!(
        "({column} = {id} or (select true from hookgate.sources its where its.template = {id} order by its.name limit 1) is true
                         and (select its.template from hookgate.sources its where its.id = {column}) is not distinct from {id})"
    )
}

/// SQL condition: the subscription whose id is `column` is in the array `ids`, or is an endpoint's and has its parent
/// there. `column` must name its table. This is how the ids from [`super::registry::places`] select jobs.
pub(crate) fn is_among(column: &str, ids: &str) -> String {
    format!(
        "({column} = any({ids})
          or ((select its.parent from hookgate.subscriptions its where its.id = {column}) = any({ids})) is true)"
    )
}

/// An endpoint's subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, FromRow)]
pub(crate) struct OwnSubscription {
    pub(crate) id: i32,
    /// The endpoint.
    pub(crate) source: i32,
    /// The template's subscription, whose settings it has.
    pub(crate) parent: i32,
}

/// The subscriptions that these endpoints have so far.
pub(crate) async fn own_subscriptions(conn: &mut PgConnection, sources: &[i32]) -> sqlx::Result<Vec<OwnSubscription>> {
    let query = "select id, source, parent from hookgate.subscriptions where source = any($1) and parent is not null";
    sql!(query, sources).all(conn).await
}

/// Gives each endpoint `sources[i]` its own subscription for the template's subscription `parents[i]`, unless it has one.
///
/// The lock on the endpoint's row orders this with a pause of the endpoint: either the pause is seen here, or whoever
/// pauses sees the new row.
pub(crate) async fn subscribe_endpoints(conn: &mut PgConnection, sources: &[i32], parents: &[i32]) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.subscriptions (source, handler, parent, patterns, ordering, active, paused)
         select w.source, p.handler, w.parent, '{}', 'none', false, s.paused_at is not null
           from (select distinct * from unnest($1::int[], $2::int[]) as w(source, parent) order by source, parent) w
          cross join lateral (select source, handler from hookgate.subscriptions where id = w.parent offset 0) p
          cross join lateral (select paused_at from hookgate.sources
                               where id = w.source and template = p.source for share) s
          -- A conflict would use up an id.
          where (select id from hookgate.subscriptions where source = w.source and handler = p.handler) is null
          order by w.source, p.handler
             on conflict (source, handler) do nothing";
    sql!(query, sources, parents).run(conn).await
}
