-- Why: a header that the proxy does not know may choose a shop, so a key remembers them. And only an operator knows that a disk
--   came from a snapshot, so there is a function to say it.
-- Locks taken: access exclusive on proxy_keys, while a column is added without rewriting.
-- Safe with the previous release: yes, it ignores the column. The headers of its keys are not compared.

set local lock_timeout = '2s';

-- Names, each with a space and a hash of the value (`crates/proxy/src/caller/unknown.rs`). Null: not noted.
alter table hookgate.proxy_keys add column headers text[];

-- Returns the headers of a key's first request. If that is `_owner`'s, they are `_headers`.
create function hookgate.first_headers(_key uuid, _owner uuid, _headers text[]) returns text[]
language plpgsql strict
as $$
begin
  update hookgate.proxy_keys set headers = _headers where id = _key and owner = _owner and headers is null;
  return case when found then _headers else (select headers from hookgate.proxy_keys where id = _key) end;
end
$$;

-- Holds, commands and proxies know of a restore by the database's files, which a snapshot keeps. This tells them all the same.
create function hookgate.note_restore() returns void
language sql
as $$
  update hookgate.holds set database_run = '' where decision is null and database_run <> (select hookgate.database_run());
  update hookgate.proxy_holds set run = '' where decision is null and run <> (select hookgate.database_run());
  update hookgate.files_seen set changed_at = clock_timestamp(), restored_at = clock_timestamp();
  delete from hookgate.notices where kind = 'database.unwatched';
$$;
