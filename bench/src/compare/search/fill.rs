//! Writes the history of the scenario `search` with SQL, which is much quicker than sending it.

use std::time::{Duration, Instant};

use sqlx::{AssertSqlSafe, PgPool};

use crate::BoxError;
use crate::tally::KEY;

/// The number of endpoints, each with a tenant of its own.
pub(super) const TENANTS: i64 = 1_000;
/// The number of consecutive deliveries that share an ordering key.
pub(super) const PER_KEY: i64 = 4;
/// One delivery in this many has a second event, and one has a duplicate.
pub(super) const BATCHES: i64 = 100;
/// The number of dead jobs, which are all of the oldest day.
pub(super) const DEAD: i64 = 20;

/// SQL: today, in UTC.
const TODAY: &str = "(now() at time zone 'UTC')::date";
/// SQL condition: the relation `c` is a search index.
const IS_BUILT: &str = "c.relname ~ '^(deliveries|attempts)_.*_(terms|sources|statuses|errors)$'";

/// Deliveries are numbered from 0, oldest first. Today has as many as every other day, however early it is.
#[derive(Debug, Clone, Copy)]
pub(super) struct History {
    pub(super) each_day: i64,
    pub(super) days: i64,
    pub(super) body_bytes: i32,
}

impl History {
    pub(super) fn deliveries(self) -> i64 {
        self.each_day * self.days
    }

    pub(super) async fn fill(self, pool: &PgPool) -> Result<(), BoxError> {
        let endpoints = format!(
            "insert into hookgate.sources (name, provider, tenant, release, template)
             select 'github.' || n, s.provider, 'tenant-' || n, s.release, s.id
               from hookgate.sources s, generate_series(0, {TENANTS} - 1) n where s.name = 'github' order by n;
             insert into hookgate.subscriptions (source, handler, patterns, ordering, active, parent)
             select s.id, u.handler, '{{}}', 'none', false, u.id
               from hookgate.sources s join hookgate.subscriptions u on u.source = s.template"
        );
        run(pool, endpoints).await?;
        let first_source: i32 =
            sqlx::query_scalar("select id from hookgate.sources where name = 'github.0'")
                .fetch_one(pool)
                .await?;
        let now: i64 = sqlx::query_scalar("select (extract(epoch from now()) * 1000)::bigint")
            .fetch_one(pool)
            .await?;
        for day in 0..self.days {
            let start = (now / 86_400_000 - (self.days - 1 - day)) * 86_400_000;
            run(
                pool,
                self.day(day, (start, (now - start).min(86_400_000)), first_source),
            )
            .await?;
        }
        let dead = format!(
            "with failed as (
                 update hookgate.attempts set outcome = 'permanent', status = 422, error = 'answered 422'
                  where delivery = any(array(select id from hookgate.deliveries order by id limit {DEAD})) returning *
             )
             insert into hookgate.dead (delivery, event, subscription, run, retention, attempt, reason, error)
             select delivery, event, subscription, run, retention, attempt, 'permanent', error from failed"
        );
        run(pool, dead).await
    }

    /// The statements for one day, whose deliveries are spread over `length` milliseconds from `start`.
    fn day(self, day: i64, (start, length): (i64, i64), first_source: i32) -> String {
        let Self {
            each_day,
            body_bytes,
            ..
        } = self;
        let id = |ms: i64| format!("{ms:012x}{:020}", 0);
        let (first, below, number) = (id(start), id(start + 86_400_000), day * each_day);
        format!(
            "do $$ declare parent text; class text; begin
                 foreach parent in array array['deliveries', 'copies', 'attempts'] loop
                     foreach class in array array['short', 'standard', 'long'] loop
                         execute format('create table if not exists hookgate.%1$s_%2$s_%3$s partition of hookgate.%1$s_%2$s
                                         for values from (%4$L) to (%5$L)', parent, class,
                                        to_char(to_timestamp({start} / 1000) at time zone 'UTC', 'YYYYMMDD'), '{first}', '{below}');
                     end loop;
                 end loop;
             end $$;
             with new as (
                 insert into hookgate.deliveries (retention, id, source, received_at, recorded_at, method, target, headers, body,
                                                  secret, event_type, provider_id, ordering_key, events, batch, handler_keys)
                 select 'standard', (lpad(to_hex(ms), 12, '0') || '70008000' || lpad(to_hex(n), 12, '0'))::uuid,
                        {first_source} + n % {TENANTS}, to_timestamp(ms / 1000.0), to_timestamp(ms / 1000.0), 'POST', '/in/github', '',
                        convert_to(rpad('', {body_bytes}, 'x'), 'UTF8'), 0, 'issues', 'event-' || n, 'key-' || n / {PER_KEY},
                        case when n % {BATCHES} = 0 then 2 else 1 end,
                        case when n % {BATCHES} = 0
                             then jsonb_build_array(jsonb_build_object('id', 'event-' || n, 'type', 'issues'),
                                                    jsonb_build_object('id', 'second-' || n, 'type', 'issues')) end,
                        jsonb_build_object('[\"header:{KEY}\"]', jsonb_build_array('own-' || n / {PER_KEY}))
                   from generate_series(0::bigint, {each_day} - 1) i,
                        lateral (select {number} + i as n, {start} + i * {length} / {each_day} as ms) v
                 returning id, source, received_at, events
             ), copy as (
                 insert into hookgate.copies (retention, delivery, event, received_at, act)
                 select 'standard', id, 0, received_at, 'noted' from new where events = 2
             )
             insert into hookgate.attempts (retention, delivery, event, subscription, run, attempt, outcome, status, started_at, ended_at)
             select 'standard', d.id, 0, u.id, 0, 1, 'ok', 200, d.received_at, d.received_at + interval '20 ms'
               from new d join hookgate.subscriptions u on u.source = d.source order by d.id"
        )
    }

    /// Waits until a running gateway has indexed the closed days and summed up the past hours.
    pub(super) async fn wait_for_upkeep(self, pool: &PgPool) -> Result<(), BoxError> {
        // In the first minutes of a day, yesterday is not closed yet.
        let left = format!(
            "select greatest(0, 4 * ($1 - 1 - ({TODAY} - (now() at time zone 'UTC' - interval '7 min')::date))
                                - (select count(*) from pg_index i join pg_class c on c.oid = i.indexrelid
                                    where i.indisvalid and {IS_BUILT} and pg_relation_size(i.indrelid) > 0
                                      and c.relname !~ to_char({TODAY}, 'YYYYMMDD')))
                    + (select case when count(*) = 0 then 1000 else count(*) filter (where basis = '') end
                         from hookgate.summed_hours)"
        );
        let (mut before, mut changed) = (0, Instant::now());
        loop {
            let left: i64 = sqlx::query_scalar(AssertSqlSafe(left.clone()))
                .bind(self.days)
                .fetch_one(pool)
                .await?;
            if left == 0 {
                return Ok(());
            } else if left != before {
                (before, changed) = (left, Instant::now());
            } else if changed.elapsed() > Duration::from_secs(300) {
                return Err(
                    format!("maintenance has stalled with {left} indexes and hours to go").into(),
                );
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// The size of the indexes and sums, for each delivery.
    pub(super) async fn upkeep_bytes(self, pool: &PgPool) -> Result<f64, BoxError> {
        let query = format!(
            "select coalesce(sum(pg_total_relation_size(c.oid)), 0)::float8 from pg_class c
              where {IS_BUILT} or c.relname in ('summed_hours', 'received_sums', 'handled_sums')"
        );
        let bytes: f64 = sqlx::query_scalar(AssertSqlSafe(query))
            .fetch_one(pool)
            .await?;
        Ok(bytes / self.deliveries() as f64)
    }

    /// Drops yesterday's indexes apart from that of terms, so that the next gateway builds them as it would after midnight.
    pub(super) async fn undo_yesterday(self, pool: &PgPool) -> Result<(), BoxError> {
        let statement = format!(
            "do $$ begin
                 execute format('drop index if exists hookgate.deliveries_%1$s_sources,
                                                      hookgate.attempts_%1$s_statuses, hookgate.attempts_%1$s_errors',
                                'standard_' || to_char({TODAY} - 1, 'YYYYMMDD'));
             end $$"
        );
        run(pool, statement).await
    }
}

async fn run(pool: &PgPool, statements: String) -> Result<(), BoxError> {
    sqlx::raw_sql(AssertSqlSafe(statements))
        .execute(pool)
        .await?;
    Ok(())
}
