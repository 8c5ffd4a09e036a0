//! Keeps receipts valid that older gateways stored under the id of an object, for events whose key now also has a
//! header that tells the object's events apart ([`hookgate_providers::FormerKey`]).

use chrono::{DateTime, Utc};
use sqlx::PgConnection;

use crate::sql::sql;

/// A key under which an older gateway may have stored an event's receipt.
#[derive(Debug)]
pub struct ObjectReceipt<'a> {
    pub source: i32,
    pub key: [u8; 16],
    pub former_key: [u8; 16],
    pub fingerprint: [u8; 16],
    /// The header that tells the object's events apart, encoded as in `deliveries.headers`.
    pub header: &'a [u8],
}

/// Copies each receipt to the event's current key, if its delivery has the same body and the same header. Otherwise the
/// receipt may be that of an earlier event, so the event counts as new. That includes a delivery whose headers are
/// sealed or erased. A delivery from before `oldest` is passed over, because its receipt has expired.
pub async fn carry_over(
    conn: &mut PgConnection,
    events: &[ObjectReceipt<'_>],
    oldest: Option<DateTime<Utc>>,
) -> sqlx::Result<()> {
    if events.is_empty() {
        return Ok(());
    }
    let query = "\
         insert into hookgate.receipts (source, key, delivery, event, fingerprint)
         select w.source, w.key, r.delivery, r.event, r.fingerprint
           from unnest($1::int[], $2::bytea[], $3::bytea[], $4::bytea[], $5::bytea[])
                as w(source, key, former, fingerprint, header)
          cross join lateral (select * from hookgate.receipts r where r.source = w.source and r.key = w.former offset 0) r
          cross join lateral (select d.headers, d.received_at from hookgate.deliveries d where d.id = r.delivery offset 0) d
          where r.fingerprint = w.fingerprint
            and position(w.header in d.headers) > 0
            and ($6::timestamptz is null or d.received_at > $6)
          order by w.source, w.key
             on conflict do nothing";
    sql!(query)
        .bind_column(events, |event| event.source)
        .bind_column(events, |event| event.key)
        .bind_column(events, |event| event.former_key)
        .bind_column(events, |event| event.fingerprint)
        .bind_column(events, |event| event.header)
        .bind(oldest)
        .run(conn)
        .await
}
