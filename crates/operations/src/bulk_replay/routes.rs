//! `/replays`: starts, lists and controls replays of many deliveries.

use axum::extract::FromRequestParts;
use chrono::TimeDelta;
use hookgate_api::confirmation::{Confirmation, MAX_UNCONFIRMED_ITEMS, is_confirmed, reason};
use hookgate_api::openapi::{DescribeRequest, Description};
use hookgate_api::{
    ActionPath, ApiError, Body, CURSOR, Caller, Json, JsonResult, LIMIT, Number, OperatorState,
    Path, Role, Routes, Segment,
};
use hookgate_idempotency::contract;
use hookgate_store::sql::requests::tenants;
use hookgate_store::sql::retention::partitions::{first_id_at, now};
use http::request::Parts;
use serde_json::{Value, json};

use super::api::{BulkReplay, BulkReplayRequest, OutcomeCounts, ReplayPlan};
use super::plan::plan;
use super::sql::{self, NewBulkReplay, PlanSnapshot};
use super::{ReplaySelection, outcome};
use crate::bulk::{self, Control, Started};
use crate::deliveries::Filter;
use crate::deliveries::api::DeliveryState;
use crate::filter::{DeliveryFilter, read_keys, stored_key};
use crate::numbered::{self, Numbered as _};

#[rustfmt::skip]
pub fn table(routes: Routes) -> Routes {
    routes
        .get("/replays", "Lists bulk replays, newest first", &[LIMIT, CURSOR], numbered::list::<BulkReplay>)
        .post(Role::Operate, "/replays", "Starts a bulk replay of the deliveries that match a filter; supports a dry run", start)
        .get("/replays/{id}", "Shows a bulk replay with its progress", &[], numbered::show::<BulkReplay>)
        .get("/replays/{id}/outcome", "Counts a bulk replay's deliveries that succeeded, failed again or still wait", &[], count_outcomes)
        .post(Role::Operate, "/replays/{id}/{act}", "Pauses, resumes or cancels a replay", control)
}

/// The default rate of a replay, in deliveries per second.
const DEFAULT_RATE: i32 = 50;
/// The highest rate that a request may set.
const MAX_RATE: i32 = 1_000;

async fn start(
    operator: OperatorState,
    caller: Caller,
    key: IdempotencyKey,
    Body(asked): Body<BulkReplayRequest>,
) -> Result<Started<ReplayPlan, BulkReplay>, ApiError> {
    let asked = asked.checked()?;
    let reason = reason(asked.reason.as_deref())?;
    let rate = asked.rate.unwrap_or(DEFAULT_RATE);
    let key = key.0.as_deref();
    let BulkReplayRequest {
        mut filter,
        only,
        handlers,
        force,
        run_uncertain,
        run_filtered,
        run_later_events,
        run_delayed,
        ..
    } = asked;
    filter.ordering_key = stored_key(filter.ordering_key.as_deref())?;
    let selection = ReplaySelection {
        filter,
        only,
        handlers,
        force,
        run_uncertain,
        run_filtered,
        run_later_events,
        run_delayed,
    };
    let request = json!(selection);

    let mut tx = operator.read().await?;
    if !asked.plan
        && let Some(there) = sql::find_identical(&mut tx, key, &request).await?
    {
        return existing_replay(there, &request);
    }
    selection.check_names(&mut tx).await?;
    let shown = asked.confirmation.as_ref();
    let snapshot = PlanSnapshot {
        planned_at: match shown {
            Some(shown) => shown.planned_at(),
            None => now(&mut tx).await?,
        },
        last_subscription: Some(sql::last_subscription(&mut tx).await?),
    };
    let end = snapshot
        .planned_at
        .checked_add_signed(TimeDelta::milliseconds(1));
    let range = selection
        .filter
        .range(first_id_at(end.unwrap_or_default()))?;
    if selection.filter.ordering_key.is_some()
        || selection.filter.exact.is_some()
        || selection.filter.tenant.is_some() && tenants::are_read(&mut tx).await?
    {
        drop(tx);
        read_keys(&operator, range).await?;
        tx = operator.read().await?;
    }
    let counts_later_events = asked.plan || shown.is_some() || run_later_events;
    let keys = &operator.data_keys;
    let covered = (range, shown.map(|_| snapshot));
    let plan = plan(
        &mut tx,
        keys,
        &selection,
        covered,
        rate,
        counts_later_events,
    )
    .await?;
    // Nobody can approve later events that were not counted.
    let is_complete = |plan: &ReplayPlan| !run_later_events || plan.later_events.unchecked == 0;
    let Some(mut plan) = plan.filter(is_complete) else {
        return Err(ApiError::invalid(
            "filter: its deliveries could not all be read and counted in 20 s; narrow it with after and before",
        ));
    };
    drop(tx);
    plan.confirmation = confirmation(&selection, snapshot, &plan).starting_after(range.after);
    if asked.plan {
        return Ok(Started::Planned(plan));
    }
    let (expected, unguarded, uncertain) = (plan.deliveries, plan.unguarded, plan.uncertain);
    plan.confirmation.check(shown, "the plan")?;
    if plan.overtaken > 0 && shown.is_none() && asked.count.is_none() {
        return Err(ApiError::Conflict(
            "this replay would run events that later ones have overtaken, and so could overwrite newer data: confirm \
             its plan (--plan), which counts the later events. To run those again afterwards, add --run-later-events"
                .to_owned(),
        ));
    }
    let may_repeat_effects = force || run_uncertain || run_later_events;
    if shown.is_none() || asked.count.is_some() {
        check_count(expected, may_repeat_effects, asked.count)?;
    }
    let asked_by = &*caller.name;
    let request = &request;
    let new = NewBulkReplay {
        asked_by,
        reason,
        request,
        key,
        rate,
        expected,
        unguarded,
        uncertain,
        range,
        snapshot,
    };
    match super::start(&operator.pool, &new).await? {
        Some(started) => Ok(Started::New(started)),
        // A concurrent request has just started the same replay.
        None => {
            let there = sql::find_identical(&mut *operator.read().await?, key, request).await?;
            let ended = ApiError::Conflict("the same replay has just ended: try again".to_owned());
            existing_replay(there.ok_or(ended)?, request)
        }
    }
}

/// Identifies a plan. The deliveries are too many to name, so the plan's time and their number bound them.
fn confirmation(
    selection: &ReplaySelection,
    snapshot: PlanSnapshot,
    plan: &ReplayPlan,
) -> Confirmation {
    // `Confirmation::starting_after` checks the start.
    let mut subject = selection.clone();
    subject.filter.after = None;

    let later_events = if selection.run_later_events {
        plan.later_events.events
    } else {
        0
    };
    // The operator must have seen that the replay leaves an older event to run last.
    let breaks_order = !selection.run_later_events && plan.later_events.objects > 0;
    Confirmation::for_plan(
        snapshot.planned_at,
        plan.deliveries + later_events,
        &(subject, snapshot.last_subscription, breaks_order),
    )
}

async fn count_outcomes(
    operator: OperatorState,
    Path(Number(id)): Path<Number>,
) -> JsonResult<OutcomeCounts> {
    let mut tx = operator.read().await?;
    numbered::read::<BulkReplay>(&mut tx, id)
        .await?
        .ok_or(BulkReplay::NOT_FOUND)?;
    outcome::count(&mut tx, id).await.map(Json)
}

/// Responds to a repeated request by returning `there`, the replay that already exists. Fails if that replay has the
/// same `Idempotency-Key` but different parameters.
fn existing_replay(
    there: BulkReplay,
    request: &Value,
) -> Result<Started<ReplayPlan, BulkReplay>, ApiError> {
    if there.request == *request {
        return Ok(Started::Same(there));
    }
    Err(ApiError::Conflict(format!(
        "this Idempotency-Key started replay {}, which has different parameters: use a new key",
        there.id
    )))
}

impl BulkReplayRequest {
    fn checked(self) -> Result<Self, ApiError> {
        let invalid = |text: &str| Err(ApiError::invalid(text));
        if self.filter == DeliveryFilter::default() {
            return invalid(
                "filter: select deliveries by source, event, handler, state, after, before, ordering_key or ids",
            );
        }
        if matches!(self.filter.state, Some(DeliveryState::Unknown(_))) {
            return Err(ApiError::Invalid(format!(
                "filter.state must be one of: {}",
                DeliveryState::NAMES.join(", ")
            )));
        }

        self.filter.check_ids()?;
        Filter::parse(&self.filter)?;
        if self.handlers.as_ref().is_some_and(Vec::is_empty) {
            return invalid("handlers must name at least one; without it, all handlers run");
        }
        if self
            .rate
            .is_some_and(|rate| !(1..=MAX_RATE).contains(&rate))
        {
            return Err(ApiError::Invalid(format!(
                "rate must be a whole number from 1 to {MAX_RATE}"
            )));
        }

        Ok(self)
    }
}

/// The request's `Idempotency-Key`.
#[derive(Debug)]
struct IdempotencyKey(Option<String>);

impl<S: Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        contract::optional_key(&parts.headers)
            .map(Self)
            .map_err(|problem| ApiError::Invalid(format!("Idempotency-Key: {problem}")))
    }
}

impl DescribeRequest for IdempotencyKey {
    fn describe(route: &mut Description<'_>) {
        route.idempotency_key("A second request with this key starts no second replay");
    }
}

/// Refuses a large or risky replay unless the operator's `count` is within 10% of `expected`, the number of matching
/// deliveries. Any other replay needs no `count`, but must not exceed one that is given.
fn check_count(
    expected: i64,
    may_repeat_effects: bool,
    count: Option<i64>,
) -> Result<(), ApiError> {
    let needs_count = expected > MAX_UNCONFIRMED_ITEMS || may_repeat_effects;
    if is_confirmed(expected, count) || !needs_count && count.is_none_or(|count| expected <= count)
    {
        return Ok(());
    }
    let what = if may_repeat_effects {
        " and may repeat side effects"
    } else {
        ""
    };
    Err(ApiError::Conflict(format!(
        "this replay covers {expected} deliveries{what}: confirm it with \"count\": {expected} (--count {expected})"
    )))
}

impl Segment for Control {
    fn schema() -> Value {
        json!({"type": "string", "enum": Self::ALL.map(Self::verb)})
    }

    fn read(text: &str) -> Result<Self, ApiError> {
        let control = Self::ALL.into_iter().find(|control| control.verb() == text);
        control.ok_or(ApiError::NotFound(
            "the action on a replay must be pause, resume or cancel",
        ))
    }
}

async fn control(
    operator: OperatorState,
    caller: Caller,
    ActionPath(Number(id), control): ActionPath<Number, Control>,
) -> JsonResult<BulkReplay> {
    bulk::control(
        &operator.pool,
        id,
        control,
        &caller.name,
        |before, after| json!({"before": before, "after": after}),
    )
    .await
    .map(Json)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_api::RequestBody;

    #[test]
    fn large_and_forced_replays_require_a_matching_count() {
        let is_confirmed = |expected, force, count| check_count(expected, force, count).is_ok();
        assert!(is_confirmed(1_000, false, None) && is_confirmed(0, false, None));
        assert!(is_confirmed(2, false, Some(3)) && !is_confirmed(15, false, Some(3)));
        assert!(!is_confirmed(1_001, false, None) && !is_confirmed(1, true, None));
        assert!(is_confirmed(1_001, false, Some(1_001)) && is_confirmed(1, true, Some(1)));
        assert!(is_confirmed(1_000, true, Some(1_100)) && !is_confirmed(1_000, true, Some(1_101)));
        assert!(
            !is_confirmed(5_000, false, Some(i64::MAX))
                && !is_confirmed(5_000, false, Some(i64::MIN))
        );
    }

    #[test]
    fn an_error_names_the_field() {
        for (body, field) in [
            ("{}", "filter"),
            (r#"{"filter": {"sauce": "a"}}"#, "sauce"),
            (r#"{"filter": {"state": "late"}}"#, "filter.state"),
            (r#"{"filter": {"ids": ["x"]}}"#, "filter.ids"),
            (r#"{"filter": {"ids": []}}"#, "filter.ids"),
            (r#"{"filter": {"source": "a"}, "rate": 0}"#, "rate"),
            (r#"{"filter": {"source": "a"}, "handlers": []}"#, "handlers"),
            (r#"{"filter": {"source": "a"}, "only": "some"}"#, "some"),
        ] {
            let error = BulkReplayRequest::read(body.as_bytes())
                .and_then(BulkReplayRequest::checked)
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            assert!(error.contains(field), "{body}: {error}");
        }
    }
}
