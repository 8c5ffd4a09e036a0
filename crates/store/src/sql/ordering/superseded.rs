//! Undoes the superseding of jobs when the newer job turns out to be unhandled.
//!
//! With `order = "latest"`, older jobs leave the queue when a newer job of their object starts. Only afterwards can the
//! application say that it has no handler for the newer event. So each job lists the jobs that it has superseded.
//! The step `remembered` in `select_next.sql` writes that list.

use sqlx::PgConnection;

use crate::sql::{JobKey, sql};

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
