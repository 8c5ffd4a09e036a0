-- Why: the minimum version of migration 0091 replaces this guard from migration 0083.
-- Locks taken: access exclusive on `subscriptions`, briefly.
-- Safe with the previous release: yes. The guard affected only older releases.

set local lock_timeout = '2s';

drop trigger keep_listed on hookgate.subscriptions;
drop function hookgate.keep_listed;
