//! Looks up the row ids of endpoints. An endpoint is a source that was created at run time from a template, usually for
//! one customer. It gets its own copy of each of the template's subscriptions on first use.
//!
//! A template can have very many endpoints, so no query here reads all of them.

use std::collections::HashMap;

use sqlx::PgConnection;

use crate::sql::sql;

/// SQL condition: the subscription whose id is `column` is in the array `ids`, or is an endpoint's and has its parent
/// there. `column` must name its table. This is how the ids from [`super::registry::subscription_ids`] select jobs.
pub(crate) fn is_among(column: &str, ids: &str) -> String {
    format!(
        "({column} = any({ids})
          -- Look up each row's parent only if one of the subscriptions has endpoints.
          or (select min(parent) from hookgate.subscriptions where parent = any({ids})) is not null
             and ((select its.parent from hookgate.subscriptions its where its.id = {column}) = any({ids})) is true)"
    )
}

/// The end of a `where`, and an order for a `limit`: the rows whose `column`, `template` or `parent`, is `id`.
///
/// Almost all rows may have one value there. With `=`, Postgres then expects every row to match, and reads them all for a
/// source that has no endpoints. A range in this order can only come from the column's index.
pub fn under(column: &str, id: &str) -> String {
    format!("{column} between {id} and {id} order by {column}")
}

/// The ids of an endpoint's rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointRowIds {
    pub source: i32,
    /// Pairs of a subscription of the template and the endpoint's own.
    pub subscriptions: Box<[(i32, i32)]>,
}

impl EndpointRowIds {
    /// The endpoint's subscription that has the settings of the template's subscription `parent`.
    pub fn subscription(&self, parent: i32) -> Option<i32> {
        self.subscriptions
            .iter()
            .find(|(of, _)| *of == parent)
            .map(|(_, own)| *own)
    }
}

/// The ids of these endpoints by name, with the subscriptions that they have so far. Deleted ones are included.
pub async fn endpoint_row_ids(
    conn: &mut PgConnection,
    names: &[String],
) -> sqlx::Result<HashMap<String, EndpointRowIds>> {
    // No condition on `template` or `parent` is in a `where`. Statistics from before the first endpoints would make their
    // partial indexes look empty, and Postgres would read them whole.
    let query = "\
         select w.name, s.id, coalesce(u.parents, '{}'), coalesce(u.ids, '{}')
           from unnest($1::text[]) as w(name)
          cross join lateral (select id, template from hookgate.sources where name = w.name offset 0) s
          cross join lateral (select array_agg(parent) filter (where parent is not null) as parents,
                                     array_agg(id) filter (where parent is not null) as ids
                                from hookgate.subscriptions where source = s.id) u
          where s.template is not null";
    let rows: Vec<(String, i32, Vec<i32>, Vec<i32>)> = sql!(query, names).all(conn).await?;
    let ids = rows.into_iter().map(|(name, source, parents, ids)| {
        (
            name,
            EndpointRowIds {
                source,
                subscriptions: parents.into_iter().zip(ids).collect(),
            },
        )
    });
    Ok(ids.collect())
}

/// Gives each endpoint `sources[i]` its own subscription for the template's subscription `parents[i]`, unless it has one.
/// A release from before endpoints may have stored one without a parent. That gets its parent.
///
/// The lock on the endpoint's row orders this with a pause of the endpoint: either the pause is seen here, or whoever
/// pauses sees the new row.
pub async fn subscribe_endpoints(
    conn: &mut PgConnection,
    sources: &[i32],
    parents: &[i32],
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.subscriptions as u (source, handler, parent, patterns, ordering, active, paused)
         select w.source, p.handler, w.parent, '{}', 'none', false, s.paused_at is not null or s.tenant_paused
           from (select distinct * from unnest($1::int[], $2::int[]) as w(source, parent) order by source, parent) w
          cross join lateral (select source, handler from hookgate.subscriptions where id = w.parent offset 0) p
          cross join lateral (select template, paused_at, tenant_paused from hookgate.sources
                               where id = w.source offset 0 for share) s
          where s.template = p.source
            -- A conflict would use up an id.
            and (select parent from hookgate.subscriptions where source = w.source and handler = p.handler) is null
          order by w.source, p.handler
             on conflict (source, handler) do update
            set parent = excluded.parent, active = false, paused = excluded.paused or u.paused_at is not null
          where u.parent is null";
    sql!(query, sources, parents).run(conn).await
}

/// Whether a source or an endpoint has this tenant, even one that is no longer in the file or was deleted. With
/// `tenant_from`, any tenant may come.
pub async fn has_sources(conn: &mut PgConnection, tenant: &str) -> sqlx::Result<bool> {
    sql!("select exists (select from hookgate.sources where tenant = $1 or tenant_place is not null)", tenant)
        .value(conn)
        .await
}
