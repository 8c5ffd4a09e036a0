-- Why: sets the minimum version of migration 0110 for workers, and drops the flags and the index that only older gateways used.
-- Locks taken: access exclusive on `workers`, briefly. The table is not rewritten.
-- Safe with the previous release: yes. It registers with schema version 103, and uses neither the flags nor the index.

set local lock_timeout = '2s';

-- `not valid` keeps the rows of old workers that crashed. Crash recovery reads their `former_keys`, and then deletes them.
alter table hookgate.workers
  drop constraint gateway_is_too_old_for_this_schema,
  add constraint gateway_is_too_old_for_this_schema check (coalesce(schema_version, 0) >= 103 or leased_until is not null) not valid,
  drop column heeds_asking,
  drop column marks_tests,
  drop column keeps_plans;

drop index hookgate.workers_former;
