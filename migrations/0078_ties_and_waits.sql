-- Why: events with one version are ordered by what their provider says of them, also after some have run. And a job can wait on
--   purpose.
-- Locks taken: access exclusive on lanes and jobs, while columns are added without rewriting.
-- Safe with the previous release: yes, it ignores the columns and gives a tie to the later arrival. It cuts `delay` and `debounce`
--   short, so set these only after the upgrade.

set local lock_timeout = '2s';

alter table hookgate.lanes
  add column mark_delivery uuid,                 -- the mark's, unless something has raised the mark and left this
  add column tied_version  bigint,               -- the highest version that several events have had,
  add column tied          uuid[];               -- and their deliveries

alter table hookgate.jobs
  add column tie_place   smallint,               -- how many events of its version are surely older. Null: not looked at
  add column tie         text,                   -- 'clear', or 'older' than one that has run. Null: no rule settles it
  add column quiet_ms    integer,                -- of its `debounce`
  add column waits_since timestamptz;            -- set while `due` comes from `delay`, or is the upper bound of `debounce`
