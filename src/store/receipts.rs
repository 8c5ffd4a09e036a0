//! `receipts` and `conflicts`: the event recorded under each dedup key, and other bodies that came with the same key.

use std::collections::HashMap;
use std::ops::Range;

use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use super::record::NewReceipt;

/// An existing receipt: the event that was recorded under this key.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub(crate) struct Receipt {
    pub(crate) source: i32,
    pub(crate) key: [u8; 16],
    pub(crate) delivery: Uuid,
    pub(crate) event: i32,
    pub(crate) fingerprint: [u8; 16],
}

impl Receipt {
    /// The recorded event.
    pub(crate) fn id(&self) -> (Uuid, i32) {
        (self.delivery, self.event)
    }
}

/// Receipts by source and key.
pub(crate) type Receipts = HashMap<(i32, [u8; 16]), Receipt>;

/// The receipts of these keys. Keys without a receipt are left out.
///
/// Run this as a separate statement after T1: when two transactions insert the same key, the loser can't see the
/// winner's row within that statement.
pub(crate) async fn find(conn: &mut PgConnection, wanted: impl Iterator<Item = &NewReceipt>) -> sqlx::Result<Receipts> {
    let (sources, keys): (Vec<i32>, Vec<[u8; 16]>) = wanted.map(|r| (r.source, r.key)).unzip();
    let found: Vec<Receipt> = sqlx::query_as(
        "select r.source, r.key, r.delivery, r.event, r.fingerprint
           from unnest($1::int[], $2::bytea[]) as w(source, key)
          -- `offset 0` keeps this subquery separate. So it uses the index on the key even if the plan was made while
          -- the table was small.
          cross join lateral (select * from hookgate.receipts r where r.source = w.source and r.key = w.key offset 0) r",
    )
    .bind(&sources)
    .bind(&keys)
    .fetch_all(conn)
    .await?;
    Ok(found.into_iter().map(|receipt| ((receipt.source, receipt.key), receipt)).collect())
}

/// Copies the receipts of these events from their former keys to their current ones, so that T1 finds them. Before schema
/// 0012, the key of an event whose id names an object did not include the body. The original stays for older
/// gateways.
pub(super) async fn carry_over(conn: &mut PgConnection, events: &[NewReceipt]) -> sqlx::Result<()> {
    if events.is_empty() {
        return Ok(());
    }
    sqlx::query(
        "insert into hookgate.receipts (source, key, delivery, event, fingerprint)
         select w.source, w.key, r.delivery, r.event, r.fingerprint
           from unnest($1::int[], $2::bytea[], $3::bytea[], $4::bytea[]) as w(source, key, former, fingerprint)
          cross join lateral (select * from hookgate.receipts r where r.source = w.source and r.key = w.former offset 0) r
          where r.fingerprint = w.fingerprint
          order by w.source, w.key
             on conflict do nothing",
    )
    .bind(events.iter().map(|event| event.source).collect::<Vec<_>>())
    .bind(events.iter().map(|event| event.key).collect::<Vec<_>>())
    .bind(events.iter().map(|event| event.former_key).collect::<Vec<_>>())
    .bind(events.iter().map(|event| event.fingerprint).collect::<Vec<_>>())
    .execute(conn)
    .await?;
    Ok(())
}

/// Deletes an expired receipt, unless it was renewed meanwhile. Its row in `contents` and the conflicts under its key
/// are deleted too. They refer to deliveries that are as old. If they stayed, a body that is noted there would never be
/// stored again. Its original under `former_key` goes too, or [`carry_over`] would bring the receipt back.
pub(crate) async fn expire(
    conn: &mut PgConnection,
    receipt: &Receipt,
    former_key: Option<[u8; 16]>,
) -> sqlx::Result<()> {
    sqlx::query(
        "with gone as (
             delete from hookgate.receipts where source = $1 and key in ($2, $4) and delivery = $3
             returning source, key, fingerprint, delivery
         ), contents as (
             delete from hookgate.contents c using gone
              where (c.source, c.content, c.delivery) = (gone.source, gone.fingerprint, gone.delivery)
         )
         delete from hookgate.conflicts c using gone where (c.source, c.key) = (gone.source, gone.key)",
    )
    .bind(receipt.source)
    .bind(receipt.key)
    .bind(receipt.delivery)
    .bind(former_key)
    .execute(conn)
    .await?;
    Ok(())
}

/// The delivery that was recorded under this key.
pub(crate) async fn delivery(conn: &mut PgConnection, source: i32, key: &[u8; 16]) -> sqlx::Result<Option<Uuid>> {
    sqlx::query_scalar("select delivery from hookgate.receipts where source = $1 and key = $2")
        .bind(source)
        .bind(key.as_slice())
        .fetch_optional(conn)
        .await
}

/// The number of pages in the table `receipts`.
pub(crate) async fn pages(conn: &mut PgConnection) -> sqlx::Result<i64> {
    sqlx::query_scalar("select pg_relation_size('hookgate.receipts') / current_setting('block_size')::bigint")
        .fetch_one(conn)
        .await
}

/// Deletes receipts in a range of pages that name a delivery before `end`, and the conflicts under their keys. Returns
/// how many receipts were deleted. Locked receipts are skipped and stay for the next run.
pub(crate) async fn purge(conn: &mut PgConnection, pages: Range<i64>, end: Uuid) -> sqlx::Result<u64> {
    let gone: i64 = sqlx::query_scalar(
        "with old as materialized (
             select ctid from hookgate.receipts
              where ctid >= format('(%s,0)', $1)::tid and ctid < format('(%s,0)', $2)::tid and delivery < $3
                for update skip locked
         ), gone as (
             delete from hookgate.receipts where ctid = any(array(select ctid from old))
             returning source, key, fingerprint, delivery
         ), contents as (
             delete from hookgate.contents c using gone
              where (c.source, c.content, c.delivery) = (gone.source, gone.fingerprint, gone.delivery)
         ), notes as (
             delete from hookgate.conflicts c using gone where (c.source, c.key) = (gone.source, gone.key)
         )
         select count(*) from gone",
    )
    .bind(pages.start)
    .bind(pages.end)
    .bind(end)
    .fetch_one(conn)
    .await?;
    Ok(gone.unsigned_abs())
}

/// Whether a conflicting body is new under its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConflictNote {
    /// This body came under this key for the first time. `bodies` counts the differing bodies so far, up to 1,025.
    First { bodies: i64 },
    /// This body came before, with this event.
    Known { delivery: Uuid, event: i32 },
}

/// Notes that another body came under a key. Each body is noted once.
pub(crate) async fn note_conflict(conn: &mut PgConnection, receipt: &NewReceipt) -> sqlx::Result<ConflictNote> {
    let inserted = sqlx::query(
        "insert into hookgate.conflicts (source, key, fingerprint, delivery, event)
         values ($1, $2, $3, $4, $5) on conflict do nothing",
    )
    .bind(receipt.source)
    .bind(receipt.key.as_slice())
    .bind(receipt.fingerprint.as_slice())
    .bind(receipt.delivery)
    .bind(receipt.event)
    .execute(&mut *conn)
    .await?
    .rows_affected();
    if inserted == 1 {
        // Limit the count: if a provider reuses one id for all events, the key has a conflict for each of them.
        let bodies = sqlx::query_scalar(
            "select count(*) from (select from hookgate.conflicts where source = $1 and key = $2 limit 1025) counted",
        )
        .bind(receipt.source)
        .bind(receipt.key.as_slice())
        .fetch_one(conn)
        .await?;
        return Ok(ConflictNote::First { bodies });
    }
    let (delivery, event) = sqlx::query_as(
        "select delivery, event from hookgate.conflicts where source = $1 and key = $2 and fingerprint = $3",
    )
    .bind(receipt.source)
    .bind(receipt.key.as_slice())
    .bind(receipt.fingerprint.as_slice())
    .fetch_one(conn)
    .await?;
    Ok(ConflictNote::Known { delivery, event })
}
