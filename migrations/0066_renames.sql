-- Why: a legal hold follows a source to its new name, and commands say which other names a source has had.
-- Locks taken: `sources` exclusively, while a small index is built.
-- Safe with the previous release: yes, it ignores the column. Its holds cover one name only, as they did.

set local lock_timeout = '2s';

-- The ids of the source's earlier and later names. Each of those rows lists this one too.
alter table hookgate.sources add column aliases integer[] not null default '{}';
create index sources_with_aliases on hookgate.sources (id) where aliases <> '{}';
