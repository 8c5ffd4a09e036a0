-- Why: a backfill of a state table stores its progress, so that any gateway can resume it.
-- Locks taken: none on existing tables.
-- Safe with the previous release: yes, because it does not use the new table.

create table hookgate.backfills (
  id bigint generated always as identity primary key,
  forward text not null,
  source text not null,
  objects text[] not null,
  accounts text[] not null,
  actor text not null,
  state text not null default 'running' check (state in ('running', 'done', 'failed', 'cancelled')),
  -- The accounts to load. It is written once, and can be large.
  plan jsonb,
  -- Where to resume, and what has been found so far. Both are written after each page.
  checkpoint jsonb,
  progress jsonb not null default '{}',
  error text,
  -- The token of the gateway that runs the backfill. Another gateway may claim it at `due_at`.
  claim uuid,
  due_at timestamptz not null default now(),
  created_at timestamptz not null default now(),
  progressed_at timestamptz not null default now(),
  finished_at timestamptz,
  constraint backfills_finished_check check ((state = 'running') = (finished_at is null))
);

create unique index backfills_running on hookgate.backfills (forward) where state = 'running';
