-- Why: a release that was rolled back may have dropped events, also if no other file was in use then.
-- Locks taken: access exclusive on `selection_gaps` and `setting_digests`, for a moment each. The latter has a row for each
--   source and handler of the file.
-- Safe with the previous release: yes. Its processes note no treatments, and may end such a search without a result.

set local lock_timeout = '2s';

-- A *treatment* is a setting that can end a job without a run. Rows stay, so that a return to one is recognised.
create table hookgate.treatments (
  mark       bigint primary key,   -- among the `marks` of each process that has it
  aspect     text not null,        -- a handler's `order` with its own key and version, its `script`, or a `source`'s key and version
  name       text not null,        -- of the handler or the source
  setting    bigint not null,      -- equal for treatments that drop the same events
  script     uuid,                 -- as in `attempts`
  release    bigint not null,
  began_at   timestamptz not null, -- when it last came into use
  is_ended   boolean not null default false,
  has_rival  boolean not null default false,  -- neither it nor another of this aspect and name is ended
  left_at    timestamptz           -- when a later one had last come in its place
);
create index treatments_by_name on hookgate.treatments (name, aspect);
create index rival_treatments on hookgate.treatments (name, aspect) where has_rival;

-- A return to the settings from before there were treatments is a rollback too.
alter table hookgate.setting_digests add column first_digest text;
update hookgate.setting_digests set first_digest = digest;

-- A gap with an `aspect` is searched only for what other treatments have dropped.
alter table hookgate.selection_gaps
  add column aspect text,
  add column dropped_since timestamptz,
  add column scripts uuid[],       -- those that are like the script which the handler has back
  add column sources integer[];
