-- Claims the lanes that claim.sql has locked.
--
-- claim.rs binds the parameters. The result has the fields of `ClaimedLane` in queue/lanes.rs. job_updates.sql then
-- starts a job in each lane.
update hookgate.lanes l
   set state = 'claimed', worker = :worker, claim = :claim, touched_at = now(),
       -- Keys and versions can't be compared across a change in how they are read from requests. So with
       -- `order = "latest"`, the jobs from before such a change (up to `former`) all run in order, unless they came
       -- late. After them, the lane forgets a version that was read in the old way.
       --
       -- `placed_since` and `versioned_since` are the `seq` at which the handler's keys and versions last changed.
       -- `mark_seq` is the `seq` of the lane's newest handled job.
       (in_order_to, version) = (
           select case when l.in_order_to is null then f.former
                       when exists (select from hookgate.jobs j where j.lane = l.lane and j.seq <= l.in_order_to)
                       then l.in_order_to else f.former end,
                  case when l.mark_seq < f.versioned_since and f.former is null then null else l.version end
             from (select p.versioned_since,
                          case when p.placed_since > coalesce(l.mark_seq, 0) and p.ordering = 'latest'
                               then (select max(j.seq) from hookgate.jobs j
                                      where j.lane = l.lane and j.seq < p.placed_since
                                     having min(j.seq) > coalesce(l.mark_seq, 0)) end as former
                     from hookgate.subscriptions p
                    where p.id = (select coalesce(parent, id) from hookgate.subscriptions where id = l.subscription)
                   offset 0) f)
  from unnest(:lanes::bytea[]) as picked(lane)
 where l.lane = picked.lane
returning l.lane, l.subscription, l.in_order_to, l.tenant_key, l.snoozed > 0 as has_snoozed_jobs,

          -- The order in which the lane's jobs run.
          coalesce((select case when l.in_order_to is not null then 'before_newest'
                                when s.ordering = 'latest' then 'newest'
                                when s.ordering = 'object' or s.routing ?| array['reorder_ms', 'quiet_ms'] then 'sorted' end
                      from hookgate.routes s where s.id = l.subscription), 'received') as sequence,

          (select s.ordering = 'object' from hookgate.routes s where s.id = l.subscription) is true as by_record,

          -- An early retry ends a job's `snoozed_until`, so the lane's count of snoozed jobs may miss this one.
          (select j.lets_others_pass from hookgate.jobs j where j.lane = l.lane order by j.seq limit 1) is true as has_passed_job,

          l.pending > 1 and exists (select from (select stage from hookgate.jobs where lane = l.lane order by seq limit 500) j
                                     where j.stage = 'created') as has_creation,

          -- When the source's `tenant_from` last changed. The first condition is checked only once, and saves the
          -- lookups if no source has tenants.
          (select coalesce(extract(epoch from tenants_changed_at) * 1000000, 0)::bigint from hookgate.sources
            where (select true from hookgate.sources where tenant_place is not null limit 1)
              and tenant_place is not null
              and id = (select source from hookgate.subscriptions where id = l.subscription)) as tenants_since,

          -- The first job must be compared with other queued jobs, with dead ones, and with a watermark that is not older.
          (l.pending > 1
           or (select true from hookgate.dead d where d.lane = l.lane limit 1)
           or (select l.version >= j.version
                      or j.object < 0 and (select m.version from hookgate.object_marks m
                                            where (m.lane, m.object) = (l.lane, j.object)) >= j.version
                 from hookgate.jobs j where j.lane = l.lane order by j.seq limit 1)
          ) is true as may_tie,

          -- A lane that compares versions needs each job's object. Replayed and restored jobs have none yet.
          case when (select s.ordering in ('object', 'latest') or s.routing ?| array['reorder_ms', 'quiet_ms']
                       from hookgate.routes s where s.id = l.subscription)
               then exists (select from (select object from hookgate.jobs where lane = l.lane order by seq limit 1000) j
                             where j.object is null)
               else false end as has_unread_objects,

          (select s.routing ? 'quiet_ms' from hookgate.routes s where s.id = l.subscription) is true as is_debounced
