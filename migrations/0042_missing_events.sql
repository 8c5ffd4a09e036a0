-- Why: an event that never arrived can be fetched from its provider, or sent again on request. It must then take its old
--   place and downstream key, be known by its id whatever its bytes, and stay away if it was erased.
-- Locks taken: access exclusive on sources and receipts, for the moment it takes to add nullable columns.
-- Safe with the previous release: yes, it neither reads nor writes the columns and tables. It would take the webhook of
--   a fetched event for a conflict, and a resent one for the newest: add `repair` when every gateway is of this release.

set local lock_timeout = '2s';

-- From when on the source's events get their downstream keys from their ids alone. It is set when `repair` first comes
-- into force, to 1970 if the source is new, and stays when `repair` is removed.
alter table hookgate.sources add column repaired_since timestamptz;

-- True if repair has asked for the event. Any request with its id is then a duplicate, whatever its body.
alter table hookgate.receipts add column by_id boolean;

-- The events that a provider lists, and that have not arrived.
create table hookgate.missing_events (
  source      integer not null,
  key         bytea not null check (octet_length(key) = 16),  -- as in receipts
  happened_at timestamptz not null,              -- its place among the source's events
  primary key (source, key)
);

-- The events that were erased before they had a receipt: in the quarantine, or set aside by an intake log.
create table hookgate.erased_events (
  source    integer not null,
  key       bytea not null,                      -- as in receipts
  forget_at timestamptz not null,
  primary key (source, key)
);
create index erased_events_forget on hookgate.erased_events (forget_at);

-- For a source that had unreadable requests erased from an intake log: when the last of them was received.
create table hookgate.erased_times (
  source integer primary key,
  until  timestamptz not null
);
