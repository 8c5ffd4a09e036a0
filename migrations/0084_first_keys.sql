-- Why: a retry needs no query to learn which kind of downstream key its first attempt had.
-- Locks taken: access exclusive on `jobs`, for the moment it takes to change the catalog.
-- Safe with the previous release: yes. It leaves the column false, and the attempt is then looked up.

set local lock_timeout = '2s';

alter table hookgate.jobs add column began_by_origin boolean not null default false;
