-- Sorts the waiting jobs of lanes by version.
--
-- sorting.rs binds the parameters, and ../file.rs explains the syntax. A *tie* is a set of events with the same object
-- and version. If ties.rs could order one, it has set `tie` and `tie_place`.
with sorted as materialized (
    select q.*,
           -- The job with the n-th lowest version gets the lane's n-th lowest `seq`. That `seq` is looked up in an
           -- array, because a self-join would be planned as a slow nested loop.
           (array_agg(q.seq) over (partition by q.lane, q.unit order by q.seq
                                   rows between unbounded preceding and unbounded following))
           [row_number() over (partition by q.lane, q.unit
                               order by q.version, route.by_object and q.tie is distinct from 'older',
                                        coalesce(q.tie_place, 0), q.seq)] as new_seq,

           -- An attempted job stays as ambiguous as it was. A new job is ambiguous if it is in an unresolved tie: with
           -- another waiting job, with an attempted one, or with the object's newest handled event.
           (q.attempt > 0 and q.ambiguous
            or q.attempt = 0 and q.tie is null and q.object <> :unknown_object
               and (count(*) over (partition by q.lane, q.object, q.version) > 1 or q.tie_place is not null
                    or q.ambiguous or (q.object, q.version) = any(attempted.objects_and_versions)
                    or (q.object < 0 or q.version <= l.version)
                       and q.version = (select version from hookgate.mark_of(q.lane, q.object, q.subscription))))
           is true as is_tied,

           -- A new job is out of order if a newer event has run, or may have taken effect in a failed attempt.
           -- The parts of a record don't overtake each other.
           (q.attempt = 0
            and (q.tie = 'older'
                 or q.seq > attempted.seq
                    and exists (select from unnest(attempted.effective_objects, attempted.effective_versions) as a(object, version)
                                 where a.version > q.version and (a.object = q.object or not route.by_object))))
           is true as is_overtaken
      from unnest(:lanes::bytea[]) as c(lane)
      join hookgate.lanes l on l.lane = c.lane
     cross join lateral (select ordering = 'object' as by_object from hookgate.routes
                          where id = l.subscription offset 0) route

     -- The lane's jobs that have been attempted, and those of them that may have taken effect.
     cross join lateral (
           select min(seq) as seq, array_agg((object, version)) as objects_and_versions,
                  array_agg(object) filter (where is_effective) as effective_objects,
                  array_agg(version) filter (where is_effective) as effective_versions
             from (select seq, object, version, not route.by_object or exists (
                          -- An attempt had no effect if it could not connect, or the application turned it away.
                          select from hookgate.attempts a
                           where (a.delivery, a.event, a.subscription, a.run, a.retention)
                                 = (j.delivery, j.event, j.subscription, j.run, j.retention)
                             and (a.status is null and not a.called or a.status between 400 and 499 or a.status = 503
                                  or a.outcome = 'snoozed') is not true) as is_effective
                     from (select * from hookgate.jobs where lane = l.lane order by seq limit :max_jobs) j
                    where attempt > 0 and snoozed_until is null offset 0) j) attempted

     -- The jobs that can be moved. Replays (`run > 0`) and jobs without a version keep their position.
     cross join lateral (
           select j.*,
                  -- The parts of a record are sorted together only if their versions are timestamps with the same unit,
                  -- which their number of digits shows. Any other part is sorted by itself.
                  case when not route.by_object then 0
                       when max(j.version) over of_part < :min_timestamp then j.object
                       else length((max(j.version) over of_part)::text) end as unit
             from (select delivery, event, subscription, run, lane, seq, object, version, ambiguous, tie, tie_place, attempt
                     from hookgate.jobs j
                    where j.lane = l.lane and j.run = 0 and j.version is not null
                      and (j.attempt = 0 and j.state = 'ready'
                           or route.by_object and j.state in ('ready', 'waiting') and j.snoozed_until is null)
                    order by j.seq limit :max_jobs) j
           window of_part as (partition by j.object)) q
)

update hookgate.jobs j
   set seq = s.new_seq, ambiguous = s.is_tied, out_of_order = j.out_of_order or s.is_overtaken
  from sorted s
 where (j.delivery, j.event, j.subscription, j.run) = (s.delivery, s.event, s.subscription, s.run)
   and (s.seq <> s.new_seq or s.ambiguous <> s.is_tied or s.is_overtaken and not j.out_of_order)
