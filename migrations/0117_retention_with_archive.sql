-- Why: d1b99aa8 may have written the rows `before_archive.…` again since migration 0091, and this release no longer reads them.
-- Locks taken: row share on `registry`, and row locks in `limits`.
-- Safe with the previous release: yes. It reads the limits in both forms, and writes only the form that this migration leaves.

set local lock_timeout = '2s';

-- Waits for any gateway that is changing the limits.
lock table hookgate.registry in row share mode;

-- With an archive, the real retention was stored under `before_archive.`, and 365,000 days under the setting's own name.
-- Any other value there was confirmed later by an operator, and wins.
with moved as (
  delete from hookgate.limits where starts_with(setting, 'before_archive.') returning setting, value
)
update hookgate.limits l set value = moved.value
  from moved
 where moved.setting = 'before_archive.' || l.setting and l.value = 365000::bigint * 24 * 60 * 60 * 1000;
