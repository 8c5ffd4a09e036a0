//! Undoes the superseding of jobs when the newer job turns out to be unhandled.
//!
//! With `order = "latest"`, older jobs leave the queue when a newer job of their object starts. Only afterwards can the
//! application say that it has no handler for the newer event. So each job lists the jobs that it has superseded.

use sqlx::PgConnection;

use crate::sql::{JobKey, sql};

/// How many superseded jobs a job remembers. These are the newest ones.
const MAX_REMEMBERED: i64 = 100;

/// A query for the column `jobs.superseded` of each lane's next job. It lists the jobs that the next job supersedes, and
/// those that they or the next job had superseded before. `compared` is a step of [`super::newest::select_next`].
pub(crate) fn remembered() -> String {
    format!(
        "select lane, jsonb_agg(entry order by position) as entries
           from (select lane, entry,
                        row_number() over (partition by lane
                                           order by (entry ->> 'version')::bigint desc, (entry ->> 'seq')::bigint desc) as position
                   from compared q
                  cross join lateral (
                        select jsonb_array_elements(q.superseded)
                         union all
                        select jsonb_build_object('delivery', q.delivery, 'event', q.event, 'retention', q.retention,
                                                  'attempt', q.attempt, 'failures', q.failures, 'seq', q.seq,
                                                  'version', q.version)
                         where not q.is_next) as e(entry)
                  where q.has_next_object and not q.is_stale) newest
          where position <= {MAX_REMEMBERED}
          group by lane"
    )
}

/// Returns the jobs that `job` has superseded to its lane, unless they were erased or replayed in the meantime. The caller
/// must have locked the lane, and must end `job` in the same transaction.
pub async fn restore(conn: &mut PgConnection, job: JobKey) -> sqlx::Result<()> {
    let query = "\
         with newer as materialized (
             select * from hookgate.jobs where (delivery, event, subscription, run) = ($1, $2, $3, $4)
         ), older as materialized (
             select o.*
               from jsonb_to_recordset((select superseded from newer))
                    as o(delivery uuid, event int, retention text, attempt int, failures int, seq bigint, version bigint)
              where (select d.erased_at is null from hookgate.deliveries d
                      where (d.retention, d.id) = (o.retention, o.delivery) limit 1)
                and (select true from hookgate.attempts a
                      where (a.retention, a.delivery, a.event, a.subscription) = (o.retention, o.delivery, o.event, $3)
                        and a.outcome = 'ok' limit 1) is null
         ), undone as (
             delete from hookgate.attempts a using older o
              where a.delivery = any(array(select delivery from older)) and a.outcome = 'superseded'
                and (a.retention, a.delivery, a.event, a.subscription, a.run, a.attempt)
                    = (o.retention, o.delivery, o.event, $3, 0, o.attempt + 1)
             returning o.*, a.elements, a.out_of_order
         ), requeued as (
             insert into hookgate.jobs
                    (delivery, event, subscription, run, retention, class, lane, seq, object, version, attempt, failures,
                     elements, out_of_order, tenant_key)
             select u.delivery, u.event, $3, 0, u.retention, n.class, n.lane, u.seq, n.object, u.version, u.attempt,
                    u.failures, u.elements, u.out_of_order, n.tenant_key
               from undone u, newer n
                 on conflict do nothing
             returning lane
         )
         update hookgate.lanes set pending = pending + (select count(*) from requeued)
          where lane = (select lane from requeued limit 1)";
    sql!(query, job).run(conn).await
}
