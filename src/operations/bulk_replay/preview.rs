//! Previews a bulk replay: counts the deliveries that it would cover, without changing anything. The rules for
//! replaying a single delivery are in `operations/replay/mod.rs`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Serialize;
use sqlx::PgConnection;

use super::Wanted;
use crate::store::registry_queries;
use crate::store::search::Stamp;
use crate::store::search::replayable::{self, Range};

/// The total time limit for counting. Each statement also has its own timeout.
const TIME_LIMIT: Duration = Duration::from_secs(20);
/// The maximum number of deliveries that one statement counts.
const A_STATEMENT: i64 = 5_000;

/// The preview of a bulk replay.
#[derive(Debug, Default, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "ReplayPlan")]
pub(crate) struct Preview {
    /// The number of deliveries to replay.
    pub(crate) deliveries: i64,
    /// When the oldest and the newest of the deliveries to replay were received.
    pub(crate) oldest: Option<Stamp>,
    pub(crate) newest: Option<Stamp>,
    /// The number of selected deliveries that were already processed, counted once per handler. They run again only
    /// with `force`.
    pub(crate) done: i64,
    /// The estimated time to queue all the deliveries at the requested rate.
    pub(crate) seconds: i64,
    pub(crate) handlers: Vec<Part>,
}

/// The number of selected deliveries for one handler and one state.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "ReplayPart")]
pub(crate) struct Part {
    pub(crate) handler: String,
    pub(crate) state: String,
    pub(crate) deliveries: i64,
    /// Whether the replay would run the handler for these deliveries.
    pub(crate) replayed: bool,
}

/// Counts the deliveries that a bulk replay would cover. Returns `None` if counting times out.
pub(crate) async fn preview(
    conn: &mut PgConnection,
    wanted: &Wanted,
    mut range: Range,
    rate: i32,
) -> sqlx::Result<Option<Preview>> {
    let started = Instant::now();
    let names: BTreeMap<i32, String> =
        registry_queries::snapshot(&mut *conn).await?.subscriptions.into_iter().map(|s| (s.id, s.handler)).collect();
    let chosen = wanted.chosen(&mut *conn).await?;
    let (mut preview, mut parts) = (Preview::default(), BTreeMap::<(String, String), (i64, i64)>::new());
    loop {
        let end = replayable::nth(&mut *conn, range, A_STATEMENT).await?;
        for count in replayable::count(&mut *conn, range, A_STATEMENT, &chosen).await? {
            match (count.subscription.and_then(|id| names.get(&id)), count.state) {
                (Some(handler), Some(state)) => {
                    let (all, replayed) = parts.entry((handler.clone(), state)).or_default();
                    *all += count.deliveries;
                    *replayed += count.replayed;
                }
                _ => {
                    preview.deliveries += count.replayed;
                    preview.oldest = preview.oldest.or(count.oldest);
                    preview.newest = count.newest.or(preview.newest);
                }
            }
        }
        match end {
            Some(_) if started.elapsed() > TIME_LIMIT => return Ok(None),
            Some(end) => range.after = end,
            None => break,
        }
    }
    preview.seconds = preview.deliveries.div_euclid(i64::from(rate.max(1))) + 1;
    preview.done = parts.iter().filter(|((_, state), _)| state == "done").map(|(_, (all, _))| all).sum();
    preview.handlers = parts
        .into_iter()
        .map(|((handler, state), (deliveries, replayed))| Part { handler, state, deliveries, replayed: replayed > 0 })
        .collect();
    Ok(Some(preview))
}
