//! Selects the lanes and jobs that a worker should claim next. A single statement searches `lanes` and `jobs` for all
//! handlers, and claims the jobs that have no lane.

use std::sync::LazyLock;
use std::time::Duration;

use chrono::{DateTime, Utc};
use hookgate_config::GIVE_UP_AFTER;
use sqlx::{FromRow, PgConnection, Row};

use super::queue::jobs::Job;
use super::requests::deliveries::PayloadRow;
use super::{LaneKey, Token, sql};
use crate::tenant::TenantKey;

/// A queue of claimable work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Queue {
    pub subscription: i32,
    pub tenant_key: Option<TenantKey>,
    /// The priority class: 0 for first attempts, 1 for retries and 2 for replays.
    pub class: i16,
    /// `true` if this is a queue of lanes, `false` if it is a queue of jobs that have no lane.
    pub in_lanes: bool,
}

/// Whose a queue is: a subscription's, or one tenant's there.
pub type Owner = (i32, Option<TenantKey>);

impl Queue {
    pub fn owner(self) -> Owner {
        (self.subscription, self.tenant_key)
    }

    /// The six queues that a subscription has apart from its tenants'.
    pub fn all_of(subscription: i32) -> impl Iterator<Item = Self> {
        (0..6).map(move |n| Self {
            subscription,
            tenant_key: None,
            class: n / 2,
            in_lanes: n % 2 == 0,
        })
    }
}

/// A scan of one queue for due lanes or jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scan {
    pub queue: Queue,
    pub at_most: i64,
    /// The earliest due time that the scan reads. With `None`, the scan finds only fresh work: lanes or jobs that
    /// became due in the last ten seconds.
    pub from: Option<DateTime<Utc>>,
}

/// A handler's number of free concurrency slots, and the queues to claim work from, in priority order.
#[derive(Debug)]
pub struct Group {
    pub slots: i64,
    /// A job without a lane is skipped if it has been recovered from this many worker crashes or more.
    pub rescues_below: i32,
    pub scans: Vec<Scan>,
}

/// The terms on which [`pick`] claims.
#[derive(Debug, Clone, Copy)]
pub struct Terms {
    pub token: Token,
    /// Nothing is picked unless the registry still has this generation.
    pub generation: i64,
    /// Nothing is picked if the transaction is older, as after a wait for a locked table. By then the worker may have
    /// given up, and a statement outside a transaction would commit all the same.
    pub within: Duration,
    /// With `None`, no payload is read.
    pub payloads: Option<PayloadRoom>,
}

/// The memory for payloads, which the new claims share equally with those that exist.
#[derive(Debug, Clone, Copy)]
pub struct PayloadRoom {
    pub together: i32,
    pub most_each: i32,
    pub claims: i32,
}

impl PayloadRoom {
    /// The size limit for each payload, as [`pick`] computes it for the jobs that it claims.
    pub fn largest(self, new_claims: usize) -> i32 {
        (self.together / self.claims.saturating_add(new_claims as i32).max(1)).min(self.most_each)
    }
}

/// What [`pick`] found.
#[derive(Debug, Default)]
pub struct Found {
    /// In the order of the scans. A lane or job can be there twice: once as fresh work, and once from its queue's scan.
    pub picked: Vec<Picked>,
    /// The jobs that are claimed and started, in that order and once each, with their payloads if those are small. A
    /// picked job is missing if another transaction changed it during the statement.
    pub jobs: Vec<(Job, PayloadRow)>,
    /// How long the scans took on the server.
    pub took: Duration,
}

/// A lane that this transaction has locked in order to claim it, or a single job.
#[derive(Debug, FromRow)]
pub struct Picked {
    pub subscription: i32,
    tenant_key: Option<TenantKey>,
    class: i16,
    pub lane: Option<LaneKey>,
    pub due: DateTime<Utc>,
    /// Whether this work was picked ahead of the backlog because it only just became due.
    pub is_fresh: bool,
    /// Whether this work has been due for more than a minute.
    pub is_old: bool,
}

impl Picked {
    pub fn queue(&self) -> Queue {
        Queue {
            subscription: self.subscription,
            tenant_key: self.tenant_key,
            class: self.class,
            in_lanes: self.lane.is_some(),
        }
    }
}

/// Locks ready lanes, and claims and starts due jobs, until each group's free slots are filled. Queues are read in the
/// given order, each up to its limit, with the earliest due time first. Returns `None` if the `terms` did not hold.
///
/// - The innermost subqueries run once per queue, so one queue's backlog can't hide another queue's jobs. They read the
///   indexes `lanes_ready` and `jobs_due` (subscription, class, due), and stop before the jobs that are not due yet.
/// - Every scan includes the due times of the last 200 ms, even if `Scan::from` is later. A job's due time is the start
///   of the transaction that created it, and concurrent transactions commit out of order. Without this overlap, a job
///   that commits late would be missed until the next scan from the start of the queue.
/// - Postgres stops reading a subquery once the enclosing `limit` is reached, so only the returned rows are locked.
/// - The query uses `now()`, because `clock_timestamp()` is volatile and so can't bound an index scan.
/// - `skip locked` skips rows that are being changed to add a job or to store a result. A later search finds them.
/// - The subquery on `routes` has a limit. Otherwise the planner would turn it into an index join and could
///   read the queues in another order: see [`super::system::session::BY_INDEX`].
pub async fn pick(
    conn: &mut PgConnection,
    groups: &[&Group],
    terms: Terms,
) -> sqlx::Result<Option<Found>> {
    // Postgres has no arrays of arrays with different lengths. So pass the scans of all groups as one list. For each
    // group, `first` and `last` say where its scans start and end in that list.
    let mut scans = Vec::<&Scan>::new();
    let mut first = Vec::new();
    let mut last = Vec::new();
    for group in groups {
        first.push(scans.len() as i32 + 1);
        scans.extend(&group.scans);
        last.push(scans.len() as i32);
    }
    static STATEMENTS: LazyLock<[String; 2]> = LazyLock::new(|| [false, true].map(statement));
    let query =
        STATEMENTS[usize::from(scans.iter().any(|scan| scan.queue.tenant_key.is_some()))].as_str();
    let Terms {
        token,
        generation,
        within,
        payloads,
    } = terms;
    let mut rows = sql!(query)
        .bind_column(groups, |group| group.slots)
        .bind(first)
        .bind(last)
        .bind_column(&scans, |scan| scan.queue.subscription)
        .bind_column(&scans, |scan| scan.queue.class)
        .bind_column(&scans, |scan| scan.queue.in_lanes)
        .bind_column(&scans, |scan| scan.at_most)
        .bind_column(groups, |group| group.rescues_below)
        .bind_column(&scans, |scan| scan.from)
        .bind(generation)
        .bind(within)
        .bind(token.worker)
        .bind(token.n)
        .bind(payloads.map(|room| room.together))
        .bind(payloads.map(|room| room.most_each))
        .bind(payloads.map(|room| room.claims))
        .bind_column(&scans, |scan| scan.queue.tenant_key)
        .rows(conn)
        .await?;
    // The joins may reorder the rows. The first is then the one that says that the terms held.
    rows.sort_by_cached_key(|row| row.try_get::<i64, _>("n").ok());
    let mut rows = rows.into_iter();
    let Some(first) = rows.next() else {
        return Ok(None);
    };
    let took = Duration::try_from_secs_f64(first.try_get("took")?).unwrap_or_default();
    let mut found = Found {
        took,
        ..Found::default()
    };
    for row in rows {
        found.picked.push(Picked::from_row(&row)?);
        if row.try_get::<Option<i32>, _>("attempt")?.is_some() {
            found
                .jobs
                .push((Job::from_row(&row)?, PayloadRow::read(row)));
        }
    }
    Ok(Some(found))
}

/// SQL conditions that choose the indexes `lanes_of_tenant` and `jobs_of_tenant`.
pub(super) const OF_TENANTS: [&str; 2] = [
    "tenant_key is not null and state || '' = 'ready'",
    "tenant_key is not null and num_nulls(lane) = 1",
];

/// Postgres sets up every part of a statement, so only a claim for tenants has their scans.
fn statement(has_tenants: bool) -> String {
    let generation = super::config::registry::generation_sql!();
    let mut scans = scans_of(
        ["state = 'ready'", "lane is null"],
        "g.tenant_key is null and num_nulls(tenant_key) <> 0",
    );
    if has_tenants {
        scans = format!(
            "{scans} union all {}",
            scans_of(OF_TENANTS, "tenant_key = g.tenant_key")
        );
    }
    format!(
        "with terms as materialized (
         select from hookgate.registry where {generation} = $10 and clock_timestamp() < now() + $11 limit 1
         ), picked as materialized (
         select p.*, row_number() over () as n
           from unnest($1::bigint[], $2::int[], $3::int[], $8::int[]) as w(slots, first, last, rescues_below)
          cross join lateral (
                select g.subscription, g.class, g.tenant_key, q.*, g.since is null as is_fresh,
                       q.due < now() - interval '1 minute' as is_old
                  from unnest(($4::int[])[w.first:w.last], ($5::smallint[])[w.first:w.last],
                              ($6::bool[])[w.first:w.last], ($7::bigint[])[w.first:w.last],
                              ($9::timestamptz[])[w.first:w.last], ($17::bigint[])[w.first:w.last])
                       as g(subscription, class, in_lanes, n, since, tenant_key)
                 cross join lateral (
                       select least(coalesce(g.since, now() - interval '10 seconds'), now() - interval '200 ms') as due) b
                 cross join lateral (
                       select from hookgate.routes s
                        where s.id = g.subscription and not s.paused and hookgate.is_paused(g.tenant_key) is not true limit 1) s
                 cross join lateral ({scans}) q
                 limit w.slots) p
          where exists (select from terms)
         ), scanned as materialized (
         select count(*) as count, extract(epoch from clock_timestamp() - statement_timestamp())::float8 as took
           from picked
         ), taken as (
         update hookgate.jobs j
            set state = 'running', worker = $12, claim = $13, attempt = j.attempt + 1, started_at = now(),
                snoozed_until = null, waits_since = null
           from (select job_at, min(n) as n from picked where job_at is not null and (select count from scanned) > 0
                  group by job_at) p
          where j.ctid = p.job_at
         returning p.n, j.delivery, j.event, j.run, j.retention, j.seq, j.elements, j.attempt,
                   j.failures, j.rescues, j.snoozed_ms, j.out_of_order, j.ambiguous, j.version, j.began_by_origin, true as is_due,
                   (extract(epoch from clock_timestamp() - j.failing_since) * 1000)::bigint as failing_ms
         ), payloads as (
         select p.*
           from (select array_agg(delivery) as ids, array_agg(distinct retention) as retentions from taken) t,
                hookgate.small_deliveries(t.ids, t.retentions,
                    least($14::int / greatest($16::int + (select count from scanned), 1), $15::int)::int) p
         )
         -- These full joins give the same rows as left joins, because every payload has a job that was picked. A left join
         -- might run as a nested loop, which compares each row with each other. A full join never does.
         select (select took from scanned), *
           from (select n, subscription, class, tenant_key, lane, due, is_fresh, is_old from picked
                  union all
                 select 0, null, null, null, null, null, null, null from terms) p
           full join taken t using (n)
           full join payloads d on d.id = t.delivery"
    )
}

/// Reads the queue `g`, by the indexes with these conditions.
fn scans_of([lanes, jobs]: [&str; 2], whose: &str) -> String {
    format!(
        "select l.lane, null::tid as job_at, l.due
           from (select l.lane, l.due from hookgate.lanes l
                  where g.in_lanes and l.subscription = g.subscription and {lanes} and {whose}
                    and l.class = g.class and l.due >= b.due and l.due <= now()
                  order by l.due
                  limit g.n
                    for no key update skip locked) l
          union all
         select null, j.ctid, j.due
           from (select j.ctid, j.due from hookgate.jobs j
                  where not g.in_lanes and j.subscription = g.subscription and {jobs} and {whose}
                    and j.class = g.class and j.due >= b.due and j.due <= now()
                    and j.state in ('ready', 'waiting')
                    and (j.snoozed_until is null or j.snoozed_until <= now())
                    and j.rescues < w.rescues_below
                  order by j.due
                  limit g.n
                    for no key update skip locked) j"
    )
}

/// For each queue, the earliest due time before its mark at which [`pick`] may find something, and how long the
/// scans took on the server. Locks nothing.
pub async fn first_before(
    conn: &mut PgConnection,
    marks: &[(Queue, DateTime<Utc>)],
) -> sqlx::Result<(Vec<Option<DateTime<Utc>>>, Duration)> {
    let query = "\
         select case when (select s.paused from hookgate.routes s where s.id = g.subscription limit 1) then null
                     when g.in_lanes
                     then (select l.due from hookgate.lanes l
                            where l.subscription = g.subscription and l.state = 'ready' and l.class = g.class
                              and l.due < g.mark
                            order by l.due limit 1)
                     else (select j.due from hookgate.jobs j
                            where j.subscription = g.subscription and j.lane is null and j.class = g.class
                              and j.due < g.mark and j.state in ('ready', 'waiting')
                              and (j.snoozed_until is null or j.snoozed_until <= now())
                            order by j.due limit 1) end,
                extract(epoch from clock_timestamp() - statement_timestamp())::float8
           from unnest($1::int[], $2::smallint[], $3::bool[], $4::timestamptz[]) with ordinality
                as g(subscription, class, in_lanes, mark, n)
          order by g.n";
    let rows: Vec<(Option<DateTime<Utc>>, f64)> = sql!(query)
        .bind_column(marks, |(queue, _)| queue.subscription)
        .bind_column(marks, |(queue, _)| queue.class)
        .bind_column(marks, |(queue, _)| queue.in_lanes)
        .bind_column(marks, |(_, mark)| *mark)
        .all(conn)
        .await?;
    let took = rows
        .last()
        .and_then(|(_, seconds)| Duration::try_from_secs_f64(*seconds).ok());
    Ok((
        rows.into_iter().map(|(first, _)| first).collect(),
        took.unwrap_or_default(),
    ))
}

/// Cuts short the retry delay of one job, so that a circuit breaker can use the job as its probe now. Returns whether
/// such a job was found.
///
/// The job's failure count is reduced by one, so that the extra attempt does not use up a retry. The count is no longer
/// reduced once the job has been failing for [`GIVE_UP_AFTER`]. Otherwise a job that always fails would never reach its
/// retry limit, and could remain the probe forever.
pub async fn run_one_now(conn: &mut PgConnection, subscriptions: &[i32]) -> sqlx::Result<bool> {
    let query = "\
         with unpaused as (
             select id from hookgate.routes where id = any($1) and not paused
         ), lane as (
             update hookgate.lanes l set due = now()
              where l.ctid = any(array(select w.ctid from hookgate.lanes w
                                        where w.subscription = any(array(table unpaused))
                                          and w.state = 'ready' and w.due > now() and hookgate.is_paused(w.tenant_key) is not true
                                          -- Skip lanes that wait for an approval or for their `reorder_window`.
                                          and (select h.state from hookgate.jobs h where h.lane = w.lane
                                                order by h.seq, h.run limit 1) is distinct from 'held'
                                          and exists (select from hookgate.jobs h where h.lane = w.lane and h.state = 'waiting')
                                        limit 1 for no key update skip locked))
             returning l.lane
         ), head as (
             update hookgate.jobs j
                set due = now(), failures = j.failures - (j.failures > 0 and (j.failing_since > now() - $2) is true)::int
               from lane l where j.lane = l.lane and j.state = 'waiting' and j.due > now()
         ), alone as (
             update hookgate.jobs j
                set due = now(), failures = j.failures - (j.failures > 0 and (j.failing_since > now() - $2) is true)::int
              where j.ctid = any(array(select w.ctid from hookgate.jobs w
                                        where w.subscription = any(array(table unpaused)) and w.lane is null
                                          and w.state = 'waiting' and w.due > now() and not exists (select from lane)
                                          and hookgate.is_paused(w.tenant_key) is not true
                                        limit 1 for no key update skip locked))
             returning 1
         )
         select exists (select from lane) or exists (select from alone)";
    sql!(query, subscriptions, GIVE_UP_AFTER).value(conn).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_testkit::postgres::database;

    #[tokio::test]
    async fn a_job_that_was_committed_a_moment_late_is_found_before_the_mark() {
        let pool = database().await.pool().await;
        // Use a single transaction, so that `now()` returns the same time in every statement.
        let mut tx = pool.begin().await.unwrap();
        let (subscription, mark): (i32, DateTime<Utc>) = sqlx::query_as(
            "with source as (
                 insert into hookgate.sources (name, provider, release) values ('s', 'stripe', 1) returning id
             ), handler as (
                 insert into hookgate.handlers (name, kind, sources, patterns, ordering, release)
                 values ('h', 'forward', '*', '{*}', 'none', 1) returning id
             ), subscription as (
                 insert into hookgate.subscriptions (source, handler, patterns, ordering)
                 select source.id, handler.id, '{*}', 'none' from source, handler returning id
             ), job as (
                 insert into hookgate.jobs (delivery, event, subscription, run, retention, class, due)
                 select gen_random_uuid(), ago, id, 0, 'standard', 0, now() - ago * interval '1 ms'
                   from subscription, unnest(array[20, 5000]) ago
             )
             select id, now() from subscription",
        )
        .fetch_one(&mut *tx)
        .await
        .unwrap();
        let queue = Queue {
            subscription,
            tenant_key: None,
            class: 0,
            in_lanes: false,
        };
        let group = Group {
            slots: 10,
            rescues_below: 3,
            scans: vec![Scan {
                queue,
                at_most: 10,
                from: Some(mark),
            }],
        };
        let generation = crate::sql::config::registry::generation(&mut tx)
            .await
            .unwrap();
        let token = Token {
            worker: uuid::Uuid::nil(),
            n: 1,
        };
        let terms = Terms {
            token,
            generation,
            within: Duration::from_secs(3600),
            payloads: None,
        };
        for broken in [
            Terms {
                generation: generation - 1,
                ..terms
            },
            Terms {
                within: Duration::ZERO,
                ..terms
            },
        ] {
            assert!(pick(&mut tx, &[&group], broken).await.unwrap().is_none());
        }
        let Found { picked, jobs, .. } = pick(&mut tx, &[&group], terms).await.unwrap().unwrap();
        assert_eq!(
            jobs.iter()
                .map(|(job, _)| (job.event, job.attempt))
                .collect::<Vec<_>>(),
            [(20, 1)]
        );
        assert_eq!(
            picked
                .iter()
                .map(|job| (mark - job.due).num_milliseconds())
                .collect::<Vec<_>>(),
            [20]
        );
        let marks = [
            (
                Queue {
                    in_lanes: true,
                    ..queue
                },
                mark,
            ),
            (queue, mark),
        ];
        let earliest = mark - chrono::TimeDelta::seconds(5);
        assert_eq!(
            first_before(&mut tx, &marks).await.unwrap().0,
            [None, Some(earliest)]
        );
    }
}
