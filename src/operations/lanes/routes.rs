//! `/lanes`: shows lanes and what blocks them, and lets an operator pause, resume, skip or cancel. A lane holds the
//! jobs of one subscription with one ordering key, in order.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::sql::{self, Filter, LaneRow, STATES};
use super::{Act, LaneError};
use crate::api::Operator;
use crate::api::auth::{MayOperate, Role};
use crate::api::body::{Body, RequestBody};
use crate::api::confirmation::confirm_jobs;
use crate::api::cursor::{self, Page};
use crate::api::error::ApiError;
use crate::api::parameters::{CURSOR, HANDLER, LIMIT, Parameter, Parameters, SOURCE};
use crate::api::path::{Acted, Path, Segment};
use crate::api::routes::Routes;
use crate::receive::arrival::storable_key;
use crate::store::LaneKey;
use crate::store::search::Stamp;

#[rustfmt::skip]
pub(super) fn table(routes: Routes) -> Routes {
    routes
        .get("/lanes", "Lists lanes that have work, are stopped, or lack a job", SEARCH, list)
        .get("/lanes/{id}", "Shows a lane with its next job", &[], show)
        .post(Role::Operate, "/lanes/{id}/{act}", "Pauses or resumes a lane, skips its first job, or cancels all of them", act)
}

/// How many lanes one page may examine.
const EXAMINED: i64 = 5000;
const NO_LANE: &str = "there is no such lane; idle lanes are deleted after a while";

/// A lane in an API response.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Lane")]
pub(crate) struct Shown {
    /// The lane's id, as 32 hexadecimal digits. The same handler, source and ordering key always give the same id.
    id: String,
    /// The ordering key.
    key: String,
    handler: String,
    source: String,
    order: String,
    /// The state is `idle`, `ready`, `blocked` (the first job failed and waits for a retry), `claimed` (by a worker),
    /// `halted` (stopped by a failure) or `paused`.
    state: String,
    /// Whether a pause is pending. The lane will be paused when its running job ends.
    pausing: bool,
    /// The number of unfinished jobs in the lane.
    pending: i32,
    /// If the lane is ready, the time from which a worker may claim it.
    due: Stamp,
    /// The version of the newest handled event, if the handler keeps track of versions.
    version: Option<i64>,
    /// The lane's first unfinished job, which is running or will run next. If a dead job halted the lane, this is that
    /// job, because a resume runs it first.
    head: Option<Head>,
    /// The number of jobs from this lane that failed permanently (dead jobs).
    gaps: i64,
    /// The number of failed jobs that were taken out of the lane and are retried out of order.
    outside: i64,
    /// The id of a delivery whose event is newer than `version`, but was never processed because its job is dead. Only
    /// set with `order = "latest"`.
    unapplied: Option<Uuid>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "LaneHead")]
struct Head {
    delivery: Uuid,
    event: i32,
    run: i32,
    attempt: i32,
    failures: i32,
    /// The time of the next attempt. Null while the job runs.
    next_try: Option<Stamp>,
    failing_since: Option<Stamp>,
    /// How long the job has blocked the lane.
    blocked_seconds: Option<f64>,
    /// The error from the job's last attempt.
    error: Option<String>,
    /// Why the job is dead, such as `permanent`, if it halted the lane by dying.
    dead: Option<String>,
}

impl From<LaneRow> for Shown {
    fn from(row: LaneRow) -> Self {
        let head = row.delivery.map(|delivery| Head {
            delivery,
            event: row.event.unwrap_or_default(),
            run: row.run.unwrap_or_default(),
            attempt: row.attempt.unwrap_or_default(),
            failures: row.failures.unwrap_or_default(),
            next_try: row.next_try,
            failing_since: row.failing_since,
            blocked_seconds: row.blocked_seconds,
            error: row.error,
            dead: row.dead,
        });
        Self {
            id: hex(&row.lane),
            key: row.key,
            handler: row.handler,
            source: row.source,
            order: row.order,
            state: row.state,
            pausing: row.pausing,
            pending: row.pending,
            due: row.due,
            version: row.version,
            head,
            gaps: row.gaps,
            outside: row.outside,
            unapplied: row.unapplied,
        }
    }
}

pub(crate) const SEARCH: &[Parameter] = &[
    Parameter::word(
        "state",
        &STATES,
        "Lanes in this state; `unapplied`: a newer event than the last handled one is dead",
    ),
    HANDLER,
    SOURCE,
    Parameter::text("key", "An ordering key"),
    LIMIT,
    CURSOR,
];

pub(crate) async fn list(
    State(operator): State<Arc<Operator>>,
    parameters: Parameters,
) -> Result<Json<Page<Shown>>, ApiError> {
    let limit = parameters.limit()?;
    let owned = |name: &str| parameters.get(name).map(str::to_owned);
    let filter = Filter {
        state: parameters.word("state")?,
        handler: owned("handler"),
        source: owned("source"),
        // A NUL is refused, as in every other filter.
        key: parameters.get("key").map(|key| if key.contains('\0') { key.to_owned() } else { storable_key(key) }),
    };
    let after = parameters.get("cursor").map(cursor::lane).transpose()?;
    let after = after.as_ref().map_or(&[][..], |lane| &lane[..]);
    let mut reading = operator.read().await?;
    let mut rows = sql::list(&mut reading, &operator.data_keys, after, EXAMINED, &filter, limit + 1).await?;
    let next = if rows.len() as i64 > limit {
        rows.truncate(limit as usize);
        rows.last().map(|row| row.lane.clone())
    } else {
        sql::nth(&mut reading, after, EXAMINED, &filter).await?
    };
    let items = rows.into_iter().map(Shown::from).collect();
    Ok(Json(Page { items, next: next.map(|lane| cursor::of_lane(&lane)) }))
}

pub(crate) async fn show(
    State(operator): State<Arc<Operator>>,
    Path(Id(lane)): Path<Id>,
) -> Result<Json<Shown>, ApiError> {
    Ok(Json(read(&operator, &lane).await?))
}

async fn read(operator: &Operator, lane: &LaneKey) -> Result<Shown, ApiError> {
    let row = sql::one(&mut *operator.read().await?, &operator.data_keys, lane).await?;
    row.map(Shown::from).ok_or(ApiError::NotFound(NO_LANE))
}

/// The state of a lane after an operator's action, and the number of jobs that the action removed from it.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "LaneChange")]
pub(crate) struct Done {
    /// The number of jobs that the action removed from the lane.
    left: i64,
    lane: Shown,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LaneRequest {
    /// The number of jobs that you expect in the lane. If it is wrong by more than 10%, the request fails with 409 and
    /// changes nothing.
    count: Option<i64>,
}

impl RequestBody for LaneRequest {
    const EXAMPLE: &'static str = "{}";
    const IS_OPTIONAL: bool = true;
}

pub(crate) async fn act(
    State(operator): State<Arc<Operator>>,
    caller: MayOperate,
    Acted(Id(lane), act): Acted<Id, Act>,
    Body(LaneRequest { count }): Body<LaneRequest>,
) -> Result<Json<Done>, ApiError> {
    if let Some(count) = count {
        confirm_jobs(read(&operator, &lane).await?.pending.into(), count)?;
    }
    let left = super::act(&operator.pool, &lane, act, &caller.name).await.map_err(explain)?;
    (operator.work_queued)();
    Ok(Json(Done { left, lane: read(&operator, &lane).await? }))
}

fn explain(error: LaneError) -> ApiError {
    match error {
        LaneError::NotFound => ApiError::NotFound(NO_LANE),
        LaneError::Halted | LaneError::Running | LaneError::HeadIsDead | LaneError::Escaped(_) | LaneError::Empty => {
            ApiError::Conflict(error.to_string())
        }
        LaneError::Database(error) => error.into(),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// A lane's id in the path.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Id(LaneKey);

impl Segment for Id {
    fn schema() -> Value {
        json!({"type": "string", "pattern": "^[0-9a-fA-F]{32}$"})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let lane = u128::from_str_radix(text, 16).ok().filter(|_| digits);
        let wrong = || ApiError::Invalid("a lane's id is 32 hexadecimal digits; see GET /api/v1/lanes".to_owned());
        lane.map(|lane| Self(lane.to_be_bytes())).ok_or_else(wrong)
    }
}

const ACTS: [Act; 4] = [Act::Pause, Act::Resume, Act::Skip, Act::Cancel];

impl Segment for Act {
    fn schema() -> Value {
        json!({"type": "string", "enum": ACTS.map(Act::as_str)})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        let act = ACTS.into_iter().find(|known| known.as_str() == text);
        act.ok_or(ApiError::NotFound("the action on a lane must be pause, resume, skip or cancel"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_its_bytes_in_hex_and_nothing_else_is_one() {
        let lane = [0, 1, 2, 250, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 255];
        assert_eq!(Id::read(&hex(&lane)).unwrap(), Id(lane));
        for bad in ["", "+0102fa0405060708090a0b0c0d0eff", "00", "zz0102fa0405060708090a0b0c0d0eff", &"0".repeat(33)] {
            assert!(Id::read(bad).is_err(), "{bad}");
        }
    }
}
