-- Why: processes take the configuration back from one that is gone, and find the events that missed a handler meanwhile.
-- Locks taken: `processes`, `configuration` and `handlers` exclusively, for a moment each; no table is rewritten.
-- Safe with the previous release: yes, it reads none of this. Nothing is taken back while it runs with another file.

set local lock_timeout = '2s';

alter table hookgate.processes
  add column marks bigint[],                -- hashes of what its file has, and of what its roles may declare
  add column file_since timestamptz not null default clock_timestamp(),
  add column is_overruled boolean not null default false;  -- its settings were taken back while it was silent

-- The file that was last declared. Its process may not have a row in `processes` yet.
alter table hookgate.configuration
  add column declared text,
  add column declared_at timestamptz,
  add column put_back_at timestamptz;       -- when a process declared that file again, after a restore

-- When the handler was last given other events.
alter table hookgate.handlers add column selected_at timestamptz not null default now();

-- A *selection* says which events a handler takes: `[from, events, when]`.
create table hookgate.former_selections (
  id             bigint generated always as identity primary key,
  handler        integer not null,
  selection      jsonb not null,
  ended_at       timestamptz not null,
  is_taken_back  boolean not null           -- no person ended it
);

-- Times that are still to be searched for events which both selections take, and which the handler did not get.
create table hookgate.selection_gaps (
  id        bigint generated always as identity primary key,
  handler   integer not null,
  before    jsonb not null,
  after     jsonb not null,
  began_at  timestamptz not null,
  ended_at  timestamptz not null,
  runs      boolean not null,               -- whether what is found runs without a person's word
  cursor    uuid not null default '00000000-0000-0000-0000-000000000000'
);

-- The events that were found.
create table hookgate.missed_jobs (
  delivery      uuid not null,
  event         integer not null,
  handler       integer not null,
  received_at   timestamptz not null,
  is_doubtful   boolean not null,           -- running it may repeat an effect
  is_dropped    boolean not null default false,  -- it had a job, which the other file's order or script ended without a run
  closed_at     timestamptz,                -- it has got its job, or was dismissed
  primary key (delivery, event, handler)
);
