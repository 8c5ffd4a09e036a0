//! Queries for the table `bulk_replays`, which stores each bulk replay and its progress, and the search for the
//! deliveries that a bulk replay selects.
//!
//! The search reads one *window* at a time, which is a range of deliveries that is small enough for one query. Three
//! queries share the clauses that `matching` builds, so that a replay selects what its plan counted:
//!
//! - `candidates` finds the deliveries whose payloads `conditions.rs` must check. It runs first.
//! - `count` returns the numbers for the plan (`plan.rs`), which an operator sees before starting the replay.
//! - `next` returns the deliveries for the next batches of a running replay (`mod.rs`).
//!
//! Two cases can repeat a side effect, so the operator must opt in to them. A dead job is *uncertain* if its last
//! attempt may have taken effect. A delivery is *unguarded* if it was restored from the archive and its *guards*, such
//! as the stored results of `cx.step`, have expired.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use hookgate_api::ApiError;
use hookgate_base::sealing::DataKeys;
use hookgate_store::sql::admin::replays::orphaned_call;
use hookgate_store::sql::config::former_names;
use hookgate_store::sql::ordering::ordering_keys::has_key;
use hookgate_store::sql::queue::attempts::{SKIPPED, is_unhandled};
use hookgate_store::sql::queue::dead::is_uncertain;
use hookgate_store::sql::queue::waiting::Delays;
use hookgate_store::sql::requests::tenants::DELIVERY_TENANT;
use hookgate_store::sql::retention::restored::{UNGUARDED, all_dead};
use hookgate_store::sql::retention::scope::selects;
use hookgate_store::sql::search::lookup::{self, Prefilter, SearchHint};
use hookgate_store::sql::search::scan::{Order, Range, Window, matches_event_type};
use hookgate_store::sql::search::{Stamp, like_stored, state};
use hookgate_store::sql::{Statement, sql};
use serde_json::Value;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::api::BulkReplay;
use super::conditions::ConditionResults;
use crate::deliveries::Filter;
use crate::deliveries::Matches;
use crate::numbered::Numbered;
use crate::replay::PartState;
use crate::replay::api::Replayed;

/// The time limit for searching the error messages and bodies of one window.
pub(super) const CONTENT_SEARCH_TIME_LIMIT: Duration = Duration::from_millis(500);

const COLUMNS: &str =
    "id, state, asked_at, asked_by, reason, request, rate, expected, replayed, queued, redriven, hastened,
    unguarded, uncertain, ended_at";

impl Numbered for BulkReplay {
    const TABLE: &str = "hookgate.bulk_replays";
    const COLUMNS: &str = COLUMNS;
    const NOT_FOUND: ApiError =
        ApiError::NotFound("there is no replay with this number; GET /api/v1/replays lists them");

    fn id(&self) -> i64 {
        self.id
    }
}

/// A bulk replay to start.
#[derive(Debug)]
pub(super) struct NewBulkReplay<'a> {
    pub(super) asked_by: &'a str,
    pub(super) reason: Option<&'a str>,
    pub(super) request: &'a Value,
    /// The request's idempotency key.
    pub(super) key: Option<&'a str>,
    /// The rate limit, in deliveries per second.
    pub(super) rate: i32,
    /// The number of deliveries that the plan counted.
    pub(super) expected: i64,
    pub(super) unguarded: i64,
    pub(super) uncertain: i64,
    pub(super) range: Range,
}

/// Stores a bulk replay. Returns `None` if its idempotency key was already used, or an identical replay is running or
/// paused.
pub(super) async fn insert(
    conn: &mut PgConnection,
    new: &NewBulkReplay<'_>,
) -> sqlx::Result<Option<BulkReplay>> {
    let query = format!(
        "insert into hookgate.bulk_replays (asked_by, reason, request, key, rate, expected, cursor, last, unguarded, uncertain,
                                            last_subscription)
         values ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, (select max(id) from hookgate.subscriptions))
             on conflict do nothing returning {COLUMNS}"
    );
    let NewBulkReplay {
        asked_by,
        reason,
        request,
        key,
        rate,
        expected,
        unguarded,
        uncertain,
        range,
    } = new;
    sql!(
        AssertSqlSafe(query),
        asked_by,
        reason,
        request,
        key,
        rate,
        expected,
        range.after,
        range.last,
        unguarded
    )
    .bind(uncertain)
    .optional(conn)
    .await
}

/// Returns the bulk replay with this idempotency key. If there is none, returns a running or paused replay with an
/// identical request.
pub(super) async fn find_identical(
    conn: &mut PgConnection,
    key: Option<&str>,
    request: &Value,
) -> sqlx::Result<Option<BulkReplay>> {
    let query = format!(
        "select {COLUMNS} from hookgate.bulk_replays
          where key = $1 or (md5(request::text) = md5($2::jsonb::text) and state in ('running', 'paused'))
          order by key is not distinct from $1 desc limit 1"
    );
    sql!(AssertSqlSafe(query), key, request)
        .optional(conn)
        .await
}

/// When a replay was planned. Jobs that end and handlers that subscribe after that are left out.
#[derive(Debug, Clone, Copy, FromRow)]
pub(super) struct PlanSnapshot {
    pub(super) asked_at: DateTime<Utc>,
    /// The highest subscription id at that time, or `None` if an earlier release started the replay.
    last_subscription: Option<i32>,
}

/// A running bulk replay.
#[derive(Debug, Clone, FromRow)]
pub(super) struct RunningReplay {
    pub(super) id: i64,
    #[sqlx(flatten)]
    pub(super) counted: PlanSnapshot,
    pub(super) asked_by: String,
    pub(super) request: Value,
    /// The id up to which the deliveries have been processed.
    pub(super) cursor: Uuid,
    /// The id at which the replay ends.
    pub(super) last: Uuid,
    /// The number of deliveries that the replay's rate limit allows right now.
    pub(super) allowed: i64,
}

/// Selects each [`RunningReplay`].
///
/// The rate limit is a token bucket that is stored as one timestamp, `paced_at`. Each second since then allows `rate`
/// deliveries. For example, with a rate of 200 and a `paced_at` of 0.25 seconds ago, `allowed` is 50. At most one
/// second counts, so that a pause or a crash is not followed by a large burst.
pub(super) const RUNNING: &str = "
    select id, asked_at, last_subscription, asked_by, request, cursor, last,
           floor(least(extract(epoch from clock_timestamp() - paced_at), 1) * rate)::bigint as allowed
      from hookgate.bulk_replays where state = 'running' order by id";

/// Adds a batch of `deliveries` to a bulk replay's counters, and charges it to the rate limit.
///
/// Each delivery moves `paced_at` forward by `1 / rate` seconds. As in `RUNNING`, unused time beyond one second is
/// discarded first.
pub(super) async fn add_counts(
    conn: &mut PgConnection,
    id: i64,
    deliveries: usize,
    done: &Replayed,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.bulk_replays
            set replayed = replayed + $2, queued = queued + $3, redriven = redriven + $4, hastened = hastened + $5,
                paced_at = greatest(paced_at, clock_timestamp() - interval '1 second') + interval '1 second' * $2 / rate
          where id = $1";

    let counts = [
        deliveries,
        done.queued.len(),
        done.redriven.len(),
        done.hastened.len(),
    ];
    counts
        .into_iter()
        .fold(sql!(query, id), |statement, count| {
            statement.bind(count as i64)
        })
        .run(conn)
        .await
}

/// Whether a handler of this name has a subscription. With `or_retired`, a retired handler counts too.
pub(super) async fn subscribes(
    conn: &mut PgConnection,
    handler: &str,
    or_retired: bool,
) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.subscriptions
                         where parent is null
                           and handler = (select id from hookgate.handlers where name = $1 and ($2 or retired_at is null)))";
    sql!(query, handler, or_retired).value(conn).await
}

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

/// Returns SQL that filters the deliveries of the window (alias `d`). Each delivery is joined with one row (alias `w`) per
/// subscribed handler, which holds the state of that handler's job. Subscriptions are looked up by the delivery's
/// source, or its template, so that a delivery costs the same however many sources there are.
///
/// [`bind_parameters`] binds these parameters. All but the window are fields of [`Criteria`].
///
/// | parameters | values |
/// | --- | --- |
/// | $1 to $3 | the window |
/// | $4, $5, $6, $7 | `source`, `event`, `ordering_key`, `ids` |
/// | $8, $9, $10 | `states`, `state_handler`, `handlers` |
/// | $11, $12, $13 | `replayed`, `force`, `tenant` |
/// | $14, $15 | the deliveries and handler names of `among` |
/// | $16, $17 | from `counted`: the time of the plan, and the newest subscription at that time |
/// | $18 to $21 | from `conditions`: the excluded deliveries and handlers, then the admitted ones |
///
/// The result has only the `from` and `where` clauses. Callers prepend a select list, and may append `and ...`.
///
/// Within `w`, the alias `t` is a subscription that matches the delivery's event type, and `z` summarizes its dead jobs
/// for the delivery. `w.state` is the name of a `PartState`, or null if the handler has no event in the delivery. A
/// delivery with several events can have jobs in different states, and the first matching `when` takes precedence. Each
/// `offset 0` prevents Postgres from merging a subquery into the outer query.
fn matching(window: &Window, criteria: &Criteria) -> String {
    let rows = window.rows(SEARCHED);
    let dead = all_dead();
    let handler_subscriptions = "array(select u.id from hookgate.subscriptions u
                     where u.source = d.source and u.handler = (select id from hookgate.handlers where name = $9))";
    let among = match criteria.among {
        Some(_) => {
            "((d.id, w.handler) in (select m.id, h.id from unnest($14::uuid[], $15::text[]) as m(id, name)
                                      join hookgate.handlers h using (name))) is true"
        }
        None => "true",
    };

    let is_uncertain = is_uncertain("x");
    let is_unhandled = is_unhandled();
    let orphaned_call = orphaned_call();
    let pattern = like_stored("n.pattern");

    // Each event that the handler takes has succeeded under a former name.
    let is_renamed = format!(
        "not $12 and {}
         and not exists (select from generate_series(0, d.events - 1) as o(event), unnest(t.patterns) as n(pattern)
                          where (d.own is null or o.event = any(d.own))
                            and coalesce(d.batch -> o.event ->> 'type', d.event_type, '') like {pattern}
                            and not {})",
        former_names::has_completed("t.handler", None),
        former_names::has_completed("t.handler", Some("o.event"))
    );

    // Choose whose jobs determine the delivery's state: those of the filter's handler, of each replayed handler
    // separately, or of all handlers. `counts` is true for a row `x` that belongs to one of these jobs.
    let state_subscriptions = match (&criteria.state_handler, &criteria.handlers) {
        (Some(_), _) => Some(handler_subscriptions),
        (None, Some(_)) => Some("array[w.subscription]"),
        (None, None) => None,
    };
    let state = state(state_subscriptions);
    let counts = state_subscriptions.map_or("true".to_owned(), |ids| {
        format!("x.subscription = any({ids})")
    });

    let is_waiting = criteria.delays.is_waiting();
    let runs_dismissed = criteria.runs_dismissed;

    // There are several states only if the filter names a handler but no state. That selects every delivery which the
    // handler received, including those that it reported as unhandled.
    let was_received = match criteria.states.as_deref() {
        Some([_, _, ..]) => format!(
            "exists (select from hookgate.attempts x where x.retention = d.retention and x.delivery = d.id and {counts} offset 0)"
        ),
        _ => "false".to_owned(),
    };

    // Exclude deliveries that became dead or done only after the plan was made ($16).
    let was_in_state = match criteria.states.as_deref() {
        Some([only]) if only == "dead" => format!(
            "exists (select from {dead} x where x.delivery = d.id and x.redriven_to is null and x.died_at <= $16 and {counts})"
        ),
        Some([only]) if only == "done" => format!(
            "not exists (select from hookgate.attempts x
                          where x.retention = d.retention and x.delivery = d.id and x.ended_at > $16 and {counts})"
        ),
        _ => "true".to_owned(),
    };

    format!(
        "from ({rows}) d
         cross join lateral (
               select t.handler, t.subscription, t.active, t.patterns, t.condition, z.has_uncertain, z.has_cancelled, z.died_at,
                      case when z.has_certain then 'dead'
                           when exists (select from hookgate.jobs j
                                         where j.delivery = d.id and j.subscription = t.subscription
                                           and {is_waiting}) then 'waiting'
                           when z.has_uncertain then 'uncertain'
                           when exists (select from hookgate.jobs x
                                         where x.delivery = d.id and x.subscription = t.subscription) then 'queued'
                           when exists (select from {dead} x
                                         where x.delivery = d.id and x.subscription = t.subscription
                                           and x.dismissed_at is not null) then 'dismissed'
                           when exists (select from hookgate.attempts a
                                         where a.retention = d.retention and a.delivery = d.id
                                           and a.subscription = t.subscription and {SKIPPED}) then 'skipped'
                           when exists (select from hookgate.attempts a
                                         where a.retention = d.retention and a.delivery = d.id
                                           and a.subscription = t.subscription and {is_unhandled}) then 'unhandled'
                           when exists (select from hookgate.attempts x
                                         where x.retention = d.retention and x.delivery = d.id
                                           and x.subscription = t.subscription)
                             or exists (select from {dead} x
                                         where x.delivery = d.id and x.subscription = t.subscription) then 'done'
                           -- The delivery is held back as a conflict, and no operator has released it.
                           when d.conflict_with is not null
                            and not exists (select from hookgate.jobs x where x.delivery = d.id)
                            and not exists (select from {dead} x where x.delivery = d.id)
                            and not exists (select from hookgate.attempts x
                                             where x.retention = d.retention and x.delivery = d.id) then 'conflict'
                           -- The handler takes only events of this batch that are duplicates.
                           when d.own is not null and d.batch is not null
                            and not exists (select from unnest(d.own) as o(event), unnest(t.patterns) as n(pattern)
                                             where coalesce(d.batch -> o.event::int ->> 'type', '') like {pattern}) then null
                           when {is_renamed} then 'renamed'
                           -- The delivery is a command (a request to an `api` source) that another handler has already
                           -- received.
                           when d.source in (select id from hookgate.sources where provider = 'api')
                            and (exists (select from hookgate.jobs x where x.delivery = d.id)
                                 or exists (select from hookgate.attempts x
                                             where x.retention = d.retention and x.delivery = d.id)) then 'taken'
                           when {orphaned_call} then 'taken'
                           when t.subscription = any(d.filtered) then 'filtered'
                           else 'unhandled' end as state
                 -- An endpoint has no subscription to a handler that came later, until the first job needs one.
                 from (select p.handler, p.active, p.patterns, p.routing -> 'when' as condition,
                              case when p.source = d.source then p.id
                                   else coalesce((select u.id from hookgate.subscriptions u
                                                   where (u.source, u.handler) = (d.source, p.handler)), 0) end as subscription
                         from hookgate.subscriptions p
                        where p.source = (select coalesce(s.template, s.id) from hookgate.sources s where s.id = d.source)
                          and p.id <= coalesce($17, p.id)
                          -- `in (..) is true` makes Postgres put the handlers in a hash table.
                          and (p.handler in (select id from hookgate.handlers
                                              where retired_at is null and ($10::text[] is null or name = any($10)))) is true
                          and exists (select from unnest(p.patterns) as n(pattern) where {} offset 0)
                       offset 0) t
                cross join lateral (
                      select bool_or(is_uncertain) is true as has_uncertain, bool_and(is_uncertain) is false as has_certain,
                             bool_or(is_cancelled) is true as has_cancelled, min(died_at) as died_at
                        from (select {is_uncertain} as is_uncertain, x.reason = 'cancelled' as is_cancelled, x.died_at
                                from {dead} x
                               where x.delivery = d.id and x.subscription = t.subscription and x.redriven_to is null
                                 and ({runs_dismissed} or x.dismissed_at is null)) x) z
               offset 0) w
         where d.erased_at is null and {among}
           and ($16::timestamptz is null
                or (case when w.state in ('dead', 'uncertain') then w.died_at
                         when w.state in ('waiting', 'skipped', 'unhandled', 'done')
                         then (select max(x.ended_at) from hookgate.attempts x
                                where x.retention = d.retention and x.delivery = d.id and x.subscription = w.subscription)
                     end > $16) is not true and {was_in_state})
           -- A handler that has left a source keeps only the deliveries that it got.
           and w.state is not null and (w.active or w.state in ('dead', 'uncertain', 'waiting', 'queued', 'dismissed', 'skipped', 'done'))
           and {}
           and ($13::text is null or (select {DELIVERY_TENANT} from hookgate.sources s where s.id = d.source) = $13)
           and ($5::text is null or {})
           and ($6::text is null or {})
           and ($7::uuid[] is null or d.id = any($7))
           and ($8::text[] is null or {state} = any($8) or {was_received})",
        matches_event_type(&pattern),
        selects("d.source", "$4::int", "null::text"),
        matches_event_type("$5"),
        has_key("$6")
    )
}

/// Binds the parameters of [`matching`] in their order.
fn bind_parameters(query: String, window: &Window, criteria: &Criteria) -> Statement {
    let Criteria {
        source,
        tenant,
        event,
        ordering_key,
        ids,
        states,
        state_handler,
        handlers,
        replayed,
        force,
        ..
    } = criteria;
    let (deliveries, names): (Vec<_>, Vec<_>) = criteria.among.iter().flatten().cloned().unzip();
    let excluded: (Vec<_>, Vec<_>) = criteria.conditions.excluded.iter().copied().unzip();
    let admitted: (Vec<_>, Vec<_>) = criteria.conditions.admitted.iter().copied().unzip();
    sql!(
        AssertSqlSafe(query),
        window,
        source,
        event,
        ordering_key,
        ids,
        states,
        state_handler
    )
    .bind(handlers)
    .bind(replayed)
    .bind(force)
    .bind(tenant)
    .bind(deliveries)
    .bind(names)
    .bind(criteria.counted.map(|counted| counted.asked_at))
    .bind(
        criteria
            .counted
            .and_then(|counted| counted.last_subscription),
    )
    .bind(excluded.0)
    .bind(excluded.1)
    .bind(admitted.0)
    .bind(admitted.1)
}

/// SQL conditions for the two lists of [`ConditionResults`].
const EXCLUDED: &str =
    "(((d.id, w.handler) in (select * from unnest($18::uuid[], $19::int[]))) is true)";
const ADMITTED: &str =
    "(((d.id, w.handler) in (select * from unnest($20::uuid[], $21::int[]))) is true)";

/// Returns an SQL condition that is true if the replay has something to run for the handler `w`. The job's state
/// decides this, unless the check of the payload has overridden it.
fn has_work() -> String {
    format!("(w.state = any($11::text[]) and not {EXCLUDED} or {ADMITTED})")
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
    let query = format!(
        "select d.id, d.size, d.events, d.own, w.handler, w.subscription, w.patterns, w.condition,
                w.state = any($11::text[]) as is_selected {}
            -- Without any conditions, this rules a delivery out before its jobs are looked up.
            and (d.events > 1 or exists (select from hookgate.subscriptions where parent is null and routing ? 'when'))
            and case when w.state = any($11::text[]) then w.condition is not null
                     else d.events > 1 and w.active and 'filtered' = any($11::text[])
                          and w.state not in ('taken', 'renamed', 'conflict')
                          and (w.condition is not null or w.subscription = any(d.filtered)) end
          order by d.id",
        matching(window, criteria)
    );
    bind_parameters(query, window, criteria).all(conn).await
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
    let query = format!(
        "select d.id, max(d.events) as events, array_agg((select name from hookgate.handlers where id = w.handler)) as handlers
             {} and {} and ($12 or not {UNGUARDED})
          group by d.id order by d.id limit $22",
        matching(window, criteria), has_work()
    );
    bind_parameters(query, window, criteria)
        .bind(limit)
        .all(conn)
        .await
}

/// The columns of `deliveries` that the search reads. Headers and bodies are left out.
const SEARCHED: &str =
    "id, retention, source, received_at, event_type, ordering_key, events, batch, filtered, conflict_with, erased_at,
     handler_keys, restored_at, own, coalesce(hookgate.body_size(body, data_key), 0) as size";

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
    /// How many of those have a cancelled job that would run.
    pub(super) cancelled: i64,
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
    let query = format!(
        "select (select h.name from hookgate.handlers h where h.id = f.handler) as handler, state, is_unguarded, is_excluded,
                count(distinct id) as deliveries, count(distinct id) filter (where has_uncertain) as uncertain,
                (array_agg(distinct id order by id) filter (where has_uncertain))[1:{MAX_LISTED_UNCERTAIN}] as uncertain_ids,
                count(distinct id) filter (where runs) as replayed,
                count(distinct id) filter (where runs and has_cancelled) as cancelled,
                count(distinct id) filter (where is_due and is_unguarded) as unguarded,
                min(received_at) filter (where runs) as oldest, max(received_at) filter (where runs) as newest
           from (select d.id, d.received_at, w.handler, w.has_uncertain, w.has_cancelled and not {ADMITTED} as has_cancelled,
                        case when {ADMITTED} then 'filtered' else w.state end as state,
                        {} as is_due, {EXCLUDED} as is_excluded,
                        {UNGUARDED} as is_unguarded {}) f
          cross join lateral (select is_due and ($12 or not is_unguarded) as runs) r
          group by grouping sets ((f.handler, state, is_unguarded, is_excluded), ())",
 has_work(),        matching(window, criteria)
    );
    bind_parameters(query, window, criteria).all(conn).await
}
