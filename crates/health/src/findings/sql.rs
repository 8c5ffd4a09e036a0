//! The queries behind the findings that `status` and alerts report.
//!
//! `takes_alerts` means that a handler subscribes to the built-in source `hookgate`, which publishes the alerts.
//! Callers use it to avoid sending an alert about a failing handler to that same handler.

use std::time::Duration;

use chrono::{DateTime, TimeDelta};
use hookgate_config::OUTBOX;
use hookgate_config::builtin_source::SOURCE;
use hookgate_receive::rejected::log::is_fault_of_gateway;
use hookgate_receive::rejected::release::Receiving;
use hookgate_store::sql::admin::incidents::{SourceActivity, are_wanted};
use hookgate_store::sql::admin::notices;
use hookgate_store::sql::config::sources::under;
use hookgate_store::sql::queue::blocked_lanes::BLOCKING_JOBS;
use hookgate_store::sql::queue::holds::MAY_HAVE_RUN;
use hookgate_store::sql::queue::{resumes, unserved};
use hookgate_store::sql::retention::partitions::{first_id_at, now};
use hookgate_store::sql::search::{MAX_EXAMINED_ROWS, Stamp, state};
use hookgate_store::sql::sql;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};

/// How long a death, a refusal or a conflict counts as recent.
const RECENT: TimeDelta = TimeDelta::minutes(10);

/// Whether any handler takes events.
pub(super) async fn has_subscriptions(conn: &mut PgConnection) -> sqlx::Result<bool> {
    sql!("select exists (select from hookgate.subscriptions where parent is null and active)")
        .value(conn)
        .await
}

/// A handler's dead jobs that an operator has not dealt with.
#[derive(Debug, FromRow)]
pub(super) struct Dead {
    pub(super) handler: String,
    pub(super) takes_alerts: bool,
    /// Whether the jobs are compensations.
    pub(super) undoes: bool,
    pub(super) jobs: i64,
    pub(super) recent: i64,
    /// The most common reason, preferring recent deaths.
    pub(super) reason: String,
    /// The only reason, or each with its number of jobs.
    pub(super) reasons: String,
}

/// Counts dead jobs, except those that were cancelled, dismissed, erased or moved, and those in `overtaken.rs`.
/// A compensation that was cancelled recently does
/// count, because its step is never undone. So does a call with an unknown effect on which nobody decided in time.
pub(super) async fn dead(conn: &mut PgConnection) -> sqlx::Result<Vec<Dead>> {
    let query = "\
         select handler, takes_alerts, undoes, sum(jobs)::bigint as jobs, sum(recent)::bigint as recent,
                (array_agg(reason order by recent desc, jobs desc, reason))[1] as reason,
                case count(*) when 1 then min(reason)
                     else string_agg(jobs || ' ' || reason, ', ' order by jobs desc, reason) end as reasons
           from (select handler, takes_alerts, undoes, reason, count(*) as jobs, count(*) filter (where is_recent) as recent
                   from (select h.name as handler, h.sources = $1 as takes_alerts, d.reason, d.delivery, d.event, d.subscription, d.run,
                                d.died_at > now() - $3 as is_recent,
                                case when h.sources = $2
                                     then coalesce((select m.event_type like 'compensate.%' from hookgate.deliveries m
                                                     where m.retention = d.retention and m.id = d.delivery), false)
                                     else false end as undoes
                           from hookgate.dead d
                           join hookgate.subscriptions u on u.id = d.subscription
                           join hookgate.handlers h on h.id = u.handler
                          where d.redriven_to is null and not d.erased and d.dismissed_at is null and d.reason <> 'overtaken'
                            -- A rejected command is dismissed when its caller fetches the result, which takes a moment.
                            and not (d.reason = 'permanent' and d.died_at > now() - interval '10 seconds'
                                     and (select provider = 'api' from hookgate.sources where id = u.source))) d
                  where reason <> 'cancelled' or undoes and is_recent
                     or (select o.decision = 'expired' and o.why is not null from hookgate.holds o
                          where (o.delivery, o.event, o.subscription, o.run) = (d.delivery, d.event, d.subscription, d.run)
                          order by o.id desc limit 1)
                  group by handler, takes_alerts, undoes, reason) r
          group by handler, takes_alerts, undoes order by handler";
    sql!(query, SOURCE, OUTBOX, RECENT).all(conn).await
}

/// A handler's lanes that are `halted`, or those that are `paused`.
#[derive(Debug, FromRow)]
pub(super) struct Stopped {
    pub(super) handler: String,
    pub(super) takes_alerts: bool,
    pub(super) state: String,
    pub(super) lanes: i64,
    pub(super) jobs: i64,
}

pub(super) async fn stopped_lanes(conn: &mut PgConnection) -> sqlx::Result<Vec<Stopped>> {
    let query = "\
         select h.name as handler, h.sources = $1 as takes_alerts, l.state, count(*) as lanes, sum(l.pending) as jobs
           from hookgate.lanes l
           join hookgate.subscriptions u on u.id = l.subscription
           join hookgate.handlers h on h.id = u.handler
          where l.state in ('halted', 'paused') and (h.retired_at is null or l.pending > 0)
          group by h.id, l.state order by h.name";
    sql!(query, SOURCE).all(conn).await
}

/// A handler's unfinished jobs.
#[derive(Debug, FromRow)]
pub(super) struct Backlog {
    pub(super) handler: String,
    pub(super) takes_alerts: bool,
    pub(super) is_pulled: bool,
    pub(super) is_subscribed: bool,
    /// Set if the handler has had no worker for longer than [`unserved::GRACE_PERIOD`].
    pub(super) unserved_since: Option<Stamp>,
    pub(super) jobs: i64,
    pub(super) held: i64,
    /// How many of `held` wait because a call may have taken effect.
    pub(super) uncertain: i64,
    /// The jobs that have failed and will be retried. Jobs in halted or paused lanes are not retried.
    pub(super) retrying: i64,
    /// How many of `retrying` have failed at least twice.
    pub(super) failing: i64,
    /// How many of `retrying` have failed five times, have been failing for 30 minutes, and are not paused or snoozed.
    pub(super) stuck: i64,
    /// How many of `retrying` have been failing for five minutes, and are not paused.
    pub(super) lasting: i64,
    /// Whether a job that failed during an incident is still failing, although the handler works again.
    pub(super) has_jobs_from_incident: bool,
    /// The jobs that have been due for too long. Time in a pause does not count, and neither do the jobs of a lane that is
    /// blocked or halted, which have findings of their own.
    pub(super) late: i64,
    /// How long the first of the late jobs has been due. `None` if the handler has recently waited for a limit, or for a
    /// breaker that an operator has opened.
    pub(super) late_seconds: Option<i64>,
}

/// Describes each handler that has unfinished jobs or no worker, in one scan of `jobs`. A job is late if it has been due
/// for longer than `late`.
pub(super) async fn queues(conn: &mut PgConnection, late: Duration) -> sqlx::Result<Vec<Backlog>> {
    let resumed_lanes = resumes::lanes_sql();
    let resumed_at = resumes::resumed_at_sql("routes", "c.tenant_key");
    let is_unserved = unserved::is_unserved_sql();
    let query = format!(
        "with counted as (
             select j.subscription, j.tenant_key, count(*) as jobs, count(*) filter (where j.state = 'held') as held,
                    count(*) filter (where case when j.state = 'held' then (
                        select o.why is not null or {MAY_HAVE_RUN} from hookgate.holds o
                         where (o.delivery, o.event, o.subscription, o.run) = (j.delivery, j.event, j.subscription, j.run)
                           and o.decision is null) end) as uncertain,
                    count(*) filter (where v.is_retried) as retrying,
                    count(*) filter (where v.is_retried and j.failures > 1) as failing,
                    count(*) filter (where v.is_retried and j.failures >= 5 and (j.snoozed_until is null or j.lets_others_pass)
                                       and j.failing_since < now() - interval '30 minutes') as stuck,
                    count(*) filter (where v.is_retried and j.failing_since < now() - interval '5 minutes') as lasting,
                    min(j.failing_since) filter (where v.is_retried) as first_failed_at,
                    count(*) filter (where v.is_late) as late,
                    min(greatest(j.due, j.snoozed_until, r.resumed_at)) filter (where v.is_late) as due
               from hookgate.jobs j
               left join hookgate.lanes l on l.lane = j.lane and l.state in ('halted', 'paused')
               left join ({resumed_lanes}) r on r.lane = j.lane
               -- This gives the same rows as a left join, but never runs as a nested loop.
               full join (select lane from ({BLOCKING_JOBS}) b) blocked on blocked.lane = j.lane
              cross join lateral (
                    select j.failures > 0 and j.state <> 'held' and l.lane is null as is_retried,
                           j.state in ('ready', 'waiting') and l.lane is null and blocked.lane is null
                           and greatest(j.due, j.snoozed_until, r.resumed_at) < now() - $2
                           -- A replay may stand behind a job that waits on purpose.
                           and (j.class = 0 or (select h.waits_since is not null and h.due > now() from hookgate.jobs h
                                                 where h.lane = j.lane order by h.seq limit 1) is not true) as is_late) v
              group by j.subscription, j.tenant_key
         ), summed as (
             select u.handler, sum(jobs) as jobs, sum(held) as held, sum(retrying) as retrying, sum(failing) as failing,
                    sum(uncertain) as uncertain, sum(stuck) filter (where not u.paused) as stuck,
                    sum(lasting) filter (where not u.paused) as lasting,
                    min(first_failed_at) filter (where not u.paused) as first_failed_at,
                    sum(late) filter (where may_be_late) as late,
                    min(greatest(due, u.resumed_at)) filter (where may_be_late) as due
               from counted c, lateral (select handler, paused or hookgate.is_paused(c.tenant_key) is true as paused,
                                               case when c.late > 0 then {resumed_at} end as resumed_at
                                          from hookgate.routes where id = c.subscription offset 0) u,
                    lateral (select c.late > 0 and not u.paused and (u.resumed_at > now() - $2) is not true as may_be_late) w
              group by u.handler
         )
         select h.name as handler, h.sources = $1 as takes_alerts, h.kind = 'pull' as is_pulled,
                h.id in (select handler from hookgate.subscriptions where parent is null and active) as is_subscribed,
                case when {is_unserved} then h.unserved_since end as unserved_since,
                coalesce(s.jobs, 0)::bigint as jobs, coalesce(s.held, 0)::bigint as held,
                coalesce(s.uncertain, 0)::bigint as uncertain, coalesce(s.stuck, 0)::bigint as stuck,
                coalesce(s.lasting, 0)::bigint as lasting,
                coalesce(s.retrying, 0)::bigint as retrying, coalesce(s.failing, 0)::bigint as failing,
                (s.first_failed_at < (select incident_recovered_at from hookgate.streaks where handler = h.name)) is true
                    as has_jobs_from_incident,
                coalesce(s.late, 0)::bigint as late,
                case when not exists (select from hookgate.notices n
                                       where (n.kind, n.about) = ($3, h.name) and n.seen_at > now() - $2)
                      and not exists (select from hookgate.breakers b
                                       where split_part(b.name, '#', 2) = h.name
                                         and (b.state <> 'closed' and b.failures = 0
                                              -- Only an operator keeps a breaker open this long while jobs are due.
                                              or b.closed_at > now() - $2 and b.closed_at > b.opened_at + $2))
                     then extract(epoch from now() - s.due)::bigint end as late_seconds
           from hookgate.handlers h left join summed s on s.handler = h.id
          where s.handler is not null or h.retired_at is null and h.unserved_since is not null
          order by h.name"
    );
    sql!(AssertSqlSafe(query), SOURCE, late, notices::LIMITED)
        .all(conn)
        .await
}

/// The destination of a forward, from the name of its breaker. `None` if the breaker has never counted a failure.
pub(super) async fn destination(
    conn: &mut PgConnection,
    handler: &str,
) -> sqlx::Result<Option<String>> {
    let query = "\
         select split_part(name, '#', 1) from hookgate.breakers
          where split_part(name, '#', 2) = $1 order by name limit 1";
    sql!(query, handler).optional_value(conn).await
}

/// Returns the breakers that are not closed, as (name, failures, `takes_alerts`, whether it has only just opened).
pub(super) async fn open_breakers(
    conn: &mut PgConnection,
) -> sqlx::Result<Vec<(String, i32, bool, bool)>> {
    let query = "\
         select b.name, b.failures,
                exists (select from hookgate.handlers h where h.sources = $1 and b.name like '%#' || h.name),
                -- By default, the first three openings last 5, 10 and 20 seconds.
                (b.openings <= 3 and greatest(b.open_until, now()) < b.opened_at + interval '30 seconds') is true
           from hookgate.breakers b where b.state <> 'closed' order by b.name";
    sql!(query, SOURCE).all(conn).await
}

/// A source's refused requests.
#[derive(Debug, FromRow)]
pub(super) struct RefusedRequests {
    pub(super) source: String,
    pub(super) requests: i64,
    pub(super) in_last_hour: i64,
    /// How many were quarantined in the last ten minutes.
    pub(super) recent: i64,
    /// The most common reason.
    pub(super) reason: String,
    /// How many of the requests have that reason.
    pub(super) with_reason: i64,
    /// Whether the source has rejected several requests in a row, and has accepted no webhook since.
    pub(super) keeps_rejecting: bool,
    /// Whether any of them is in the quarantine.
    pub(super) has_kept: bool,
}

/// Counts the rejected requests that need attention: those in the quarantine, and those that only this process knows of.
pub(super) async fn refused(
    conn: &mut PgConnection,
    receiving: &Receiving,
) -> sqlx::Result<Vec<RefusedRequests>> {
    let not_kept = receiving.refused_and_not_kept(DateTime::UNIX_EPOCH);
    let heard = receiving.heard();
    sql!(include_str!("rejected.sql"))
        .bind_column(&not_kept, |one| one.source.as_str())
        .bind_column(&not_kept, |one| one.at)
        .bind_column(&not_kept, |one| one.reason)
        .bind_column(&not_kept, |one| is_fault_of_gateway(one.reason))
        .bind_column(&heard, |one| one.source.as_str())
        .bind_column(&heard, |one| one.at)
        .bind(RECENT.as_seconds_f64())
        .all(conn)
        .await
}

/// An endpoint among those that [`sample`] returns.
#[derive(Debug, FromRow)]
pub(super) struct Sampled {
    pub(super) name: String,
    /// Whether a secret of it has verified a request in the last hour.
    pub(super) is_sending: bool,
    pub(super) is_repaired: bool,
}

/// Returns a sample of a template's endpoints, from which `endpoints.rs` estimates how widespread a problem is.
///
/// The sample has the first `size` endpoints by name. Few of those may use repair, so it also includes the template's
/// endpoints among up to `size` rows of `repair_sources`.
pub(super) async fn sample(
    conn: &mut PgConnection,
    template: &str,
    size: i64,
) -> sqlx::Result<Vec<Sampled>> {
    let query = format!(
        "with t as materialized (select id from hookgate.sources where name = $1)
         select s.name,
                coalesce((select max(used_at) from hookgate.secret_uses where source = s.id) > now() - interval '1 hour',
                         false) as is_sending,
                coalesce((select is_on from hookgate.repair_sources where source = s.id), false) as is_repaired
           from (select e.id, e.name from t, lateral (select id, name from hookgate.sources where {} limit $2) e
                  union
                 select e.id, e.name from (select source from hookgate.repair_sources limit $2) r
                  cross join lateral (select id, name, template from hookgate.sources where id = r.source offset 0) e
                  where e.template = (select id from t)) s",
        under("template", "t.id")
    );
    sql!(AssertSqlSafe(query), template, size).all(conn).await
}

/// Counts recent conflicts, as (source, conflicts, the id of the first). Leaves out the sources that skip them.
pub(super) async fn conflicts(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, i64, String)>> {
    let recent = first_id_at(now(conn).await? - RECENT);
    let query = "\
         select s.name, count(*), min(c.delivery::text)
           from hookgate.conflicts c join hookgate.sources s on s.id = c.source
          where c.delivery >= $2 and s.name <> $1 and s.on_conflict <> 'skip' group by s.name order by s.name";
    sql!(query, SOURCE, recent).all(conn).await
}

/// Counts parked deliveries that are neither erased nor restored, as (source, deliveries, whether one arrived within the
/// last day). Only reused ids have a table. Deliveries that were parked for another reason are found among the newest
/// deliveries. With `on_conflict = "skip"`, only those count.
pub(super) async fn parked(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, i64, bool)>> {
    let state = state(None);
    let query = format!(
        "with skipping as (select id from hookgate.sources where on_conflict = 'skip')
         select s.name, count(*), max(d.received_at) > now() - interval '1 day'
           from hookgate.deliveries d join hookgate.sources s on s.id = d.source
          where d.id = any(array((select delivery from hookgate.conflicts where source not in (select id from skipping)
                                   order by delivery desc limit $2)
                                  union
                                 select id from (select id, conflict_with from hookgate.deliveries order by id desc limit $2) n
                                  where conflict_with is not null
                                 except
                                 (select distinct delivery from hookgate.conflicts where source in (select id from skipping)
                                   order by delivery desc limit $2)))
            and d.erased_at is null and d.restored_at is null and s.name <> $1 and {state} = 'conflict'
          group by s.name order by s.name"
    );
    sql!(AssertSqlSafe(query), SOURCE, MAX_EXAMINED_ROWS)
        .all(conn)
        .await
}

/// Counts the jobs that were assigned to a lane before the rule for extracting ordering keys or versions changed, as
/// (handler, jobs). Only the oldest jobs are examined.
pub(super) async fn in_former_lanes(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, i64)>> {
    let query = "\
         select h.name, count(*)
           from (select subscription, seq, lane from hookgate.jobs
                  where exists (select from hookgate.subscriptions where parent is null and placed_since > 0)
                  order by delivery limit $1) j
           join hookgate.subscriptions p
             on p.id = (select coalesce(parent, id) from hookgate.subscriptions where id = j.subscription)
           join hookgate.handlers h on h.id = p.handler
          where j.lane is not null and j.seq < p.placed_since group by h.name order by h.name";
    sql!(query, 5 * MAX_EXAMINED_ROWS).all(conn).await
}

/// For each source with a handler, how many of the last day's deliveries have no event type and went to no handler.
pub(super) async fn untyped(conn: &mut PgConnection) -> sqlx::Result<Vec<(String, i64)>> {
    let state = state(None);
    let query = format!(
        "select s.name, count(*)
           from (select id, retention, source, received_at, event_type, events, conflict_with, filtered, erased_at
                   from hookgate.deliveries order by id desc limit $1) d
           join hookgate.sources s on s.id = d.source
          where case when d.event_type is null and d.events = 1 and d.erased_at is null
                          and d.received_at > now() - interval '1 day'
                     then {state} = 'unrouted'
                          and exists (select from hookgate.subscriptions u
                                       where u.source = coalesce(s.template, s.id) and u.active and u.patterns <> '{{*}}') end
          group by s.name order by s.name"
    );
    sql!(AssertSqlSafe(query), MAX_EXAMINED_ROWS)
        .all(conn)
        .await
}

/// Returns those of the sources in `heard` that are silent for unusually long, as (source, seconds, usual seconds).
/// Arrivals are tracked only while a handler takes alerts, so nothing is returned otherwise.
///
/// Only a source with regular traffic has a usual gap: it has sent for a week and for five times its longest gap, which is
/// at most a long weekend.
///
/// Such a source is silent if it has sent nothing for three times that gap, and for at least ten minutes.
pub(super) async fn silent(
    conn: &mut PgConnection,
    heard: &[SourceActivity],
) -> sqlx::Result<Vec<(String, i64, i64)>> {
    if !are_wanted(conn, SOURCE).await? {
        return Ok(Vec::new());
    }

    let query = "\
         select s.name, extract(epoch from now() - greatest(a.last_at, h.at))::bigint, a.gap::bigint
           from unnest($1::text[], $2::timestamptz[]) as h (name, at)
           join hookgate.sources s on s.name = h.name
           join hookgate.arrivals a on a.source = s.id
          where a.last_at - a.first_at >= greatest(interval '7 days', 5 * a.gap * interval '1 second')
            and a.gap * interval '1 second' < interval '4 days'
            and greatest(a.last_at, h.at) < now() - greatest(3 * a.gap, 600) * interval '1 second'
          order by s.name";
    sql!(query)
        .bind_column(heard, |one| one.source.as_str())
        .bind_column(heard, |one| one.at)
        .all(conn)
        .await
}

/// Returns those of the sources in `heard` that have an unused secret beside a used one, as (source, days unused).
pub(super) async fn unused_secrets(
    conn: &mut PgConnection,
    heard: &[SourceActivity],
) -> sqlx::Result<Vec<(String, i32)>> {
    let secrets = heard.iter().flat_map(|one| {
        one.usage_ids
            .iter()
            .map(|usage_id| (one.source.as_str(), *usage_id))
    });
    let (of, usage_ids): (Vec<&str>, Vec<i32>) = secrets.unzip();
    let query = "\
         select s.name, floor(extract(epoch from now() - min(u.used_at)) / 86400)::int
           from unnest($1::text[], $2::int[]) as live (source, mark)
           join hookgate.sources s on s.name = live.source
           join hookgate.secret_uses u on u.source = s.id and u.mark = live.mark
          where u.used_at < now() - interval '7 days'
            and exists (select from hookgate.secret_uses o where o.source = s.id and o.used_at > now() - interval '1 day')
          group by s.name order by s.name";
    sql!(query, of, usage_ids).all(conn).await
}

#[cfg(test)]
mod tests {
    use sqlx::Executor as _;

    use hookgate_store::sql::config::configuration;
    use hookgate_store::sql::search::lookup;
    use hookgate_testkit::postgres::database;

    /// The template `shop` has 5,000 endpoints, and the template `empty` has none.
    const ROWS: &str = "
        insert into hookgate.sources (id, name, provider, release, is_template) overriding system value
        values (1, 'shop', 'stripe', 1, true), (2, 'empty', 'stripe', 1, true);
        insert into hookgate.sources (id, name, provider, release, template) overriding system value
        select n, 'shop.' || n, 'stripe', 1, 1 from generate_series(3, 5002) n;
        insert into hookgate.endpoints (source, version, state, key_id, sealed)
        select n, n, 'enabled', '12345678', '' from generate_series(3, 5002) n;
        insert into hookgate.handlers (name, kind, sources, patterns, ordering, release)
        values ('shop', 'forward', 'shop', '{*}', 'none', 1), ('empty', 'forward', 'empty', '{*}', 'none', 1);
        insert into hookgate.subscriptions (id, source, handler, patterns, ordering, parent) overriding system value
        select s.id, s.id, h.id, '{}', 'none', s.template
          from hookgate.sources s join hookgate.handlers h on h.name = split_part(s.name, '.', 1);
        analyze hookgate.sources, hookgate.endpoints, hookgate.subscriptions";

    #[tokio::test]
    async fn only_a_source_with_regular_traffic_can_be_silent() {
        let rows = "
            create temporary table history (name, first_day, last_day, gap_hours) as
            values ('hourly', 30, 1, 1), ('weekdays', 40, 10, 64), ('once', 8, 8, 0), ('one-burst', 9, 8, 1),
                   ('three-events', 30, 23, 90), ('monthly', 400, 70, 480);
            insert into hookgate.sources (name, provider, release)
            select name, 'github', 1 from history union select 'hookgate', 'standard', 1;
            insert into hookgate.arrivals
            select id, now() - first_day * interval '1 day', now() - last_day * interval '1 day', gap_hours * 3600
              from history join hookgate.sources using (name);
            insert into hookgate.handlers (name, kind, sources, patterns, ordering, release)
            values ('pager', 'forward', 'hookgate', '{*}', 'none', 1);
            insert into hookgate.subscriptions (source, handler, patterns, ordering)
            select s.id, h.id, '{*}', 'none' from hookgate.sources s, hookgate.handlers h where s.name = 'hookgate'";
        let database = database().await;
        let pool = database.pool().await;
        let mut tx = pool.begin().await.unwrap();
        tx.execute(rows).await.unwrap();
        let heard = [
            "hourly",
            "weekdays",
            "once",
            "one-burst",
            "three-events",
            "monthly",
        ]
        .map(|name| super::SourceActivity {
            source: name.to_owned(),
            at: None,
            max_silence: None,
            usage_ids: Vec::new(),
        });

        let silent = super::silent(&mut tx, &heard).await.unwrap();
        assert_eq!(
            silent
                .into_iter()
                .map(|(name, ..)| name)
                .collect::<Vec<_>>(),
            ["hourly", "weekdays"]
        );
    }

    #[tokio::test]
    async fn endpoint_queries_for_one_source_do_not_scan_other_sources() {
        let database = database().await;
        let pool = database.pool().await;
        let mut tx = pool.begin().await.unwrap();
        tx.execute(ROWS).await.unwrap();
        let read = "select sum(seq_tup_read + idx_tup_fetch)::bigint from pg_stat_xact_user_tables";
        for plans in [
            "set local plan_cache_mode = force_custom_plan",
            "set local plan_cache_mode = force_generic_plan",
        ] {
            tx.execute(plans).await.unwrap();
            let before: i64 = sqlx::query_scalar(read).fetch_one(&mut *tx).await.unwrap();
            assert_eq!(
                configuration::used(&mut tx, &["empty".to_owned(), "shop".to_owned()])
                    .await
                    .unwrap(),
                ["shop"]
            );
            assert_eq!(
                lookup::sources(&mut tx, Some(2), None).await.unwrap(),
                Some(vec![2])
            );
            assert_eq!(
                lookup::sources_of_handler(&mut tx, "empty").await.unwrap(),
                Some(vec![2])
            );
            assert!(
                super::sample(&mut tx, "empty", 2_000)
                    .await
                    .unwrap()
                    .is_empty()
            );
            let after: i64 = sqlx::query_scalar(read).fetch_one(&mut *tx).await.unwrap();
            assert!(after - before < 500, "{plans}: {} rows", after - before);
        }
    }
}
