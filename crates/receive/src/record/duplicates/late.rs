//! Finds out what was recorded ahead of a conflict that comes late, from the quarantine or an intake log.
//!
//! If a ticket went open, pending, open, and `pending` is late, the second `open` was taken for a duplicate. It was an
//! event of its own, and is recorded together with `pending`.

use hookgate_base::sealing::DataKeys;
use hookgate_store::registry::{RoutedSource, RoutingTable};
use hookgate_store::sql::record::NewReceipt;
use hookgate_store::sql::requests::receipts::ReceiptBody;
use hookgate_store::sql::requests::{deliveries, receipts};
use sqlx::PgConnection;

use crate::arrival::Arrival;
use crate::sql::copies;

/// Finds the request that was wrongly taken for a duplicate after `event`, and its event. `event` must be the last one
/// with its id in the late `arrival`.
pub(super) async fn returned(
    tx: &mut PgConnection,
    arrival: &Arrival,
    event: &NewReceipt,
    source: &RoutedSource,
    table: &RoutingTable,
    keys: &DataKeys,
) -> sqlx::Result<Option<(Arrival, NewReceipt)>> {
    if !event.may_recur {
        return Ok(None);
    }

    let next = receipts::next_delivery(tx, event).await?;
    if let Some(copy) = copies::find_false_duplicate(tx, event, arrival.received_at, next).await?
        && let Some(stored) = deliveries::load(tx, keys, copy.delivery, None).await?
    {
        let mut returned = arrival.returned(event.key, &copy, stored);
        returned
            .prepare(table, keys)
            .map_err(|why| sqlx::Error::Encode(why.to_string().into()))?;
        let turn = Some(ReceiptBody::new(event).next_turn());
        let own = returned
            .receipts(source)
            .find(|own| own.event == copy.event);
        return Ok(own.map(|own| (returned, NewReceipt { turn, ..own })));
    }
    Ok(None)
}
