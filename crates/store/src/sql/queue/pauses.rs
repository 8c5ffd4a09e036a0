//! Stores pauses and who requested them. `subscriptions.paused` combines all pauses that apply to a subscription, so
//! workers check only that column when they claim jobs.

use std::fmt;

use hookgate_base::states;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use super::{pause_ends, resumes};
use crate::sql::search::Stamp;
use crate::sql::sql;

/// The scope of a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope<'a> {
    All,
    Source(&'a str),
    Handler(&'a str),
    Subscription {
        source: &'a str,
        handler: &'a str,
    },
    /// Every source and endpoint of a tenant, including later ones.
    Tenant(&'a str),
}

impl Scope<'_> {
    /// Returns the part of an UPDATE statement that selects the row storing this pause. The caller replaces `{}` with
    /// the assignments. `$1` is the handler's name and `$2` is the source's name. A tenant has no such row.
    fn row(self) -> Option<&'static str> {
        Some(match self {
            Self::All => "hookgate.registry p set {} where $1::text is null and $2::text is null",
            Self::Source(_) => "hookgate.sources p set {} where $1::text is null and p.name = $2",
            Self::Handler(_) => "hookgate.handlers p set {} where p.name = $1 and $2::text is null",
            Self::Subscription { .. } => {
                "hookgate.subscriptions p set {} from hookgate.handlers h, hookgate.sources s
                  where h.id = p.handler and s.id = p.source and h.name = $1 and s.name = $2"
            }
            Self::Tenant(_) => return None,
        })
    }

    pub fn tenant(&self) -> Option<&str> {
        if let Self::Tenant(tenant) = self {
            Some(tenant)
        } else {
            None
        }
    }

    pub fn handler(&self) -> Option<&str> {
        match self {
            Self::Handler(handler) | Self::Subscription { handler, .. } => Some(handler),
            Self::All | Self::Source(_) | Self::Tenant(_) => None,
        }
    }

    pub fn source(&self) -> Option<&str> {
        match self {
            Self::Source(source) | Self::Subscription { source, .. } => Some(source),
            Self::All | Self::Handler(_) | Self::Tenant(_) => None,
        }
    }
}

impl fmt::Display for Scope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => write!(f, "all"),
            Self::Source(source) => write!(f, "source {source}"),
            Self::Handler(handler) => write!(f, "handler {handler}"),
            Self::Subscription { source, handler } => {
                write!(f, "handler {handler} on source {source}")
            }
            Self::Tenant(tenant) => write!(f, "tenant {tenant}"),
        }
    }
}

/// Increments the counter `registry.pauses`, which locks that table's only row. Call this before a transaction
/// changes a pause. Creating a subscription also locks that row, so a new pause can't miss a subscription that is being
/// created. The lock does not block the recording of webhooks, which does not lock that row. Older
/// gateways on the same database reload their pauses when the counter changes.
pub async fn increment_counter(conn: &mut PgConnection) -> sqlx::Result<()> {
    sql!("update hookgate.registry set pauses = pauses + 1")
        .run(conn)
        .await
}

/// Pauses a scope. Returns `false` if the scope does not exist or is paused already.
pub async fn set(
    conn: &mut PgConnection,
    scope: Scope<'_>,
    actor: &str,
    reason: Option<&str>,
) -> sqlx::Result<bool> {
    let Some(row) = scope.row() else {
        let query = "\
             insert into hookgate.tenant_pauses (tenant, paused_at, paused_by, paused_reason)
             values ($1, clock_timestamp(), $2, $3) on conflict do nothing";
        mark_endpoints(conn, scope.tenant(), true).await?;
        return Ok(sql!(query, scope.tenant(), actor, reason)
            .affected(conn)
            .await?
            > 0);
    };
    let update = row.replace(
        "{}",
        "paused_at = clock_timestamp(), paused_by = $3, paused_reason = $4",
    );
    let query = format!("update {update} and p.paused_at is null");
    Ok(sql!(
        AssertSqlSafe(query),
        scope.handler(),
        scope.source(),
        actor,
        reason
    )
    .affected(conn)
    .await?
        > 0)
}

/// Removes the pause on exactly this scope, keeping any broader or narrower pauses. Returns `false` if this scope had
/// no pause of its own.
pub async fn lift(conn: &mut PgConnection, scope: Scope<'_>) -> sqlx::Result<bool> {
    let Some(row) = scope.row() else {
        mark_endpoints(conn, scope.tenant(), false).await?;
        let query = "delete from hookgate.tenant_pauses where tenant = $1 returning hookgate.tenant_key(tenant)";
        let key: Option<i64> = sql!(query, scope.tenant())
            .optional_value(&mut *conn)
            .await?;
        if let Some(key) = key {
            resumes::record_tenant(conn, key).await?;
        }
        return Ok(key.is_some());
    };
    let update = row.replace(
        "{}",
        "paused_at = null, paused_by = null, paused_reason = null",
    );
    let query = format!("update {update} and p.paused_at is not null");
    Ok(sql!(AssertSqlSafe(query), scope.handler(), scope.source())
        .affected(conn)
        .await?
        > 0)
}

/// Notes a tenant's pause in the rows of its endpoints.
async fn mark_endpoints(
    conn: &mut PgConnection,
    tenant: Option<&str>,
    is_paused: bool,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.sources set tenant_paused = $2 where tenant = $1 and template is not null and tenant_paused <> $2";
    sql!(query, tenant, is_paused).run(conn).await
}

/// Gives an endpoint its own subscription to a handler of its template, so that this can be paused before its first job.
pub async fn subscribe(conn: &mut PgConnection, source: &str, handler: &str) -> sqlx::Result<()> {
    let query = "\
         select s.id, p.id from hookgate.sources s
           join hookgate.subscriptions p on p.source = s.template
           join hookgate.handlers h on h.id = p.handler
          where s.name = $1 and h.name = $2";
    match sql!(query, source, handler)
        .optional::<(i32, i32)>(conn)
        .await?
    {
        Some((endpoint, parent)) => {
            crate::sql::config::sources::subscribe_endpoints(conn, &[endpoint], &[parent]).await
        }
        None => Ok(()),
    }
}

/// Keeps pauses in effect when a source is renamed.
///
/// Copies the pause of a handler's subscription from the source `old` to the source `new`, and with `whole_source` also
/// the pause of the source itself. The caller must have locked the registry.
pub(crate) async fn inherit(
    conn: &mut PgConnection,
    old: i32,
    new: i32,
    handler: i32,
    whole_source: bool,
) -> sqlx::Result<()> {
    increment_counter(&mut *conn).await?;
    let query = "\
         with of_source as (
             update hookgate.sources n
                set paused_at = o.paused_at, paused_by = o.paused_by, paused_reason = o.paused_reason
               from hookgate.sources o
              where $4 and o.id = $1 and n.id = $2 and n.paused_at is null)
         update hookgate.subscriptions n
            set paused_at = o.paused_at, paused_by = o.paused_by, paused_reason = o.paused_reason
           from hookgate.subscriptions o
          where o.source = $1 and n.source = $2 and o.handler = $3 and n.handler = $3 and n.paused_at is null";
    sql!(query, old, new, handler, whole_source).run(conn).await
}

/// Updates `subscriptions.paused` from the pauses of all scopes. On a copy of the database, every subscription is paused.
/// Writes only the rows that change.
///
/// An endpoint's subscription has only the pauses of itself, its endpoint and its tenant, because the view `routes` adds
/// those of its parent. So no endpoint is read unless it is or was paused in one of these ways.
///
/// The first statement updates the subscriptions without a parent, and the second updates those of endpoints. `offset 0`
/// stops the planner from turning an index lookup into a join that reads every endpoint.
pub async fn resolve(conn: &mut PgConnection) -> sqlx::Result<()> {
    let query = "\
         update hookgate.subscriptions u set paused = w.paused
           from (select u.id, coalesce(r.paused_at, s.paused_at, h.paused_at, u.paused_at, t.paused_at) is not null
                              or r.copy_addresses is not null as paused
                   from hookgate.subscriptions u
                  cross join lateral (select paused_at, tenant from hookgate.sources where id = u.source offset 0) s
                   join hookgate.handlers h on h.id = u.handler
                   left join hookgate.tenant_pauses t on t.tenant = s.tenant
                  cross join hookgate.registry r
                  where u.parent is null) w
          where u.parent is null and u.id = w.id and u.paused <> w.paused
         returning u.id, u.paused";
    let mut changed: Vec<(i32, bool)> = sql!(query).all(&mut *conn).await?;

    let query = "\
         update hookgate.subscriptions u set paused = not u.paused
          where u.id = any(array(
                    select id from hookgate.subscriptions where paused_at is not null or paused and parent is not null
                     union
                    select x.id from hookgate.sources s
                     cross join lateral (select id from hookgate.subscriptions where source = s.id offset 0) x
                     where s.paused_at is not null or s.tenant_paused))
            and u.parent is not null
            and u.paused <> (u.paused_at is not null
                             or (select s.paused_at is not null or s.tenant_paused from hookgate.sources s where s.id = u.source))
         returning u.id, u.paused";
    changed.extend(sql!(query).all::<(i32, bool)>(&mut *conn).await?);

    let resumed: Vec<i32> = changed
        .into_iter()
        .filter_map(|(id, is_paused)| (!is_paused).then_some(id))
        .collect();
    resumes::record_subscriptions(conn, &resumed).await
}

states! {
    /// What a pause covers.
    enum PauseKind {
        All = "all",
        Source = "source",
        Handler = "handler",
        Subscription = "subscription",
        Tenant = "tenant",
    }
}

/// An active pause.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, FromRow, JsonSchema)]
#[schemars(rename = "Pause")]
pub struct PauseRow {
    /// The kind of pause: `all`, `source`, `handler`, `subscription` or `tenant`.
    pub scope: PauseKind,
    pub source: Option<String>,
    pub handler: Option<String>,
    pub tenant: Option<String>,
    pub paused_at: Stamp,
    /// When the pause ends by itself. Null if it lasts until it is resumed.
    pub paused_until: Option<Stamp>,
    pub paused_by: String,
    pub reason: Option<String>,
}

impl PauseRow {
    pub fn to_scope(&self) -> Scope<'_> {
        match (&self.tenant, &self.source, &self.handler) {
            (Some(tenant), ..) => Scope::Tenant(tenant),
            (None, Some(source), Some(handler)) => Scope::Subscription { source, handler },
            (None, Some(source), None) => Scope::Source(source),
            (None, None, Some(handler)) => Scope::Handler(handler),
            (None, None, None) => Scope::All,
        }
    }
}

/// Lists the active pauses, broadest scope first.
pub async fn list(conn: &mut PgConnection) -> sqlx::Result<Vec<PauseRow>> {
    let query = format!(
        "select scope, source, handler, tenant, paused_at, {} as paused_until, coalesce(paused_by, '') as paused_by,
                paused_reason as reason
           from (select 1 as width, 'all' as scope, null::text as source, null::text as handler, null::text as tenant, paused_at, paused_by,
                        paused_reason
                   from hookgate.registry
                  union all
                 select 2, 'tenant', null, null, tenant, paused_at, paused_by, paused_reason from hookgate.tenant_pauses
                  union all
                 select 3, 'source', name, null, null, paused_at, paused_by, paused_reason from hookgate.sources
                  union all
                 select 4, 'handler', null, name, null, paused_at, paused_by, paused_reason from hookgate.handlers
                  union all
                 select 5, 'subscription', s.name, h.name, null, u.paused_at, u.paused_by, u.paused_reason
                   from hookgate.subscriptions u
                   join hookgate.sources s on s.id = u.source
                   join hookgate.handlers h on h.id = u.handler) p
          where paused_at is not null
          order by width, tenant, source, handler",
        pause_ends::end_sql("p.paused_at")
    );
    sql!(AssertSqlSafe(query)).all(conn).await
}
