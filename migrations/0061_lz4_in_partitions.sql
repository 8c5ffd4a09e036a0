-- Why: 0001 chose lz4 for the bodies in `deliveries`, but `set compression` does not reach partitions, so bodies were
--   still compressed with the server's default. That is pglz, which is several times slower.
-- Locks taken: access exclusive on `deliveries` and its partitions, for the moment it takes to change the catalog. No row
--   is rewritten.
-- Safe with the previous release: yes, because Postgres reads both methods, and new partitions copy the setting.

set local lock_timeout = '2s';

lock table hookgate.deliveries;

do $$
declare part regclass;
begin
  for part in select relid from pg_partition_tree('hookgate.deliveries') loop
    execute format('alter table %s alter column body set compression lz4', part);
  end loop;
exception when feature_not_supported or invalid_parameter_value then
  raise notice 'this server has no lz4: bodies use the default compression';
end $$;
