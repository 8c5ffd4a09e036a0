//! Handles events that repair has found missing, whether they are then fetched or resent as webhooks.
//!
//! Such an event's body may differ from that of the missed webhook, so it is deduplicated by its id alone. It gets a
//! new delivery id, and the [`Place`] of the time when it happened.
//!
//! Nothing in a webhook shows that it is a resend. So the ids of each batch are looked up among the missing events.
//! Other webhooks with one id and different bodies may be two events, and stay a conflict.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use hookgate_providers::{Event, Provider};
use hookgate_store::database::single_on;
use hookgate_store::registry::{RoutedSource, RoutingTable};
use hookgate_store::sql::ordering::listed_order::{self, Recovered};
use hookgate_store::sql::ordering::place::Place;
use hookgate_store::sql::requests::missing;
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::{Arrival, RawRequest};

impl Arrival {
    /// Builds the arrival of an event that came from the provider's API. That vouches for its id, so its content is not
    /// checked for a replay.
    pub(crate) fn fetched(
        stamp: (Uuid, DateTime<Utc>),
        source: Arc<str>,
        raw: RawRequest,
        provider: &Provider,
        event: Event,
        secret: i16,
        happened_at: DateTime<Utc>,
    ) -> Self {
        let mut arrival = Self::from_request(stamp, source, raw, provider, &[event], secret);
        arrival.sender.get_or_insert_default().fetched = true;
        arrival.mark_missed(happened_at);
        arrival
    }

    pub(crate) fn is_fetched(&self) -> bool {
        self.sender.as_ref().is_some_and(|sender| sender.fetched)
    }

    fn mark_missed(&mut self, happened_at: DateTime<Utc>) {
        self.happened_at = Some(happened_at);
        self.place_at(happened_at);
    }

    fn place_at(&mut self, at: DateTime<Utc>) {
        // The provider's clock may be ahead.
        let at = at.min(self.received_at);
        self.place = Some(Place {
            received_at: at,
            answered_at: at,
            is_unsure: false,
        });
    }

    /// Whether the event's origin, the hash from which its downstream keys are derived, depends only on its id. The keys
    /// then stay the same if restoring a backup loses the event, and repair recovers it with a different body.
    ///
    /// An event from before the source had `repair` is excluded, because it may already have run with keys derived from
    /// its content. So is an event with a custom `delivery_id`, which may identify an object instead of an event.
    pub(super) fn derives_origin_from_id(&self, source: &RoutedSource) -> bool {
        let at = self.happened_at.unwrap_or(self.received_at);
        source.repaired_since.is_some_and(|since| since <= at)
            && matches!(&self.events[..], [event] if !event.has_own_id)
    }

    fn recovered(&self, table: &RoutingTable) -> Option<Recovered> {
        Some(Recovered {
            happened_at: self.happened_at?,
            source: self.source_id(self.routed_source(table)?),
            ordering_key: self.events.first()?.readable_key.clone(),
            handler_keys: self.handler_keys(),
        })
    }

    /// The source's id and the receipt key under which repair may await this webhook.
    fn missing_event_key(&self, table: &RoutingTable) -> Option<(i32, [u8; 16])> {
        let source = self
            .routed_source(table)
            .filter(|source| source.repaired_since.is_some())?;
        match &self.events[..] {
            [event] if self.happened_at.is_none() => Some((self.source_id(source), event.key)),
            _ => None,
        }
    }
}

/// Marks the webhooks whose events repair has found missing. Asks only if a request's source has or had `repair`.
pub(crate) async fn find_missed(
    pool: &PgPool,
    conn: &mut PgConnection,
    arrivals: &mut [&mut Arrival],
    table: &RoutingTable,
) -> sqlx::Result<()> {
    let keys: Vec<_> = arrivals
        .iter()
        .filter_map(|arrival| arrival.missing_event_key(table))
        .collect();
    if keys.is_empty() && arrivals.iter().all(|arrival| arrival.happened_at.is_none()) {
        return Ok(());
    }

    let mut single = single_on(pool, conn).await?;
    let times = missing::times(&mut single, &keys).await?;
    for arrival in &mut *arrivals {
        if let Some(happened_at) = arrival
            .missing_event_key(table)
            .and_then(|key| times.get(&key))
        {
            arrival.mark_missed(*happened_at);
        }
    }

    place_in_provider_order(&mut single, arrivals, table).await?;
    single.done().await
}

/// Positions each missed event among the events with the same ordering key, as the provider lists them.
async fn place_in_provider_order(
    conn: &mut PgConnection,
    arrivals: &mut [&mut Arrival],
    table: &RoutingTable,
) -> sqlx::Result<()> {
    let mut events = Vec::new();
    let mut missed = Vec::new();
    for arrival in arrivals {
        if let Some(event) = arrival.recovered(table) {
            events.push(event);
            missed.push(arrival);
        }
    }

    if events.is_empty() {
        return Ok(());
    }

    let places = listed_order::places(conn, &events).await?;
    for (arrival, place) in missed.into_iter().zip(places) {
        if let Some(at) = place {
            arrival.place_at(at);
        }
    }
    Ok(())
}
