-- Why: a worker of an earlier release would send a test event without its mark, like a real one.
-- Locks taken: access exclusive on `workers`, briefly.
-- Safe with the previous release: yes. Its workers leave `marks_tests` false.

set local lock_timeout = '2s';

alter table hookgate.workers add column marks_tests boolean not null default false;
