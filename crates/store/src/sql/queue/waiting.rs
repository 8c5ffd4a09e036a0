//! Cuts short the retry delay or `delay` of waiting jobs, when their event is redelivered or replayed.

use std::collections::HashSet;

use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use super::dead::Requester;
use crate::sql::requests::deliveries::sorted_unique;
use crate::sql::sql;

/// What happens to jobs that wait because of their handler's `delay` or `debounce`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Delays {
    #[default]
    Keep,
    /// A wait that is longer than the handler's current setting is shortened to that.
    Shorten,
    End,
}

impl Delays {
    /// SQL condition: [`run_now`] reschedules the job `j`.
    pub fn is_waiting(self) -> String {
        let is_delayed = "j.state = 'ready' and j.waits_since is not null and j.due > now()";
        match self {
            Self::Keep => "j.state = 'waiting'".to_owned(),
            _ => format!(
                "(j.state = 'waiting' or {is_delayed} and j.due > {})",
                self.new_due()
            ),
        }
    }

    /// SQL for the new due time of the job `j`. A job that waits for a retry has no `waits_since`, and `greatest` ignores null.
    fn new_due(self) -> &'static str {
        match self {
            Self::Shorten => {
                "greatest(now(), j.waits_since + (select (r.routing ->> 'delay_ms')::int * interval '1 ms'
                                                    from hookgate.routes r where r.id = j.subscription))"
            }
            Self::Keep | Self::End => "now()",
        }
    }
}

/// Makes these events' waiting jobs due now, along with the jobs' lanes. `subscriptions`, if given, has the
/// subscription for each entry of `events`. Returns
/// the jobs as (delivery, event, subscription). For an operator's request, each job's failure count is reduced by one,
/// so that the extra attempt does not use up an automatic retry.
///
/// The caller must have locked the lanes, as the lock order is dead → lanes → jobs. Jobs are locked in key order.
pub async fn run_now(
    conn: &mut PgConnection,
    events: &[(Uuid, i32)],
    subscriptions: Option<&[i32]>,
    asking: Requester,
    delays: Delays,
) -> sqlx::Result<HashSet<(Uuid, i32, i32)>> {
    if events.is_empty() {
        return Ok(HashSet::new());
    }
    let (deliveries, events): (Vec<Uuid>, Vec<i32>) = events.iter().copied().unzip();
    let (is_waiting, new_due) = (delays.is_waiting(), delays.new_due());
    let query = format!(
        "\
         with waiting as materialized (
             select distinct j.delivery, j.event, j.subscription, j.run, j.lane
               from unnest($3::uuid[]) as c(delivery)
              cross join lateral (
                    select * from hookgate.jobs j where j.delivery = c.delivery and {is_waiting} offset 0) j
              cross join lateral unnest(array_append(j.elements, j.event)) as e(event)
              -- There may be thousands of events. `in (..) is true` makes Postgres put them in a hash table.
              where ((j.delivery, e.event) in (select * from unnest($1::uuid[], $2::int[]))) is true
                and ($4::int[] is null
                     or ((j.delivery, e.event, j.subscription) in (select * from unnest($1, $2, $4))) is true)
         ), lane as (
             update hookgate.lanes set due = now()
              where state = 'ready' and due > now() and lane = any(array(select lane from waiting))
         ), locked as materialized (
             select j.delivery, j.event, j.subscription, j.run
               from hookgate.jobs j
              where j.delivery = any($3) and {is_waiting}
                and ((j.delivery, j.event, j.subscription, j.run)
                     in (select delivery, event, subscription, run from waiting)) is true
              order by j.delivery, j.event, j.subscription, j.run
                for no key update
         )
         update hookgate.jobs j
            set due = {new_due}, snoozed_until = null,
                waits_since = case when {new_due} > now() then j.waits_since end,
                -- Lower the failure count only if the job was not due yet, so that repeated requests lower it only
                -- once.
                failures = j.failures - ($5 and j.due > clock_timestamp() and j.failures > 0)::int
           from locked l
          where (j.delivery, j.event, j.subscription, j.run) = (l.delivery, l.event, l.subscription, l.run)
         returning j.delivery, array_append(j.elements, j.event), j.subscription"
    );
    let made_due: Vec<(Uuid, Vec<i32>, i32)> = sql!(
        AssertSqlSafe(query),
        &deliveries,
        &events,
        sorted_unique(&deliveries),
        subscriptions,
        asking != Requester::Sender
    )
    .all(conn)
    .await?;
    let each = |(delivery, events, subscription): (Uuid, Vec<i32>, i32)| {
        events
            .into_iter()
            .map(move |event| (delivery, event, subscription))
    };
    Ok(made_due.into_iter().flat_map(each).collect())
}
