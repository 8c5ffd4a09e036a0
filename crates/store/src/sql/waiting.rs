//! Cuts short the retry delay of waiting jobs, when their event is redelivered or replayed.

use std::collections::HashSet;

use sqlx::PgConnection;
use uuid::Uuid;

use super::dead::Requester;
use super::deliveries::sorted_unique;
use super::sql;

/// Makes these events' waiting jobs due now, along with the jobs' lanes. `subscriptions` is an optional filter. Returns
/// the jobs as (delivery, event, subscription). For an operator's request, each job's failure count is reduced by one,
/// so that the extra attempt does not use up an automatic retry.
///
/// The caller must have locked the lanes, as the lock order is dead → lanes → jobs. Jobs are locked in key order.
pub async fn run_now(
    conn: &mut PgConnection,
    events: &[(Uuid, i32)],
    subscriptions: Option<&[i32]>,
    asking: Requester,
) -> sqlx::Result<HashSet<(Uuid, i32, i32)>> {
    if events.is_empty() {
        return Ok(HashSet::new());
    }
    let (deliveries, events): (Vec<Uuid>, Vec<i32>) = events.iter().copied().unzip();
    let query = "\
         with waiting as materialized (
             select distinct j.delivery, j.event, j.subscription, j.run, j.lane
               from unnest($3::uuid[]) as c(delivery)
              cross join lateral (
                    select * from hookgate.jobs j where j.delivery = c.delivery and j.state = 'waiting' offset 0) j
              cross join lateral unnest(array_append(j.elements, j.event)) as e(event)
              -- There may be thousands of events. `in (..) is true` makes Postgres put them in a hash table.
              where ((j.delivery, e.event) in (select * from unnest($1::uuid[], $2::int[]))) is true
                and ($4::int[] is null or j.subscription = any($4))
         ), lane as (
             update hookgate.lanes set due = now()
              where state = 'ready' and due > now() and lane = any(array(select lane from waiting))
         ), locked as materialized (
             select j.delivery, j.event, j.subscription, j.run
               from hookgate.jobs j
              where j.delivery = any($3) and j.state = 'waiting'
                and ((j.delivery, j.event, j.subscription, j.run)
                     in (select delivery, event, subscription, run from waiting)) is true
              order by j.delivery, j.event, j.subscription, j.run
                for no key update
         )
         update hookgate.jobs j
            set due = now(), snoozed_until = null,
                -- Lower the failure count only if the job was not due yet, so that repeated requests lower it only
                -- once.
                failures = j.failures - ($5 and j.due > clock_timestamp() and j.failures > 0)::int
           from locked l
          where (j.delivery, j.event, j.subscription, j.run) = (l.delivery, l.event, l.subscription, l.run)
         returning j.delivery, array_append(j.elements, j.event), j.subscription";
    let made_due: Vec<(Uuid, Vec<i32>, i32)> =
        sql!(query, &deliveries, &events, sorted_unique(&deliveries), subscriptions, asking != Requester::Sender)
            .all(conn)
            .await?;
    let each = |(delivery, events, subscription): (Uuid, Vec<i32>, i32)| {
        events.into_iter().map(move |event| (delivery, event, subscription))
    };
    Ok(made_due.into_iter().flat_map(each).collect())
}
