//! Creates a backlog of jobs with one SQL statement, as if the gateway had recorded their events.

use sqlx::PgPool;

use crate::support::work::{execute, number};

/// Makes `n` copies of the source's only delivery. Each copy gets one job of the given `class` for every subscription
/// of the source.
pub(crate) async fn backlog(pool: &PgPool, source: &str, class: i16, n: usize) {
    execute(
        pool,
        &format!(
            "with copied as (
                 insert into hookgate.deliveries
                        (retention, id, source, received_at, method, target, headers, body, content_type, secret, event_type,
                         ordering_key)
                 select d.retention, (substr(d.id::text, 1, 14) || substr(gen_random_uuid()::text, 15))::uuid, d.source,
                        d.received_at, d.method, d.target, d.headers, d.body, d.content_type, d.secret, d.event_type,
                        d.ordering_key
                   from (select d.* from hookgate.deliveries d join hookgate.sources s on s.id = d.source
                          where s.name = '{source}' order by d.id limit 1) d
                  cross join generate_series(1, {n})
                 returning id, source, retention
             )
             insert into hookgate.jobs (delivery, event, subscription, run, retention, class)
             select c.id, 0, u.id, 0, c.retention, {class}
               from copied c join hookgate.subscriptions u on u.source = c.source"
        ),
    )
    .await;
}

/// Pauses all subscriptions, or resumes them.
pub(crate) async fn pause(pool: &PgPool, paused: bool) {
    execute(
        pool,
        &format!("update hookgate.subscriptions set paused = {paused}"),
    )
    .await;
}

/// The number of attempts that have started on a source's deliveries, including those that still run.
pub(crate) async fn begun(pool: &PgPool, source: &str) -> i64 {
    number(
        pool,
        &format!(
            "select (select count(*) from hookgate.attempts a join hookgate.subscriptions u on u.id = a.subscription
                       join hookgate.sources s on s.id = u.source where s.name = '{source}')
                  + (select count(*) from hookgate.jobs j join hookgate.subscriptions u on u.id = j.subscription
                       join hookgate.sources s on s.id = u.source where s.name = '{source}' and j.state = 'running')"
        ),
    )
    .await
}
