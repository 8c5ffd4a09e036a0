-- Why: two decisions depended on the wording of a stored error: whether a signal ended a local program, and whether an
--   erasure waits for a failing archive. Each gets a column. Migration 0095 fills them for existing rows.
-- Locks taken: access exclusive on `erasures`, and on `attempts` with its partitions, for the moment it takes to add
--   nullable columns.
-- Safe with the previous release: yes. It ignores the columns, and the errors that it reads are still written. If it
--   records a failed attempt with output and no status, this release assumes that a signal may have ended it.

set local lock_timeout = '2s';

-- Why the archive fails, if that is what the erasure waits for.
alter table hookgate.erasures add column archive_error text;

-- Set for unsuccessful attempts that have `output`. Null in such a row means that an earlier release wrote it.
alter table hookgate.attempts add column ended_by_signal boolean;

-- A day that expiry has detached must fit if it is attached again.
do $$
declare day regclass;
begin
  for day in select c.oid from pg_class c
              where c.relnamespace = 'hookgate'::regnamespace and c.relkind = 'r' and c.relname ~ '^attempts_[a-z]+_[0-9]{8}$'
                and not c.relispartition loop
    execute format('alter table %s add column ended_by_signal boolean', day);
  end loop;
end $$;
