-- Why: an earlier release completes a forward's whole job when a person confirms one of its steps, which would lose its writes.
-- Locks taken: share row exclusive on `holds`, briefly.
-- Safe with the previous release: yes. Its `held confirm` fails for such a job, and changes nothing.

set local lock_timeout = '2s';

create function hookgate.check_step_result() returns trigger language plpgsql as $$
begin
  if exists (select from hookgate.holds where id = new.id and result is null) then
    raise 'only a newer release of hookgate can confirm this step';
  end if;
  return null;
end
$$;

create constraint trigger check_step_result after update of decision on hookgate.holds initially deferred
   for each row when (old.decision is null and new.decision = 'confirmed' and new.step is not null)
   execute function hookgate.check_step_result();
