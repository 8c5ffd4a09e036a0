//! Counts what an erasure would remove, by taking the erasure's own steps without changing anything that they select.

use std::collections::BTreeSet;
use std::time::Instant;

use schemars::JsonSchema;
use serde::Serialize;
use sqlx::PgPool;

use super::{EXAMINED, idle_lanes, search};
use crate::config::OUTBOX;
use crate::database::begin;
use crate::sealing::DataKeys;
use crate::store::scope::Scope;
use crate::store::search::Stamp;
use crate::store::{erase as content, key_queries};

/// The preview of an erasure.
#[derive(Debug, Default, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "ErasurePlan")]
pub(crate) struct Preview {
    /// The number of deliveries to erase, including the messages and compensations that came from them.
    pub(crate) deliveries: i64,
    /// The number of deliveries with unfinished jobs. They are skipped, unless the request sets `unfinished` to cancel
    /// those jobs.
    pub(crate) unfinished: i64,
    /// How many of `unfinished` are skipped. If the request sets `unfinished`, these are the deliveries whose work
    /// can't be cancelled.
    pub(crate) left_unfinished: i64,
    /// Deliveries that are left alone because of a legal hold.
    pub(crate) held: i64,
    /// Refused requests to delete from the quarantine.
    pub(crate) refusals: i64,
    /// Refused requests that are left alone because of a legal hold.
    pub(crate) held_refusals: i64,
    /// Published messages to delete before they become deliveries. Always 0 unless the request sets `unfinished`.
    pub(crate) messages: i64,
    /// Idle lanes that show the filter's ordering key, and lose it.
    pub(crate) lanes: i64,
    /// When the oldest and the newest of the matching deliveries were received.
    pub(crate) oldest: Option<Stamp>,
    pub(crate) newest: Option<Stamp>,
}

/// Counts what an erasure would affect. Returns `None` if there is too much to count before the deadline.
pub(crate) async fn preview(
    pool: &PgPool,
    keys: &DataKeys,
    (scope, unfinished): (&Scope, bool),
    deadline: Instant,
) -> sqlx::Result<Option<Preview>> {
    let (mut range, mut preview) = (scope.range(), Preview::default());
    // The deliveries that the erasure would erase with an earlier one, before its search reaches them.
    let mut ahead = BTreeSet::new();
    loop {
        let Some(mut found) = search(pool, keys, scope, (range, EXAMINED), deadline).await? else { return Ok(None) };
        found.families.leave_out(&ahead);
        let verdict = found.families.judge(unfinished);
        preview.deliveries += verdict.erased.len() as i64;
        preview.unfinished += (verdict.unfinished + verdict.cancelled.len()) as i64;
        preview.left_unfinished += verdict.unfinished as i64;
        preview.held += verdict.held as i64;
        let times = || found.families.members().filter(|one| one.matches).map(|one| one.received_at);
        preview.oldest = preview.oldest.into_iter().chain(times()).min();
        preview.newest = preview.newest.into_iter().chain(times()).max();
        let Some(end) = found.end else { break };
        if Instant::now() > deadline {
            return Ok(None);
        }
        ahead.extend(verdict.erased);
        ahead.retain(|id| *id > end);
        range.after = end;
    }
    let mut tx = begin(pool).await?;
    key_queries::without_jit(&mut tx).await?;
    (preview.refusals, preview.held_refusals) = content::count_refusals(&mut tx, scope).await?;
    if unfinished {
        preview.messages = content::count_messages(&mut tx, scope, OUTBOX).await?;
    }
    preview.lanes = idle_lanes(&mut tx, scope).await?.len() as i64;
    tx.commit().await?;
    Ok(Some(preview))
}
