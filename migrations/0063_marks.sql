-- Why: a running gateway must notice that its database was replaced or has gone back in time. Each process counts up a
--   mark of its own here. A database that has a lower one, or none, has lost what the process relies on.
-- Locks taken: none on tables in use.
-- Safe with the previous release: yes, because it ignores the table.

create table hookgate.marks (
    process uuid primary key,
    mark bigint not null,
    at timestamptz not null default clock_timestamp(),
    -- When the process last found the database behind, and the time of the mark that it had then, if any.
    went_back_at timestamptz,
    went_back_to timestamptz,
    -- Whether a delivery that the process had acknowledged was missing then.
    lost_deliveries boolean not null default false
) with (fillfactor = 50);
