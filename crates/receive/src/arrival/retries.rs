//! Tells what follows if the sender of a request gets 503.

use hookgate_base::interaction::is_interaction;

use super::Arrival;

impl Arrival {
    /// Whether the catalogue says that the provider sends the request again.
    pub(crate) fn expects_retry(&self) -> bool {
        self.provider.resends_automatically
    }

    /// Whether a retry is a duplicate, whenever and wherever it arrives. A source's own `delivery_id` may name an object,
    /// and a late retry would then count as that object's return to an earlier state.
    pub(crate) fn is_retry_recognised(&self) -> bool {
        let mut events = self.events.iter();
        self.provider.redelivery_keeps_id
            && events.all(|event| !event.no_dedup && !event.has_own_id)
    }

    /// Whether the request is a slash command, click or form submission.
    pub(crate) fn is_interaction(&self) -> bool {
        is_interaction(self.provider.name, &self.body)
    }

    /// Whether the provider shows the error to the person who caused the request.
    pub(crate) fn is_user_waiting(&self) -> bool {
        match self.provider.name {
            "teams-outgoing" => true,
            // Auth hooks have an id, and database webhooks have none.
            "supabase" => self.events.iter().any(|event| event.readable_id.is_some()),
            _ => self.is_interaction(),
        }
    }
}
