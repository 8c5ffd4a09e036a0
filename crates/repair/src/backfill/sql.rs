//! Claims backfills and stores their progress. Each update checks the claim's token, and returns `false` if the backfill
//! was cancelled or another gateway has taken it over.

use std::time::Duration;

use hookgate_store::sql::sql;
use sqlx::types::Json;
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use super::plan::Plan;
use super::report::{BackfillState, Progress};
use super::step::Checkpoint;

/// A backfill as it was when this gateway claimed it.
#[derive(FromRow)]
pub(super) struct Claim {
    pub(super) id: i64,
    token: Uuid,
    pub(super) forward: String,
    pub(super) source: String,
    /// The API version that the source's events changed to last. Listing in it gives all rows the same shape.
    pub(super) api_version: Option<String>,
    pub(super) objects: Vec<String>,
    pub(super) accounts: Vec<String>,
    pub(super) plan: Option<Json<Plan>>,
    pub(super) checkpoint: Option<Json<Checkpoint>>,
    pub(super) progress: Json<Progress>,
}

/// Claims the running backfills of these forwards that no gateway holds.
pub(super) async fn claim(
    conn: &mut PgConnection,
    forwards: &[String],
    lease: Duration,
) -> sqlx::Result<Vec<Claim>> {
    let query = "
        update hookgate.backfills
           set claim = gen_random_uuid(), due_at = now() + $2 * interval '1 second'
         where id in (select id from hookgate.backfills
                       where state = 'running' and due_at <= now() and forward = any($1)
                         -- A copy of the database must not write to production's tables.
                         and (select copy_addresses is null from hookgate.registry)
                         for update skip locked)
        returning id, claim as token, forward, source, objects, accounts, plan, checkpoint, progress,
                  (select v.version from hookgate.api_versions v join hookgate.sources s on s.id = v.source
                    where s.name = backfills.source
                    group by v.version order by min(v.first_seen_at) desc limit 1) as api_version";
    sql!(query, forwards, lease.as_secs_f64()).all(conn).await
}

pub(super) async fn renew(
    conn: &mut PgConnection,
    claim: &Claim,
    lease: Duration,
) -> sqlx::Result<bool> {
    let query = "
        update hookgate.backfills set due_at = now() + $3 * interval '1 second'
         where id = $1 and claim = $2 and state = 'running'";
    let rows = sql!(query, claim.id, claim.token, lease.as_secs_f64())
        .affected(conn)
        .await?;
    Ok(rows == 1)
}

/// What a step has changed.
pub(super) struct Update<'a> {
    pub(super) state: BackfillState,
    /// `None` keeps the stored plan.
    pub(super) plan: Option<&'a Plan>,
    pub(super) checkpoint: &'a Checkpoint,
    pub(super) progress: &'a Progress,
    pub(super) error: Option<&'a str>,
}

pub(super) async fn save(
    conn: &mut PgConnection,
    claim: &Claim,
    update: &Update<'_>,
) -> sqlx::Result<bool> {
    let query = "
        update hookgate.backfills
           set state = $3, plan = coalesce($4, plan), checkpoint = $5, progress = $6, error = $7,
               progressed_at = case when $7 is null then now() else progressed_at end,
               finished_at = case when $3 <> 'running' then now() end
         where id = $1 and claim = $2 and state = 'running'";
    let statement = sql!(
        query,
        claim.id,
        claim.token,
        update.state.as_str(),
        update.plan.map(Json),
        Json(update.checkpoint),
        Json(update.progress),
        update.error
    );
    Ok(statement.affected(conn).await? == 1)
}
