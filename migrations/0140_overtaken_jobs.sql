-- Why: a rejected job that a later event of its record has passed is dead, so that it can't run last.
-- Locks taken: access exclusive on `dead`, briefly. The table is not scanned.
-- Safe with the previous release: yes. It reads the reason as text.

set local lock_timeout = '2s';

alter table hookgate.dead
  drop constraint dead_reason_check,
  add constraint dead_reason_check
      check (reason in ('exhausted', 'permanent', 'poison', 'transaction_escaped', 'undecodable', 'cancelled', 'overtaken')) not valid;
