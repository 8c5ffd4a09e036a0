-- Moves the job that creates a record to the front of the record's lane.
--
-- sorting.rs binds the parameters, and ../file.rs explains the syntax.
with waiting as materialized (
    select c.lane, j.*, first_value(j.seq) over in_lane as first_seq, lead(j.seq) over in_lane as next_seq
      from unnest(:lanes::bytea[]) as c(lane)
     cross join lateral (select ctid as job_at, seq, run, version, stage from hookgate.jobs
                          where lane = c.lane order by seq, run limit :max_jobs) j
    window in_lane as (partition by c.lane order by j.seq, j.run)
),

creation as materialized (
    select c.*,
           -- A creation may tie with the record's other events, or even be newer. It gets a lower version than those
           -- with the same unit, so that it neither follows them in a sort nor makes them out of order.
           (select min(w.version) - 1 from waiting w
             where w.lane = c.lane and w.job_at <> c.job_at and w.version <= c.version
               and length(w.version::text) = length(c.version::text)) as lower_version
      from (select distinct on (lane) * from waiting where stage is not null order by lane, seq, run) c
     where c.stage = 'created' and c.run = 0
       -- After a deletion, the record is created again.
       and not exists (select from waiting w where w.lane = c.lane and w.stage = 'deleted' and w.version < c.version)
),

passed as (
    -- A job that failed for lack of the record need not wait for its backoff.
    update hookgate.jobs j
       set seq = w.next_seq, due = least(j.due, j.earliest_retry)
      from creation c join waiting w on w.lane = c.lane and w.seq < c.seq
     where j.ctid = w.job_at
)

update hookgate.jobs j
   set seq = c.first_seq, version = coalesce(c.lower_version, j.version), tie = null, tie_place = null
  from creation c
 where j.ctid = c.job_at and (c.seq > c.first_seq or c.lower_version is not null)
