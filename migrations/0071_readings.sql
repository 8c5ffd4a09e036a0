-- Why: a release that is rolled back may have read its deliveries' types and keys from the wrong place.
-- Locks taken: none on tables in use.
-- Safe with the previous release: yes, because it ignores the table.

-- A *reading* is where a source's file says that an event's type, ordering key and version are.
create table hookgate.readings (
  mark      bigint primary key,             -- among the `marks` of each process that receives the source so
  source    text not null,
  began_at  timestamptz not null,
  is_later  boolean not null,               -- the source had another reading before
  ended_at  timestamptz,                    -- when a process with an earlier one began to read its deliveries again
  cursor    uuid not null default '00000000-0000-0000-0000-000000000000'
);
create index readings_of_source on hookgate.readings (source);
create index later_readings on hookgate.readings (began_at) where is_later;
