//! Executes operators' commands on a running gateway. Operators can replay deliveries, erase them or put them under a
//! legal hold. They can cancel, approve or reject jobs, and move jobs between handlers. Other commands pause and resume
//! work, retire handlers, and open or close breakers.
//!
//! Promise: every change commits together with its audit record. Commands for many jobs work in batches of limited
//! size. If jobs are left, the result says so, and the command can be repeated.

pub(crate) mod approval_actions;
pub(crate) mod breaker_actions;
mod cancel_actions;
pub(crate) mod erase_actions;
pub(crate) mod lane_actions;
pub(crate) mod legal_hold_actions;
mod pause_actions;
mod redrive;
pub(crate) mod replay;
mod retire;

use sqlx::PgConnection;

use crate::store::registry_queries;

pub(crate) use cancel_actions::{Cancelled, Chosen, cancel, count_cancellable};
pub(crate) use pause_actions::{Paused, pause, resume};
pub(crate) use redrive::{Redriven, redrive};
pub(crate) use retire::{Retired, retire, sweep};

/// The maximum number of jobs per transaction.
const BATCH: i64 = 500;

/// The maximum number of transactions per call, so that a call returns within seconds. If jobs remain, the caller
/// repeats the call.
const BATCHES: usize = 40;

/// Why an operator's command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SteerError {
    #[error("there is no handler {0:?}")]
    UnknownHandler(String),
    #[error("there is no source {0:?}")]
    UnknownSource(String),
    #[error("handler {handler:?} is not subscribed to source {source_name:?}")]
    NotSubscribed { handler: String, source_name: String },
    #[error("handler {0:?} can't be both the old and the new handler of the jobs")]
    Itself(String),
    #[error("{steps} steps may still have to be undone by handler {handler:?}")]
    Undoes { handler: String, steps: i64 },
    #[error("handler {to:?} is not subscribed to {}", .sources.join(", "))]
    NotTaken { to: String, sources: Vec<String> },
    #[error("the database did not answer")]
    Database(#[from] sqlx::Error),
}

/// Returns an error if the handler or the source is unknown, or if the handler was never subscribed to the source.
async fn must_exist(conn: &mut PgConnection, handler: Option<&str>, source: Option<&str>) -> Result<(), SteerError> {
    let (is_handler, is_source) =
        registry_queries::known(&mut *conn, handler.unwrap_or_default(), source.unwrap_or_default()).await?;
    match (handler, source) {
        (Some(handler), _) if !is_handler => Err(SteerError::UnknownHandler(handler.to_owned())),
        (_, Some(source)) if !is_source => Err(SteerError::UnknownSource(source.to_owned())),
        (Some(handler), Some(source))
            if registry_queries::places(conn, Some(handler), Some(source)).await?.is_empty() =>
        {
            Err(SteerError::NotSubscribed { handler: handler.to_owned(), source_name: source.to_owned() })
        }
        _ => Ok(()),
    }
}
