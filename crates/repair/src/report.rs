//! Reads how complete each source is, for the API, the findings and the metrics.

use chrono::{DateTime, Utc};
use hookgate_base::counted;
use hookgate_store::sql::config::processes::RUNNING;
use hookgate_store::sql::search::Stamp;
use hookgate_store::sql::sql;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

use crate::sql::sources::OWN_WEBHOOKS;
use crate::state::EndpointProblem;
use crate::webhooks::history::History;
use crate::webhooks::history::view::WebhookState;

/// SQL for the time up to which the source in `repair_sources r` has every event, apart from lost and dismissed ones.
///
/// That is the end of the compared period, or a second before the first event that is still being recovered or in doubt.
/// It is null before the first comparison.
const COMPLETE_UP_TO: &str = "\
     case when r.compared_to is not null then least(
         r.compared_to,
         (select min(m.happened_at) - interval '1 second' from hookgate.missing_events m
           where m.source = r.source and m.gap is null),
         (select min(g.since) - interval '1 second' from hookgate.repair_gaps g
           where g.source = r.source and g.in_doubt and g.dismissed_at is null)
     ) end";

/// The most sources that are read for each cause of a finding.
const REMARKABLE: usize = 5_000;

/// A source's reconciliation status: up to what time it is known to have all of its provider's events.
#[derive(Debug, Clone, Default, Serialize, Deserialize, FromRow, JsonSchema)]
pub struct Completeness {
    pub source: String,
    /// Whether the source is reconciled by default, without a `repair` table.
    #[serde(skip)]
    pub is_default: bool,
    /// Every event that the provider lists up to this time has arrived, except for those that `gaps` reports as lost.
    /// This time never advances past an event in doubt. Null until the first comparison has ended.
    pub complete_up_to: Option<Stamp>,
    /// Whether a webhook has been edited since the last gap that an operator reviewed. The provider shows only the
    /// result of an edit, so `complete_up_to` assumes that there was no other state in between.
    #[serde(default)]
    pub edited: bool,
    /// The total number of events that reconciliation has recovered.
    pub recovered: i64,
    /// When the most recent event was recovered.
    pub recovered_at: Option<Stamp>,
    /// The same, without events whose webhooks may still have been in flight during a start.
    #[serde(skip)]
    pub missed_at: Option<Stamp>,
    /// The number of missing events that are still being recovered.
    pub missing: i64,
    /// When the first of them was noticed.
    pub missing_since: Option<Stamp>,
    /// Why one of them is still missing. Null while recovery is proceeding normally.
    pub missing_because: Option<String>,
    /// When the last successful comparison finished.
    pub compared_at: Option<Stamp>,
    /// When the next scheduled comparison is due.
    pub next_at: Option<Stamp>,
    /// If reconciliation is due but no gateway has started it: when it became due.
    pub due_since: Option<Stamp>,
    /// The provider has asked for no requests before this time.
    pub quiet_until: Option<Stamp>,
    /// Why reconciliation is failing. Null once it works again.
    pub failure: Option<String>,
    pub failing_since: Option<Stamp>,
    /// The number of consecutive failures.
    pub failures: i32,
    /// The provider's ids of the source's endpoints.
    pub endpoints: Vec<String>,
    /// What is wrong with the endpoints at the provider.
    #[sqlx(json)]
    pub problems: Vec<EndpointProblem>,
    /// The gaps that nobody has dismissed, oldest first.
    #[sqlx(json)]
    pub gaps: Vec<Gap>,
    /// The observed history of the source's webhook settings. It is only included when you request a single source.
    #[sqlx(skip)]
    #[serde(default)]
    pub history: Vec<WebhookState>,
    /// The database's time.
    #[serde(skip)]
    pub now: DateTime<Utc>,
}

/// A time range with events that reconciliation can't recover, or does not recover automatically.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Gap {
    pub id: i64,
    pub since: Stamp,
    pub until: Stamp,
    pub reason: String,
    /// The number of events in the gap. Null if the range could not be compared, so that the number is unknown.
    pub events: Option<i64>,
    pub found_at: Stamp,
    /// Whether its events can be recovered, but may not belong to this source or may have been handled elsewhere.
    #[serde(default)]
    pub in_doubt: bool,
}

impl Gap {
    /// What to do about it, as sentences without the last full stop.
    pub fn advice(&self, source: &str) -> String {
        let id = self.id;
        match self.in_doubt {
            true => format!(
                "`hookgate repair {source} --gap {id} --plan` lists them, and without `--plan` runs them. If they must not \
                 run, use `hookgate repair dismiss {source} --gap {id}`"
            ),
            false => format!(
                "See `hookgate sources show {source}`, and check your data against the provider's. Then run `hookgate \
                 repair dismiss {source}`"
            ),
        }
    }

    /// The gap's time and cause, as a phrase.
    pub fn text(&self) -> String {
        let [since, until] =
            [self.since, self.until].map(|time| time.0.format("%Y-%m-%d %H:%M:%S"));
        let what = self.events.map_or("events may be".to_owned(), |events| {
            counted(events, "event is", "events are")
        });
        let state = if self.in_doubt { "in doubt" } else { "lost" };
        format!(
            "{what} {state} from {since} to {until} UTC ({})",
            self.reason
        )
    }
}

/// Which of the sources with repair to read.
#[derive(Debug, Clone, Copy)]
pub enum Which<'a> {
    /// Those of the file, and no endpoints.
    All,
    Named(&'a str),
    /// At most this many, from the one after this name on.
    After(&'a str, i64),
    /// Leaves out those that can cause no finding.
    Remarkable,
}

/// Lists the sources that have repair, by name. A source that the receiving processes no longer have is left out.
pub async fn read(conn: &mut PgConnection, which: Which<'_>) -> sqlx::Result<Vec<Completeness>> {
    let due = "greatest(r.due_at, r.start_at, r.quiet_until, r.leased_until)";
    // Each arm has an index, so that the cost does not grow with the number of endpoints.
    let remarkable = format!(
        "r.source = any(array(
             (select source from hookgate.repair_sources
               where (failure is not null or problems <> '[]') and is_on limit {REMARKABLE})
             union (select source from hookgate.repair_sources where recovered_at > now() - interval '1 hour' limit {REMARKABLE})
             union (select source from hookgate.repair_sources r
                     where r.due_at < now() - interval '1 minute' and {due} < now() - interval '1 minute' and r.is_on
                     limit {REMARKABLE})
             union select source from hookgate.missing_events where gap is null
             union select source from hookgate.repair_gaps where dismissed_at is null))"
    );
    let (condition, name, limit) = match which {
        Which::All => ("s.name > $1 and s.template is null".to_owned(), "", None),
        Which::Named(name) => ("s.name = $1".to_owned(), name, None),
        Which::After(name, limit) => ("s.name > $1".to_owned(), name, Some(limit)),
        Which::Remarkable => (format!("s.name > $1 and {remarkable}"), "", None),
    };
    let query = format!(
        "with receiving as (select sources from hookgate.processes where {RUNNING} and 'ingest' = any(roles))
         select s.name as source, {COMPLETE_UP_TO} as complete_up_to, r.recovered, r.recovered_at, r.missed_at,
                (r.history @? '$.hooks[*].spans[1]') is true and not exists (
                    select from hookgate.repair_gaps g where g.source = r.source and g.dismissed_at is not null
                       and g.until > (r.history ->> 'noticed_at')::timestamptz - interval '1 minute') as edited,
                lacks.missing, lacks.missing_since, lacks.missing_because, r.compared_at,
                least(r.compare_at, case when r.is_started then r.start_at end) as next_at,
                case when {due} < now() then {due} end as due_since,
                case when r.quiet_until > now() then r.quiet_until end as quiet_until,
                r.failure, r.failing_since, r.failures, r.is_default, now() as now,
                -- The webhooks may come through a relay, so one that was never found is not known to be missing.
                case when r.is_default and r.compared_at is null then '[]' else r.problems end as problems,
                {OWN_WEBHOOKS} as endpoints,
                (select coalesce(jsonb_agg(g order by g.since, g.id), '[]') from hookgate.repair_gaps g
                  where g.source = r.source and g.dismissed_at is null) as gaps
           from hookgate.repair_sources r join hookgate.sources s on s.id = r.source
          cross join lateral (
                select count(*) as missing, min(found_at) as missing_since, min(problem) as missing_because
                  from hookgate.missing_events where source = r.source and gap is null) lacks
          where r.is_on and not s.is_template and {condition}
            and (s.template is null
                 or exists (select from hookgate.repair_sources t where t.source = s.template and t.is_on))
            and (split_part(s.name, '.', 1) in (select unnest(sources) from receiving)
                 or not exists (select from receiving))
          order by s.name limit $2"
    );
    let mut states: Vec<Completeness> = sql!(AssertSqlSafe(query), name, limit)
        .all(&mut *conn)
        .await?;
    if let (Which::Named(_), [state]) = (which, &mut states[..]) {
        let query = "select history from hookgate.repair_sources where source = (select id from hookgate.sources where name = $1)";
        let history: Option<Json<History>> = sql!(query, name).value(conn).await?;
        state.history = history.map(|history| history.shown()).unwrap_or_default();
    }
    Ok(states)
}
