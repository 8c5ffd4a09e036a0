-- Why: a source that is reconciled by default gets a notice, and no incident, if its API key does not allow that.
-- Locks taken: access exclusive on `repair_sources`, for a moment.
-- Safe with the previous release: yes, because the new column has a default.

set local lock_timeout = '2s';

alter table hookgate.repair_sources add column is_default boolean not null default false;
