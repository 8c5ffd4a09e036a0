//! Tries a condition or a script on stored events, with the code that routes and forwards them.
//!
//! A trial sends and stores nothing, and shows no more of a request than `/deliveries/{id}` does. A process runs one at
//! a time, on one delivery at a time, and holds no connection while a script runs.

mod api;
mod draft;
mod message;
mod written;

use std::time::{Duration, Instant};

use axum::extract::State;
use hookgate_api::{
    ApiError, Body, Json, JsonResult, Operator, OperatorState, Role, Routes, cursor,
};
use hookgate_operations::archive::or_archived;
use hookgate_operations::deliveries::api::{DeliveryState, DeliverySummary};
use hookgate_operations::deliveries::{self, Range};
use hookgate_operations::must_exist;
use hookgate_providers::Provider;
use hookgate_receive::routing::matching;
use hookgate_store::sql::requests::deliveries::{self as store, Stored};
use hookgate_store::sql::sql;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use uuid::Uuid;

use api::{Trial, TrialOutcome, TrialRequest, TrialResult, TriedEvent};
use draft::{Draft, StoredDelivery};

pub(crate) fn table(routes: Routes) -> Routes {
    routes.post(
        Role::Operate,
        "/trials",
        "Tests a condition or a script against stored events, without sending anything",
        route,
    )
}

/// A response gets no further event once it has this many, is this large, or has taken this long.
const MAX_EVENTS: usize = 25;
const MAX_RESPONSE_BYTES: usize = 4 << 20;
const TIME_LIMIT: Duration = Duration::from_secs(3);
/// How many deliveries are listed at once, of which a handler may take few.
const DELIVERIES_PER_QUERY: i64 = 200;
/// How long a trial waits for its turn.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

static TRIAL_PERMIT: Semaphore = Semaphore::const_new(1);

async fn route(
    State(operator): OperatorState,
    Body(request): Body<TrialRequest>,
) -> JsonResult<Trial> {
    let busy = |_| {
        ApiError::Conflict("another trial is still running in this gateway: try again".to_owned())
    };
    let permit = timeout(QUEUE_TIMEOUT, TRIAL_PERMIT.acquire())
        .await
        .map_err(busy)?;
    // A script runs on when its caller hangs up, so the permit must outlive the request.
    let running = tokio::spawn(async move {
        let _permit = permit;
        run(&operator, &request).await
    });
    running
        .await
        .map_err(|error| sqlx::Error::Decode(error.into()))?
        .map(Json)
}

async fn run(operator: &Operator, request: &TrialRequest) -> Result<Trial, ApiError> {
    let settings = operator.settings();
    let unknown =
        ApiError::NotFound("this gateway's file has no forward or pull handler of this name");
    let handlers = &settings.configured.deployed.handlers;
    let handler = request
        .handler
        .as_ref()
        .map(|name| handlers.get(name).ok_or(unknown))
        .transpose()?;
    if request
        .source
        .as_ref()
        .is_some_and(|name| name.contains('\0'))
    {
        return Err(ApiError::invalid("source: a name has no NUL"));
    }
    must_exist(
        &mut *operator.read().await?,
        None,
        request.source.as_deref(),
    )
    .await?;
    if let Some(id) = request.delivery {
        let found = deliveries::must_exist(&mut *operator.read().await?, id).await;
        or_archived(operator, id, found).await?;
    }

    let mut trial = Trial::default();
    let draft = match Draft::new(request, handler, &settings.configured, &mut trial).await {
        Ok(draft) => draft,
        Err(error) => {
            return Ok(Trial {
                error: Some(error),
                ..trial
            });
        }
    };

    let only = handler
        .map(|handler| &handler.from)
        .filter(|from| from.is_exact() && request.delivery.is_none());
    let source = request.source.as_deref().or(only.map(|from| from.as_str()));
    let mut trial_run = TrialRun {
        operator,
        draft,
        trial,
        chosen: request.delivery,
        began: Instant::now(),
        bytes: 0,
    };
    trial_run
        .deliveries(source, request.cursor.as_deref())
        .await?;
    Ok(trial_run.trial)
}

/// Goes back through the deliveries until the trial has `next` or `error`.
struct TrialRun<'a> {
    operator: &'a Operator,
    draft: Draft,
    trial: Trial,
    /// The delivery that was asked for. Its events are shown even if the handler does not take them.
    chosen: Option<Uuid>,
    began: Instant,
    bytes: usize,
}

impl TrialRun<'_> {
    async fn deliveries(
        &mut self,
        source: Option<&str>,
        from: Option<&str>,
    ) -> Result<(), ApiError> {
        let (newest, event) = from.map_or(Ok((Uuid::max(), 0)), parse_cursor)?;
        let below = Uuid::from_u128(self.chosen.unwrap_or(newest).as_u128().saturating_add(1));
        let mut range = Range {
            from: self.chosen.unwrap_or_default(),
            below,
        };
        loop {
            let page =
                deliveries::newest(self.operator, source, range, DELIVERIES_PER_QUERY).await?;
            for summary in &page.items {
                self.delivery(summary, if summary.id == newest { event } else { 0 })
                    .await?;
                if self.trial.next.is_some() || self.trial.error.is_some() {
                    return Ok(());
                }
            }
            let Some(next) = page.next else { return Ok(()) };
            range.below = cursor::decode_delivery(&next)?;
            if self.began.elapsed() > TIME_LIMIT {
                self.trial.next = Some(format!(
                    "{}.0",
                    Uuid::from_u128(range.below.as_u128().saturating_sub(1))
                ));
                return Ok(());
            }
        }
    }

    async fn delivery(&mut self, summary: &DeliverySummary, first: i32) -> Result<(), ApiError> {
        // A summary has only the first type of a batch.
        let is_taken = self.draft.takes_source(&summary.source)
            && (summary.events > 1 || self.draft.takes_type(summary.event_type.as_deref()));
        if !is_taken && self.chosen.is_none() || self.ends_before(summary.id, first) {
            return Ok(());
        }

        let stored = match load(self.operator, summary.id).await? {
            Ok(stored) => stored,
            Err(why) => {
                self.add(item(
                    summary,
                    TrialResult::new(TrialOutcome::Unavailable, vec![why]),
                ));
                return Ok(());
            }
        };
        let provider = self
            .operator
            .settings()
            .configured
            .provider(&stored.source, &stored.provider);
        let provider = provider.unwrap_or(Provider::DEFAULT);
        if let Err(error) = self.draft.refuse_guessing(&provider) {
            (self.trial.error, self.trial.items) = (Some(error), Vec::new());
            return Ok(());
        }

        let own = if summary.events > 1 {
            own_events(self.operator, summary.id).await?
        } else {
            None
        };
        let is_parked = matches!(summary.state, DeliveryState::Conflict);
        let own = own
            .filter(|_| !is_parked)
            .unwrap_or_else(|| (0..summary.events).collect());
        let arrived = StoredDelivery {
            stored: &stored,
            provider: &provider,
            own,
            is_batch: summary.events > 1,
            is_parked,
        };

        for event in first..summary.events {
            let event_type = matching::type_of(&stored, event).map(str::to_owned);
            if self.chosen.is_none() && !self.draft.takes_type(event_type.as_deref()) {
                continue;
            }
            if event > first && self.ends_before(summary.id, event) {
                break;
            }
            let (tried, deployed) = self.draft.evaluate(&arrived, event).await;
            let event = stored.batch.is_some().then_some(event);
            self.add(TriedEvent {
                event,
                event_type,
                deployed,
                ..item(summary, tried)
            });
        }
        Ok(())
    }

    fn add(&mut self, item: TriedEvent) {
        self.bytes += serde_json::to_vec(&item).map_or(0, |json| json.len());
        self.trial.items.push(item);
    }

    /// Leaves this event to the next request if a limit is reached.
    fn ends_before(&mut self, delivery: Uuid, event: i32) -> bool {
        let is_full = self.trial.items.len() >= MAX_EVENTS
            || self.bytes > MAX_RESPONSE_BYTES
            || self.began.elapsed() > TIME_LIMIT;
        self.trial.next = is_full.then(|| format!("{delivery}.{event}"));
        is_full
    }
}

/// Reads a cursor: a delivery, and the first of its events that is still to be tried.
fn parse_cursor(cursor: &str) -> Result<(Uuid, i32), ApiError> {
    let read = |(id, event): (&str, &str)| {
        Some((
            id.parse().ok()?,
            event.parse().ok().filter(|event: &i32| *event >= 0)?,
        ))
    };
    cursor
        .split_once('.')
        .and_then(read)
        .ok_or_else(|| ApiError::invalid("cursor: pass the `next` of a trial unchanged"))
}

/// The request, or why it can't be read.
async fn load(operator: &Operator, id: Uuid) -> sqlx::Result<Result<Stored, String>> {
    let mut tx = operator.read().await?;
    if store::erased_at(&mut tx, id).await?.is_some() {
        return Ok(Err("its content was erased".to_owned()));
    }
    match store::load(&mut tx, &operator.data_keys, id, None).await {
        Err(sqlx::Error::Decode(why) | sqlx::Error::Configuration(why)) => Ok(Err(why.to_string())),
        loaded => Ok(loaded?.ok_or_else(|| "it has just expired".to_owned())),
    }
}

/// The events of a batch that are no duplicates. `None` stands for all.
async fn own_events(operator: &Operator, id: Uuid) -> sqlx::Result<Option<Vec<i32>>> {
    let mut tx = operator.read().await?;
    let conn: &mut sqlx::PgConnection = &mut tx;
    sql!(
        "select own from hookgate.deliveries where id = $1 and own is not null",
        id
    )
    .optional_value(conn)
    .await
}

fn item(summary: &DeliverySummary, tried: TrialResult) -> TriedEvent {
    let DeliverySummary {
        id,
        source,
        event_type,
        received_at,
        ..
    } = summary.clone();
    TriedEvent {
        delivery: id,
        event: None,
        source,
        event_type,
        received_at,
        tried,
        deployed: None,
    }
}
