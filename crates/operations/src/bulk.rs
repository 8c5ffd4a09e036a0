//! Runs and controls a *bulk operation*: a bulk replay, an erasure or a restore, which works through
//! deliveries in small batches.
//!
//! Promise: an operation goes on if a gateway crashes, and no batch is applied twice. The operation is a row with a
//! cursor, and any gateway may work on a running row. A batch's transaction also moves the cursor, and commits
//! nothing if another gateway has moved it, or an operator has stopped the operation.

mod sql;

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use hookgate_api::ApiError;
use hookgate_api::Json;
use hookgate_api::openapi::{Accepted, DescribeResponse, Description};
use hookgate_base::states;
use hookgate_store::database::{begin, single, with_poll_timeout, with_timeout};
use hookgate_store::lease::{Lease, LeaseRow};
use hookgate_store::outage;
use hookgate_store::poller::{Poller, WorkFlag};
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::{DecodeRow, Statement};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

pub(super) use self::sql::move_cursor;
use crate::numbered::{self, Numbered};

/// The pause between two rounds if there is nothing to do.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for one round over all running operations of a kind.
const ROUND_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of deliveries that one query examines when looking for the next batch.
pub(super) const MAX_SCANNED_DELIVERIES: i64 = 5_000;

states! {
    /// The state of a bulk operation. Only a replay can be paused.
    enum BulkState {
        Running = "running",
        Paused = "paused",
        Done = "done",
        Cancelled = "cancelled",
    }
}

/// A bulk operation as the API shows it. Its table has the columns `state` and `ended_at`, and for [`move_cursor`] also
/// `cursor` and `last`.
pub trait BulkOperation: Numbered + Serialize + DeserializeOwned + JsonSchema {
    /// What messages and the audit trail call it.
    const NOUN: &str;
    /// Its path under `/api/v1`, which also names its background task in the log.
    const PATH: &str;
    /// Describes the operation that a repeated request gets, for `/openapi.json`.
    const SAME: &str;

    fn state(&self) -> &BulkState;
}

/// Works on the running operations until the future is dropped. In each round, `advance` gets each row of the query
/// `running`, even if it failed for another row. It returns whether this gateway is working on that operation. If so,
/// the next round follows after `tick`. While none is running, this waits for the poller to see `flags`.
pub(super) async fn run<B: BulkOperation, Row, Advance>(
    pool: &PgPool,
    running: &'static str,
    (poller, flags): (&Poller, &'static [WorkFlag]),
    tick: Duration,
    advance: impl Fn(Row) -> Advance,
) where
    Row: DecodeRow,
    Advance: Future<Output = sqlx::Result<bool>>,
{
    loop {
        let round = with_timeout(ROUND_TIMEOUT, async {
            let rows: Vec<Row> = with_poll_timeout(async {
                Statement::new(running).all(&mut *single(pool).await?).await
            })
            .await?;
            let mut is_busy = false;
            let mut failed = None;
            for row in rows {
                match advance(row).await {
                    Ok(is_working) => is_busy |= is_working,
                    Err(error) => failed = Some(error),
                }
            }
            failed.map_or(Ok(is_busy), Err)
        })
        .await;
        outage::record_result(B::PATH, &round);
        match round {
            Ok(true) => tokio::time::sleep(tick).await,
            Ok(false) => poller.wait(flags, IDLE_INTERVAL).await,
            Err(_) => tokio::time::sleep(IDLE_INTERVAL).await,
        }
    }
}

/// Lets one process work on an operation for five seconds. It only saves double work on objects, so nothing breaks if it
/// runs out. A process that fails releases it. The table needs the columns `worker` and `leased_until`.
pub(super) fn lease<B: BulkOperation>(id: i64, worker: Uuid) -> Lease {
    let row = LeaseRow {
        table: B::TABLE,
        key: vec![("id", id)],
        holder: "worker",
        stamp: None,
    };
    Lease::new(row, worker, Duration::from_secs(5))
}

/// What an operator can do to a bulk operation. Batches that have committed are not undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    Pause,
    Resume,
    Cancel,
}

impl Control {
    pub const ALL: [Self; 3] = [Self::Pause, Self::Resume, Self::Cancel];

    /// The word in the route's path and in the audit trail.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Cancel => "cancel",
        }
    }

    /// Returns the states that allow this control, and the resulting state.
    fn transition(self) -> (&'static [BulkState], BulkState) {
        match self {
            Self::Pause => (&[BulkState::Running], BulkState::Paused),
            Self::Resume => (&[BulkState::Paused], BulkState::Running),
            Self::Cancel => (
                &[BulkState::Running, BulkState::Paused],
                BulkState::Cancelled,
            ),
        }
    }
}

/// Pauses, resumes or cancels an operation, and fails unless it is in the resulting state afterwards. `detail` makes
/// the audit record's detail from the states before and after. Transaction: the change and its audit record commit
/// together.
pub(super) async fn control<B: BulkOperation>(
    pool: &PgPool,
    id: i64,
    control: Control,
    actor: &str,
    detail: fn(&BulkState, &BulkState) -> Value,
) -> Result<B, ApiError> {
    let (from, to) = control.transition();
    let mut tx = begin(pool).await?;
    if let Some(before) = sql::change_state::<B>(&mut tx, id, from, &to).await? {
        let action = format!("{}.{}", B::NOUN, control.verb());
        audit(
            &mut tx,
            actor,
            &action,
            &id.to_string(),
            &detail(&before, &to),
        )
        .await?;
    }

    let operation = numbered::read::<B>(&mut tx, id).await?;
    tx.commit().await?;
    let operation = operation.ok_or(B::NOT_FOUND)?;
    if *operation.state() != to {
        return Err(ApiError::Conflict(format!(
            "{} {id} is {}",
            B::NOUN,
            operation.state()
        )));
    }

    Ok(operation)
}

/// The response to a request that starts a bulk operation.
#[derive(Debug)]
pub enum Started<Plan, B> {
    /// The request has `plan`, so the deliveries were only counted.
    Planned(Plan),
    /// An identical operation exists, so no new one was started.
    Same(B),
    New(B),
}

impl<Plan: Serialize, B: Serialize> IntoResponse for Started<Plan, B> {
    fn into_response(self) -> Response {
        match self {
            Self::Planned(plan) => Json(plan).into_response(),
            Self::Same(operation) => Json(operation).into_response(),
            Self::New(operation) => Accepted(operation).into_response(),
        }
    }
}

impl<Plan: JsonSchema, B: BulkOperation> DescribeResponse for Started<Plan, B> {
    fn describe(route: &mut Description<'_>) {
        let either = json!({"anyOf": [route.schema::<Plan>(), route.schema::<B>()]});
        let says = format!(
            "Nothing new was started. With `plan`, the body counts what would be affected. Otherwise it describes {}",
            B::SAME
        );
        route.add_response(StatusCode::OK, &says, Some(("application/json", either)));
        route.add_json_response::<B>(StatusCode::ACCEPTED);
    }
}
