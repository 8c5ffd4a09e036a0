-- Why: the minimum version of migration 0091 replaces this guard from migration 0083.
-- Locks taken: access exclusive on `sources`, briefly.
-- Safe with the previous release: yes. The guard affected only older releases.

set local lock_timeout = '2s';

drop trigger check_listed on hookgate.sources;
drop function hookgate.check_listed;
