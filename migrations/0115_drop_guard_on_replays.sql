-- Why: only gateways below the minimum version write `is_guarded`. Migration 0091 dropped the triggers that read it.
-- Locks taken: access exclusive on `bulk_replays`, briefly. The table is not rewritten.
-- Safe with the previous release: yes. It neither reads nor writes the column.

set local lock_timeout = '2s';

alter table hookgate.bulk_replays drop column is_guarded;
