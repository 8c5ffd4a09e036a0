//! Finds the events of a lane that have one version, and stores their order (`deliver/ties.rs`). The caller has locked the lanes.

use sqlx::{AssertSqlSafe, FromRow, PgConnection};
use uuid::Uuid;

use super::bursts::WAITS;
use super::newest::SORTED;
use super::{LaneKey, sql};

/// The events of one lane and version, by their deliveries.
#[derive(Debug, FromRow)]
pub struct Tie {
    pub lane: LaneKey,
    pub subscription: i32,
    pub version: i64,
    pub provider: String,
    pub is_latest: bool,
    /// Those whose order can still be chosen.
    pub queued: Vec<Uuid>,
    /// Those that have been seen before. Some may be `queued` or the `mark`.
    pub earlier: Vec<Uuid>,
    /// The one that was handled last. It is nil if the lane does not know which that was.
    pub mark: Option<Uuid>,
}

/// The ties in these lanes that have a new event. With `order = "latest"`, only that of the highest version.
pub async fn find(conn: &mut PgConnection, lanes: &[LaneKey], providers: &[&str]) -> sqlx::Result<Vec<Tie>> {
    let query = format!(
        "select l.lane, l.subscription, s.provider, s.is_latest, g.version, g.queued,
                g.begun || d.dead || case when l.tied_version = g.version then l.tied else '{{}}' end as earlier,
                case when l.version = g.version then coalesce(
                     (select a.delivery from hookgate.attempts a
                       where (a.delivery, a.subscription, a.seq) = (l.mark_delivery, l.subscription, l.mark_seq) limit 1),
                     $3) end as mark
           from unnest($1::bytea[]) as c(lane)
          cross join lateral (select * from hookgate.lanes where lane = c.lane offset 0) l
          cross join lateral (select u.ordering = 'latest' as is_latest,
                                     (select provider from hookgate.sources where id = u.source)
                                from hookgate.routes u where u.id = l.subscription offset 0) s
          cross join lateral (
                select version, count(*) as jobs, bool_or(is_free and tie_place is null) as is_new,
                       array_agg(delivery) filter (where is_free) as queued,
                       array_agg(delivery) filter (where not is_free) as begun
                  from (select j.delivery, j.version, j.tie_place, s.is_latest or j.attempt = 0 and j.state = 'ready' as is_free
                          from hookgate.jobs j
                         where j.lane = l.lane and j.run = 0 and j.version is not null and s.provider = any($2)
                           and not (s.is_latest and {WAITS})
                         order by j.seq limit case when not s.is_latest then {SORTED} end) j
                 group by version order by version desc limit case when s.is_latest then 1 end) g
          cross join lateral (select array_agg(delivery) as dead from hookgate.dead
                               where s.is_latest and lane = l.lane and version = g.version and run = 0) d
          where g.is_new and (g.jobs > 1 or g.version = l.version or d.dead is not null)"
    );
    sql!(AssertSqlSafe(query), lanes, providers, Uuid::nil()).all(conn).await
}

/// What is known of a queued event's place in its tie.
#[derive(Debug, Clone, Copy, PartialEq, Eq, sqlx::Type)]
#[sqlx(type_name = "text", rename_all = "snake_case")]
pub enum Verdict {
    /// It is in order with each of the others.
    Clear,
    /// A newer one has run.
    Older,
}

#[derive(Debug)]
pub struct Placed<'a> {
    pub tie: &'a Tie,
    pub delivery: Uuid,
    /// How many are surely older.
    pub place: i16,
    pub verdict: Option<Verdict>,
    /// Whether it is surely newer than the lane's mark, which must then not make it stale for being recorded late.
    pub passes_mark: bool,
}

/// Stores the places. Each lane remembers up to `most` events of its highest tie.
pub async fn store(conn: &mut PgConnection, placed: &[Placed<'_>], most: i32) -> sqlx::Result<()> {
    let query = "\
         with placed as materialized (
             select p.*, j.ctid as job_at, l.ctid as lane_at,
                    case when p.passes_mark and j.seq <= l.mark_seq
                         then l.next_seq + row_number() over (partition by p.lane order by j.seq) end as seq
               from unnest($1::bytea[], $2::int[], $3::bigint[], $4::uuid[], $5::uuid[], $6::smallint[], $7::text[], $8::bool[])
                    as p(lane, subscription, version, mark, delivery, place, verdict, passes_mark)
              cross join lateral (select ctid, mark_seq, next_seq from hookgate.lanes where lane = p.lane offset 0) l
              cross join lateral (select ctid, seq from hookgate.jobs
                                   where (delivery, event, subscription, run) = (p.delivery, 0, p.subscription, 0) offset 0) j
         ), told as (
             update hookgate.jobs j set tie_place = p.place, tie = p.verdict, seq = coalesce(p.seq, j.seq)
               from placed p where j.ctid = p.job_at
         )
         update hookgate.lanes l
            set next_seq = greatest(l.next_seq, p.seq + 1), tied_version = p.version,
                tied = array(select distinct id
                               from unnest(p.seen || case when l.tied_version = p.version then l.tied end) id
                              where id is not null limit $9)
           from (select distinct on (lane_at) lane_at, version, max(seq) as seq, array_agg(delivery) || array_agg(mark) as seen
                   from placed group by lane_at, version order by lane_at, version desc) p
          where l.ctid = p.lane_at and (p.version < l.version) is not true";
    sql!(query)
        .bind_column(placed, |it| it.tie.lane)
        .bind_column(placed, |it| it.tie.subscription)
        .bind_column(placed, |it| it.tie.version)
        .bind_column(placed, |it| it.tie.mark)
        .bind_column(placed, |it| it.delivery)
        .bind_column(placed, |it| it.place)
        .bind_column(placed, |it| it.verdict)
        .bind_column(placed, |it| it.passes_mark)
        .bind(most)
        .run(conn)
        .await
}
