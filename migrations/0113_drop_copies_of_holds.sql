-- Why: only gateways below the minimum version read `copy_of`. Migration 0091 deleted the copies that it marked.
-- Locks taken: access exclusive on `legal_holds`, briefly. The table is not rewritten.
-- Safe with the previous release: yes. It neither reads nor writes the column.

set local lock_timeout = '2s';

alter table hookgate.legal_holds drop column copy_of;
