//! Finds the sources that have been silent for longer than their `max_silence`.
//!
//! Any gateway may receive a source's webhooks, so each stores the time of its last one in `arrivals`. Unlike the learned
//! limit in `findings/sql.rs`, this also works if no handler subscribes to alerts.

use std::time::Duration;

use chrono::Utc;
use hookgate_base::intervals::scaled;
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::database::{single, with_timeout};
use hookgate_store::outage;
use hookgate_store::sql::admin::incidents::{self, SourceActivity};
use hookgate_store::sql::sql;
use sqlx::{FromRow, PgConnection, PgPool};

/// How often to look for new activity, which needs no statement. It is short, so that a restart rarely loses the only
/// webhook of a quiet source.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Stores the activity of the sources that have `max_silence`, until the future is dropped.
pub(crate) async fn track(pool: &PgPool, receiving: &Receiving) {
    let mut stored = Vec::new();
    loop {
        let mut activity = receiving.heard();
        activity.retain(|source| source.max_silence.is_some());
        if activity == stored {
            tokio::time::sleep(CHECK_INTERVAL).await;
            continue;
        }

        let result = with_timeout(TIMEOUT, store(pool, &activity)).await;
        outage::record_result("source_activity", &result);
        if result.is_ok() {
            stored = activity;
        }
        tokio::time::sleep(scaled(WRITE_INTERVAL)).await;
    }
}

async fn store(pool: &PgPool, activity: &[SourceActivity]) -> sqlx::Result<()> {
    let mut conn = single(pool).await?;
    incidents::record_activity(&mut conn, activity).await?;
    incidents::start_tracking(&mut conn, activity).await?;
    conn.done().await
}

/// A source that has been silent for longer than its `max_silence`.
#[derive(Debug, FromRow)]
pub(crate) struct SilentSource {
    pub(crate) source: String,
    pub(crate) seconds: i64,
    pub(crate) max_seconds: i64,
}

/// Returns the sources with `max_silence` from which this process has heard nothing in time.
pub(crate) fn suspects(receiving: &Receiving) -> Vec<SourceActivity> {
    let is_suspect = |source: &SourceActivity| {
        let Some(max_silence) = source.max_silence else {
            return false;
        };
        let Some(last_at) = source.at else {
            return true;
        };
        (Utc::now() - last_at).to_std().unwrap_or_default() > max_silence
    };

    let mut sources = receiving.heard();
    sources.retain(is_suspect);
    sources
}

/// Returns those of the [`suspects`] from which no other gateway has heard in time either.
pub(crate) async fn confirm(
    conn: &mut PgConnection,
    suspects: &[SourceActivity],
) -> sqlx::Result<Vec<SilentSource>> {
    if suspects.is_empty() {
        return Ok(Vec::new());
    }

    let query = "\
         select s.name as source, extract(epoch from now() - a.last_at)::bigint as seconds, h.max_seconds::bigint
           from unnest($1::text[], $2::float8[]) as h (name, max_seconds)
           join hookgate.sources s using (name)
           join hookgate.arrivals a on a.source = s.id
          where extract(epoch from now() - a.last_at) > h.max_seconds
          order by s.name";
    sql!(query)
        .bind_column(suspects, |one| one.source.as_str())
        .bind_column(suspects, |one| one.max_silence.map(|max| max.as_secs_f64()))
        .all(conn)
        .await
}
