//! Finds messages that were published before, whether they still wait in the outbox or have become deliveries.

use std::collections::HashMap;

use hookgate_base::sealing::DataKeys;
use hookgate_config::OUTBOX;
use sqlx::PgConnection;
use uuid::Uuid;

use crate::sql::effects::derived_keys::receipt_key;
use crate::sql::requests::{data_keys, deliveries};
use crate::sql::sql;

/// What is still known of a message. `Debug` is not implemented, because the value may contain the payload.
pub enum EarlierMessage {
    Whole {
        ordering_key: Option<String>,
        payload: Vec<u8>,
    },
    /// The payload has expired or was erased. These are the first bytes of its SHA-256.
    Fingerprint([u8; 16]),
}

/// Returns the messages with these ids. The outbox is read first, so a message that leaves it meanwhile is not missed.
pub async fn find(
    conn: &mut PgConnection,
    keys: &DataKeys,
    ids: &[Uuid],
) -> sqlx::Result<HashMap<Uuid, EarlierMessage>> {
    let query =
        "select id, aggregateid, payload::text, data_key from hookgate.outbox where id = any($1)";
    let waiting: Vec<(Uuid, Option<String>, String, Option<i32>)> =
        sql!(query, ids).all(conn).await?;
    let mut found = HashMap::new();
    for (id, ordering_key, mut payload, data_key) in waiting {
        if let Some(number) = data_key {
            payload = data_keys::cipher(conn, keys, number)
                .await?
                .open_message(id, &payload)?;
        }
        found.insert(
            id,
            EarlierMessage::Whole {
                ordering_key,
                payload: payload.into_bytes(),
            },
        );
    }
    let query = "\
         select m.id, r.delivery, r.fingerprint
           from unnest($2::uuid[], $3::bytea[]) as m(id, key)
           join hookgate.receipts r on r.source = (select id from hookgate.sources where name = $1) and r.key = m.key";
    let receipts: Vec<_> = ids.iter().map(|id| receipt_key(&id.to_string())).collect();
    let recorded: Vec<(Uuid, Uuid, [u8; 16])> =
        sql!(query, OUTBOX, ids, receipts).all(conn).await?;
    let wanted: Vec<Uuid> = recorded.iter().map(|(_, delivery, _)| *delivery).collect();
    let stored = deliveries::load_many(conn, keys, &wanted).await?;
    let mut stored: HashMap<Uuid, _> = stored
        .into_iter()
        .map(|stored| (stored.id, stored))
        .collect();
    for (id, delivery, fingerprint) in recorded {
        let earlier = match stored
            .remove(&delivery)
            .filter(|stored| !stored.body.is_empty())
        {
            Some(stored) => EarlierMessage::Whole {
                ordering_key: stored.ordering_key,
                payload: stored.body,
            },
            None => EarlierMessage::Fingerprint(fingerprint),
        };
        found.insert(id, earlier);
    }
    Ok(found)
}
