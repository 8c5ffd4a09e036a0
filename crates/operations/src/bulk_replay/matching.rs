//! Finds the deliveries and handlers that a bulk replay selects.
//!
//! The search reads one *window* at a time, which is a range of deliveries that is small enough for one query. Three
//! queries share the step `matching` in `matching.sql`, so that a replay selects what its plan counted:
//!
//! - `candidates` finds the deliveries whose payloads `conditions.rs` must check. It runs first.
//! - `count` returns the numbers for the plan (`plan.rs`), which an operator sees before starting the replay.
//! - `next` returns the deliveries for the next batches of a running replay (`mod.rs`).
//!
//! Two cases can repeat a side effect, so the operator must opt in to them. A dead job is *uncertain* if its last
//! attempt may have taken effect. A delivery is *unguarded* if it was restored from the archive and its *guards*, such
//! as the stored results of `cx.step`, have expired.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use hookgate_base::sealing::DataKeys;
use hookgate_store::sql::Statement;
use hookgate_store::sql::file::sql_file;
use hookgate_store::sql::queue::waiting::Delays;
use hookgate_store::sql::search::Stamp;
use hookgate_store::sql::search::lookup::{self, Prefilter, SearchHint};
use hookgate_store::sql::search::scan::{Order, Range, Window};
use serde_json::Value;
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use super::conditions::ConditionResults;
use super::sql::PlanSnapshot;
use crate::deliveries::{Filter, Matches};
use crate::replay::PartState;

/// The time limit for searching the error messages and bodies of one window.
pub(super) const CONTENT_SEARCH_TIME_LIMIT: Duration = Duration::from_millis(500);

/// The criteria by which a bulk replay selects deliveries and jobs.
#[derive(Debug, Clone, Default)]
pub(super) struct Criteria {
    /// A source, or a template for all of its endpoints.
    pub(super) source: Option<i32>,
    pub(super) tenant: Option<String>,
    /// A LIKE pattern for the event type.
    pub(super) event: Option<String>,
    pub(super) ordering_key: Option<String>,
    pub(super) ids: Option<Vec<Uuid>>,
    /// The delivery states that match, or `None` for all.
    pub(super) states: Option<Vec<String>>,
    /// If set, only this handler's jobs are considered when a delivery's state is compared with `states`.
    pub(super) state_handler: Option<String>,
    /// The handlers that run, or `None` for all. Unless `state_handler` is set, each one's own jobs are compared with `states`.
    pub(super) handlers: Option<Vec<String>>,
    /// The job states to replay. A delivery is replayed to a handler if that handler's job has one of these states.
    pub(super) replayed: Vec<String>,
    /// Whether to replay restored deliveries whose guards have expired, and events that succeeded under a former name.
    pub(super) force: bool,
    /// Whether dismissed jobs are replayed like other dead jobs.
    pub(super) runs_dismissed: bool,
    /// The filter that the list of deliveries uses. It is set only if the fields above can't express the request, as
    /// with a search in bodies.
    pub(super) search: Option<Filter>,
    /// If `search` filters by attempts, the pairs of delivery and handler that match in the current window.
    pub(super) among: Option<Matches>,
    /// When the plan was made, so that later matches can be excluded. It is `None` while the plan is being counted.
    pub(super) counted: Option<PlanSnapshot>,
    /// Whether the replay shortens the wait of jobs whose handler has a `delay` or `debounce`.
    pub(super) delays: Delays,
    /// The results of checking the handlers' conditions against the payloads of the current window.
    pub(super) conditions: ConditionResults,
}

impl Criteria {
    /// Returns the first window of the range, with up to `limit` deliveries, and updates `among` for it.
    pub(super) async fn window(
        &mut self,
        conn: &mut PgConnection,
        keys: &DataKeys,
        range: Range,
        limit: i64,
    ) -> sqlx::Result<Window> {
        if let Some(search) = &self.search {
            let prefilter = search.prefilter(conn).await?;
            let mut window =
                lookup::window(conn, &prefilter, (range, Order::OldestFirst), limit).await?;
            search
                .narrow(
                    conn,
                    keys,
                    &mut window,
                    (usize::MAX, Instant::now() + CONTENT_SEARCH_TIME_LIMIT),
                )
                .await?;
            self.among = search.by_handler(conn, keys, &window).await?;
            return Ok(window);
        }

        // An index can narrow the search by state only if there is exactly one state.
        let state = self.states.as_deref().and_then(|states| {
            if let [only] = states {
                Some(only.as_str())
            } else {
                None
            }
        });
        let hint = SearchHint::new(self.ids.as_deref(), self.ordering_key.as_deref(), state);
        let prefilter = Prefilter::new(conn, hint, self.source, self.tenant.as_deref()).await?;
        lookup::window(conn, &prefilter, (range, Order::OldestFirst), limit).await
    }
}

/// The queries at the end of `matching.sql`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Query {
    Candidates,
    Count,
    Next { limit: i64 },
}

fn statement(query: Query, window: &Window, criteria: &Criteria) -> Statement {
    let limit = match query {
        Query::Next { limit } => Some(limit),
        Query::Candidates | Query::Count => None,
    };
    let states = criteria.states.as_deref().unwrap_or_default();
    let plan = criteria.counted;

    let (found_deliveries, found_handlers): (Vec<Uuid>, Vec<String>) =
        criteria.among.iter().flatten().cloned().unzip();
    let (excluded_deliveries, excluded_handlers): (Vec<Uuid>, Vec<i32>) =
        criteria.conditions.excluded.iter().copied().unzip();
    let (admitted_deliveries, admitted_handlers): (Vec<Uuid>, Vec<i32>) =
        criteria.conditions.admitted.iter().copied().unzip();

    sql_file!(
        "matching.sql",
        sections = [
            finds_candidates = query == Query::Candidates,
            counts = query == Query::Count,
            is_window_listed = window.is_listed(),
            shortens_delays = criteria.delays == Delays::Shorten,
            ends_delays = criteria.delays == Delays::End,
            skips_dismissed = !criteria.runs_dismissed,
            has_state_handler = criteria.state_handler.is_some(),
            has_handlers = criteria.handlers.is_some(),
            searches_attempts = criteria.among.is_some(),
            selects_dead = states == ["dead"],
            selects_done = states == ["done"],
            // There are several states only if the filter names a handler but no state.
            selects_received = states.len() > 1,
        ],
        parameters = [
            window_after = window.range.after,
            window_last = window.range.last,
            window_ids = window.listed(),
            source = criteria.source,
            event = &criteria.event,
            ordering_key = &criteria.ordering_key,
            ids = &criteria.ids,
            states = &criteria.states,
            state_handler = &criteria.state_handler,
            handlers = &criteria.handlers,
            replayed_states = &criteria.replayed,
            force = criteria.force,
            tenant = &criteria.tenant,
            found_deliveries = found_deliveries,
            found_handlers = found_handlers,
            planned_at = plan.map(|plan| plan.planned_at),
            last_planned_subscription = plan.and_then(|plan| plan.last_subscription),
            excluded_deliveries = excluded_deliveries,
            excluded_handlers = excluded_handlers,
            admitted_deliveries = admitted_deliveries,
            admitted_handlers = admitted_handlers,
            limit = limit,
            max_listed_uncertain = MAX_LISTED_UNCERTAIN as i32,
        ],
    )
}

/// A delivery and a handler for which the payload must be read to decide whether anything runs. Either the state is
/// selected but the handler's condition may exclude the delivery, or the state is not selected but the delivery is a
/// batch whose filtered events may match now.
#[derive(Debug, FromRow)]
pub(super) struct Candidate {
    pub(super) id: Uuid,
    /// The original size of the body, in bytes.
    pub(super) size: i32,
    pub(super) events: i32,
    /// The events that are not duplicates, or `None` for all.
    pub(super) own: Option<Vec<i32>>,
    pub(super) handler: i32,
    pub(super) subscription: i32,
    pub(super) patterns: Vec<String>,
    pub(super) condition: Option<Value>,
    /// Whether the state of its jobs is one that the replay runs.
    pub(super) is_selected: bool,
}

/// Returns the window's candidates, oldest first.
pub(super) async fn candidates(
    conn: &mut PgConnection,
    window: &Window,
    criteria: &Criteria,
) -> sqlx::Result<Vec<Candidate>> {
    statement(Query::Candidates, window, criteria)
        .all(conn)
        .await
}

/// A delivery that needs a replay.
#[derive(Debug, FromRow)]
pub(super) struct DeliveryToReplay {
    pub(super) id: Uuid,
    pub(super) events: i32,
    /// The handlers that run.
    pub(super) handlers: Vec<String>,
}

/// Returns up to `limit` deliveries of the window that need a replay, oldest first.
pub(super) async fn next(
    conn: &mut PgConnection,
    window: &Window,
    criteria: &Criteria,
    limit: i64,
) -> sqlx::Result<Vec<DeliveryToReplay>> {
    statement(Query::Next { limit }, window, criteria)
        .all(conn)
        .await
}

/// A row of the result of `count`. It covers either one handler and state, or the total.
#[derive(Debug, Clone, PartialEq, FromRow)]
pub(super) struct Count {
    /// The handler that this row counts, or `None` if the row is the total for all handlers.
    pub(super) handler: Option<String>,
    pub(super) state: Option<PartState>,
    /// Whether this row counts restored deliveries whose guards have expired. `None` in the total.
    pub(super) is_unguarded: Option<bool>,
    /// Whether this row counts deliveries that the handler's condition excludes. `None` in the total.
    pub(super) is_excluded: Option<bool>,
    /// The number of matching deliveries.
    pub(super) deliveries: i64,
    /// How many of the matching deliveries would be replayed.
    pub(super) replayed: i64,
    /// Their ids, except in the total.
    pub(super) replayed_ids: Option<Vec<Uuid>>,
    /// How many of those have a cancelled job that would run.
    pub(super) cancelled: i64,
    /// How many have a dead job that later events have overtaken.
    pub(super) overtaken: i64,
    /// How many have something to replay, but no guards. `replayed` includes them only if the replay is forced.
    pub(super) unguarded: i64,
    /// How many have an uncertain dead job, and the first [`MAX_LISTED_UNCERTAIN`] of them.
    pub(super) uncertain: i64,
    pub(super) uncertain_ids: Option<Vec<Uuid>>,
    pub(super) oldest: Option<Stamp>,
    pub(super) newest: Option<Stamp>,
}

/// How many deliveries with an uncertain job a plan names.
pub(super) const MAX_LISTED_UNCERTAIN: usize = 20;

/// Counts the matches in the window. Returns one row per handler and job
/// state, plus a total. `oldest` and `newest` cover only the deliveries that would be replayed.
pub(super) async fn count(
    conn: &mut PgConnection,
    window: &Window,
    criteria: &Criteria,
) -> sqlx::Result<Vec<Count>> {
    statement(Query::Count, window, criteria).all(conn).await
}
