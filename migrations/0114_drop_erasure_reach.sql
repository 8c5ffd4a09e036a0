-- Why: only gateways below the minimum version write `reach`. Migration 0091 dropped the constraints that read it.
-- Locks taken: access exclusive on `erasures`, briefly. The table is not rewritten.
-- Safe with the previous release: yes. It neither reads nor writes the column.

set local lock_timeout = '2s';

alter table hookgate.erasures drop column reach;
