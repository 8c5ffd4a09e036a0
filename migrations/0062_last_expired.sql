-- Why: a late event is marked `out_of_order` if newer ones were received so long ago that their lanes are forgotten. Only
--   `deliveries` showed that, and so not once they had expired.
-- Locks taken: access exclusive on `guard_horizon`, which has one row, for the moment it takes to change the catalog.
-- Safe with the previous release: yes, because it ignores the column. What it expires is not noted, which matters only
--   until a newer delivery expires under this release.

set local lock_timeout = '2s';

-- The id of the newest delivery of the days that have begun to expire.
alter table hookgate.guard_horizon add column last_expired uuid;
