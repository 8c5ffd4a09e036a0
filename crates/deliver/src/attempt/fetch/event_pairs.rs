//! Runs a handler once for a Stripe thin event and its snapshot event, which describe the same change:
//! <https://docs.stripe.com/webhooks/migrate-snapshot-to-thin-events>
//!
//! The event that starts first reserves the snapshot event's id in the table `once`, and the other one is skipped. The
//! reservation outlasts failures, so the work keeps one downstream key through retries and replays.

use chrono::{TimeDelta, Utc};
use hookgate_base::condition::Pattern;
use hookgate_base::objects::{ObjectRef, Scope, stripe};
use hookgate_config::Order;
use hookgate_store::database::{single, with_timeout};
use hookgate_store::sql::effects::derived_keys::derived;
use hookgate_store::sql::effects::once;
use serde::Deserialize;

use super::{Fetcher, is_sample};
use crate::handler::{Delivery, Handler, HandlerError};
use crate::internal::*;

/// A thin event's type is this prefix, followed by the type of its snapshot event.
const THIN_PREFIX: &str = "v1.";
/// Stripe keeps events for 30 days, and may deliver one three days late.
const MAX_RETRIEVABLE_AGE: TimeDelta = TimeDelta::days(27);

#[derive(Default, Deserialize)]
struct ThinEvent {
    snapshot_event: Option<String>,
    context: Option<String>,
    livemode: Option<bool>,
}

impl Fetcher<'_> {
    /// Returns the error that skips the job, if the handler has already started the other event of its pair.
    pub(super) async fn skip_second_of_pair(
        &self,
        delivery: &Delivery,
    ) -> Result<(), HandlerError> {
        let (Some(event_type), Some(event_id)) = (delivery.event_type(), delivery.event_id())
        else {
            return Ok(());
        };
        if delivery.facts.provider.name != stripe::PROVIDER || !takes_both(self.handler, event_type)
        {
            return Ok(());
        }

        let snapshot_id = if event_type.starts_with(THIN_PREFIX) {
            self.snapshot_event_id(delivery, event_id).await?
        } else {
            Some(event_id.to_owned())
        };
        let Some(snapshot_id) = snapshot_id else {
            return Ok(());
        };

        let parts = [delivery.source(), self.handler.name(), snapshot_id.as_str()];
        let key = derived("hookgate event pair 1", &parts.map(str::as_bytes));
        let reserving = async {
            let mut conn = single(&self.worker.pool).await?;
            let first = once::reserve(&mut conn, key, delivery.id()).await?;
            conn.done().await.map(|()| first)
        };

        match with_timeout(self.worker.timeout(), reserving).await {
            Ok(first) if first == delivery.id() => Ok(()),
            Ok(first) => Err(HandlerError::skipped(format!(
                "Stripe sent this change as both a thin and a snapshot event, and delivery {first} handles it"
            ))),
            Err(error) => Err(HandlerError::unprepared(format!(
                "not started: could not check for a matching thin or snapshot event: {error}"
            ))),
        }
    }

    /// A notification may lack `snapshot_event`. Stripe's guide reads it from the retrieved event.
    async fn snapshot_event_id(
        &self,
        delivery: &Delivery,
        event_id: &str,
    ) -> Result<Option<String>, HandlerError> {
        let notification: ThinEvent = serde_json::from_slice(delivery.body()).unwrap_or_default();
        let has_expired = Utc::now() - delivery.received_at() > MAX_RETRIEVABLE_AGE;
        let is_made_up = delivery
            .object()
            .is_some_and(|object| is_sample(delivery, &object.id));
        if notification.snapshot_event.is_some() || has_expired || is_made_up {
            return Ok(notification.snapshot_event);
        }

        let event = ObjectRef {
            kind: stripe::THIN_EVENT.to_owned(),
            id: event_id.to_owned(),
            scope: Scope {
                account: notification.context,
                livemode: notification.livemode,
                ..Scope::default()
            },
            ..ObjectRef::default()
        };
        let fetched = self.read(delivery, &event).await?;
        let Some(json) = fetched.and_then(|fetched| fetched.data) else {
            return Ok(None);
        };
        let retrieved: ThinEvent = serde_json::from_str(json.get()).unwrap_or_default();
        Ok(retrieved.snapshot_event)
    }
}

/// Whether the handler subscribes to both forms of this event type.
///
/// It must name the thin form: an application behind `*` may ignore thin events, and would then miss the change. With
/// `order = "latest"`, the second event can supersede the first, so it must not be skipped.
fn takes_both(handler: &Handler, event_type: &str) -> bool {
    let snapshot_type = event_type.trim_start_matches(THIN_PREFIX);
    let thin_type = format!("{THIN_PREFIX}{snapshot_type}");
    let matches = |pattern: &str, text: &str| {
        pattern
            .parse::<Pattern>()
            .is_ok_and(|pattern| pattern.matches(text))
    };

    let patterns = &handler.patterns;
    handler.order != Order::Latest
        && patterns
            .iter()
            .any(|pattern| pattern.starts_with(THIN_PREFIX) && matches(pattern, &thin_type))
        && patterns
            .iter()
            .any(|pattern| matches(pattern, snapshot_type))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::on;
    use crate::handler::options::tests::nothing;

    #[test]
    fn pairs_are_merged_only_for_a_handler_that_names_thin_events() {
        let cases: [(&[&str], Order, bool); 6] = [
            (&["customer.*", "v1.customer.*"], Order::None, true),
            (&["*", "v1.*"], Order::Lane, true),
            (&["*", "v1.*"], Order::Latest, false),
            (&["*"], Order::None, false),
            (&["v1.customer.*"], Order::None, false),
            (&["customer.*", "v1.invoice.*"], Order::None, false),
        ];
        for (events, order, expected) in cases {
            let handler = on("stripe", events).name("app").order(order).run(nothing);
            for event_type in ["customer.updated", "v1.customer.updated"] {
                assert_eq!(
                    takes_both(&handler, event_type),
                    expected,
                    "{events:?} {order:?}"
                );
            }
        }
    }
}
