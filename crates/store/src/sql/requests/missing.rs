//! Tells which of a provider's events have never arrived, and remembers those that were erased without a receipt.
//!
//! Repair writes the table `missing_events`. Recording only reads it: a request whose event is listed there is late.

use std::collections::{HashMap, HashSet};

use chrono::{DateTime, Utc};
use sqlx::PgConnection;

use crate::sql::retention::set_aside::Unrecorded;
use crate::sql::sql;

/// Returns the receipt keys of those events that the source has never received. `events` are pairs of a receipt key and
/// the event's time. An event counts as received also if its receipt has expired, or if it was erased.
pub async fn unknown(
    conn: &mut PgConnection,
    source: i32,
    events: &[([u8; 16], DateTime<Utc>)],
) -> sqlx::Result<HashSet<[u8; 16]>> {
    // `offset 0` keeps each lookup on its primary key, so the cost does not grow with the tables.
    let query = "\
         select e.key from unnest($2::bytea[], $3::timestamptz[]) as e(key, happened_at)
          where not exists (select from hookgate.receipts r where r.source = $1 and r.key = e.key offset 0)
            and not exists (select from hookgate.expired_receipts r where r.source = $1 and r.key = e.key offset 0)
            and not exists (select from hookgate.erased_events r where r.source = $1 and r.key = e.key offset 0)
            and e.happened_at > all (select until from hookgate.erased_times where source = $1)";
    let statement = sql!(query, source)
        .bind_column(events, |(key, _)| *key)
        .bind_column(events, |(_, at)| *at);
    let keys: Vec<[u8; 16]> = statement.values(conn).await?;
    Ok(keys.into_iter().collect())
}

/// Returns when these events happened, by source and receipt key. Leaves out those that are not missing.
pub async fn times(
    conn: &mut PgConnection,
    events: &[(i32, [u8; 16])],
) -> sqlx::Result<HashMap<(i32, [u8; 16]), DateTime<Utc>>> {
    let query = "\
         select e.source, e.key, m.happened_at from unnest($1::int[], $2::bytea[]) as e(source, key)
          cross join lateral (select happened_at from hookgate.missing_events m
                               where m.source = e.source and m.key = e.key offset 0) m";
    let statement = sql!(query)
        .bind_column(events, |(source, _)| *source)
        .bind_column(events, |(_, key)| *key);
    let rows: Vec<(i32, [u8; 16], DateTime<Utc>)> = statement.all(conn).await?;
    Ok(rows
        .into_iter()
        .map(|(source, key, at)| ((source, key), at))
        .collect())
}

/// Lets these events be known by their ids alone. Call it when their rows of `missing_events` are deleted: a webhook
/// may have been recorded just as its row was written, and a resend with other bytes may still be under way.
///
/// Locks the receipts in the order of their keys, as recording does.
pub async fn stop_awaiting(
    conn: &mut PgConnection,
    source: i32,
    keys: &[[u8; 16]],
) -> sqlx::Result<()> {
    let query = "\
         update hookgate.receipts set by_id = true
          where source = $1
            and key in (select key from hookgate.receipts where source = $1 and key = any($2) and by_id is null
                         order by key for no key update)";
    sql!(query, source, keys).run(conn).await
}

/// Notes that events without a receipt were erased. They are remembered for longer than any provider lists them.
pub async fn record_erased(
    conn: &mut PgConnection,
    source: &str,
    keys: &[[u8; 16]],
) -> sqlx::Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let query = "\
         insert into hookgate.erased_events (source, key, forget_at)
         select s.id, key, now() + interval '100 days' from hookgate.sources s, unnest($2::bytea[]) as key
          where s.name = $1
          order by key
             on conflict do nothing";
    sql!(query, source, keys).run(conn).await
}

/// Notes that requests which can't be read were erased, of one source or of any. They were received by `until`, so any
/// event from before that time may be among them.
pub async fn record_erased_until(
    conn: &mut PgConnection,
    source: Option<&str>,
    until: DateTime<Utc>,
) -> sqlx::Result<()> {
    let query = "\
         insert into hookgate.erased_times as t (source, until)
         select id, $2 from hookgate.sources where $1::text is null or name = $1 order by id
             on conflict (source) do update set until = greatest(t.until, excluded.until)";
    sql!(query, source, until).run(conn).await
}

/// Notes that a request which an intake log had set aside was erased.
pub async fn record_erased_request(
    conn: &mut PgConnection,
    request: &Unrecorded,
) -> sqlx::Result<()> {
    match request.id {
        Some(_) => record_erased(conn, &request.source, &request.receipt_keys).await,
        None => record_erased_until(conn, Some(&request.source), request.received_at).await,
    }
}

/// Deletes up to `limit` rows of `erased_events` whose time is over, and returns how many. Skips locked rows.
pub async fn purge_erased(conn: &mut PgConnection, limit: i64) -> sqlx::Result<u64> {
    let query = "\
         delete from hookgate.erased_events
          where ctid = any(array(select ctid from hookgate.erased_events where forget_at < now()
                                  order by forget_at limit $1 for update skip locked))";
    sql!(query, limit).affected(conn).await
}
