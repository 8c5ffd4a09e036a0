-- Why: when a provider's API version changes, `status` lists the fields that disappeared from a source's events.
-- Locks taken: SHARE ROW EXCLUSIVE on `sources`, briefly, for the foreign key.
-- Safe with the previous release: yes, because it does not use the table, and deleting a source deletes its rows.

create table hookgate.api_versions (
  source integer not null references hookgate.sources on delete cascade,
  version text not null,
  event_type text not null,
  -- The paths of the fields that any sample had, and of those that every sample had.
  all_fields text[] not null,
  common_fields text[] not null,
  first_seen_at timestamptz not null default now(),
  primary key (source, version, event_type)
);
