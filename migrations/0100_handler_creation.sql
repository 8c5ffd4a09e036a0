-- Why: a handler that was added together with another, and has not changed since, can't be that handler under a new name.
-- `handlers catch-up` needs the time of creation to see this. It stays null for existing handlers.
-- Locks taken: access exclusive on `handlers`, briefly.
-- Safe with the previous release: yes, because it names the columns that it reads and writes.

set local lock_timeout = '2s';

alter table hookgate.handlers add column created_at timestamptz;
alter table hookgate.handlers alter column created_at set default now();
