-- Why: a file that is no longer in use may have read its deliveries' types, keys and versions from the wrong place.
-- Locks taken: access exclusive on `subscriptions` and `missed_jobs`, for a moment each. No table is rewritten.
-- Safe with the previous release: yes, because it ignores all this. Its workers compare versions that were read in
--   different ways, as they did.

set local lock_timeout = '2s';

-- A *reading* is where a source's file says that an event's type, ordering key and version are. Its row goes once no
-- process has it, and its deliveries have been read again.
create table hookgate.readings (
  mark       bigint primary key,             -- among the `marks` of each process that receives the source so
  source     text not null,
  provider   text not null,
  keys       text not null,                  -- empty for the provider's own rule
  versions   text not null,
  began_at   timestamptz not null,
  has_rival  boolean not null default false, -- the source has another row
  ended_at   timestamptz,                    -- when a process with another reading began to search
  cursor     uuid not null default '00000000-0000-0000-0000-000000000000'
);
create index rival_readings on hookgate.readings (source) where has_rival;

-- A job with a lower `seq` had its key or version read in another way than jobs have now.
alter table hookgate.subscriptions
  add column placed_since bigint not null default 0,
  add column versioned_since bigint not null default 0;  -- the same, for the version alone

-- The type that the event has by the file in use, if it was recorded with another.
alter table hookgate.missed_jobs add column event_type text;
