-- Why: a gateway on a restored copy must run no jobs, so the database has to know where production's gateways reach it.
-- Locks taken: access exclusive on `registry`, briefly.
-- Safe with the previous release: yes, because the columns have defaults.

set local lock_timeout = '2s';

alter table hookgate.registry
  -- Where production's gateways connect to this database. Empty until the first one starts.
  add column production_addresses text[] not null default '{}',
  -- Where gateways connect to it while it counts as a copy. Null if it is production.
  add column copy_addresses text[],
  -- The result of database_run() when a gateway last started.
  add column database_run text;
