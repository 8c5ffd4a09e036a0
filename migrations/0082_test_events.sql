-- Why: a worker of an earlier release would send a test event without its mark, like a real one. A bulk replay must not
--   reach a handler that subscribed after its plan.
-- Locks taken: access exclusive on `workers` and `bulk_replays`, briefly.
-- Safe with the previous release: yes. Its workers leave `marks_tests` false, and its replays have no `last_subscription`.

set local lock_timeout = '2s';

alter table hookgate.workers add column marks_tests boolean not null default false;
alter table hookgate.bulk_replays add column last_subscription integer;
