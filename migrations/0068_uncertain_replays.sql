-- Why: a bulk replay leaves dead jobs alone that may have had their effect, and says how many it has found.
-- Locks taken: access exclusive on `bulk_replays`, which is small, for the moment it takes to change the catalog.
-- Safe with the previous release: yes, because it ignores the column, and its replays get the default.

set local lock_timeout = '2s';

-- How many of the selected deliveries had such a job when the replay started.
alter table hookgate.bulk_replays add column uncertain bigint not null default 0;
