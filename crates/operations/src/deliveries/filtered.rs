//! Says why handlers' conditions excluded a delivery's events.

use std::collections::HashMap;

use hookgate_base::condition::Filter;
use hookgate_base::unpack::{Packed, run_blocking_if};
use hookgate_providers::Provider;
use hookgate_receive::routing::matching;
use hookgate_store::sql::requests::deliveries::Stored;
use hookgate_store::sql::sql;
use sqlx::PgConnection;

use super::api::{Job, JobState};

/// Sets `filtered_because` of each filtered job, by evaluating its handler's present condition on the stored request.
pub(super) async fn explain(
    conn: &mut PgConnection,
    stored: &Stored,
    provider: &Provider,
    jobs: &mut [Job],
) -> sqlx::Result<()> {
    let mut jobs: Vec<&mut Job> = jobs
        .iter_mut()
        .filter(|job| job.state == JobState::Filtered)
        .collect();
    if jobs.is_empty() {
        return Ok(());
    }

    let query = "\
         select h.name, coalesce(p.routing, u.routing) -> 'when', d.erased_at is not null
           from hookgate.deliveries d
           join hookgate.subscriptions u on u.id = any(d.filtered)
           left join hookgate.subscriptions p on p.id = u.parent
           join hookgate.handlers h on h.id = u.handler
          where d.id = $1";
    let rows: Vec<(String, Option<serde_json::Value>, bool)> =
        sql!(query, stored.id).all(conn).await?;
    let is_erased = rows.iter().any(|(.., is_erased)| *is_erased);
    let filters: HashMap<String, Filter> = rows
        .into_iter()
        .filter_map(|(handler, when, _)| Some((handler, Filter::stored(&when?))))
        .collect();
    let asked: Vec<_> = jobs
        .iter()
        .filter_map(|job| Some((job.event, filters.get(&job.handler)?)))
        .collect();
    let is_packed = Packed::from_stored(&stored.headers, &stored.body).is_some();
    let mut found =
        run_blocking_if(is_packed, || matching::misses(provider, stored, &asked)).into_iter();
    for job in &mut jobs {
        let misses = filters.get(&job.handler).and_then(|_| found.next()?);
        job.filtered_because = match misses {
            _ if is_erased => {
                vec!["the content is erased, so hookgate can't tell which test failed".to_owned()]
            }
            None => vec![
                "the condition has changed since, and would let the event through now".to_owned(),
            ],
            Some(misses) if misses.is_empty() => {
                vec!["this release can't read the condition".to_owned()]
            }
            Some(misses) => misses.iter().map(ToString::to_string).collect(),
        };
    }

    Ok(())
}
