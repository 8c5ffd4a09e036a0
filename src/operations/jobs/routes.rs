//! `/jobs`: lists and cancels unfinished jobs of all handlers.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;

use super::sql::{self, Filter, QueuedRow};
use super::{Cancelled, Chosen};
use crate::api::Operator;
use crate::api::auth::{MayOperate, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::confirmation::{confirm_jobs, reason};
use crate::api::cursor::{self, Page};
use crate::api::error::ApiError;
use crate::api::parameters::{CURSOR, HANDLER, LIMIT, Parameter, Parameters, SOURCE};
use crate::api::routes::Routes;
use crate::operations::deliveries::jobs::must_exist;
use crate::operations::deliveries::routes::delivery_id;
use crate::receive::arrival::lane;
use crate::store::{JobKey, registry_queries};

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/dead", "Lists dead jobs, those of the newest delivery first", &[HANDLER, LIMIT, CURSOR], super::dead::list)
        .get("/jobs", "Lists unfinished jobs, those of the newest delivery first", SEARCH, list)
        .post(Role::Operate, "/jobs/cancel", "Cancels unfinished jobs, or counts them", cancel)
}

/// How many jobs a filtered search examines for one page.
const EXAMINED: i64 = 5_000;

const LAST: JobKey = JobKey { delivery: uuid::Uuid::max(), event: i32::MAX, subscription: i32::MAX, run: i32::MAX };

pub(crate) const SEARCH: &[Parameter] = &[
    Parameter::word("state", &["ready", "running", "waiting", "held"], "Jobs in this state"),
    HANDLER,
    SOURCE,
    Parameter::text("lane", "An ordering key"),
    Parameter::word("due", &["now", "later"], "Jobs that are due now, or later"),
    LIMIT,
    CURSOR,
];

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<QueuedRow>>, ApiError> {
    let limit = parameters.limit()?;
    let below = parameters.get("cursor").map(cursor::job).transpose()?.unwrap_or(LAST);
    let mut reading = operator.read().await?;
    let filter = filter(&mut reading, &parameters).await?;
    // A filtered search scans at most `EXAMINED` rows. If the page is not full, the next page starts where the scan
    // ended.
    let (end, examined) = match filter.is_open() {
        true => (None, limit + 1),
        false => (sql::nth_newest(&mut reading, below, EXAMINED).await?, EXAMINED),
    };
    let mut items = sql::list(&mut reading, below, examined, &filter, limit + 1).await?;
    let more = items.len() as i64 > limit;
    items.truncate(limit as usize);
    let end = end.map(|(delivery, event, subscription, run)| JobKey { delivery, event, subscription, run });
    let last = if more { items.last().map(QueuedRow::key) } else { end };
    Ok(Json(Page { items, next: last.map(cursor::of_job) }))
}

async fn filter(conn: &mut PgConnection, parameters: &Parameters) -> Result<Filter, ApiError> {
    let (handler, source, key) = (parameters.get("handler"), parameters.get("source"), parameters.get("lane"));
    let mut filter = Filter {
        state: parameters.word("state")?,
        due: parameters.word("due")?.map(|due| due == "now"),
        ..Filter::default()
    };
    if handler.is_some() || source.is_some() || key.is_some() {
        let places = registry_queries::places(conn, handler, source).await?;
        // A lane's id is a hash of the subscription and the ordering key, so no query is needed to find the lanes.
        filter.lanes =
            key.map(|key| places.iter().map(|place| lane(place.subscription, Some(key)).0.to_vec()).collect());
        filter.subscriptions = Some(places.iter().map(|place| place.subscription).collect());
    }
    Ok(filter)
}

/// Selects the jobs to cancel: either the jobs of one delivery, or queued jobs filtered by handler, source or both.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CancelRequest {
    /// The delivery whose jobs are cancelled. Without it, `handler` or `source` is needed.
    delivery: Option<String>,
    /// Cancel only jobs of the delivery's event with this index, counted from 0.
    event: Option<i32>,
    /// Cancel only jobs of this run of the delivery. Run 0 is the original run, before any replay.
    run: Option<i32>,
    handler: Option<String>,
    source: Option<String>,
    /// Cancel running jobs, too. Their results are refused, and their writes through `cx.tx()` are rolled back.
    #[serde(default)]
    running: bool,
    /// Count the jobs without cancelling them.
    #[serde(default)]
    dry_run: bool,
    /// The number of jobs that you expect to cancel. If it is wrong by more than 10%, the request fails with 409 and
    /// changes nothing.
    count: Option<i64>,
    /// The reason to store with each job, at most 500 characters.
    reason: Option<String>,
}

impl RequestBody for CancelRequest {
    const EXAMPLE: &'static str = r#"{"handler": "billing", "dry_run": true}"#;
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Cancelled")]
pub(crate) struct Answer {
    dry_run: bool,
    /// The number of cancelled jobs. A dry run counts the jobs that would be cancelled.
    cancelled: i64,
    /// The number of running jobs that were not cancelled.
    running: i64,
    /// Whether more jobs remain to be cancelled. If true, repeat the request.
    more: bool,
}

pub(crate) async fn cancel(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Body(asked): Body<CancelRequest>,
) -> Result<Json<Answer>, ApiError> {
    let reason = reason(asked.reason.as_deref())?;
    let dry_run = asked.dry_run;
    let chosen = chosen(&asked)?;
    if let Some(delivery) = chosen.delivery {
        must_exist(&mut *operator.read().await?, delivery).await?;
    }
    if let Some(count) = asked.count {
        confirm_jobs(super::count_cancellable(&operator.pool, &chosen).await?.cancelled, count)?;
    }
    let Cancelled { cancelled, running, more } =
        super::cancel(&operator.pool, &chosen, reason, &caller.name, dry_run).await?;
    // Wake the workers. If a cancelled job was the first in its lane, the lane's next job may be able to run now.
    (operator.work_queued)();
    Ok(Json(Answer { dry_run, cancelled, running, more }))
}

fn chosen(asked: &CancelRequest) -> Result<Chosen, ApiError> {
    let delivery = asked.delivery.as_deref().map(delivery_id).transpose()?;
    if delivery.is_none() && (asked.event.is_some() || asked.run.is_some()) {
        return Err(ApiError::Invalid("\"event\" and \"run\" can only be used with \"delivery\"".to_owned()));
    }
    if delivery.is_none() && asked.handler.is_none() && asked.source.is_none() {
        return Err(ApiError::Invalid("select jobs by \"delivery\", \"handler\" or \"source\"".to_owned()));
    }
    Ok(Chosen {
        delivery,
        event: asked.event,
        run: asked.run,
        handler: asked.handler.clone(),
        source: asked.source.clone(),
        running: asked.running,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_cancelled_that_was_not_named() {
        let chosen = |body: &str| chosen(&CancelRequest::read(body.as_bytes())?);
        assert!(chosen(r#"{"handler": "billing"}"#).is_ok());
        assert!(chosen(r#"{"delivery": "01998f6e-7a11-7c3e-9d0b-2f4c1a7be502", "event": 1, "run": 0}"#).is_ok());
        for bad in
            ["{}", r#"{"event": 1}"#, r#"{"handler": "a", "run": 1}"#, r#"{"delivery": "x"}"#, r#"{"all": true}"#]
        {
            assert!(chosen(bad).is_err(), "{bad}");
        }
    }
}
