-- Why: each endpoint can have repair, so what needs attention must be found without reading a row for each.
-- Locks taken: `repair_sources` against writes, while its indexes are built. It has one row for each source with `repair`.
-- Safe with the previous release: yes, because it only adds indexes.

set local lock_timeout = '2s';

create index repair_sources_troubled on hookgate.repair_sources (source) where failure is not null or problems <> '[]';
create index repair_sources_recovered on hookgate.repair_sources (recovered_at) where recovered_at is not null;
