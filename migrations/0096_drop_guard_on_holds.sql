-- Why: the minimum version of migration 0091 replaces this guard from migration 0081.
-- Locks taken: access exclusive on `holds`, briefly.
-- Safe with the previous release: yes. The guard affected only older releases.

set local lock_timeout = '2s';

drop trigger check_step_result on hookgate.holds;
drop function hookgate.check_step_result;
