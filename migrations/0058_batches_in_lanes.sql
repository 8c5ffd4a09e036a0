-- Why: a handler's batch can have several jobs of one lane. Each then carries the claim's token, as a job outside lanes does, so
--      that crash recovery finds all of them.
-- Locks taken: access exclusive on `jobs`, for a moment. The wider check is not validated against the rows that are there: they
--      fulfil the narrower one.
-- Safe with the previous release: yes, because its crash recovery requeues every job that carries a silent worker's token, and it
--      starts no job of a lane whose first job is running.

set local lock_timeout = '2s';

alter table hookgate.jobs
  drop constraint jobs_check1,
  add constraint jobs_check1 check (lane is null or (seq is not null and (worker is null or state = 'running'))) not valid;
