-- Why: the minimum version of migration 0091 replaces this guard from migration 0083.
-- Locks taken: access exclusive on `handlers`, briefly.
-- Safe with the previous release: yes. The guard affected only older releases.

set local lock_timeout = '2s';

drop function hookgate.listing;
drop index hookgate.handlers_with_lists;
