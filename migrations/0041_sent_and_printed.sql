-- Why: operators see what an attempt sent, although only the original request is stored. So an attempt names the script
--   that it ran, which is stored once and can be run again. An attempt also keeps what a local command printed.
-- Locks taken: access exclusive on attempts with its partitions, for the moment it takes to add nullable columns. No row
--   is read or written, and a row without these values takes no more space than before.
-- Safe with the previous release: yes, it neither reads nor writes the columns. It would not erase or archive them
--   either: add a `transform` or a `command` when every gateway is of this release.

set local lock_timeout = '2s';

create table hookgate.scripts (
  id         uuid primary key,                   -- a digest of `definition`
  definition text not null,                      -- JSON: the text, the limits, and `transform_env` without its secrets
  used_at    timestamptz not null default now()  -- renewed every few minutes while attempts name it
);

-- No foreign key: it would cost every result a lock.
alter table hookgate.attempts
  add column script uuid,                        -- in `scripts`
  add column sent uuid,                          -- a digest of the script's result, if it gave one
  add column output text;                        -- the end of what a command printed, sealed like `error`

-- A day that expiry has detached must fit if it is attached again.
do $$
declare day regclass;
begin
  for day in select c.oid from pg_class c
              where c.relnamespace = 'hookgate'::regnamespace and c.relkind = 'r' and c.relname ~ '^attempts_[a-z]+_[0-9]{8}$'
                and not c.relispartition loop
    execute format('alter table %s add column script uuid, add column sent uuid, add column output text', day);
  end loop;
end $$;
