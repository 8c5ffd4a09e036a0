-- Why: only gateways below the minimum version read `held_tenants`. It has been empty since migration 0091.
-- Locks taken: access exclusive on `sources`, briefly. The table is not rewritten.
-- Safe with the previous release: yes. It neither reads nor writes the column.

set local lock_timeout = '2s';

alter table hookgate.sources drop column held_tenants;
