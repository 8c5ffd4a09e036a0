//! Finds the position in its lane for an event that never arrived, and that repair has fetched from the provider.
//!
//! Received events are ordered by their arrival, and recovered ones by the time at which they happened. An older event
//! whose webhook was slow could therefore look newer than a recovered one. To prevent that, repair stores the order of
//! the provider's event list in `repair_order` ([`record`]). When the recovered event is recorded, and its ordering
//! keys are known, [`places`] puts it between its neighbours in that list.

use chrono::{DateTime, Utc};
use serde_json::Value;
use sqlx::{AssertSqlSafe, PgConnection};

use crate::sql::sql;

/// SQL for a hash of each ordering key of the delivery `d`.
const OBJECTS: &str = "\
     select hashtextextended(coalesce(d.ordering_key, ''), 0) as object
      union select hashtextextended(k.key || k.value, 1) from jsonb_each_text(d.handler_keys) k
             where k.value is not null and k.key !~ '^(..)?tenant'";

/// Notes the order of listed events, which are pairs of a receipt key and a time that no other has.
pub async fn record(
    conn: &mut PgConnection,
    source: i32,
    events: &[([u8; 16], DateTime<Utc>)],
) -> sqlx::Result<()> {
    let query = format!(
        "with listed as materialized (
             select e.*, (select delivery from hookgate.receipts r where r.source = $1 and r.key = e.key)
               from unnest($2::bytea[], $3::timestamptz[]) as e(key, at)
         )
         insert into hookgate.repair_order as t (source, key, object, listed_at, seq)
         select $1, e.key, o.object, e.at, s.seq from (select * from listed where delivery is not null offset 0) e
          cross join lateral (select max(seq) as seq
                                from (select seq from hookgate.jobs where delivery = e.delivery and run = 0
                                       union all
                                      select seq from hookgate.attempts where delivery = e.delivery and run = 0 offset 0) s) s
          cross join lateral (select ordering_key, handler_keys from hookgate.deliveries
                               where id = e.delivery and s.seq is not null offset 0) d
          cross join lateral ({OBJECTS}) o
             on conflict (source, key, object) do update set listed_at = excluded.listed_at
          where t.listed_at <> excluded.listed_at"
    );
    sql!(AssertSqlSafe(query), source)
        .bind_column(events, |(key, _)| *key)
        .bind_column(events, |(_, at)| *at)
        .run(conn)
        .await
}

/// Forgets what no missing event of the source needs.
pub async fn delete_unneeded(conn: &mut PgConnection, source: i32) -> sqlx::Result<()> {
    let query = "\
         delete from hookgate.repair_order o
          where o.source = $1 and not exists (select from hookgate.missing_events where source = $1 and gap is null)
            and not exists (select from hookgate.repair_gaps g
                             where g.source = $1 and g.events is not null
                               and o.listed_at between g.since - interval '1 minute' and g.until + interval '1 minute')";
    sql!(query, source).run(conn).await
}

/// A missing event that is being recorded.
#[derive(Debug)]
pub struct Recovered {
    pub source: i32,
    pub happened_at: DateTime<Utc>,
    pub ordering_key: Option<String>,
    pub handler_keys: Option<Value>,
}

/// Each event's place: its time, but behind the older events of its keys and ahead of the newer ones. A key whose events
/// arrived in the wrong order has no such place, and is passed over. If two keys disagree, the earlier place wins.
pub async fn places(
    conn: &mut PgConnection,
    events: &[Recovered],
) -> sqlx::Result<Vec<Option<DateTime<Utc>>>> {
    // The distance in the list, with each second shrunk to 20 ms. So the missing events that lie between keep their order.
    let room = |since: &str, until: &str| {
        format!(
            "(extract(epoch from {until} - {since}) * 1000000 - round(extract(epoch from {until} - {since})) * 980000)::bigint"
        )
    };
    let query = format!(
        "select (select least(greatest(d.seq, max(older.seq)), min(newer.seq))
                   from ({OBJECTS}) o
                   left join lateral (
                        select r.seq + {} as seq
                          from (select * from hookgate.repair_order
                                 where source = d.source and object = o.object and seq >= d.seq
                                   and listed_at < d.at and listed_at > d.at - interval '1 minute'
                                 order by seq desc limit 1) r) older on true
                   left join lateral (
                        select r.seq - {} as seq
                          from (select * from hookgate.repair_order
                                 where source = d.source and object = o.object
                                   and listed_at > d.at and listed_at < d.at + interval '1 minute'
                                 order by seq limit 1) r) newer on true
                  where (older.seq > newer.seq) is not true)
           from (select *, (extract(epoch from at) * 1000000)::bigint as seq
                   from unnest($1::int[], $2::timestamptz[], $3::text[], $4::jsonb[])
                        with ordinality as d(source, at, ordering_key, handler_keys, n)) d
          order by d.n",
        room("r.listed_at", "d.at"),
        room("d.at", "r.listed_at"),
    );
    let statement = sql!(AssertSqlSafe(query))
        .bind_column(events, |event| event.source)
        .bind_column(events, |event| event.happened_at)
        .bind_column(events, |event| event.ordering_key.as_deref())
        .bind_column(events, |event| event.handler_keys.as_ref());
    let places: Vec<i64> = statement.values(conn).await?;
    Ok(places
        .into_iter()
        .map(DateTime::from_timestamp_micros)
        .collect())
}
