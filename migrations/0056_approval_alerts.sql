-- Why: each job that waits for a person raises one alert. A command can ask for approval itself, which only newer workers heed.
-- Locks taken: short ones on holds and workers, for columns with a constant default. The index blocks writes to holds while it reads
--      them, and that table grows only as fast as people decide.
-- Safe with the previous release: yes. Its holds get an alert from a newer gateway, and its workers leave `heeds_asking` false.

set local lock_timeout = '2s';

-- What was held before this migration raises no alert.
alter table hookgate.holds add column alerted_at timestamptz default '-infinity';
alter table hookgate.holds alter column alerted_at drop default;
create index holds_unalerted on hookgate.holds (id) where alerted_at is null and decision is null;

alter table hookgate.workers add column heeds_asking boolean not null default false;
