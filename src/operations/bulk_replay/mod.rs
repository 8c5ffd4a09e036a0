//! Replays many deliveries, in small batches.
//!
//! Promise: each delivery is replayed once, oldest first, even if gateways crash or work on the same replay
//! concurrently. One transaction queues a delivery's jobs and advances the replay's cursor.

pub(crate) mod cli;
pub(crate) mod preview;
pub(crate) mod routes;
pub(crate) mod sql;
pub(crate) mod start_cli;

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::{Command, Feature};
use crate::database::{begin, polled, single, with_timeout};
use crate::operations::replay::{Only, ReplayError, Request, replay_in_transaction};
use crate::sealing::DataKeys;
use crate::store::audit::audit;
use crate::store::search::like;
use crate::store::search::replayable::{self, Chosen, Range};
use crate::store::{registry_queries, session};
use crate::telemetry::outage;
use crate::wake::Wake;
use sql::{BulkReplay, Due, NewBulkReplay};

pub(super) const FEATURE: Feature = Feature { routes: routes::table, commands: &[Command::of::<cli::Command>()] };

/// The background task pauses for `TICK` between rounds while a replay is running, and for `IDLE` otherwise.
const TICK: Duration = Duration::from_millis(100);
const IDLE: Duration = Duration::from_secs(1);
/// The timeout for one round over all running replays.
const TIME_LIMIT: Duration = Duration::from_secs(60);
/// The maximum number of deliveries per replay and round, so that a large replay does not starve the others.
const A_TURN: i64 = 1_000;
/// The maximum number of events replayed per transaction. Their lanes stay locked until the commit, which delays new
/// events in those lanes.
const A_BATCH: i32 = 50;
/// The maximum number of deliveries that one query examines when looking for deliveries to replay.
const EXAMINED: i64 = 5_000;

/// Selects the deliveries to replay. The field names match those in the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "DeliveryFilter")]
pub(crate) struct Filter {
    pub(crate) source: Option<String>,
    /// An event type; `*` matches any characters.
    pub(crate) event: Option<String>,
    /// Selects deliveries that this handler received. If `state` is set too, it applies to this handler's jobs.
    pub(crate) handler: Option<String>,
    pub(crate) state: Option<String>,
    /// The start of the range (inclusive), as a time or a delivery id.
    pub(crate) after: Option<String>,
    /// The end of the range (exclusive), as a time or a delivery id.
    pub(crate) before: Option<String>,
    pub(crate) ordering_key: Option<String>,
    /// Selects deliveries by id. The list must have 1 to 1,000 entries.
    #[serde(deserialize_with = "ids")]
    pub(crate) ids: Option<Vec<Uuid>>,
}

/// Parses a list of delivery ids. The error message quotes the invalid id.
fn ids<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<Uuid>>, D::Error> {
    let id = |text: String| {
        Uuid::parse_str(&text).map_err(|_| D::Error::custom(format!("'{}' is not a delivery id", text.escape_debug())))
    };
    Option::<Vec<String>>::deserialize(input)?.map(|ids| ids.into_iter().map(id).collect()).transpose()
}

/// Describes which deliveries and jobs a bulk replay covers. Two replay requests are duplicates if these values are
/// equal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wanted {
    pub(crate) filter: Filter,
    pub(crate) only: Only,
    pub(crate) handlers: Option<Vec<String>>,
    pub(crate) force: bool,
}

/// An unknown source or handler name in a replay request, and the field that contains it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unknown {
    pub(crate) field: &'static str,
    pub(crate) name: String,
}

impl Wanted {
    pub(crate) fn to_json(&self) -> Value {
        json!(self)
    }

    /// The handlers to run: `handlers` if set, or else the handler named in the filter. `None` means all handlers.
    fn handlers(&self) -> Option<Vec<String>> {
        self.handlers.clone().or_else(|| Some(vec![self.filter.handler.clone()?]))
    }

    /// Returns the job states that this bulk replay acts on. The rules are the same as for replaying a single delivery.
    fn replayed(&self) -> Vec<&'static str> {
        let names = self.handlers().is_some();
        let filtered = (names || self.force).then_some("filtered");
        // A conflict (same event id, different body) may be forged or a duplicate. Replay conflicts only if the filter
        // asks for the state `conflict` or lists delivery ids.
        let asks = self.filter.state.as_deref() == Some("conflict") || self.filter.ids.is_some();
        let taken = names.then_some("taken");
        let missing = ["unhandled"].into_iter().chain(taken).chain(filtered).chain(asks.then_some("conflict"));
        match self.only {
            Only::Failed => vec!["dead"],
            Only::Unfinished => vec!["dead", "waiting"],
            Only::Unhandled => missing.collect(),
            Only::All => ["dead", "waiting"].into_iter().chain(missing).chain(self.force.then_some("done")).collect(),
        }
    }

    /// Returns the first unknown source or handler name in the request.
    pub(crate) async fn unknown(&self, conn: &mut PgConnection) -> sqlx::Result<Option<Unknown>> {
        let snapshot = registry_queries::snapshot(&mut *conn).await?;
        let unknown = |field, name: &String| Some(Unknown { field, name: name.clone() });
        if let Some(name) = &self.filter.source
            && !snapshot.sources.iter().any(|(known, ..)| known == name)
        {
            return Ok(unknown("filter.source", name));
        }
        if let Some(name) = &self.filter.handler
            && registry_queries::places(conn, Some(name), None).await?.is_empty()
        {
            return Ok(unknown("filter.handler", name));
        }
        let runs = |name: &&String| !snapshot.subscriptions.iter().any(|s| s.handler == **name);
        Ok(self.handlers.iter().flatten().find(runs).and_then(|name| unknown("handlers", name)))
    }

    /// Resolves the request's names to ids. A name that no longer exists matches nothing.
    pub(crate) async fn chosen(&self, conn: &mut PgConnection) -> sqlx::Result<Chosen> {
        let snapshot = registry_queries::snapshot(&mut *conn).await?;
        let source =
            self.filter.source.as_ref().map(|name| {
                snapshot.sources.iter().find(|(known, ..)| known == name).map_or(0, |(_, source, ..)| *source)
            });
        let of = match &self.filter.handler {
            Some(name) => {
                let places = registry_queries::places(conn, Some(name), None).await?;
                Some(places.iter().map(|place| place.subscription).collect())
            }
            None => None,
        };
        let states = match self.filter.state.as_deref() {
            Some(state) => STATES.into_iter().find(|known| *known == state).map(|state| vec![state]),
            None => of.is_some().then(|| vec!["dead", "pending", "done"]),
        };
        let names = self.handlers();
        let takes = snapshot
            .subscriptions
            .iter()
            .filter(|subscription| names.as_ref().is_none_or(|names| names.contains(&subscription.handler)));
        Ok(Chosen {
            source,
            event: self.filter.event.as_deref().map(like),
            ordering_key: self.filter.ordering_key.clone(),
            ids: self.filter.ids.clone(),
            states,
            of,
            takes: takes.flat_map(|s| s.patterns.iter().map(|pattern| (s.id, s.source, like(pattern)))).collect(),
            replayed: self.replayed(),
        })
    }
}

/// The states of a delivery.
pub(crate) const STATES: [&str; 6] = ["unhandled", "filtered", "conflict", "pending", "dead", "done"];

/// The actor who starts a replay, and its options.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start<'a> {
    pub(crate) actor: &'a str,
    pub(crate) reason: Option<&'a str>,
    pub(crate) key: Option<&'a str>,
    pub(crate) rate: i32,
    pub(crate) expected: i64,
}

/// Starts a replay, or returns `None` if the same replay already exists. Transaction: the replay and its audit record
/// commit together.
pub(crate) async fn start(
    pool: &PgPool,
    wanted: &Wanted,
    range: Range,
    how: Start<'_>,
) -> sqlx::Result<Option<BulkReplay>> {
    let Start { actor, reason, key, rate, expected } = how;
    let (request, Range { after, last }) = (wanted.to_json(), range);
    let new = NewBulkReplay { asked_by: actor, reason, request: &request, key, rate, expected, after, last };
    let mut tx = begin(pool).await?;
    let started = sql::insert(&mut tx, &new).await?;
    if let Some(replay) = &started {
        let detail = json!({ "request": request, "reason": reason, "rate": rate, "expected": expected });
        audit(&mut tx, actor, "replay.start", &replay.id.to_string(), &detail).await?;
    }
    tx.commit().await?;
    Ok(started)
}

/// An operator's command on a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Act {
    Pause,
    Resume,
    Cancel,
}

impl Act {
    /// Returns the states that allow this command, the resulting state, and the action's name in the audit trail.
    fn change(self) -> (&'static [&'static str], &'static str, &'static str) {
        match self {
            Self::Pause => (&["running"], "paused", "replay.pause"),
            Self::Resume => (&["paused"], "running", "replay.resume"),
            Self::Cancel => (&["running", "paused"], "cancelled", "replay.cancel"),
        }
    }
}

/// Pauses, resumes or cancels a replay. Jobs that are already queued are not affected. Returns the replay, and whether
/// it is now in the requested state. Transaction: the change and its audit record commit together.
pub(crate) async fn act(pool: &PgPool, id: i64, act: Act, actor: &str) -> sqlx::Result<Option<(BulkReplay, bool)>> {
    let (from, to, action) = act.change();
    let mut tx = begin(pool).await?;
    if let Some(before) = sql::change(&mut tx, id, from, to).await? {
        let detail = json!({ "before": before, "after": to });
        audit(&mut tx, actor, action, &id.to_string(), &detail).await?;
    }
    let replay = sql::one(&mut tx, id).await?;
    tx.commit().await?;
    Ok(replay.map(|replay| {
        let is_so = replay.state == to;
        (replay, is_so)
    }))
}

/// Processes active bulk replays until the future is dropped. Every gateway runs this loop, so a replay continues if
/// one gateway crashes.
pub(crate) async fn run(pool: PgPool, keys: Arc<DataKeys>, wake: Arc<Wake>) {
    loop {
        let turn = with_timeout(TIME_LIMIT, advance_all(&pool, &keys, &wake)).await;
        outage::noted("replays", &turn);
        tokio::time::sleep(if matches!(turn, Ok(true)) { TICK } else { IDLE }).await;
    }
}

/// Advances each running replay once, even if another replay fails. Returns whether this gateway is working on any
/// replay.
async fn advance_all(pool: &PgPool, keys: &DataKeys, wake: &Wake) -> sqlx::Result<bool> {
    let running = polled(async { sql::running(&mut *single(pool).await?).await }).await?;
    let (mut is_busy, mut failed) = (false, None);
    for due in &running {
        match advance_replay(pool, keys, wake, due).await {
            Ok(carries) => is_busy |= carries,
            Err(error) => failed = Some(error),
        }
    }
    failed.map_or(Ok(is_busy), Err)
}

/// Replays as many further deliveries as the rate limit allows. Returns `false` if another gateway advanced the cursor
/// first, or the replay was stopped.
async fn advance_replay(pool: &PgPool, keys: &DataKeys, wake: &Wake, due: &Due) -> sqlx::Result<bool> {
    let limit = due.allowed.min(A_TURN);
    // `allowed` depends on the elapsed time, so it can be negative if the database's clock was set back.
    if limit <= 0 {
        return Ok(true);
    }
    let wanted: Wanted =
        serde_json::from_value(due.request.clone()).map_err(|error| sqlx::Error::Decode(error.into()))?;
    let range = Range { after: due.cursor, last: due.last };
    let (ids, end) = search(pool, &wanted, range, limit).await?;
    let request = Request { handlers: wanted.handlers(), force: wanted.force };
    let mut cursor = due.cursor;
    for batch in batches(&ids) {
        let Some(&last) = batch.last() else { continue };
        if !replay(pool, keys, due, (cursor, last), &batch, (&request, wanted.only)).await? {
            return Ok(false);
        }
        wake.poke();
        cursor = last;
    }
    if (ids.len() as i64) < limit {
        let mut conn = single(pool).await?;
        sql::pass(&mut conn, due.id, cursor, end).await?;
        conn.done().await?;
    }
    Ok(true)
}

/// Splits deliveries into batches of at most [`A_BATCH`] events. A delivery with more events than that gets its own
/// batch.
fn batches(deliveries: &[(Uuid, i32)]) -> Vec<Vec<Uuid>> {
    let (mut batches, mut room) = (Vec::<Vec<Uuid>>::new(), 0);
    for &(id, events) in deliveries {
        match batches.last_mut() {
            Some(batch) if events <= room => batch.push(id),
            _ => {
                batches.push(vec![id]);
                room = A_BATCH;
            }
        }
        room -= events;
    }
    batches
}

/// Returns the next matching deliveries, and the id of the last delivery examined. That id is `None` if the search
/// reached the end of the range. Transaction: reads only.
async fn search(
    pool: &PgPool,
    wanted: &Wanted,
    range: Range,
    limit: i64,
) -> sqlx::Result<(Vec<(Uuid, i32)>, Option<Uuid>)> {
    let mut tx = begin(pool).await?;
    let chosen = wanted.chosen(&mut tx).await?;
    session::plan_by_index(&mut tx).await?;
    // Fast path: the next `limit` deliveries often all match, which makes a wider search unnecessary.
    let nearest = replayable::next(&mut tx, range, limit, &chosen, limit).await?;
    if nearest.len() as i64 == limit {
        let end = nearest.last().map(|(id, _)| *id);
        return Ok((nearest, end));
    }
    let end = replayable::nth(&mut tx, range, EXAMINED).await?;
    Ok((replayable::next(&mut tx, range, EXAMINED, &chosen, limit).await?, end))
}

/// Replays one batch. Returns `false` if the cursor is not at `from` any more, or the replay was stopped.
/// Transaction: the cursor, the jobs and the progress commit together.
async fn replay(
    pool: &PgPool,
    keys: &DataKeys,
    due: &Due,
    (from, to): (Uuid, Uuid),
    batch: &[Uuid],
    (request, only): (&Request, Only),
) -> sqlx::Result<bool> {
    let mut tx = begin(pool).await?;
    if !sql::advance(&mut tx, due.id, from, to, batch.len()).await? {
        return Ok(false);
    }
    let done = match replay_in_transaction(&mut tx, keys, batch, request, Some(only), &due.asked_by).await {
        Ok(done) => done,
        Err(ReplayError::Database(error)) => return Err(error),
        Err(refused) => return Err(sqlx::Error::Protocol(refused.to_string())),
    };
    let jobs = [&done.queued, &done.redriven, &done.hastened].map(Vec::len);
    sql::tally(&mut tx, due.id, jobs).await?;
    tx.commit().await?;
    done.count();
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_keep_the_order_and_a_large_delivery_is_alone() {
        let events = [1, A_BATCH - 1, 1, 25_000, 1, 1];
        let deliveries: Vec<_> = (0..).map(Uuid::from_u128).zip(events).collect();
        let batches = batches(&deliveries);
        let numbers: Vec<Vec<u128>> = batches.iter().map(|batch| batch.iter().map(Uuid::as_u128).collect()).collect();
        assert_eq!(numbers, [vec![0, 1], vec![2], vec![3], vec![4, 5]]);
    }
}
