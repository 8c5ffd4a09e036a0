-- Why: removed sources, deleted endpoints and the uses of former secrets are deleted once nothing needs them. The
--   audit trail says in words what an id stands for.
-- Locks taken: `sources`, `processes`, `endpoint_changes` and `audit` exclusively, and `endpoints` against writes, while
--   two small indexes are built.
-- Safe with the previous release: yes, because it adds columns that are null or have a constant default. While a process
--   of that release runs, none of these rows is deleted.

set local lock_timeout = '2s';

-- Since when no gateway has had the source in its file. Null for an endpoint, whose `changed_at` tells.
alter table hookgate.sources add column removed_at timestamptz;
create index sources_removed on hookgate.sources (name) where removed_at is not null;
create index endpoints_deleted on hookgate.endpoints (source) include (changed_at) where state = 'deleted';

-- Both are null for a process of the previous release.
alter table hookgate.processes
    -- The `secret_uses.mark` of each secret in its file.
    add column secret_marks integer[],
    -- Whether its intake log has requests, which may be of any source.
    add column holds_requests boolean;

-- The highest version of a deleted endpoint whose row is gone. A gateway that has seen only lower ones may have missed a
-- deletion, and must read all endpoints again.
alter table hookgate.endpoint_changes add column forgotten bigint not null default 0;

alter table hookgate.audit add column about text;
