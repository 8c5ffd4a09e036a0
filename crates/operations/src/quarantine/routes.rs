//! `/refusals`: lists rejected requests, explains why they were rejected, and releases or dismisses them.
//! `receive/rejected/release.rs` verifies and records them.

use hookgate_api::confirmation::{Confirmation, MAX_UNCONFIRMED_ITEMS, is_confirmed};
use hookgate_api::{
    AFTER, ApiError, BEFORE, Body, CURSOR, Caller, Json, JsonResult, LIMIT, Operator,
    OperatorState, Page, Parameter, Parameters, Path, Role, Routes, SOURCE, Segment, TENANT, bound,
    cursor, masking,
};
use hookgate_base::headers;
use hookgate_config::explain::RequestOutcome;
use hookgate_providers::Request;
use hookgate_receive::rejected::release::{self, KnownDuplicates};
use hookgate_store::database::begin;
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::config::registry;
use hookgate_store::sql::requests::refusals as store;
use hookgate_store::sql::retention::partitions;
use hookgate_store::sql::search::Stamp;
use serde_json::{Value, json};
use sqlx::PgConnection;
use uuid::Uuid;

use super::api::{
    DismissRefusalsRequest, DismissedRefusals, Explanation, KeptRefusal, RecentRefusals,
    RefusalFilter, RefusalSummary, ReleasePlan, ReleaseRequest, ReleaseStatus, Released,
    ReleasedItem,
};
use super::{search, sql};
use crate::deliveries::{self, Range};

#[rustfmt::skip]
pub fn table(routes: Routes) -> Routes {
    routes
        .get("/refusals", "Lists the requests that this process recently rejected, with reasons, newest first", &[LIMIT], recent)
        .get_for_tenants("/refusals/kept", "Lists the quarantined requests of all gateways, newest first", SEARCH, list)
        .post(Role::Operate, "/refusals/release", "Verifies quarantined requests again, and stores those that now pass as deliveries", release)
        .post(Role::Operate, "/refusals/dismiss", "Stops reporting the requests that a source has rejected so far", dismiss)
        .get_for_tenants("/refusals/{id}", "Shows a quarantined request, and why it was rejected", &[], show)
}

/// The maximum number of quarantined requests that one API call releases.
const MAX_RELEASES_PER_CALL: usize = 500;

const SEARCH: &[Parameter] = &[
    SOURCE,
    TENANT,
    Parameter::text("reason", "Filter by the reason for rejection"),
    Parameter::text(
        "search",
        "An id, source, tenant, reason or sender address, or text in the body, URL or an unmasked header",
    ),
    AFTER,
    BEFORE,
    LIMIT,
    CURSOR,
];

async fn recent(operator: OperatorState, parameters: Parameters) -> JsonResult<RecentRefusals> {
    let limit = parameters.limit()? as usize;
    let counts = operator.refusals.counts();
    let items = operator.refusals.recent(limit);
    Ok(Json(RecentRefusals {
        counts,
        items,
        paths: operator.receiving.stray_paths(),
    }))
}

async fn list(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<RefusalSummary>> {
    crate::filter::read_tenants(&operator, parameters.get("tenant")).await?;
    let limit = parameters.limit()?;
    let range = Range::from_parameters(&parameters)?;
    let text = |name| parameters.get(name).map(str::to_owned);
    let filter = RefusalFilter {
        source: text("source"),
        tenant: text("tenant"),
        reason: text("reason"),
        ..RefusalFilter::default()
    };
    if let Some(text) = parameters.get("search") {
        return search::page(&operator, range, &filter, text, limit)
            .await
            .map(Json);
    }
    let items = sql::list(&mut *operator.read().await?, range, &filter, limit + 1).await?;
    Ok(Json(Page::cut(items, limit, |last| {
        cursor::encode_delivery(last.id)
    })))
}

impl From<RequestOutcome> for Explanation {
    fn from(answer: RequestOutcome) -> Self {
        let verdict = answer.verdict().to_owned();
        match answer {
            RequestOutcome::Delivery | RequestOutcome::Handshake => Self {
                accepted: true,
                verdict,
                reasons: Vec::new(),
            },
            RequestOutcome::Refused(_, reasons) => Self {
                accepted: false,
                verdict,
                reasons,
            },
        }
    }
}

/// A rejected request's id in the path.
#[derive(Debug)]
struct RefusalId(Uuid);

impl Segment for RefusalId {
    fn schema() -> Value {
        json!({"type": "string", "format": "uuid"})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        Uuid::parse_str(text).map(Self).map_err(|_| {
            ApiError::invalid(
                "the path needs the id of a rejected request, a UUID; GET /api/v1/refusals/kept lists them",
            )
        })
    }
}

async fn show(
    operator: OperatorState,
    caller: Caller,
    Path(RefusalId(id)): Path<RefusalId>,
) -> JsonResult<KeptRefusal> {
    let tenant = caller.tenant.as_deref().map(str::to_owned);
    let visible = RefusalFilter {
        tenant,
        ids: Some(vec![id]),
        ..RefusalFilter::default()
    };

    let mut tx = operator.read().await?;
    let refusal = match sql::count(
        &mut tx,
        Range {
            from: id,
            below: Uuid::max(),
        },
        &visible,
    )
    .await?
    {
        0 => None,
        _ => store::load(&mut tx, &operator.data_keys, id).await?,
    };
    drop(tx);
    let refusal = refusal.ok_or(ApiError::NotFound(
        "no rejected request is kept under this id: it was released, has expired, or was replaced by newer ones",
    ))?;
    let explanation = operator
        .receiving
        .explain(&refusal)
        .await
        .map(Explanation::from);
    let provider = operator
        .settings()
        .configured
        .provider(&refusal.source, &refusal.provider);
    let refusal = refusal.redacted(provider.as_ref());
    let headers = headers::decode(&refusal.headers);
    let content_type = headers
        .single("content-type")
        .ok()
        .flatten()
        .map(|value| value.escape_ascii().to_string());
    let request = Request {
        method: &refusal.method,
        url: &refusal.target,
        headers: &headers,
        body: &refusal.body,
    };
    let body = deliveries::api::Body::preview(&request, content_type, &refusal.provider);
    Ok(Json(KeptRefusal {
        method: refusal.method,
        target: masking::target(&refusal.target, provider.as_ref()),
        body,
        headers: masking::headers(&headers, provider.as_ref()),
        explanation,
        summary: RefusalSummary {
            id,
            at: Stamp(refusal.received_at),
            source: refusal.source,
            reason: refusal.reason,
            peer: refusal.peer,
            size: i32::try_from(refusal.body.len()).unwrap_or(i32::MAX),
        },
    }))
}

impl ReleaseRequest {
    fn checked(self) -> Result<Self, ApiError> {
        let is_planned = self.plan || self.confirmation.is_some();
        if self.filter == RefusalFilter::default() && !is_planned {
            return Err(ApiError::invalid(
                "filter: select requests by source, tenant, reason, after, before or ids",
            ));
        }
        if self
            .filter
            .ids
            .as_ref()
            .is_some_and(|ids| !(1..=MAX_RELEASES_PER_CALL).contains(&ids.len()))
        {
            return Err(ApiError::Invalid(format!(
                "filter.ids must have 1 to {MAX_RELEASES_PER_CALL} ids"
            )));
        }
        Ok(self)
    }

    /// Counts the requests that are to be released, and fails if the operator has agreed to fewer.
    async fn checked_plan(
        &self,
        tx: &mut PgConnection,
        range: Range,
    ) -> Result<ReleasePlan, ApiError> {
        let shown = self.confirmation.as_ref();
        let planned_at = match shown {
            Some(shown) => shown.planned_at(),
            None => partitions::now(tx).await?,
        };
        let cutoff = (self.plan || shown.is_some()).then_some(planned_at);
        let sources = sql::count_by_source(tx, range, &self.filter, cutoff).await?;
        let requests = sources.iter().map(|source| source.requests).sum();

        let filter = &self.filter;
        let subject = (&filter.source, &filter.tenant, &filter.reason, &filter.ids);
        let confirmation =
            Confirmation::for_plan(planned_at, requests, &subject).starting_after(range.from);
        confirmation.check(shown, "the list of rejected requests")?;

        let is_large = requests > MAX_UNCONFIRMED_ITEMS;
        let needs_count = match self.count {
            // Fewer are left if a corrected secret has released some.
            Some(count) => is_large || requests > count,
            None => is_large && cutoff.is_none(),
        };
        if needs_count && !is_confirmed(requests, self.count) {
            return Err(ApiError::Conflict(format!(
                "count: this releases {requests} requests; confirm it with \"count\": {requests} (--count {requests})"
            )));
        }

        Ok(ReleasePlan {
            requests,
            sources,
            confirmation,
        })
    }
}

impl ReleasedItem {
    fn new((id, released): (Uuid, release::Released)) -> Self {
        let (status, delivery, reason) = match released {
            release::Released::Recorded(recorded) => (
                recorded.status.as_str().to_owned().into(),
                Some(recorded.delivery),
                None,
            ),
            release::Released::Handshake => (ReleaseStatus::Handshake, None, None),
            release::Released::Refused(why) => (ReleaseStatus::Refused, None, Some(why.to_owned())),
        };
        Self {
            id,
            status,
            delivery,
            reason,
        }
    }
}

async fn release(
    operator: OperatorState,
    caller: Caller,
    Body(request): Body<ReleaseRequest>,
) -> JsonResult<Released> {
    let request = request.checked()?;
    let ReleaseRequest { filter, cursor, .. } = &request;
    crate::filter::read_tenants(&operator, filter.tenant.as_deref()).await?;
    let bound = |name: &str, text: &Option<String>| {
        text.as_deref().map(|text| bound(name, text)).transpose()
    };
    let mut range = Range {
        from: bound("filter.after", &filter.after)?.unwrap_or(Uuid::nil()),
        below: bound("filter.before", &filter.before)?.unwrap_or(Uuid::max()),
    };
    if let Some(text) = cursor {
        range.from = range.from.max(Uuid::from_u128(
            cursor::decode_delivery(text)?.as_u128().saturating_add(1),
        ));
    }
    if !operator.receiving.is_on() {
        return Err(ApiError::Conflict(
            "this gateway does not receive webhooks, so it can't verify requests: use one with the role ingest"
                .to_owned(),
        ));
    }

    let mut tx = operator.read().await?;
    if let Some(source) = &filter.source
        && !registry::known(&mut tx, "", source).await?.1
    {
        return Err(ApiError::Unknown(format!(
            "filter.source: no source has the name '{}'",
            source.escape_debug()
        )));
    }
    if request.plan || cursor.is_none() {
        let plan = request.checked_plan(&mut tx, range).await?;
        if request.plan {
            return Ok(Json(nothing_released(Some(plan))));
        }
    }

    let planned_at = request.confirmation.as_ref().map(Confirmation::planned_at);
    let limit = MAX_RELEASES_PER_CALL as i64 + 1;
    let mut ids = sql::oldest(&mut tx, range, filter, planned_at, limit).await?;
    drop(tx);
    if let Some(missing) = filter
        .ids
        .iter()
        .flatten()
        .find(|id| cursor.is_none() && !ids.contains(id))
    {
        return Err(ApiError::Unknown(format!(
            "filter.ids: no rejected request is kept under {missing}: it was released, has expired, or \
             was replaced by newer ones"
        )));
    }

    let more = ids.len() > MAX_RELEASES_PER_CALL;
    ids.truncate(MAX_RELEASES_PER_CALL);
    if ids.is_empty() {
        return Ok(Json(nothing_released(None)));
    }

    let selection = json!({ "filter": filter });
    let Operator {
        receiving,
        pool,
        data_keys,
        ..
    } = &**operator;
    let duplicates = if filter.ids.is_some() || filter.reason.as_deref() == Some(store::DUPLICATE) {
        KnownDuplicates::Run
    } else {
        KnownDuplicates::Keep
    };
    let actor = (&*caller.name, &selection);
    let results = release::release(receiving, pool, data_keys, &ids, duplicates, actor).await?;
    let last = results.last().map(|(id, _)| *id);
    let next = last
        .filter(|last| more || ids.last() != Some(last))
        .map(cursor::encode_delivery);
    let items: Vec<ReleasedItem> = results.into_iter().map(ReleasedItem::new).collect();
    let refused = items.iter().filter(|item| item.reason.is_some()).count();
    Ok(Json(Released {
        released: items.len() - refused,
        refused,
        items,
        next,
        plan: None,
    }))
}

fn nothing_released(plan: Option<ReleasePlan>) -> Released {
    Released {
        released: 0,
        refused: 0,
        items: Vec::new(),
        next: None,
        plan,
    }
}

/// Transaction: the dismissal and its audit record.
async fn dismiss(
    operator: OperatorState,
    caller: Caller,
    Body(DismissRefusalsRequest { source }): Body<DismissRefusalsRequest>,
) -> JsonResult<DismissedRefusals> {
    let mut tx = begin(&operator.pool).await?;
    if !registry::known(&mut tx, "", &source).await?.1 {
        return Err(ApiError::Unknown(format!(
            "source: no source has the name '{}'",
            source.escape_debug()
        )));
    }
    let dismissed = sql::dismiss(&mut tx, &source).await?;
    let detail = json!({ "dismissed": dismissed });
    audit(&mut tx, &caller.name, "refusals.dismiss", &source, &detail).await?;
    tx.commit().await?;
    Ok(Json(DismissedRefusals { dismissed }))
}
