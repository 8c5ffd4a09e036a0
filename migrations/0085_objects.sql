-- Why: an ordering key often names a parent, so a lane can have the events of many objects. An event may replace only an older
--   state of its own object.
-- Locks taken: access exclusive on dead, lanes, jobs and readings, while columns are added without rewriting.
-- Safe with the previous release: yes, it ignores all this, and its workers still compare all events of a lane. Its jobs and its
--   lanes' marks have no object. The next worker of this release that claims such a lane reads them from the stored requests.

set local lock_timeout = '2s';

-- The values of `object` are defined in `crates/store/src/object.rs`: a negative hash for a provider's object, 0 if the
-- ordering key is the object, 1 if the object is unknown, and null if it has not been read yet.
alter table hookgate.dead add column object bigint;

alter table hookgate.lanes
  add column lacks_version boolean not null default false, -- the mark's event had no version, so `version` is an earlier event's
  add column assigned_seq  bigint;                         -- equals `mark_seq` once the mark has been assigned to its object

alter table hookgate.jobs
  add column object           bigint,
  add column replaced_version bigint;                      -- for a job without a version, the highest one that it has superseded

-- Whether the source sets `ordering_key`. Unlike `keys`, this includes a setting that repeats the provider's default.
alter table hookgate.readings add column has_own_key boolean not null default false;

-- The newest handled event of each object. The lane's lock protects its rows. The row with `object` 1 keeps a mark of an earlier
-- release whose request is no longer stored.
create table hookgate.object_marks (
  lane          bytea not null,
  object        bigint not null,
  version       bigint,
  seq           bigint,                                    -- null if no event has been handled, and the row only has a tie
  delivery      uuid,
  lacks_version boolean not null default false,
  tied_version  bigint,
  tied          uuid[],
  touched_at    timestamptz not null default now(),
  primary key (lane, object)
) with (fillfactor = 80);

-- Whether a job is newer than a mark. If either event has no version, the later arrival is newer, unless its version is lower
-- than one that the mark remembers.
create function hookgate.is_newer(version bigint, seq bigint, mark_version bigint, mark_seq bigint, lacks_version boolean)
returns boolean
language sql immutable
as $$
    select case when mark_seq is null then true
                when version is null or mark_version is null then seq > mark_seq
                when lacks_version then version >= mark_version and seq > mark_seq
                else (version, seq) > (mark_version, mark_seq) end
$$;

-- The mark with which a job of this lane and object is compared, if there is one. The planner inlines this function.
create function hookgate.mark_of(job_lane bytea, job_object bigint, job_subscription integer)
returns table (version bigint, seq bigint, delivery uuid, lacks_version boolean, tied_version bigint, tied uuid[])
language sql stable
as $$
    select l.version, l.mark_seq, l.mark_delivery, l.lacks_version, l.tied_version, l.tied
      from hookgate.lanes l
     where job_object = 0 and l.lane = job_lane
     union all
    -- A version from before a change of the option `version` can't be compared with later ones.
    select case when m.seq >= (select p.versioned_since from hookgate.subscriptions p
                                where p.id = (select coalesce(u.parent, u.id) from hookgate.subscriptions u
                                               where u.id = job_subscription))
                then m.version end,
           m.seq, m.delivery, m.lacks_version, m.tied_version, m.tied
      from hookgate.object_marks m
     where job_object < 0 and m.lane = job_lane and m.object = job_object
     limit 1
$$;

-- The next two are functions so that statements pay for them only when a job has an object. They may run in a handler's session,
-- which has the server's planner settings and may cache a plan while the tables are empty.
create function hookgate.passes_mark(job_lane bytea, job_object bigint, job_subscription integer, job_version bigint, job_seq bigint)
returns boolean
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
    return not exists (select from hookgate.mark_of(job_lane, job_object, job_subscription) m
                        where not hookgate.is_newer(job_version, job_seq, m.version, m.seq, m.lacks_version));
end
$$;

-- Makes a handled job the mark of its object, unless that has a newer one. The caller has locked the lane.
create function hookgate.raise_mark(job_lane bytea, job_object bigint, job_subscription integer, job_version bigint, job_seq bigint,
                                    job_delivery uuid, replaced_version bigint)
returns void
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
    insert into hookgate.object_marks (lane, object, version, seq, delivery, lacks_version)
    select job_lane, job_object, greatest(job_version, replaced_version, m.version), job_seq, job_delivery, job_version is null
      from (select) job
      left join hookgate.mark_of(job_lane, job_object, job_subscription) m on true
     where hookgate.is_newer(job_version, job_seq, m.version, m.seq, m.lacks_version)
        on conflict (lane, object) do update
       set version = excluded.version, seq = excluded.seq, delivery = excluded.delivery,
           lacks_version = excluded.lacks_version, touched_at = excluded.touched_at;
end
$$;
