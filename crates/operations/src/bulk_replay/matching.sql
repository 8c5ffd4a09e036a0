-- Selects the deliveries and handlers of a bulk replay, from one window of hookgate.deliveries.
--
-- matching.rs binds the parameters, and crates/store/src/sql/file.rs explains the syntax.
--
-- dead_job     all dead jobs, and whether each is uncertain
-- former_name  the handlers that may have been renamed
-- matching     a row for each delivery that matches the filter and each of its handlers, with the state of that
--              handler's job
--
-- The file ends with three queries of `matching`, of which a statement has one. Postgres inlines all steps, and drops
-- the columns that the query does not use. Each `offset 0` prevents it from merging a subquery into the outer query.
-- `in (..) is true` makes it compute a list once, and put it in a hash table.
with dead_job as not materialized (
    select x.*,
           -- The job may have taken effect. `dead::is_uncertain` explains the cases.
           (x.reason in ('poison', 'transaction_escaped')
            or x.reason = 'cancelled'
               and (select ca.worker from hookgate.attempts ca
                     where ca.retention = x.retention and ca.outcome = 'cancelled'
                       and (ca.delivery, ca.event, ca.subscription, ca.run, ca.attempt)
                           = (x.delivery, x.event, x.subscription, x.run, x.attempt) limit 1) is not null
            or (select la.outcome = 'lost' and x.reason = 'cancelled'
                       or la.output is not null
                          and (la.outcome = 'timeout' or coalesce(la.ended_by_signal, la.status is null))
                  from hookgate.attempts la
                 where la.retention = x.retention and la.outcome <> 'cancelled'
                   and (la.delivery, la.event, la.subscription, la.run) = (x.delivery, x.event, x.subscription, x.run)
                 order by la.attempt desc limit 1) is true) as is_uncertain
      from (select delivery, event, subscription, run, retention, attempt, reason, died_at, redriven_to, dismissed_at,
                   false as is_restored
              from hookgate.dead
             union all
            select delivery, event, subscription, run, retention, attempt, reason, died_at, redriven_to, dismissed_at, true
              from hookgate.restored_dead) x
),

former_name as not materialized (
    -- `former_names::PAIRS` explains the rule.
    select id as handler, unnest(replaces) as former from hookgate.handlers
     union
    select added.id, removed.id
      from hookgate.handlers removed
      join hookgate.handlers added on added.id > removed.id
     where (removed.retired_at is not null or removed.unserved_since is not null and removed.kind <> 'pull')
       and (added.created_at = removed.created_at) is not true
       and (added.created_at > coalesce(removed.retired_at, removed.unserved_since + interval '1 hour')) is not true
       and not exists (select from hookgate.streaks
                        where handler = removed.name and succeeded_at > added.created_at + interval '1 day')
),

matching as not materialized (
    select d.id, d.received_at, d.size, d.events, d.own, d.filtered, w.*,
           w.state = any(:replayed_states::text[]) as is_selected,
           -- The results of checking the handler's condition against the payload, which override `is_selected`.
           ((d.id, w.handler) in (select * from unnest(:excluded_deliveries::uuid[], :excluded_handlers::int[]))) is true
               as is_excluded,
           ((d.id, w.handler) in (select * from unnest(:admitted_deliveries::uuid[], :admitted_handlers::int[]))) is true
               as is_admitted,
           (d.restored_at is not null and d.id < (select kept_from from hookgate.guard_horizon)) as is_unguarded

      -- `d` is a delivery of the window, without its headers and body.
      from (
            \if :is_window_listed
            select r.* from unnest(:window_ids::uuid[]) as n(wanted) cross join lateral (
            \endif
            select id, retention, source, received_at, event_type, ordering_key, events, batch, filtered, conflict_with,
                   erased_at, handler_keys, restored_at, own, coalesce(hookgate.body_size(body, data_key), 0) as size
              from hookgate.deliveries
             where id > :window_after and id <= :window_last
            \if :is_window_listed
               and id = wanted offset 0) r
            \else
             order by id
            \endif
            offset 0) d

     -- `w` is a handler that subscribes to the delivery. Its `state` is the name of a `PartState`, or null if the handler
     -- has no event in the delivery. A delivery with several events can have jobs in different states, and the first
     -- matching `when` takes precedence.
     cross join lateral (
           select t.handler, t.subscription, t.active, t.patterns, t.condition, z.has_uncertain, z.has_cancelled,
                  z.has_overtaken, z.died_at,
                  case
                  when z.has_certain then 'dead'

                  -- The replay would make the job due earlier.
                  when exists (select from hookgate.jobs j
                                where j.delivery = d.id and j.subscription = t.subscription
                                  and (j.state = 'waiting'
                                       \if :shortens_delays
                                       or j.state = 'ready' and j.waits_since is not null and j.due > now()
                                          and j.due > greatest(now(), j.waits_since + (
                                                  select (r.routing ->> 'delay_ms')::int * interval '1 ms'
                                                    from hookgate.routes r where r.id = j.subscription))
                                       \endif
                                       \if :ends_delays
                                       or j.state = 'ready' and j.waits_since is not null and j.due > now()
                                       \endif
                                      )) then 'waiting'

                  when z.has_uncertain then 'uncertain'

                  when exists (select from hookgate.jobs x
                                where x.delivery = d.id and x.subscription = t.subscription) then 'queued'

                  when exists (select from dead_job x
                                where x.delivery = d.id and x.subscription = t.subscription
                                  and x.dismissed_at is not null) then 'dismissed'

                  -- A script skipped the event, and no run has delivered it. With `order = "latest"`, that counts as done.
                  when exists (select from hookgate.attempts a
                                where a.retention = d.retention and a.delivery = d.id and a.subscription = t.subscription
                                  and (a.outcome = 'skipped'
                                       and not exists (select from hookgate.attempts sent
                                                        where (sent.retention, sent.delivery, sent.subscription)
                                                              = (a.retention, a.delivery, a.subscription)
                                                          and sent.outcome = 'ok'
                                                          and (sent.event = a.event or a.event = any(sent.elements)))
                                       and not exists (select from hookgate.routes su
                                                        where su.id = a.subscription and su.ordering = 'latest')))
                  then 'skipped'

                  -- The application had no handler for the event, and the job has not finished since.
                  when exists (select from hookgate.attempts a
                                where a.retention = d.retention and a.delivery = d.id and a.subscription = t.subscription
                                  and (a.outcome = 'unhandled'
                                       and (select true from hookgate.attempts f
                                             where (f.retention, f.delivery, f.event, f.subscription)
                                                   = (a.retention, a.delivery, a.event, a.subscription)
                                               and f.outcome in ('ok', 'skipped', 'stale', 'superseded') limit 1) is null))
                  then 'unhandled'

                  when s.outcome is not null then s.outcome

                  when exists (select from hookgate.attempts x
                                where x.retention = d.retention and x.delivery = d.id and x.subscription = t.subscription)
                    or exists (select from dead_job x where x.delivery = d.id and x.subscription = t.subscription)
                  then 'done'

                  -- The delivery is held back as a conflict, and no operator has released it.
                  when d.conflict_with is not null
                   and not exists (select from hookgate.jobs x where x.delivery = d.id)
                   and not exists (select from dead_job x where x.delivery = d.id)
                   and not exists (select from hookgate.attempts x where x.retention = d.retention and x.delivery = d.id)
                  then 'conflict'

                  -- The handler takes only events of this batch that are duplicates. The calls of `replace` turn a
                  -- handler's pattern into one for `like`, as `search::like` does.
                  when d.own is not null and d.batch is not null
                   and not exists (select from unnest(d.own) as o(event), unnest(t.patterns) as n(pattern)
                                    where coalesce(d.batch -> o.event::int ->> 'type', '')
                                          like replace(replace(replace(replace(n.pattern, chr(92), chr(92) || chr(92)),
                                                       '%', chr(92) || '%'), '_', chr(92) || '_'), '*', '%'))
                  then null

                  -- A former name of the handler has completed an event, and has done so for each event that it takes.
                  when not :force
                   and exists (select from hookgate.attempts fa
                                where fa.retention = d.retention and fa.delivery = d.id
                                  and fa.outcome in ('ok', 'stale', 'superseded')
                                  and ((t.handler, (select handler from hookgate.subscriptions where id = fa.subscription))
                                       in (select * from former_name)) is true
                               offset 0)
                   and not exists (
                           select from generate_series(0, d.events - 1) as o(event), unnest(t.patterns) as n(pattern)
                            where (d.own is null or o.event = any(d.own))
                              and coalesce(d.batch -> o.event ->> 'type', d.event_type, '')
                                  like replace(replace(replace(replace(n.pattern, chr(92), chr(92) || chr(92)),
                                               '%', chr(92) || '%'), '_', chr(92) || '_'), '*', '%')
                              and not exists (
                                      select from hookgate.attempts fa
                                       where fa.retention = d.retention and fa.delivery = d.id
                                         and fa.outcome in ('ok', 'stale', 'superseded')
                                         and o.event = any(coalesce(fa.elements, array[fa.event]))
                                         and ((t.handler, (select handler from hookgate.subscriptions where id = fa.subscription))
                                              in (select * from former_name)) is true
                                      offset 0))
                  then 'renamed'

                  -- The delivery is a command (a request to an `api` source) that another handler has already received.
                  when d.source in (select id from hookgate.sources where provider = 'api')
                   and (exists (select from hookgate.jobs x where x.delivery = d.id)
                        or exists (select from hookgate.attempts x where x.retention = d.retention and x.delivery = d.id))
                  then 'taken'

                  -- A handler that no longer runs has an undecided call or an uncertain dead job. It may now run under
                  -- another name, with another key.
                  when (exists (select from hookgate.holds o
                                  join hookgate.routes ou on ou.id = o.subscription
                                  join hookgate.handlers oh on oh.id = ou.handler
                                 where o.delivery = d.id and o.why is not null
                                   and not exists (select from hookgate.holds n
                                                    where (n.delivery, n.event, n.subscription)
                                                          = (o.delivery, o.event, o.subscription)
                                                      and n.id >= o.id and n.why is not null
                                                      and n.decision in ('approved', 'confirmed'))
                                   and (not ou.active or oh.retired_at is not null
                                        or not exists (select from hookgate.workers ow
                                                        where oh.name = any(ow.handlers)
                                                          and coalesce(ow.leased_until, ow.heartbeat_at + interval '1 minute')
                                                              >= now())))
                        or exists (select from dead_job ox
                                     join hookgate.routes ou on ou.id = ox.subscription
                                     join hookgate.handlers oh on oh.id = ou.handler
                                    where ox.delivery = d.id and ox.redriven_to is null
                                      and (not ou.active or oh.retired_at is not null)
                                      and ox.is_uncertain and not ox.is_restored))
                  then 'taken'

                  when t.subscription = any(d.filtered) then 'filtered'
                  else 'unrouted' end as state

             -- `t` is a subscription that matches the type of an event in the delivery. It is looked up by the delivery's
             -- source, or its template, so that a delivery costs the same however many sources there are.
             from (select p.handler, p.active, p.patterns, p.routing -> 'when' as condition,
                          -- An endpoint has no subscription to a handler that came later, until the first job needs one.
                          case when p.source = d.source then p.id
                               else coalesce((select u.id from hookgate.subscriptions u
                                               where (u.source, u.handler) = (d.source, p.handler)), 0) end as subscription
                     from hookgate.subscriptions p
                    where p.source = (select coalesce(s.template, s.id) from hookgate.sources s where s.id = d.source)
                      and p.id <= coalesce(:last_planned_subscription, p.id)
                      and (p.handler in (select id from hookgate.handlers
                                          where retired_at is null
                                            and (:handlers::text[] is null or name = any(:handlers)))) is true
                      and exists (
                              select from unnest(p.patterns) as n(pattern)
                               where case when d.batch is null
                                          then coalesce(d.event_type, '')
                                               like replace(replace(replace(replace(n.pattern, chr(92), chr(92) || chr(92)),
                                                            '%', chr(92) || '%'), '_', chr(92) || '_'), '*', '%')
                                          else exists (
                                               select from jsonb_array_elements(d.batch) e
                                                where coalesce(e ->> 'type', '')
                                                      like replace(replace(replace(replace(n.pattern, chr(92), chr(92) || chr(92)),
                                                                   '%', chr(92) || '%'), '_', chr(92) || '_'), '*', '%')) end
                              offset 0)
                   offset 0) t

            -- `z` summarizes that subscription's dead jobs for the delivery.
            cross join lateral (
                  select bool_or(is_uncertain) is true as has_uncertain, bool_and(is_uncertain) is false as has_certain,
                         bool_or(reason = 'cancelled') is true as has_cancelled,
                         bool_or(reason = 'overtaken') is true as has_overtaken, min(died_at) as died_at
                    from dead_job x
                   where x.delivery = d.id and x.subscription = t.subscription and x.redriven_to is null
                     \if :skips_dismissed
                     and x.dismissed_at is null
                     \endif
                  ) z

            -- `s.outcome` is `superseded` or `stale` if `order = "latest"` left out an event, and no run has processed it.
            cross join lateral (
                  select max(a.outcome) as outcome from hookgate.attempts a
                   where a.retention = d.retention and a.delivery = d.id and a.subscription = t.subscription
                     and (a.outcome in ('superseded', 'stale')
                          and (select true from hookgate.attempts f
                                where (f.retention, f.delivery, f.event, f.subscription)
                                      = (a.retention, a.delivery, a.event, a.subscription)
                                  and f.outcome in ('ok', 'skipped') limit 1) is null)) s
           offset 0) w

     -- `whose` says whose jobs determine the delivery's state for the filter: those of the filter's handler, of each
     -- replayed handler separately, or of all handlers.
     cross join lateral (
           \if :has_state_handler
           select false, array(select u.id from hookgate.subscriptions u
                                where u.source = d.source
                                  and u.handler = (select id from hookgate.handlers where name = :state_handler))
           \else
               \if :has_handlers
           select false, array[w.subscription]
               \else
           select true, null::int[]
               \endif
           \endif
           ) as whose(is_all, subscriptions)

     where d.erased_at is null
       \if :searches_attempts
       and ((d.id, w.handler) in (select m.id, h.id
                                    from unnest(:found_deliveries::uuid[], :found_handlers::text[]) as m(id, name)
                                    join hookgate.handlers h using (name))) is true
       \endif

       -- Leave out jobs that ended after the plan was made, and deliveries that became dead or done only since then.
       and (:planned_at::timestamptz is null
            or (case when w.state in ('dead', 'uncertain') then w.died_at
                     when w.state in ('waiting', 'skipped', 'unhandled', 'superseded', 'stale', 'done')
                     then (select max(x.ended_at) from hookgate.attempts x
                            where x.retention = d.retention and x.delivery = d.id and x.subscription = w.subscription)
                 end > :planned_at) is not true
               \if :selects_dead
               and exists (select from dead_job x
                            where x.delivery = d.id and x.redriven_to is null and x.died_at <= :planned_at
                              and (whose.is_all or x.subscription = any(whose.subscriptions)))
               \endif
               \if :selects_done
               and not exists (select from hookgate.attempts x
                                where x.retention = d.retention and x.delivery = d.id and x.ended_at > :planned_at
                                  and (whose.is_all or x.subscription = any(whose.subscriptions)))
               \endif
           )

       and w.state is not null
       -- A handler that has left a source keeps only the deliveries that it got.
       and (w.active
            or w.state in ('dead', 'uncertain', 'waiting', 'queued', 'dismissed', 'skipped', 'superseded', 'stale', 'done'))

       -- The filter. A null parameter selects everything.
       and (:source::int is null or d.source = :source::int
            or (select z.template = :source::int from hookgate.sources z where z.id = d.source) is true)
       and (:tenant::text is null
            or (select coalesce(s.tenant, hookgate.tenant_of(d.handler_keys -> s.tenant_place::text))
                  from hookgate.sources s where s.id = d.source) = :tenant)
       and (:event::text is null
            or case when d.batch is null then coalesce(d.event_type, '') like :event
                    else exists (select from jsonb_array_elements(d.batch) e where coalesce(e ->> 'type', '') like :event) end)
       and (:ordering_key::text is null
            or (d.ordering_key = :ordering_key or d.batch @> jsonb_build_array(jsonb_build_object('key', :ordering_key))
                or jsonb_path_exists(d.handler_keys, '$.*[*] ? (@ == $key)', jsonb_build_object('key', :ordering_key))))
       and (:ids::uuid[] is null or d.id = any(:ids))
       and (:states::text[] is null
            -- The delivery's state, as the list of deliveries shows it (`search::state`).
            or case when exists (select from hookgate.dead x
                                  where x.delivery = d.id and x.redriven_to is null and x.dismissed_at is null
                                    and (whose.is_all or x.subscription = any(whose.subscriptions)))
                      or exists (select from hookgate.restored_dead x
                                  where x.delivery = d.id and x.redriven_to is null and x.dismissed_at is null
                                    and (whose.is_all or x.subscription = any(whose.subscriptions)))
                    then 'dead'
                    when exists (select from hookgate.jobs x
                                  where x.delivery = d.id and (whose.is_all or x.subscription = any(whose.subscriptions)))
                    then 'pending'
                    when exists (select from hookgate.dead x
                                  where x.delivery = d.id and x.redriven_to is null and x.dismissed_at is not null
                                    and (whose.is_all or x.subscription = any(whose.subscriptions)))
                      or exists (select from hookgate.restored_dead x
                                  where x.delivery = d.id and x.redriven_to is null and x.dismissed_at is not null
                                    and (whose.is_all or x.subscription = any(whose.subscriptions)))
                    then 'dismissed'
                    when exists (select from hookgate.attempts x
                                  where x.retention = d.retention and x.delivery = d.id
                                    and (whose.is_all or x.subscription = any(whose.subscriptions)))
                    then case when exists (select from hookgate.attempts x
                                            where x.retention = d.retention and x.delivery = d.id
                                              and (whose.is_all or x.subscription = any(whose.subscriptions))
                                            group by x.event
                                           having bool_or(x.outcome = 'unhandled')
                                              and not bool_or(x.outcome in ('ok', 'skipped', 'stale', 'superseded')))
                              then 'unhandled'
                              else coalesce((select max(job.outcome)
                                               from (select max(x.outcome) filter (where x.outcome in ('superseded', 'stale'))
                                                                as outcome
                                                       from hookgate.attempts x
                                                      where x.retention = d.retention and x.delivery = d.id
                                                        and (whose.is_all or x.subscription = any(whose.subscriptions))
                                                      group by x.subscription, x.event
                                                     having not bool_or(x.outcome in ('ok', 'skipped'))) job),
                                            'done') end
                    when d.conflict_with is not null
                     and not exists (select from hookgate.jobs x where x.delivery = d.id)
                     and not exists (select from hookgate.dead x where x.delivery = d.id)
                     and not exists (select from hookgate.attempts x where x.retention = d.retention and x.delivery = d.id)
                    then 'conflict'
                    when (whose.is_all and d.filtered is not null or not whose.is_all and d.filtered && whose.subscriptions)
                    then 'filtered'
                    else 'unrouted' end = any(:states)
            \if :selects_received
            -- The filter names a handler but no state. That selects every delivery which the handler received, including
            -- those that it reported as unhandled.
            or exists (select from hookgate.attempts x
                        where x.retention = d.retention and x.delivery = d.id
                          and (whose.is_all or x.subscription = any(whose.subscriptions))
                       offset 0)
            \endif
           )
)

\if :finds_candidates
-- The deliveries and handlers for which the payload must be read. Each row is a `Candidate`.
select id, size, events, own, handler, subscription, patterns, condition, is_selected
  from matching m
 -- Without any conditions, this rules a delivery out before its jobs are looked up.
 where (events > 1 or exists (select from hookgate.subscriptions where parent is null and routing ? 'when'))
   and case when is_selected then condition is not null
            else events > 1 and active and 'filtered' = any(:replayed_states::text[])
                 and state not in ('taken', 'renamed', 'conflict')
                 and (condition is not null or subscription = any(filtered)) end
 order by id
\else
    \if :counts
-- The numbers for the plan. Each row is a `Count`.
select (select h.name from hookgate.handlers h where h.id = f.handler) as handler, state, is_unguarded, is_excluded,
       count(distinct id) as deliveries,
       count(distinct id) filter (where has_uncertain) as uncertain,
       (array_agg(distinct id order by id) filter (where has_uncertain))[1 : :max_listed_uncertain] as uncertain_ids,
       count(distinct id) filter (where runs) as replayed,
       case when f.handler is not null then array_agg(id) filter (where runs) end as replayed_ids,
       count(distinct id) filter (where runs and has_cancelled) as cancelled,
       count(distinct id) filter (where runs and has_overtaken) as overtaken,
       count(distinct id) filter (where has_work and is_unguarded) as unguarded,
       min(received_at) filter (where runs) as oldest,
       max(received_at) filter (where runs) as newest
  from (select id, received_at, handler, has_uncertain, has_overtaken, has_cancelled and not is_admitted as has_cancelled,
               case when is_admitted then 'filtered' else state end as state,
               is_selected and not is_excluded or is_admitted as has_work,
               is_excluded, is_unguarded
          from matching) f
 cross join lateral (select has_work and (:force or not is_unguarded) as runs) r
 group by grouping sets ((f.handler, state, is_unguarded, is_excluded), ())
    \else
-- The next deliveries to replay. Each row is a `DeliveryToReplay`.
select id, max(events) as events, array_agg((select name from hookgate.handlers h where h.id = m.handler)) as handlers
  from matching m
 where (is_selected and not is_excluded or is_admitted) and (:force or not is_unguarded)
 group by id
 order by id
 limit :limit
    \endif
\endif
