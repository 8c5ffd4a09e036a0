-- Moves every time, and every id that begins with a time, :hours hours back. Columns are found in the catalog, so the
-- tables of later features age too.
create or replace function pg_temp.ms(id uuid) returns bigint language sql
    return ('x' || left(replace(id::text, '-', ''), 12))::bit(48)::bigint;
create or replace function pg_temp.id(ms bigint, rest text) returns uuid language sql
    return (lpad(to_hex(ms), 12, '0') || rest)::uuid;
-- Ids of version 7, and the bounds of their ranges, which end in all zeros or all ones.
create or replace function pg_temp.aged(id uuid) returns uuid language sql
    return case when id::text ~ '^.{14}(7|0000-0000|ffff-ffff)'
                 and abs(pg_temp.ms(id) / 1000 - extract(epoch from now())) < 1000 * 86400
                then pg_temp.id(pg_temp.ms(id) - :hours * 3600000::bigint, right(replace(id::text, '-', ''), 20))
                else id end;

do $$
declare
    one record;
begin
    for one in
        select distinct parent || '_' || retention as parent, day,
               to_char(to_timestamp(day * 86400) at time zone 'utc', 'YYYYMMDD') as name
          from (select retention, id from hookgate.deliveries
                 union select retention, delivery from hookgate.attempts
                 union select retention, delivery from hookgate.copies) stored,
               lateral (select pg_temp.ms(pg_temp.aged(id)) / 86400000 as day) aged,
               unnest(array['deliveries', 'copies', 'attempts']) parent
    loop
        execute format('create table if not exists hookgate.%I partition of hookgate.%I for values from (%L) to (%L)',
                       one.parent || '_' || one.name, one.parent,
                       pg_temp.id(one.day * 86400000, repeat('0', 20)),
                       pg_temp.id((one.day + 1) * 86400000, repeat('0', 20)));
    end loop;
    for one in
        select c.relname,
               string_agg(format(case a.atttypid when 'uuid'::regtype then '%1$I = pg_temp.aged(%1$I)'
                                 else '%1$I = %1$I - interval '':hours hours''' end, a.attname), ', ') as changes
          from pg_class c join pg_attribute a on a.attrelid = c.oid
         where c.relnamespace = 'hookgate'::regnamespace and c.relkind in ('r', 'p') and not c.relispartition
           and a.atttypid in ('uuid'::regtype, 'timestamptz'::regtype) and a.attgenerated = ''
         group by c.relname
    loop
        -- The first migration's row identifies the data, so an update of it would look like a restore.
        execute format('update hookgate.%I set %s where %s', one.relname, one.changes,
                       case one.relname when 'migrations' then 'version > 1' else 'true' end);
    end loop;
    -- Places in lanes are times in microseconds.
    for one in
        select c.relname, a.attname
          from pg_class c join pg_attribute a on a.attrelid = c.oid
         where c.relnamespace = 'hookgate'::regnamespace and c.relkind in ('r', 'p') and not c.relispartition
           and a.atttypid = 'bigint'::regtype and a.attname ~ 'seq$|^in_order_to$' and a.attidentity = ''
    loop
        execute format('update hookgate.%I set %2$I = %2$I - :hours * 3600000000 where %2$I > 1e15',
                       one.relname, one.attname);
    end loop;
end $$;
