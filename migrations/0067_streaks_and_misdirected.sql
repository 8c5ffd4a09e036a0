-- Why: nobody was told of a handler that fails on every event, or of signed webhooks that go to a path without a source.
--   `attempts` has no index that finds a handler's last success.
-- Locks taken: access share on `handlers`, for the moment it takes to read its names.
-- Safe with the previous release: yes, because it ignores the tables. Its successes are not noted, so two bad events can
--   look like a failing handler while only its workers run that handler.

set local lock_timeout = '2s';

-- Workers write a handler's row at most every few seconds.
create table hookgate.streaks (
    handler text primary key,
    succeeded_at timestamptz,
    -- The first event that began to fail after that success. Its job may have been superseded, or be dead.
    failed_at timestamptz,
    failed_delivery uuid
);

-- The last success is not known, so jobs that fail already do not count.
insert into hookgate.streaks (handler, succeeded_at) select name, now() from hookgate.handlers;

-- Requests that a source's secret verifies, and that went to a path which is not that source's.
create table hookgate.misdirected (
    source text not null,
    -- Without the parts that may be secret.
    path text not null,
    requests bigint not null,
    last_at timestamptz not null,
    primary key (source, path)
);
