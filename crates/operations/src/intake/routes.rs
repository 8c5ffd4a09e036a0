//! `/intake`: shows the intake log's backlog, and lists, retries and discards what the bucket log has set aside.

use futures_util::{StreamExt, TryStreamExt, stream};
use hookgate_api::{
    ApiError, Body, CURSOR, Caller, Json, JsonResult, LIMIT, OperatorState, Page, Parameters, Role,
    Routes,
};
use hookgate_health::readiness::TIME_LIMIT;
use hookgate_receive::intake::Report;
use hookgate_receive::intake::bucket::name::Reason;
use hookgate_receive::intake::bucket::{Content, Inspector, SetAside};
use hookgate_store::database::{single, with_timeout};
use hookgate_store::sql::search::Stamp;
use hookgate_store::sql::system::session;

use super::api::{SetAsideObject, SetAsideRequest, SetAsideResult, SetAsideSelection};
use super::{Action, act, inspector};

#[rustfmt::skip]
pub fn table(routes: Routes) -> Routes {
    routes
        .get("/intake", "Shows the intake log's backlog, even while the database is unavailable", &[], show)
        .get("/intake/set-aside", "Lists the objects that were set aside in the intake log's bucket", &[LIMIT, CURSOR], list)
        .post(Role::Operate, "/intake/set-aside/retry", "Returns objects that were set aside to the intake log", retry)
        .post(Role::Admin, "/intake/set-aside/discard", "Permanently deletes objects that were set aside", discard)
}

/// The largest object that is opened for a list, and how many are opened at once.
const OPENED: (u64, usize) = (1 << 20, 8);

async fn show(operator: OperatorState) -> JsonResult<Report> {
    let logs = &operator.receiving.logs;
    // A process that receives no webhooks may not have noticed an outage, although other gateways are filling the
    // shared bucket. So check directly whether the database accepts writes.
    let takes_writes = async { logs.bucket.is_none() || takes_writes(&operator).await };
    let ((), takes_writes) = tokio::join!(logs.refresh(), takes_writes);
    let mut report = logs.report().ok_or(ApiError::NotFound(
        "this process has no intake log: see `intake.log`",
    ))?;
    report.status.database_away |= !takes_writes;
    Ok(Json(report))
}

async fn takes_writes(operator: &OperatorState) -> bool {
    let asked = async { session::may_write(&mut *single(&operator.pool).await?).await };
    with_timeout(TIME_LIMIT, asked).await.unwrap_or(false)
}

async fn list(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<SetAsideObject>> {
    let limit = parameters.limit()?;
    let after = parameters.get("cursor").unwrap_or_default();
    let inspector = inspector(&operator)?;
    let objects = inspector
        .survey()
        .await?
        .aside
        .into_iter()
        .filter(|object| *object.place > *after);
    let Page { items, next } =
        Page::cut(objects.take(limit as usize + 1).collect(), limit, |last| {
            last.place.clone()
        });
    let shown: Vec<_> = items
        .into_iter()
        .map(|object| shown(inspector, object))
        .collect();
    Ok(Json(Page {
        items: stream::iter(shown).buffered(OPENED.1).try_collect().await?,
        next,
    }))
}

async fn shown(inspector: &Inspector, object: SetAside) -> Result<SetAsideObject, ApiError> {
    let content = if object.size <= OPENED.0 {
        Some(inspector.open(&object).await?)
    } else {
        None
    };
    let advice = match (&content, object.reason) {
        (_, Reason::Foreign) => {
            "hookgate did not write it: find out who can write to the bucket, and discard it".into()
        }
        (_, Reason::Damaged) => {
            "it was altered, renamed or forged, and is never recorded: find out who can write to the \
                                 bucket, have the providers resend that time's events, and discard it"
                .into()
        }
        (Some(Content::Unreadable(why)), _) => why.clone(),
        (_, Reason::Refused) => "the database refuses it or does not know its source, and the log line \
                                 `intake.set_aside` says which: fix that and retry it, or discard it"
            .into(),
        (_, Reason::UnknownKey) => "a gateway lacked its sealing key: give all the same keys, and retry it".into(),
        (_, Reason::UnknownFormat) => "a newer release wrote it: upgrade every gateway, and retry it".into(),
    };
    let requests = match &content {
        Some(Content::Requests(requests)) => inspector.describe(requests, None),
        _ => Vec::new(),
    };
    let requests = requests.into_iter();
    Ok(SetAsideObject {
        object: object.place,
        reason: object.reason.as_str().to_owned(),
        advice,
        bytes: object.size,
        set_aside_at: Stamp(object.since),
        requests: requests
            .map(|it| SetAsideRequest {
                id: it.id,
                source: it.source,
                received_at: Stamp(it.received_at),
            })
            .collect(),
    })
}

async fn retry(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<SetAsideSelection>,
) -> JsonResult<SetAsideResult> {
    act(&operator, Action::Retry, &request, &caller.name)
        .await
        .map(Json)
}

async fn discard(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<SetAsideSelection>,
) -> JsonResult<SetAsideResult> {
    act(&operator, Action::Discard, &request, &caller.name)
        .await
        .map(Json)
}
