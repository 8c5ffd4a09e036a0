-- Counts the rejected requests that need attention, for each source. Those are the ones of the last hour, and older ones
-- while the source keeps rejecting: it has rejected several in a row, and has accepted no webhook since.
--
-- One signed request may be a forgery, so it takes two. Unsigned events are usually manual tests. It takes three of them,
-- which suggests that a proxy removes the signatures, and fewer are not reported at all.
--
-- $1 to $4: the requests that this process rejected and did not quarantine. $5, $6: when it last accepted a webhook of
-- each source. $7: the seconds for which a request is recent.
with rejected as materialized (
    -- A handshake that is kept for the operator to read is no rejection, and neither is a visit of a browser or a scanner.
    -- Requests that have proved to be authentic have findings of their own.
    select source, received_at, reason, sender = 'provider' as is_signed, true as is_kept, true as may_last
      from hookgate.refusals
     where reason not in ('handshake_kept', 'wrong_path', 'secret_corrected', 'command', 'interaction', 'duplicate')
       and sender <> 'visitor'
    union all
    select s.id, u.received_at, u.reason, true, false, not u.is_fault_of_gateway
      from unnest($1::text[], $2::timestamptz[], $3::text[], $4::boolean[])
             as u (name, received_at, reason, is_fault_of_gateway)
      join hookgate.sources s using (name)
), rejecting as materialized (
    select s.id as source, s.name,
           greatest(s.refusals_dismissed_at, t.refusals_dismissed_at, '-infinity') as dismissed_at,
           -- `secret_uses` can be a minute behind. `deliveries` is no evidence, because reconciliation adds to it.
           greatest((select max(used_at) from hookgate.secret_uses where source = s.id), h.accepted_at, '-infinity')
             as accepted_at,
           coalesce(t.removed_at, s.removed_at) is null
             and not exists (select from hookgate.endpoints where source = s.id and state <> 'enabled') as is_in_use
      from hookgate.sources s
      left join hookgate.sources t on t.id = s.template
      left join unnest($5::text[], $6::timestamptz[]) as h (name, accepted_at) on h.name = s.name
     where s.id in (select source from rejected)
), marked as (
    select s.name, r.*, r.received_at >= now() - interval '1 hour' as is_of_last_hour,
           r.may_last and s.is_in_use and r.received_at > s.accepted_at as is_in_a_row
      from rejected r join rejecting s using (source)
     where r.received_at > s.dismissed_at
), judged as (
    select *, bool_or(is_signed and is_of_last_hour) over of_source as has_signed_in_last_hour,
           count(*) filter (where is_in_a_row and is_signed) over of_source >= 2
             or count(*) filter (where is_in_a_row) over of_source >= 3 as keeps_rejecting
      from marked window of_source as (partition by source)
), reported as (
    select *, count(*) over (partition by source, reason) as with_reason
      from judged
     where is_of_last_hour and (has_signed_in_last_hour or keeps_rejecting) or is_in_a_row and keeps_rejecting
)
select name as source, count(*) as requests, keeps_rejecting, bool_or(is_kept) as has_kept,
       count(*) filter (where is_of_last_hour) as in_last_hour,
       count(*) filter (where is_kept and received_at >= now() - make_interval(secs => $7)) as recent,
       mode() within group (order by reason) as reason, max(with_reason) as with_reason
  from reported group by name, keeps_rejecting order by name
