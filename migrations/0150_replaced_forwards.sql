-- Why: a forward that others have replaced gets no new events, and an operator sees why a missed event did not run.
-- Locks taken: access exclusive on `handlers`, `selection_gaps` and `missed_jobs`, briefly. Only `handlers` is busy.
-- Safe with the previous release: yes, because each column is nullable or has a default.

set local lock_timeout = '2s';

-- Whether the handler had an entry of `events` that never matched. The scan then looks for events that no handler took.
alter table hookgate.selection_gaps add column is_correction boolean not null default false;
-- Events that were received up to this time may have been verified by a secret that the source no longer has.
alter table hookgate.selection_gaps add column removed_secret_until timestamptz;

alter table hookgate.missed_jobs add column reason text;

-- The forwards that send this one's events in its place, the newest last. It gets none since `replaced_at`.
alter table hookgate.handlers add column replaced_by integer[] not null default '{}', add column replaced_at timestamptz;
