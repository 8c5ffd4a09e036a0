-- Why: fills the columns of migration 0094 from the errors that earlier releases wrote. It is a migration of its own, so
--   that it does not run under the table locks of 0094.
-- Locks taken: row locks on waiting erasures, and on the last attempt of each dead or retrying job that has output.
-- Safe with the previous release: yes, it ignores the columns.

set local lock_timeout = '2s';

update hookgate.erasures set archive_error = substr(waits_for, length('the archive: ') + 1)
 where state = 'running' and starts_with(waits_for, 'the archive: ');

-- Only the last attempt of an unfinished job is ever read. Some releases encrypted the error; those rows stay unknown.
update hookgate.attempts a
   set ended_by_signal = coalesce(a.error ~ ' was (killed .|ended by )signal [0-9]', false)
  from (select retention, delivery, event, subscription, run from hookgate.dead
         union all
        select retention, delivery, event, subscription, run from hookgate.restored_dead
         union all
        select retention, delivery, event, subscription, run from hookgate.jobs where attempt > 0) job
 cross join lateral (
       select l.attempt from hookgate.attempts l
        where (l.retention, l.delivery, l.event, l.subscription, l.run)
              = (job.retention, job.delivery, job.event, job.subscription, job.run)
          and l.outcome <> 'cancelled'
        order by l.attempt desc limit 1) latest
 where (a.retention, a.delivery, a.event, a.subscription, a.run, a.attempt)
       = (job.retention, job.delivery, job.event, job.subscription, job.run, latest.attempt)
   and a.output is not null and starts_with(a.error, 'sealed:') is not true;
