//! Finds backfills that have failed or stopped making progress.

use hookgate_config::findings::kinds;
use hookgate_store::sql::sql;
use serde_json::json;
use sqlx::PgConnection;

use super::Finding;

/// Only a forward's latest backfill counts. Ten minutes are enough for a deploy or a rate limit to pass.
pub(super) async fn stopped(conn: &mut PgConnection) -> sqlx::Result<Vec<Finding>> {
    let query = "\
         select b.id, b.forward, b.state = 'failed', b.error
           from (select distinct on (forward) * from hookgate.backfills order by forward, id desc) b
           join hookgate.handlers h on h.name = b.forward and h.retired_at is null
          where b.state = 'failed' or b.state = 'running' and b.progressed_at < now() - interval '10 minutes'
          order by b.forward";
    let rows: Vec<(i64, String, bool, Option<String>)> = sql!(query).all(conn).await?;

    let mut findings = Vec::new();
    for (id, forward, has_failed, error) in rows {
        let problem = if has_failed {
            "failed"
        } else {
            "has made no progress for over 10 minutes"
        };
        let cause = error
            .map(|error| format!(": {}", error.trim_end_matches('.')))
            .unwrap_or_default();
        let summary = format!("The backfill of {forward} {problem}{cause}");
        findings.push(
            Finding::new(&kinds::BACKFILL_STOPPED, &forward, summary)
                .detail(json!({ "backfill": id })),
        );
    }
    Ok(findings)
}
