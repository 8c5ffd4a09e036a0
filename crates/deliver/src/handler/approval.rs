//! Decides whether a job waits for a person before its handler is called. This module does no I/O.

use std::time::Duration;

use hookgate_base::condition::HoldWhen;

use super::{Approval, Delivery, Handler};
use crate::internal::*;

impl Handler {
    /// Whether the job for this delivery runs only with a person's approval. The condition is evaluated for each
    /// attempt, so one that a reload adds also covers the jobs that are queued already.
    pub(crate) fn needs_approval(&self, delivery: &Delivery) -> bool {
        let is_for_all = match self.approval {
            Approval::None => false,
            Approval::ButCommands => !delivery.is_command(),
            Approval::All => true,
        };
        is_for_all
            || delivery.facts.asks_approval
            || self
                .hold_when
                .as_ref()
                .is_some_and(|when| meets(delivery, when))
    }
}

#[doc(hidden)]
#[easy_ext::ext(InternalHandler)]
pub impl Handler
where
    Self: Sized,
{
    /// Applies the options `hold_when` and `hold_for` of the configuration.
    fn holding(mut self, when: Option<&HoldWhen>, hold_for: Option<Duration>) -> Self {
        (self.hold_when, self.policy.hold_for) = (when.cloned(), hold_for);
        self
    }
}

impl Delivery {
    /// Demands an approval if the event meets a condition besides its handler's own.
    pub(crate) fn held_under(mut self, when: Option<&HoldWhen>) -> Self {
        self.facts.asks_approval =
            self.facts.asks_approval || when.is_some_and(|when| meets(&self, when));
        self
    }
}

/// A job for several events of a batch waits if one of them has to.
pub fn meets(delivery: &Delivery, when: &HoldWhen) -> bool {
    let fields = delivery.fields();
    let document = fields.document(delivery.facts.provider);
    let Some((array, _)) = delivery
        .facts
        .element
        .as_deref()
        .and_then(|pointer| pointer.rsplit_once('/'))
    else {
        return when.applies(delivery.event_type(), &fields.with_json(&document));
    };
    let elements = hookgate_providers::elements(&document, array).unwrap_or_default();
    delivery
        .facts
        .indexes
        .iter()
        .zip(&delivery.facts.types)
        .any(|(index, event_type)| {
            let element = usize::try_from(*index)
                .ok()
                .and_then(|index| elements.get(index));
            element.is_none_or(|element| {
                when.applies(event_type.as_deref(), &fields.with_json(element.as_bytes()))
            })
        })
}
