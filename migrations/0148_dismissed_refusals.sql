-- Why: rejected webhooks are reported until their source accepts a later one, so an operator must be able to dismiss them.
-- Locks taken: access exclusive on `sources`, briefly.
-- Safe with the previous release: yes, because the column is nullable.

set local lock_timeout = '2s';

-- The requests that the source rejected up to this time are not reported. A template's time applies to its endpoints too.
alter table hookgate.sources add column refusals_dismissed_at timestamptz;
