//! Queries for the table `repair_sources`: when a source is due, who works on it, and what is known of its endpoints.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_store::lease::{Lease, LeaseRow};
use hookgate_store::sql::config::configuration;
use hookgate_store::sql::config::processes::RUNNING;
use hookgate_store::sql::retention::partitions::{self, stamped_at};
use hookgate_store::sql::sql;
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use crate::api::client::Paces;
use crate::compare::window::before;
use crate::state::EndpointProblem;
use crate::webhooks::history::History;

/// The wait of a row that needs no turn.
const NEVER: TimeDelta = TimeDelta::days(36_500);

/// Turns repair on for these sources, and asks for a comparison of each. Each name comes with whether the source has
/// repair only by default. If that was off until now, it starts afresh, because nobody has asked for older events.
///
/// After 20 starts in close succession that recovered nothing, further ones share a comparison a minute, so that a crash
/// loop does not use up the provider's allowance. New settings are tried at once.
pub(crate) async fn enrol(
    conn: &mut PgConnection,
    sources: &[(&str, bool)],
    is_reload: bool,
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.repair_sources as r (source, is_default)
         select s.id, w.is_default from unnest($1::text[], $3::bool[]) as w(name, is_default)
           join hookgate.sources s using (name) order by s.id
             on conflict (source) do update
            set is_default = excluded.is_default,
                enrolled_at = case when r.is_on or not excluded.is_default then r.enrolled_at else now() end,
                compared_to = case when r.is_on or not excluded.is_default then r.compared_to end,
                compared_at = case when r.is_on or not excluded.is_default then r.compared_at end,
                (is_on, is_started, is_poked, starts, start_at, due_at) = (
                select true, true, true, starts, start_at, least(r.due_at, start_at)
                  from (select case when $2 or r.start_at < now() - interval '10 minutes' then 0
                                    else least(r.starts + 1, 20) end as starts) counted,
                       lateral (select case when starts < 20 then now()
                                            when r.start_at > now() then r.start_at
                                            else greatest(now(), r.start_at + interval '1 minute') end as start_at) timed)";
    let (names, is_default): (Vec<&str>, Vec<bool>) = sources.iter().copied().unzip();
    sql!(query, names, is_reload, is_default).run(conn).await
}

/// Turns repair off. The sources become due, so that a gateway whose file still has their `repair` turns it on again.
pub(crate) async fn withdraw(conn: &mut PgConnection, names: &[&str]) -> sqlx::Result<()> {
    let query = "\
         update hookgate.repair_sources r set is_on = false, is_poked = true, due_at = least(r.due_at, now())
           from hookgate.sources s where s.id = r.source and s.name = any($1) and r.is_on";
    sql!(query, names).run(conn).await
}

/// Notes the time for those of these sources that have just been enabled or disabled.
pub(crate) async fn record_enabled(
    conn: &mut PgConnection,
    sources: &[(&str, bool)],
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.repair_sources as r (source, is_on, due_at, closed)
         select s.id, false, now() + $3, array[now()] from unnest($1::text[], $2::bool[]) as w(name, is_enabled)
          cross join lateral (select id from hookgate.sources where name = w.name offset 0) s
          where w.is_enabled = coalesce((select cardinality(closed) % 2 = 1 from hookgate.repair_sources where source = s.id), false)
          order by s.id
             on conflict (source) do update
            set closed = r.closed || now(), enrolled_at = case when r.turn = 0 then now() else r.enrolled_at end
          where r.closed = (select closed from hookgate.repair_sources where source = r.source)";
    let (names, enabled): (Vec<&str>, Vec<bool>) = sources.iter().copied().unzip();
    sql!(query, names, enabled, NEVER).run(conn).await
}

/// Turns repair on or off for these endpoints, as their rows say, and asks for a comparison of those that have it. A turn
/// that is under way ends, because it has the former credentials. Of a deleted one, only the time up to which it was
/// complete is kept. If it is created again, a gap begins there.
pub async fn enrol_endpoints(conn: &mut PgConnection, sources: &[i32]) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.repair_sources as r (source, is_on, due_at)
         select e.source, w.is_on, case when w.is_on then now() else now() + $2 end
           from hookgate.endpoints e, lateral (select e.has_repair and e.state = 'enabled' as is_on) w
          where e.source = any($1)
            and (w.is_on or e.state = 'disabled' or exists (select from hookgate.repair_sources k where k.source = e.source))
          order by e.source
             on conflict (source) do update
            set is_on = excluded.is_on, due_at = excluded.due_at, is_started = true, start_at = now(), failures = 0,
                holder = null, leased_until = null,
                enrolled_at = case when r.is_on or r.history is not null then r.enrolled_at else now() end
         returning source, (select name from hookgate.sources where id = r.source),
                   (select state from hookgate.endpoints e where e.source = r.source)";
    let mut rows: Vec<(i32, String, String)> = sql!(query, sources, NEVER).all(&mut *conn).await?;
    let deleted: Vec<i32> = rows
        .extract_if(.., |(.., state)| state == "deleted")
        .map(|(source, ..)| source)
        .collect();
    if !deleted.is_empty() {
        forget(conn, &deleted).await?;
    }
    let states: Vec<_> = rows
        .iter()
        .map(|(_, name, state)| (name.as_str(), state == "enabled"))
        .collect();
    if states.is_empty() {
        return Ok(());
    }
    let query = "\
         insert into hookgate.repair_gaps (source, since, until, reason)
         select source, r.closed[1], now(), $2 from hookgate.repair_sources r join hookgate.endpoints e using (source)
          where source = any($1) and e.created_at = now() and r.closed <> '{}'";
    let why = "the endpoint was deleted in hookgate; bring these events with `hookgate repair --before-source`, then dismiss this";
    sql!(query, sources, why).run(&mut *conn).await?;
    record_enabled(conn, &states).await
}

/// The row itself stays, because its `turn` fences the one that is under way.
async fn forget(conn: &mut PgConnection, sources: &[i32]) -> sqlx::Result<()> {
    let query = "\
         with found as (
             delete from hookgate.repair_found where pass in (select id from hookgate.repair_passes where source = any($1))
         ), ended as (
             update hookgate.repair_passes set state = 'cancelled', ended_at = now() where source = any($1) and ended_at is null
         )
         update hookgate.repair_sources r
            set history = null, problems = '[]', compared_to = null, compared_at = null,
                closed = array_remove(array[least(compared_to,
                    (select min(listed_at) from hookgate.missing_events where source = r.source and gap is null),
                    (select min(since) from hookgate.repair_gaps where source = r.source and dismissed_at is null))], null),
                failure = null, failing_since = null
          where source = any($1)";
    sql!(query, sources).run(&mut *conn).await?;
    for table in [
        "missing_events",
        "repair_order",
        "repair_gaps",
        "repair_cursors",
    ] {
        sql!(
            AssertSqlSafe(format!(
                "delete from hookgate.{table} where source = any($1)"
            )),
            sources
        )
        .run(&mut *conn)
        .await?;
    }
    Ok(())
}

/// Ends the turn of a template. Its row only says whether its endpoints have repair.
pub(crate) async fn set_aside(conn: &mut PgConnection, claim: &Claim) -> sqlx::Result<()> {
    let query = "\
         update hookgate.repair_sources
            set holder = null, leased_until = null, due_at = case when is_poked then now() else now() + $3 end
          where source = $1 and turn = $2";
    sql!(query, claim.source, claim.turn, NEVER).run(conn).await
}

/// The right to work on a source.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct Claim {
    pub(crate) source: i32,
    pub(crate) name: String,
    turn: i64,
    holder: Uuid,
}

impl Claim {
    /// The lease that [`claim`] has taken. It ends with the turn, even if the same gateway gets the next.
    pub(crate) fn lease(&self, time: Duration) -> Lease {
        let key = vec![("source", self.source.into()), ("turn", self.turn)];
        Lease::new(
            LeaseRow {
                table: "hookgate.repair_sources",
                key,
                holder: "holder",
                stamp: None,
            },
            self.holder,
            time,
        )
    }
}

/// Leases up to `limit` of these sources, or of their endpoints, that are due. A source stays due during its turn, so that
/// another gateway takes over when the lease ends.
///
/// Gateways look for a source's late events only once `repaired_since` is set. A copy of the database leases nothing,
/// because it would ask providers to resend events to production.
pub(crate) async fn claim(
    conn: &mut PgConnection,
    names: &[String],
    (holder, lease): (Uuid, Duration),
    limit: i64,
) -> sqlx::Result<Vec<Claim>> {
    let query = "\
         with due as materialized (
             select r.source, s.name from hookgate.repair_sources r
              cross join lateral (
                    select s.name from hookgate.sources s join hookgate.sources f on f.id = coalesce(s.template, s.id)
                     where s.id = r.source and f.name = any($1) and f.repaired_since is not null
                       and (s.template is null or r.is_on) offset 0) s
              where r.due_at <= now() and coalesce(greatest(r.leased_until, r.quiet_until) <= now(), true)
                and (select copy_addresses is null from hookgate.registry)
              order by r.due_at limit $4 for no key update of r skip locked
         )
         update hookgate.repair_sources r
            set turn = r.turn + 1, holder = $2, leased_until = now() + make_interval(secs => $3), is_on = true,
                is_poked = false, quiet_until = null
           from due where r.source = due.source
         returning r.source, due.name, r.turn, r.holder";
    sql!(query, names, holder, lease.as_secs_f64(), limit)
        .all(conn)
        .await
}

/// Of the `limit` rows that have been due longest, makes those wait whose template has lost its `repair` or is in no file.
/// Otherwise each [`claim`] would pass over all of its endpoints, and their last failures would crowd out current ones.
/// `names` are the sources that the caller repairs. Returns how many rows changed.
pub(crate) async fn postpone_orphans(
    conn: &mut PgConnection,
    names: &[String],
    limit: i64,
) -> sqlx::Result<u64> {
    let query = format!(
        "with orphan as materialized (
             select r.source
               from (select source from hookgate.repair_sources where due_at < now() - interval '1 minute'
                      order by due_at limit $2) r
              cross join lateral (select id, name from hookgate.sources
                                   where id = (select template from hookgate.sources where id = r.source) offset 0) t
              where t.name <> all($1)
                and ((select is_on from hookgate.repair_sources where source = t.id) is not true
                     or t.name not in (select unnest(sources) from hookgate.processes where {RUNNING}))
         )
         update hookgate.repair_sources
            set due_at = now() + interval '10 minutes', failure = null, failing_since = null, failures = 0, problems = '[]'
          where source = any(array(select source from hookgate.repair_sources
                                    where source = any(array(select source from orphan)) for no key update skip locked))"
    );
    sql!(AssertSqlSafe(query), names, limit)
        .affected(conn)
        .await
}

/// A source's row, as its turn needs it.
#[derive(Debug, Clone, Copy, FromRow)]
pub(crate) struct SourceState {
    pub(crate) now: DateTime<Utc>,
    pub(crate) enrolled_at: DateTime<Utc>,
    pub(crate) compared_to: Option<DateTime<Utc>>,
    pub(crate) failures: i32,
    pub(crate) is_comparison_due: bool,
    pub(crate) is_start_due: bool,
    /// Whether events were recovered so recently that the provider may still retry them.
    pub(crate) has_recovered: bool,
}

/// Locks the source's row, unless another turn has begun. Nobody can begin one until the transaction ends.
pub(crate) async fn lock(
    conn: &mut PgConnection,
    lease: &Lease,
) -> sqlx::Result<Option<SourceState>> {
    let columns = "\
         now(), enrolled_at, compared_to, failures, compare_at <= now() as is_comparison_due,
         is_started and start_at <= now() as is_start_due,
         (recovered_at > now() - interval '3 days') is true as has_recovered";
    lease.fence(columns, "no key update").optional(conn).await
}

/// Ends a turn that went well. The next is due with the next comparison, or after `wait`.
pub(crate) async fn finish_turn(
    conn: &mut PgConnection,
    claim: &Claim,
    wait: Option<Duration>,
) -> sqlx::Result<bool> {
    let query = "\
         update hookgate.repair_sources r
            set holder = null, leased_until = null, failure = null, failing_since = null, failures = 0,
                due_at = least(r.compare_at, case when r.is_started then r.start_at end,
                               case when r.is_poked then now() end, now() + make_interval(secs => $3))
           from hookgate.repair_sources was where was.source = r.source and r.source = $1 and r.turn = $2
         returning was.failure is not null";
    let wait = wait.map(|wait| wait.as_secs_f64());
    Ok(sql!(query, claim.source, claim.turn, wait)
        .optional_value(conn)
        .await?
        .unwrap_or(false))
}

/// Ends a turn that failed. The next is due after `wait`. Not even a command or a start gets one within `quiet`.
pub(crate) async fn fail(
    conn: &mut PgConnection,
    claim: &Claim,
    failure: &str,
    wait: Duration,
    quiet: Option<Duration>,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.repair_sources
            set holder = null, leased_until = null, failure = $3, failing_since = coalesce(failing_since, now()),
                failures = least(failures + 1, 1000), quiet_until = now() + make_interval(secs => $5),
                due_at = least(case when is_started and start_at > now() then start_at end,
                               case when is_poked then now() end, now() + make_interval(secs => $4))
          where source = $1 and turn = $2";
    let quiet = quiet.map(|quiet| quiet.as_secs_f64());
    sql!(
        query,
        claim.source,
        claim.turn,
        failure,
        wait.as_secs_f64(),
        quiet
    )
    .run(conn)
    .await
}

/// Ends all turns of a gateway that stops.
pub(crate) async fn leave(conn: &mut PgConnection, holder: Uuid) -> sqlx::Result<()> {
    sql!(
        "update hookgate.repair_sources set holder = null, leased_until = null where holder = $1",
        holder
    )
    .run(conn)
    .await
}

/// Notes that the work has got past the place at which it failed. With `is_over`, the failure is no longer reported.
pub(crate) async fn record_progress(
    conn: &mut PgConnection,
    source: i32,
    is_over: bool,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.repair_sources
            set failures = 0, failure = case when not $2 then failure end,
                failing_since = case when not $2 then failing_since end
          where source = $1 and failure is not null";
    sql!(query, source, is_over).run(conn).await
}

/// Sets the time of the next regular comparison. `serves_start` says that this one is what a start asked for.
pub(crate) async fn schedule(
    conn: &mut PgConnection,
    source: i32,
    after: Duration,
    serves_start: bool,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.repair_sources
            set compare_at = now() + make_interval(secs => $2), is_started = is_started and not $3
          where source = $1";
    sql!(query, source, after.as_secs_f64(), serves_start)
        .run(conn)
        .await
}

/// Notes that a comparison has read all lists. The time that it `took` does not count towards the next one's interval.
pub(crate) async fn compared(
    conn: &mut PgConnection,
    source: i32,
    took: Duration,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.repair_sources set compared_at = now(), compare_at = compare_at + make_interval(secs => $2)
          where source = $1";
    sql!(query, source, took.as_secs_f64()).run(conn).await
}

/// Since when a gateway has been receiving the source's webhooks, if one was already doing so at the last start or reload.
/// Returns `None` after a restore, which may have lost what that gateway received.
pub(crate) async fn receiving_since(
    conn: &mut PgConnection,
    claim: &Claim,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    let query = "\
         select min(p.file_since) from hookgate.processes p, hookgate.repair_sources r
          where r.source = $1 and $2 = any(p.sources) and p.file_since < r.start_at - interval '2 seconds'
            -- A process reports every five seconds.
            and p.seen_at > now() - interval '7 seconds'
            and not exists (select from hookgate.files_seen where restored_at > now() - interval '1 minute')";
    sql!(query, claim.source, claim.name.as_str())
        .value(conn)
        .await
}

/// `were_missed` is false if the webhooks of all these events may still have been in flight.
pub(crate) async fn count_recovered(
    conn: &mut PgConnection,
    source: i32,
    events: i64,
    were_missed: bool,
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.repair_sources
            set recovered = recovered + $2, recovered_at = now(), starts = 0,
                missed_at = case when $3 then now() else missed_at end
          where source = $1";
    sql!(query, source, events, were_missed).run(conn).await
}

pub(crate) async fn problems(
    conn: &mut PgConnection,
    source: i32,
) -> sqlx::Result<Vec<EndpointProblem>> {
    let Json(problems) = sql!(
        "select problems from hookgate.repair_sources where source = $1",
        source
    )
    .value(conn)
    .await?;
    Ok(problems)
}

pub(crate) async fn set_problems(
    conn: &mut PgConnection,
    source: i32,
    problems: &[EndpointProblem],
) -> sqlx::Result<()> {
    sql!(
        "update hookgate.repair_sources set problems = $2 where source = $1",
        source,
        Json(problems)
    )
    .run(conn)
    .await
}

/// SQL for the ids of the webhooks that led to the source at its last poll. `r` is its row of `repair_sources`.
pub(crate) const OWN_WEBHOOKS: &str = "\
     array(select hook ->> 'id' from jsonb_array_elements(r.history -> 'hooks') hook
            where hook #>> '{spans,-1,state,owner}' in ('here', 'unclear'))";

/// The source's history, which is empty before its first poll.
pub(crate) async fn history(conn: &mut PgConnection, source: i32) -> sqlx::Result<History> {
    let query = "select coalesce(history, '{}') from hookgate.repair_sources where source = $1";
    let Json(history) = sql!(query, source).value(conn).await?;
    Ok(history)
}

pub(crate) async fn set_history(
    conn: &mut PgConnection,
    source: i32,
    history: &History,
    problems: &[EndpointProblem],
) -> sqlx::Result<()> {
    let query = "update hookgate.repair_sources set history = $2, problems = $3 where source = $1";
    sql!(query, source, Json(history), Json(problems))
        .run(conn)
        .await
}

/// When the source or its template was disabled and enabled, in turn, and when the database was last found to be restored.
pub(crate) async fn interruptions(
    conn: &mut PgConnection,
    source: i32,
) -> sqlx::Result<(Vec<DateTime<Utc>>, Option<DateTime<Utc>>)> {
    let query = "\
         select array(select unnest(case when cardinality(closed) % 2 = 1 then closed || now() else closed end)
                        from hookgate.repair_sources
                       where source in ($1, (select template from hookgate.sources where id = $1))),
                (select changed_at from hookgate.files_seen)";
    sql!(query, source).one(conn).await
}

pub(crate) async fn paces(conn: &mut PgConnection, source: i32) -> sqlx::Result<Paces> {
    let Json(paces) = sql!(
        "select paces from hookgate.repair_sources where source = $1",
        source
    )
    .value(conn)
    .await?;
    Ok(paces)
}

pub(crate) async fn set_paces(
    conn: &mut PgConnection,
    source: i32,
    paces: &Paces,
) -> sqlx::Result<()> {
    sql!(
        "update hookgate.repair_sources set paces = $2 where source = $1",
        source,
        Json(paces)
    )
    .run(conn)
    .await
}

/// Whether the source has a delivery from this time.
pub(crate) async fn has_received(
    conn: &mut PgConnection,
    source: i32,
    since: DateTime<Utc>,
    until: DateTime<Utc>,
) -> sqlx::Result<bool> {
    let query = "\
         select exists (select from hookgate.deliveries
                         where source = $1 and id between $2 and $3 and sender ->> 'fetched' is null
                           and sender ->> 'test' is null)";
    sql!(
        query,
        source,
        partitions::first_id_at(since),
        partitions::first_id_at(until)
    )
    .value(conn)
    .await
}

/// The event patterns of the source's handlers.
pub(crate) async fn handled(conn: &mut PgConnection, source: i32) -> sqlx::Result<Vec<String>> {
    let query = "\
         select distinct unnest(u.patterns) from hookgate.subscriptions u join hookgate.handlers h on h.id = u.handler
          where u.source = (select coalesce(template, id) from hookgate.sources where id = $1)
            and u.active and h.retired_at is null order by 1";
    sql!(query, source).values(conn).await
}

/// About when the source's first webhook came. The keys of receipts are hashes, so the first of them are a fair sample.
pub(crate) async fn reached_at(
    conn: &mut PgConnection,
    source: i32,
    sample: i64,
) -> sqlx::Result<Option<DateTime<Utc>>> {
    let query = "\
         select delivery from (select delivery from hookgate.receipts where source = $1 and by_id is not true
                                order by key limit $2) sample
          order by delivery limit 1";
    let oldest: Option<Uuid> = sql!(query, source, sample).optional_value(conn).await?;
    Ok(oldest.and_then(stamped_at))
}

/// When the source was created. For one that is older than the column, the oldest of its receipts stands in.
pub(crate) async fn created_at(
    conn: &mut PgConnection,
    source: i32,
) -> sqlx::Result<DateTime<Utc>> {
    if let Some(known) = sql!(
        "select created_at from hookgate.sources where id = $1",
        source
    )
    .value(conn)
    .await?
    {
        return Ok(known);
    }
    let oldest = reached_at(conn, source, 20_000).await?;
    let query = "\
         update hookgate.sources s set created_at = least($2, r.enrolled_at)
           from hookgate.repair_sources r where r.source = s.id and s.id = $1
         returning s.created_at";
    sql!(query, source, oldest).value(conn).await
}

/// Since when all receipts are kept. The active retention does not tell alone, because it may have been shorter.
pub(crate) async fn receipts_from(conn: &mut PgConnection) -> sqlx::Result<DateTime<Utc>> {
    let retention = configuration::limits(conn).await?.retention().receipts;
    let purged: Uuid = sql!("select kept_from from hookgate.guard_horizon")
        .value(conn)
        .await?;
    Ok(before(partitions::now(conn).await?, retention).max(stamped_at(purged).unwrap_or_default()))
}
