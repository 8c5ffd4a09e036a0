//! Detects handlers that no live worker runs, because they were removed, renamed or not yet deployed. The jobs of such
//! handlers stay queued.

use std::time::Duration;

use sqlx::PgPool;

use crate::database::single;
use crate::store::unserved;

/// Records which handlers have a live worker. Warns once if a handler has jobs but has had no worker for some time.
pub(super) async fn report(pool: &PgPool, lease: Duration) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    unserved::note(&mut conn, lease).await?;
    let told = unserved::tell(&mut conn).await?;
    conn.done().await?;
    for handler in told {
        tracing::warn!(
            handler = handler.handler, since = %handler.since, jobs = handler.jobs,
            "handler.unserved: no live worker runs this handler, so its jobs wait; deploy it, move the jobs with \
             `hookgate handlers redrive`, or cancel them with `hookgate handlers retire`"
        );
    }
    Ok(())
}
