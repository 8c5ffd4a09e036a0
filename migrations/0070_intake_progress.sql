-- Why: gateways tell each other which objects of the bucket log are recorded, so that none waits for the bucket to
--   delete them. A process says why its intake log can't be used, so that every process can report it.
-- Locks taken: access exclusive on `processes`, briefly. No table is rewritten.
-- Safe with the previous release: yes, because it uses neither. It takes an object for recorded once that is deleted.

set local lock_timeout = '2s';

create table hookgate.intake_recorded (
  name text primary key,                                -- within the log's folder `waiting`
  at   timestamptz not null default clock_timestamp()
);

alter table hookgate.processes
  add column intake_fault text;
