-- Why: gateways compare providers' lists of events with the receipts, and recover what is missing.
-- Locks taken: access exclusive on `sources` and `missing_events`, for the moment it takes to add columns without
--   rewriting.
-- Safe with the previous release: yes, because it does not use the tables and columns.

set local lock_timeout = '2s';

-- Null for the sources that exist already, until repair has estimated it from their receipts.
alter table hookgate.sources add column created_at timestamptz;
alter table hookgate.sources alter column created_at set default now();

-- One row for each source that has had `repair`. Whoever changes the source's other rows of repair locks it first.
create table hookgate.repair_sources (
  source        integer primary key references hookgate.sources,
  is_on         boolean not null default true,       -- false once a file has the source without `repair`
  enrolled_at   timestamptz not null default now(),
  compared_to   timestamptz,                         -- the oldest of its cursors
  compared_at   timestamptz,                         -- when a comparison last ended well
  recovered     bigint not null default 0,
  recovered_at  timestamptz,
  failure       text,
  failing_since timestamptz,
  failures      integer not null default 0,          -- turns in a row that failed without getting on
  endpoints     jsonb not null default '[]',         -- their ids, and which types they took when
  problems      jsonb not null default '[]',         -- what is wrong with them
  compare_at    timestamptz not null default now(),  -- when the next regular comparison is due
  is_started    boolean not null default true,       -- a start or reload has asked for one at `start_at`
  start_at      timestamptz not null default now(),
  starts        integer not null default 0,          -- in close succession, with nothing recovered
  due_at        timestamptz not null default now(),  -- when a gateway takes the next turn
  is_poked      boolean not null default false,      -- work was added during the turn
  quiet_until   timestamptz,                         -- the provider wants no request before
  turn          bigint not null default 0,           -- fences the gateways of earlier turns
  holder        uuid,
  leased_until  timestamptz
) with (fillfactor = 50);

create index repair_sources_due on hookgate.repair_sources (due_at);

-- An endpoint's events may be in several lists, such as one for each connected account.
create table hookgate.repair_cursors (
  source      integer not null references hookgate.repair_sources,
  endpoint    text not null,
  list        text not null,
  compared_to timestamptz,                           -- null until the list has been read once
  primary key (source, endpoint, list)
);

-- Comparisons. Those that nobody asked for are deleted when they end, the others a week later.
create table hookgate.repair_passes (
  id          bigint generated always as identity primary key,
  source      integer not null references hookgate.repair_sources,
  cause       text not null check (cause in ('schedule', 'start', 'command')),
  is_plan     boolean not null default false,
  asked_at    timestamptz not null default now(),
  asked_by    text,
  asked_since timestamptz,
  asked_until timestamptz,
  state       text not null default 'waiting'
              check (state in ('waiting', 'comparing', 'recovering', 'done', 'failed', 'cancelled')),
  since       timestamptz,                           -- the range that is compared; null if there is none
  until       timestamptz,
  cut         text,                                  -- why it begins later than was asked
  listed      bigint not null default 0,
  failure     text,
  ended_at    timestamptz,
  before_source boolean not null default false       -- `asked_since` may reach beyond the source's creation
);

create index repair_passes_source on hookgate.repair_passes (source, id);

-- The lists that a comparison has yet to finish.
create table hookgate.repair_lists (
  pass         bigint not null references hookgate.repair_passes on delete cascade,
  endpoint     text not null,
  list         text not null,
  since        timestamptz not null,
  until        timestamptz not null,
  moves_cursor boolean not null,
  page         text,                                 -- the provider's token for the next page
  ties         jsonb not null default '{}',          -- how many events of the last second have been listed
  primary key (pass, endpoint, list)
);

-- The events that a command's comparison found missing. `key` is that of `missing_events`.
create table hookgate.repair_found (
  pass        bigint not null references hookgate.repair_passes on delete cascade,
  key         bytea not null,
  event_id    text not null,
  event_type  text,
  happened_at timestamptz not null,
  primary key (pass, key)
);

-- Times whose events can no longer be repaired.
create table hookgate.repair_gaps (
  id           bigint generated always as identity primary key,
  source       integer not null references hookgate.repair_sources,
  since        timestamptz not null,
  until        timestamptz not null,
  reason       text not null,
  events       bigint,                               -- its rows in `missing_events`; null if nobody knows the events
  found_at     timestamptz not null default now(),
  dismissed_at timestamptz,
  dismissed_by text
);

create index repair_gaps_source on hookgate.repair_gaps (source);

alter table hookgate.missing_events
  add column event_id   text not null default '',    -- the provider's
  add column event_type text,
  add column endpoint   text not null default '',
  add column handle     text not null default '',    -- what the provider's API needs to find it
  add column is_wanted  boolean not null default true,       -- a handler takes its type
  add column listed_at  timestamptz not null default now(),  -- `happened_at` as the provider gives it
  add column found_at   timestamptz not null default now(),
  add column due_at     timestamptz not null default now(),
  add column tried_at   timestamptz,
  add column tries      integer not null default 0,
  add column resends    integer not null default 0,
  add column problem    text,                        -- why it is still missing
  add column gap        bigint references hookgate.repair_gaps on delete cascade;  -- set if it was given up

create index missing_events_next on hookgate.missing_events (source, is_wanted desc, happened_at) where gap is null;
create index missing_events_gap on hookgate.missing_events (gap) where gap is not null;
