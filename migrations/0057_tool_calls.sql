-- Why: every call of a tool is logged, also one without a task (its `task` is empty), and one that a proxy's route carried out.
-- Locks taken: access exclusive on `calls`, for a moment. No row is rewritten.
-- Safe with the previous release: yes, because it never asks for the empty task, and leaves out a call without a source.

set local lock_timeout = '2s';

alter table hookgate.calls
  alter column source drop not null,             -- null: the call went to a proxy
  add column tool text,                          -- null: a plain request
  add column proxy text,
  add column status smallint,                    -- of the API behind the proxy
  add column hold bigint;                        -- in proxy_holds
