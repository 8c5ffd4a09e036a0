//! Gives a source's first handlers the events that were acknowledged before they existed.

use hookgate_base::late_work::MAX_AGE;
use sqlx::PgConnection;

use crate::sql::sql;

/// Opens [gaps](super::gaps) for those pairs of `sources[i]` and `handlers[i]` whose source has never had a handler. The
/// caller has locked the registry, and subscribes the handlers next.
///
/// Commands and hookgate's own events are left out, because they are of no use later. The events that may run get a gap of
/// their own, so that they need not wait for the scan of older ones.
pub(crate) async fn open_gaps(
    conn: &mut PgConnection,
    sources: &[i32],
    handlers: &[i32],
) -> sqlx::Result<()> {
    let query = "\
         with waiting as (
             select w.handler, array_agg(s.id) as sources, min(coalesce(s.created_at, 'epoch')) as since
               from unnest($1::int[], $2::int[]) as w(source, handler) join hookgate.sources s on s.id = w.source
              where s.provider <> 'api' and s.name not in ('@outbox', 'hookgate')
                and s.created_at is distinct from now()
                and (select true from hookgate.subscriptions u where u.source = s.id limit 1) is null
              group by w.handler
         )
         insert into hookgate.selection_gaps (handler, before, after, began_at, ended_at, runs, sources)
         select h.id, f.filter, f.filter, p.began_at, p.ended_at, p.runs, w.sources
           from waiting w join hookgate.handlers h on h.id = w.handler,
                lateral (select jsonb_build_array(h.sources, h.patterns, h.routing -> 'when') as filter) f,
                lateral (values (greatest(w.since, now() - $3::interval), clock_timestamp(), true),
                                (w.since, now() - $3::interval, false)) as p(began_at, ended_at, runs)
          where p.began_at < p.ended_at
          order by p.runs desc, h.id";
    sql!(query, sources, handlers, MAX_AGE).run(conn).await
}

/// Notes in the gaps that this transaction has opened when a secret was last used that is not among `usage_ids`. Only
/// `sources` are considered, because the caller does not know the secrets of others.
pub async fn note_removed_secrets(
    conn: &mut PgConnection,
    sources: &[String],
    usage_ids: &[i32],
) -> sqlx::Result<()> {
    // A secret's last use is stored once a minute. The id of a request without a secret is negative.
    let query = "\
         update hookgate.selection_gaps g
            set removed_secret_until = (select max(u.used_at) + interval '1 minute'
                                          from hookgate.secret_uses u join hookgate.sources s on s.id = u.source
                                         where s.id = any(g.sources) and s.name = any($1) and u.mark >= 0 and u.mark <> all($2))
          where aspect is null and sources is not null and (ended_at >= now() or ended_at = now() - $3::interval)";
    sql!(query, sources, usage_ids, MAX_AGE).run(conn).await
}
