//! Finds out what was recorded ahead of a conflict that comes late, from the quarantine or an intake log.
//!
//! If a ticket went open, pending, open, and `pending` is late, the second `open` was taken for a duplicate. It was an
//! event of its own, and is recorded together with `pending`.

use sqlx::PgConnection;

use crate::receive::arrival::Arrival;
use crate::registry::{RoutedSource, RoutingTable};
use crate::sealing::DataKeys;
use crate::store::receipts::ReceiptBody;
use crate::store::record::NewReceipt;
use crate::store::{copies, deliveries, receipts};

/// What came with a conflict's id after the conflict was received.
#[derive(Default)]
pub(super) struct Since {
    /// Whether the new jobs take the place of their time of receipt, instead of the end of their lanes.
    pub(super) is_placed: bool,
    /// The request that was wrongly taken for a duplicate, and its event.
    pub(super) returned: Option<(Arrival, NewReceipt)>,
}

/// Looks at what came after `event`, which must be the last event with its id in the late `arrival`.
pub(super) async fn since(
    tx: &mut PgConnection,
    arrival: &Arrival,
    event: &NewReceipt,
    source: &RoutedSource,
    table: &RoutingTable,
    keys: &DataKeys,
) -> sqlx::Result<Since> {
    let next = receipts::next_delivery(tx, event).await?;
    // An intake log is recorded at the end of the lanes, so an entry moves ahead only if it was overtaken. It would
    // otherwise pass the earlier entries.
    let mut since = Since { is_placed: arrival.is_released || next.is_some(), returned: None };
    if event.may_recur
        && let Some(copy) = copies::mistaken(tx, event, arrival.received_at, next).await?
        && let Some(stored) = deliveries::load(tx, keys, copy.delivery, None).await?
    {
        let mut returned = arrival.returned(event.key, &copy, stored);
        returned.prepare(table, keys).map_err(|why| sqlx::Error::Encode(why.to_string().into()))?;
        let turn = Some(ReceiptBody::of(event).next_turn());
        let own = returned.receipts(source).find(|own| own.event == copy.event);
        since.returned = own.map(|own| (returned, NewReceipt { turn, ..own }));
    }
    Ok(since)
}
