-- Why: the order or script of a release that was rolled back may have dropped events, also if no other file was in use then.
-- Locks taken: access exclusive on `selection_gaps`, for a moment. No table is rewritten.
-- Safe with the previous release: yes. Its processes note no treatments, and may end such a search without a result.

set local lock_timeout = '2s';

-- A *treatment* is what in a handler's settings can end a job without a run.
create table hookgate.treatments (
  mark      bigint primary key,    -- among the `marks` of each worker's process that has it
  handler   text not null,
  ordering  text not null,         -- the order, with the handler's own key and version
  script    uuid,                  -- as in `attempts`
  release   bigint not null,       -- the highest that had it
  began_at  timestamptz not null,
  ended_at  timestamptz            -- when it had given way to a later one
);

-- A gap with `dropped_since` is searched only for what other treatments have dropped.
alter table hookgate.selection_gaps
  add column dropped_since timestamptz,
  add column reordered_since timestamptz,  -- since when one of them had another `ordering`
  add column script uuid;                  -- the script that the handler has back
