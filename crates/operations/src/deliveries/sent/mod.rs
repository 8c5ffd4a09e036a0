//! Shows what the attempts of forwards sent. Only the original request is stored, so the script that an attempt names is
//! run again, and its result is compared with the digest that the attempt recorded.

pub mod api;
mod rerun;
mod sql;

use std::time::{Duration, Instant};

use hookgate_api::{
    ApiError, HANDLER, Json, JsonResult, Operator, OperatorState, Parameter, Parameters, Path,
};
use hookgate_store::sql::requests::deliveries;
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::{DeliveryId, NO_DELIVERY};
use crate::archive::or_archived;
use api::{Sent, SentList, SentMessage, SentState};
use sql::{AttemptGroup, Selection};

pub(super) const PARAMETERS: &[Parameter] = &[
    HANDLER,
    Parameter::index("event", "The event's index in its request, from 0"),
    Parameter::index("run", "0 for the original job, or the number of a replay"),
];

/// The most items of one response, and the time after which it gets no further one.
const MAX_ITEMS: usize = 50;
const TIME_LIMIT: Duration = Duration::from_secs(3);

/// Limits the processors and the memory that operators' scripts take from deliveries.
static RERUNS: Semaphore = Semaphore::const_new(2);

pub(super) async fn route(
    operator: OperatorState,
    Path(DeliveryId(id)): Path<DeliveryId>,
    parameters: Parameters,
) -> JsonResult<SentList> {
    let (event, run) = (parameters.index("event")?, parameters.index("run")?);
    let selection = Selection {
        handler: parameters.get("handler"),
        event,
        run,
    };
    or_archived(&operator, id, list(&operator, id, &selection).await)
        .await
        .map(Json)
}

async fn list(
    operator: &Operator,
    id: Uuid,
    selection: &Selection<'_>,
) -> Result<SentList, ApiError> {
    let mut tx = operator.read().await?;
    let began = Instant::now();
    super::must_exist(&mut tx, id).await?;
    let is_erased = deliveries::erased_at(&mut tx, id).await?.is_some();
    let all = sql::attempt_groups(&mut tx, id, selection, MAX_ITEMS as i64 + 1).await?;
    drop(tx);
    let count = all.len();
    let mut items = Vec::new();
    for alike in all.into_iter().take(MAX_ITEMS) {
        if !items.is_empty() && began.elapsed() > TIME_LIMIT {
            break;
        }
        let (state, note, message) = explain(operator, id, &alike, is_erased).await?;
        let AttemptGroup {
            handler,
            event,
            run,
            attempts,
            script,
            ..
        } = alike;
        items.push(Sent {
            handler,
            event,
            run,
            attempts,
            state,
            note,
            script,
            message,
        });
    }

    Ok(SentList {
        more: items.len() < count,
        items,
    })
}

const UNSENT: &str = "Nothing was sent: the attempt ended before that.";

type Explained = (SentState, String, Option<SentMessage>);

fn fetches(operator: &Operator, forward: &str) -> bool {
    let settings = operator.settings();
    let target = settings.configured.destinations.get(forward);
    target.is_some_and(|target| target.fetches)
}

async fn explain(
    operator: &Operator,
    id: Uuid,
    alike: &AttemptGroup,
    is_erased: bool,
) -> Result<Explained, ApiError> {
    let (state, note) = match (alike.script, alike.sent) {
        _ if alike.is_lost => (
            SentState::Unavailable,
            "The worker stopped before it recorded what it sent.",
        ),
        (None, _) if alike.is_skipped => (SentState::Nothing, UNSENT),
        _ if alike.is_skipped => (
            SentState::Skipped,
            "The script skipped this event, so nothing was sent.",
        ),
        (None, _) if alike.is_unsent => (SentState::Nothing, UNSENT),
        (None, _) if fetches(operator, &alike.handler) => (
            SentState::Unavailable,
            "This forward sets `fetch`, so it may have added the current object to the original. Fetched objects are not stored.",
        ),
        (None, _) => (
            SentState::Original,
            "There was no transformation: the forward passed the original on unchanged, alone or in a batch.",
        ),
        _ if is_erased => (
            SentState::Erased,
            "The payload was erased, so what the script made of it can't be shown.",
        ),
        (_, None) => (
            SentState::Nothing,
            "Nothing was sent: the script failed, or the attempt ended before it ran.",
        ),
        (Some(script), Some(sent)) => {
            let _turn = RERUNS.acquire().await;
            match rerun::explain(operator, id, alike, (script, sent))
                .await?
                .ok_or(NO_DELIVERY)?
            {
                (SentState::Transformed, _, message) if alike.is_unsent => {
                    let note = "Nothing was sent, and the attempt's error says why. The script had made this.";
                    return Ok((SentState::Nothing, note.to_owned(), message));
                }
                _ if alike.is_unsent => (SentState::Nothing, UNSENT),
                explained => return Ok(explained),
            }
        }
    };
    Ok((state, note.to_owned(), None))
}
